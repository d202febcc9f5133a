/** A module that no part of a shard may import. */
export const shards = 1;
