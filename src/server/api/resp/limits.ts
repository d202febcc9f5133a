/**
 * The RESP front end's fixed limits. Some match Redis, and the rest protect memory and the event loop regardless of the
 * settings. The limits on pending commands are in stream-flow-control.ts, those on unread replies in
 * server/gateway/replies/, and those on a command's keys and arguments in shard/kv/commands/command.ts.
 */

// Input.

/** Redis' limit on a line, which is an inline command, a count or a length. */
export const LINE_BYTES_MAX = 64 * 1024;
/**
 * Redis' limits on an argument's size and on the number of arguments. Exceeding them is a protocol error, whereas
 * exceeding Quorate's own lower limits fails only that command.
 */
export const REDIS_BULK_BYTES_MAX = 512 * 1024 * 1024;
export const REDIS_ARGUMENTS_MAX = 2 ** 31 - 1;
/** The maximum number of commands between MULTI and EXEC. */
export const QUEUED_COMMANDS_MAX = 100_000;
/** The limit on the total size of one connection's watched keys. */
export const WATCHED_BYTES_MAX = 1024 * 1024;

/**
 * How much input is buffered after a blocked command. Reading continues up to this limit in order to detect a
 * disconnect.
 */
export const BEHIND_BLOCKED_BYTES_MAX = 64 * 1024;
/** The size limit of a connection's name or its client library's name. */
export const NAME_BYTES_MAX = 1024;
/** The limit on a command's arguments on a listener with `auth=off`. It bounds replies such as that of COMMAND INFO. */
export const ANONYMOUS_ARGUMENTS_MAX = 64;

// Output.

/** The fraction of `limits.outputBytesMax` that a reply may use if it is joined from several results. */
export const SINGLE_REPLY_SHARE = 1 / 2;
/** The size limit of a listing such as SLOWLOG GET or PUBSUB CHANNELS. */
export const LISTING_BYTES_MAX = 8 * 1024 * 1024;

// Subscriptions.

/** The memory limit for one client's subscriptions, which allows about 100,000 of them. */
export const SUBSCRIPTION_BYTES_MAX = 48 * 1024 * 1024;
/** The same for a Sentinel client, which may have no user. It allows about 75 subscriptions. */
export const SENTINEL_SUBSCRIPTION_BYTES_MAX = 32 * 1024;

/**
 * The longest channel or tracked key that is used as a Map key. V8 hashes strings of more than 16,383 characters by
 * their length alone, so a lookup would have to compare the name with every other name of that length.
 */
export const MAPPED_NAME_BYTES_MAX = 16_000;

/**
 * The memory limit of the CLIENT TRACKING table, which records who has read which keys. It allows about 200,000 keys.
 */
export const TRACKED_KEYS_BYTES_MAX = 32 * 1024 * 1024;

/**
 * The maximum number of prefixes per client with CLIENT TRACKING … BCAST. Each changed key is compared with all of
 * them.
 */
export const TRACKED_PREFIXES_MAX = 256;

// Scans.

/**
 * The maximum number of keys that one query to a shard reads. 1,000 keys take about a millisecond of event loop time.
 */
export const PAGE_KEYS_MAX = 1_000;
/** A SCAN returns early once it has found this many bytes. The next call continues from its cursor. */
export const SCAN_BYTES_ENOUGH = 1024 * 1024;
/** How many shards one KEYS command reads in parallel. */
export const KEYS_CURSORS_MAX = 8;

// Buffers.

/** An empty buffer above this size is released, so that 10,000 idle connections stay cheap. */
export const IDLE_BUFFER_BYTES_MAX = 16 * 1024;
/** The room in a large command's buffer for what its encoding may add, such as a script's text. */
export const ENCODING_SLACK_BYTES = 256 * 1024;

/** The size limit for a node's list of all subscriptions in a script's facts (pubsub/subscriber-facts.ts). */
export const SUBSCRIPTION_LIST_BYTES_MAX = 256 * 1024;
