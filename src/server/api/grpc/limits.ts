/** The gRPC front end's fixed limits that server/api/limit-table.ts lists. */

/**
 * The maximum number of keys or operations in a batch. Even if all of them fail, the errors fit within the smallest
 * message size limit.
 */
export const BATCH_OPERATIONS_MAX = 4096;

/**
 * The maximum number of blocking calls and unconfirmed pops on one stream. It is below the number of pending operations
 * at which a paused stream resumes, so blocked calls alone never keep a stream from reading.
 */
export const STREAM_BLOCKING_CALLS_MAX = 4096;

/** The maximum number of blocking calls on one node. */
export const NODE_BLOCKING_CALLS_MAX = 65_536;

/** The maximum number of `Watch` calls on one node. */
export const WATCHES_MAX = 4096;

/** The limit on the total size of a watch's prefixes and keys. */
export const WATCH_FILTER_BYTES_MAX = 65_535;
