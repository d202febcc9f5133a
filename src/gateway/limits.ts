/** Limits that all front ends have, and that are not settings. */

/** The longest time to live that a client may give: 2^52 ms, so that now + ttl stays a safe integer. */
export const EXPIRY_MS_MAX = 2 ** 52;
/** A scratch buffer above this size is given back after the turn that needed it. */
export const SCRATCH_BYTES_KEPT_MAX = 1024 * 1024;
