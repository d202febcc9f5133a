/** The state machine of a shard. */
export const slots = 16384;
