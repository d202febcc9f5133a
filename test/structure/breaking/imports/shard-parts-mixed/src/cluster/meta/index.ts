/** A lower level. */
export const shards = 1;
