/**
 * Limits of the RESP front end that are not settings: Redis' own, and those that guard memory and the event loop
 * whatever the settings say. Those on unread replies and pending commands are in stream-flow-control.ts.
 * The limits on a command's keys and arguments are in kv/commands/command.ts.
 */

// What a client sends.

/** Redis' limit for one line: an inline command, or the decimal of a count or a length. */
export const LINE_BYTES_MAX = 64 * 1024;
/** Redis' limits for one argument, and for their number. Only a command beyond these is a protocol error. */
export const REDIS_BULK_BYTES_MAX = 512 * 1024 * 1024;
export const REDIS_ARGUMENTS_MAX = 2 ** 31 - 1;
/** Commands between MULTI and EXEC. */
export const QUEUED_COMMANDS_MAX = 100_000;

/** Keys of one blocking command. */
export const BLOCKED_KEYS_MAX = 4096;
/** What is read behind a blocked command. Reading goes on until then, to notice when the client closes. */
export const BEHIND_BLOCKED_BYTES_MAX = 64 * 1024;
/** The name of a connection, or of its library. */
export const NAME_BYTES_MAX = 1024;

// What a client gets.

/** The part of `limits.outputBytesMax` that all replies kept for one client may take. */
export const KEPT_REPLIES_SHARE = 3 / 8;
/** The part of it that a single reply may take. Together both stay below the limit. */
export const SINGLE_REPLY_SHARE = 1 / 2;
/** A reply that lists what the node has collected, such as SLOWLOG GET or PUBSUB CHANNELS. */
export const LISTING_BYTES_MAX = 8 * 1024 * 1024;
/** Output is written in pieces of this size, each when the client has read the one before: so it shows whether it reads. */
export const OUTPUT_PIECE_BYTES = 256 * 1024;
/** Values of a large MGET that are read at a time. */
export const PAGE_BYTES = 2 * 1024 * 1024;
/**
 * A read can't be sent again after a write behind it. So a write waits while more values are being read for its
 * connection than there would be room for if each had this length.
 */
export const ASSUMED_VALUE_BYTES = 48 * 1024;

// Subscriptions.

/** Memory that the names of one client's subscriptions may take: some 100,000 of them. */
export const SUBSCRIPTION_BYTES_MAX = 16 * 1024 * 1024;

/**
 * The longest name that is used as the key of a map: a subscribed channel or a tracked key. V8 hashes strings of more
 * than 16,383 characters by their length alone, so a lookup would compare it with every other name of that length.
 */
export const MAPPED_NAME_BYTES_MAX = 16_000;

/** Memory of the table that says which clients have read which keys (CLIENT TRACKING): some 200,000 keys. */
export const TRACKED_KEYS_BYTES_MAX = 32 * 1024 * 1024;

/** Prefixes of one client with CLIENT TRACKING … BCAST. Each changed key is compared with all of them. */
export const TRACKED_PREFIXES_MAX = 256;

// Scans.

/** Keys that one query to a shard reads: 1,000 take the event loop about a millisecond. */
export const PAGE_KEYS_MAX = 1_000;
/** A SCAN that has found this much ends early; the next call goes on from its cursor. */
export const SCAN_BYTES_ENOUGH = 1024 * 1024;
/** Shards that one KEYS reads at the same time. */
export const KEYS_CURSORS_MAX = 8;

// Buffers.

/** An empty buffer above this size is given back: 10,000 idle connections must stay cheap. */
export const IDLE_BUFFER_BYTES_MAX = 16 * 1024;
