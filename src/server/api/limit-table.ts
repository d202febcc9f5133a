/**
 * The limits that a client can hit. `npm run docs` generates docs/reference/limits.md from this table, and
 * limit-hits.ts uses it to count hits (docs/design/memory.md#limits-and-forecasts).
 */
import {
  GRPC_METADATA_BYTES_MAX,
  HTTP_CONNECTIONS_MAX,
  HTTP_PIPELINED_MAX,
  HTTP_SMALL_BODY_BYTES_MAX,
  MATCH_STEPS_MAX,
} from '../../foundation/base/index.js';
import { BLOCKED_KEYS_MAX, WAITERS_BYTES_MAX } from '../gateway/port.js';
import * as compute from '../../shard/compute/index.js';
import * as kv from '../../shard/kv/index.js';
import * as lua from '../../shard/lua/index.js';
import * as protocol from '../../shard/protocol/index.js';
import * as store from '../../shard/store/index.js';
import type { ClusterSettingName, SettingName } from '../../foundation/settings/index.js';
import {
  BATCH_OPERATIONS_MAX,
  NODE_BLOCKING_CALLS_MAX,
  STREAM_BLOCKING_CALLS_MAX,
  WATCH_FILTER_BYTES_MAX,
  WATCHES_MAX,
} from './grpc/limits.js';
import * as resp from './resp/limits.js';
import { WAITING_BYTES_MAX as QUEUED_MESSAGES_BYTES_MAX } from './resp/pubsub/sliced-work.js';
import { FUNCTION_TABLE_BYTES_MAX } from '../../cluster/meta/index.js';

interface LimitDescription {
  readonly name: string;
  /** What it bounds. */
  readonly what: string;
  /** The setting that raises it, or its fixed value and the reason for it. */
  readonly value:
    | { readonly setting: SettingName | ClusterSettingName }
    | { readonly fixed: string; readonly why: string };
  /** The default in Redis 8. Omitted if Redis has no such limit. */
  readonly redis?: string;
}

/** A limit that fails one request. */
export interface RequestLimit extends LimitDescription {
  /** An error is due to this limit if its text contains one of these. */
  readonly errors: readonly string[];
}

/** A limit of a listener, shard or node. No single command is known to be at fault, so doctor names none. */
export interface CapacityLimit extends LimitDescription {
  /** What happens at the limit. */
  readonly effect: string;
  /** The metric that shows hits, unless they are counted in `limit_hits_total`. */
  readonly metric?: string;
}

const ONE_TURN = "The work can't pause";
const MEMORY = "Protects the node's memory";
const BULK = '512 MiB (`proto-max-bulk-len`)';
const QUERY_BUFFER = '1 GiB (`client-query-buffer-limit`)';

export const REQUEST_LIMITS: readonly RequestLimit[] = [
  {
    name: 'work_steps',
    what: 'The work of a command, script or transaction, in steps of about 10 ns. Each stored key or element that it reads or removes adds `work.stepsPerElement`',
    value: { setting: 'work.stepsMax' },
    redis: 'None. Other clients get `BUSY` once a script has run for 5 s',
    errors: ['exceeded its work budget'],
  },
  {
    name: 'work_memory',
    what: "The memory that a request uses at a time, including the old values for a rollback. While it is built, the result of a set operation may use the shard's free memory and a quarter of the setting",
    value: { setting: 'work.memoryMax' },
    errors: ['exceeded its memory budget'],
  },
  {
    name: 'work_debt',
    what: 'The work of long requests that reach one shard at the same time. It grows with `work.stepsMax`, and the request can be retried',
    value: { fixed: `${compute.WORK_LIMITS.debtStepsMax} steps`, why: 'Bounds the replay of the log' },
    errors: ['busy with long scripts'],
  },
  {
    name: 'key_bytes',
    what: 'A key, or the name of a consumer group or consumer',
    value: { fixed: `${protocol.KEY_BYTES_MAX} bytes`, why: 'Part of the storage format' },
    redis: BULK,
    errors: ['ERR key is longer than', 'a key can be at most', 'consumer is longer than'],
  },
  {
    name: 'value_bytes',
    what: 'A value, element or other argument. What `RESTORE` unpacks has fixed limits with the same error',
    value: { setting: 'limits.valueBytesMax' },
    redis: BULK,
    errors: ['ERR value is longer than', 'limits.valueBytesMax'],
  },
  {
    name: 'grown_value_bytes',
    what: 'A string that `APPEND` or `SETRANGE` grows',
    value: { fixed: `${protocol.GROWN_VALUE_BYTES_MAX} bytes`, why: ONE_TURN },
    redis: BULK,
    errors: ['string exceeds maximum allowed size'],
  },
  {
    name: 'bit_offset',
    what: 'The string that `SETBIT` or `BITFIELD` writes to. An invalid offset gets the same error',
    value: { setting: 'limits.valueBytesMax' },
    redis: BULK,
    errors: ['bit offset is not an integer or out of range'],
  },
  {
    name: 'stream_entry_bytes',
    what: 'The fields and values of a stream entry',
    value: { fixed: `${kv.STREAM_ENTRY_BYTES_MAX} bytes`, why: 'It must fit in a reply' },
    redis: QUERY_BUFFER,
    errors: ['Elements are too large to be stored'],
  },
  {
    name: 'command_bytes',
    what: 'All arguments of a command or transaction',
    value: { setting: 'limits.commandBytesMax' },
    redis: QUERY_BUFFER,
    errors: ['ERR command is longer than', 'limits.commandBytesMax'],
  },
  {
    name: 'command_arguments',
    what: "The number of a command's arguments",
    value: {
      fixed: `${kv.DATA_ARGUMENTS_MAX} for scripts and commands on keys or channels. ${kv.LOOKUP_ARGUMENTS_MAX} for \`PUBSUB\`, \`SCRIPT\`, and reads and scripts under \`CLIENT TRACKING\` without \`BCAST\`. ${kv.OTHER_ARGUMENTS_MAX} for other commands`,
      why: ONE_TURN,
    },
    redis: `${resp.REDIS_ARGUMENTS_MAX}`,
    errors: ['ERR too many arguments for', 'ERR command has more than'],
  },
  {
    name: 'command_keys',
    what: 'The keys or channels of a command',
    value: {
      fixed: `${kv.NAMES_MAX}, and ${kv.NAMES_BYTES_MAX} bytes in total (${kv.LOOKUP_BYTES_MAX} bytes for the commands that are limited to ${kv.LOOKUP_ARGUMENTS_MAX} arguments)`,
      why: ONE_TURN,
    },
    errors: ['too many keys or channels', 'channels of this command are too long'],
  },
  {
    name: 'blocking_keys',
    what: 'The keys of a blocking command',
    value: { fixed: `${BLOCKED_KEYS_MAX}`, why: ONE_TURN },
    errors: ['too many keys for a blocking command'],
  },
  {
    name: 'bitfield_operations',
    what: 'The operations of a `BITFIELD`',
    value: { fixed: `${kv.BITFIELD_ACTIONS_MAX}`, why: ONE_TURN },
    errors: ['operations in one BITFIELD'],
  },
  {
    name: 'compared_bytes',
    what: 'The values that `LCS` compares, or whose digest a command computes',
    value: {
      fixed: `${kv.LCS_PRODUCT_MAX} for the product of the two lengths, and ${kv.DIGESTED_BYTES_MAX} bytes for a digest`,
      why: ONE_TURN,
    },
    redis: '512 MiB of working memory for `LCS`',
    errors: ['values are too long for this command'],
  },
  {
    name: 'pattern_bytes',
    what: 'The pattern of a scan or subscription',
    value: {
      fixed: `${protocol.PATTERN_BYTES_MAX} bytes, or less if it is matched with a very long member`,
      why: ONE_TURN,
    },
    errors: ['ERR pattern is longer than', 'pattern is too long for a member', "a scan's prefix must be"],
  },
  {
    name: 'pattern_steps',
    what: "Pattern matching for a command's ACL check, or for `CONFIG GET`. For each key, an ACL prefix takes about one step per byte",
    value: { fixed: `${MATCH_STEPS_MAX} steps`, why: ONE_TURN },
    errors: ['patterns takes too much work'],
  },
  {
    name: 'reply_bytes',
    what: 'A reply that is built whole, such as that of a pop, a script, or a transaction that writes. Reads of collections are streamed and have no limit, also in read-only transactions. A larger `MGET` is streamed if a copy of its values fits into the free memory for clients. Other reads, such as `DUMP` or a transaction of many `GET`s, may exceed the limit with half of the free memory for clients, up to 1 GiB',
    value: {
      fixed: `A quarter of the shard's memory, but at least ${protocol.RESULT_BYTES_MAX} bytes and at most ${protocol.SLICED_RESULT_BYTES_MAX} bytes. Across shards, \`memory.max\` limits the total in the same way. ${protocol.RESULT_BYTES_MAX} bytes and ${kv.REPLY_ELEMENTS_MAX} elements for each call of a script, and in gRPC [without parts](grpc.md#long-replies)`,
      why: MEMORY,
    },
    errors: [
      'reply is larger than this server',
      'result is larger than this server',
      'replies of the transaction are larger',
      "transaction's results are larger",
    ],
  },
  {
    name: 'keys_reply',
    what: "The reply to `KEYS`, which may use all of the node's memory for clients, a part of the setting",
    value: { setting: 'memory.max' },
    errors: ['KEYS matched too many keys'],
  },
  {
    name: 'listing_bytes',
    what: 'The reply to `CLIENT LIST` or `SLOWLOG GET`, or the names that `PUBSUB` lists or counts',
    value: { fixed: `${resp.LISTING_BYTES_MAX} bytes`, why: ONE_TURN },
    errors: ['matching names is larger than', 'client list is larger than', 'entries are larger than'],
  },
  {
    name: 'unread_replies',
    what: "A client's unread replies. Beyond the limit, [some reads fail](redis-compatibility.md#slow-clients) if the node's memory for clients is full",
    value: { setting: 'limits.outputBytesMax' },
    errors: ['unread replies of this connection', 'client has too many unread'],
  },
  {
    name: 'transaction_commands',
    what: 'The commands of a transaction',
    value: {
      fixed: `${resp.QUEUED_COMMANDS_MAX} after \`MULTI\`, and ${protocol.TRANSACTION_COMMANDS_MAX} in gRPC`,
      why: MEMORY,
    },
    errors: ['a transaction can have at most'],
  },
  {
    name: 'watched_bytes',
    what: 'The keys that a connection watches with `WATCH`',
    value: { fixed: `${resp.WATCHED_BYTES_MAX} bytes`, why: MEMORY },
    errors: ['a connection may watch at most'],
  },
  {
    name: 'cross_shard_bytes',
    what: "The values that a command or script moves between shards, if they can't be placed automatically. Too many keys get the same error",
    value: { fixed: `${protocol.REMOTE_KEY_BYTES_MAX} bytes`, why: 'They are copied through the log' },
    redis: 'Redis Cluster rejects keys in different slots',
    errors: ['too many or too large'],
  },
  {
    name: 'script_bytes',
    what: "A script's source code. A very long name or very dense code is rejected too",
    value: { fixed: `${lua.SCRIPT_BYTES_MAX} bytes`, why: ONE_TURN },
    redis: BULK,
    errors: ['script is longer than', 'script is too complex', 'a name is longer than'],
  },
  {
    name: 'function_bytes',
    what: 'All function libraries together',
    value: {
      fixed: `${FUNCTION_TABLE_BYTES_MAX} bytes`,
      why: 'They are part of the cluster state, which every node stores',
    },
    redis: BULK,
    errors: ['function libraries are limited to'],
  },
  {
    name: 'function_load_steps',
    what: "The work of a function library's top-level code",
    value: { fixed: `${lua.LOAD_STEPS_MAX} steps`, why: ONE_TURN },
    redis: '500 ms',
    errors: ['FUNCTION LOAD timeout'],
  },
  {
    name: 'script_stack',
    what: "A script's calls and values",
    value: {
      fixed: `${lua.LUA_DEPTH_MAX} nested calls (fewer through \`pcall\`, metamethods, coroutines and nested data), ${lua.LUA_VALUES_MAX} values in one call, ${lua.LUA_STACK_SLOTS_MAX} on the stack, and ${lua.LUA_REPLY_DEPTH_MAX} levels in the reply`,
      why: MEMORY,
    },
    redis: 'About 16,000 nested calls, 8,000 values from `unpack`, and 8,000 levels in the reply',
    errors: ['stack overflow', 'reached lua stack limit'],
  },
  {
    name: 'script_value_size',
    what: 'A Lua string or table',
    value: {
      fixed: `${lua.STRING_BYTES_MAX} bytes for a string. ${lua.TABLE_ELEMENTS_MAX} array elements and ${lua.TABLE_ENTRIES_MAX} other keys for a table`,
      why: ONE_TURN,
    },
    errors: ['a Lua string or table is too large'],
  },
  {
    name: 'script_pattern_bytes',
    what: 'A Lua string pattern',
    value: { fixed: `${lua.LUA_PATTERN_BYTES_MAX} bytes`, why: ONE_TURN },
    errors: ['pattern too long'],
  },
  {
    name: 'script_call_bytes',
    what: 'The arguments of one `redis.call`',
    value: { fixed: `${lua.LUA_COMMAND_BYTES_MAX} bytes`, why: MEMORY },
    errors: ["command's arguments are larger than"],
  },
  {
    name: 'script_published_bytes',
    what: 'All messages that a script publishes',
    value: { fixed: `${kv.SCRIPT_MESSAGES_BYTES_MAX} bytes`, why: MEMORY },
    errors: ['a script may publish at most'],
  },
  {
    name: 'script_subscriptions',
    what: "A node's subscriptions, if a script uses the result of `PUBLISH` to a channel that it doesn't join from strings, keys and arguments",
    value: {
      fixed: `${resp.SUBSCRIPTION_LIST_BYTES_MAX} bytes, or about 20,000 channels, and three times that in the cluster. For any channel, 4,096 patterns`,
      why: 'They are copied through the log',
    },
    errors: ['too many subscriptions to count'],
  },
  {
    name: 'channel_bytes',
    what: "A channel's name",
    value: {
      fixed: `${resp.MAPPED_NAME_BYTES_MAX} bytes to subscribe, and ${protocol.KEY_BYTES_MAX} bytes to publish`,
      why: 'Longer names are slow to look up',
    },
    redis: BULK,
    errors: ['ERR channel is longer than'],
  },
  {
    name: 'subscriptions',
    what: "The memory of one client's subscriptions",
    value: { fixed: `${resp.SUBSCRIPTION_BYTES_MAX} bytes, or about 100000 channels`, why: MEMORY },
    errors: ['too many subscriptions'],
  },
  {
    name: 'tracked_prefixes',
    what: "One client's prefixes for `CLIENT TRACKING`",
    value: {
      fixed: `${resp.TRACKED_PREFIXES_MAX} of ${protocol.PATTERN_BYTES_MAX} bytes each`,
      why: 'Each changed key is compared with all of them',
    },
    errors: ['a client can track at most'],
  },
  {
    name: 'grpc_result_bytes',
    what: "A read's result that must fit in one gRPC message, as in a unary call. It doesn't apply to the SDK, or to other clients that accept [long replies](grpc.md#long-replies)",
    value: { setting: 'limits.grpcMessageBytesMax' },
    errors: ['does not fit in a message', 'do not fit in one message'],
  },
  {
    name: 'grpc_batch_operations',
    what: 'The operations of a gRPC batch',
    value: { fixed: `${BATCH_OPERATIONS_MAX}`, why: 'Their errors must fit in one message' },
    errors: ['a batch can have at most'],
  },
  {
    name: 'watch_filters',
    what: 'The prefixes and keys of a watch in gRPC, HTTP or the SDK',
    value: {
      fixed: `${kv.CHANGES_FILTERS_MAX}, and ${WATCH_FILTER_BYTES_MAX} bytes in total`,
      why: 'Each changed key is compared with all of them',
    },
    errors: ['a watch can have at most'],
  },
  {
    name: 'grpc_blocking_calls',
    what: 'Blocking calls of gRPC, HTTP and the SDK that wait at the same time',
    value: {
      fixed: `${STREAM_BLOCKING_CALLS_MAX} per stream, and ${NODE_BLOCKING_CALLS_MAX} per node`,
      why: MEMORY,
    },
    errors: ['too many blocking calls'],
  },
];

export const CAPACITY_LIMITS: readonly CapacityLimit[] = [
  {
    name: 'connections',
    what: "A node's Redis connections",
    value: { setting: 'limits.connectionsMax' },
    redis: '10,000 (`maxclients`)',
    effect: 'New connections are rejected',
    metric: 'connections_rejected_total{reason="limit"}',
  },
  {
    name: 'grpc_connections',
    what: "A node's gRPC connections",
    value: { setting: 'limits.grpcConnectionsMax' },
    effect: 'New connections are rejected',
    metric: 'connections_rejected_total{reason="limit"}',
  },
  {
    name: 'connection_memory',
    what: "A node's Redis and gRPC connections together",
    value: { fixed: '[As many as fit](../operations/sizing.md#clients) into the memory limit', why: MEMORY },
    effect: 'New connections are rejected',
    metric: 'connections_rejected_total{reason="memory"}',
  },
  {
    name: 'grpc_calls',
    what: "A gRPC connection's concurrent calls",
    value: { setting: 'limits.grpcStreamsMax' },
    effect: 'Further calls wait in the client library, where the node cannot count them',
    metric: 'requests_pending{protocol="grpc"}',
  },
  {
    name: 'grpc_request_bytes',
    what: 'A [gRPC request](grpc.md#limits)',
    value: { setting: 'limits.grpcMessageBytesMax' },
    effect: 'The call fails with `RESOURCE_EXHAUSTED`',
  },
  {
    name: 'grpc_metadata_bytes',
    what: "A gRPC call's metadata",
    value: { fixed: `${GRPC_METADATA_BYTES_MAX} bytes`, why: MEMORY },
    effect: 'The call is rejected, or the connection is closed',
    metric: 'connections_cut_off_total{reason="protocol"}',
  },
  {
    name: 'http_connections',
    what: "A node's HTTP connections",
    value: { fixed: `${HTTP_CONNECTIONS_MAX}`, why: 'Leaves file descriptors for other clients' },
    effect: '[Another connection](http.md#connection-limits) is closed',
  },
  {
    name: 'http_pipeline',
    what: "An HTTP connection's pending requests",
    value: { fixed: `${HTTP_PIPELINED_MAX}`, why: MEMORY },
    effect: 'The connection is closed',
  },
  {
    name: 'http_body_bytes',
    what: `The body of an HTTP batch or call. A single value is limited by \`limits.valueBytesMax\`, and other bodies to ${HTTP_SMALL_BODY_BYTES_MAX} bytes`,
    value: { setting: 'limits.grpcMessageBytesMax' },
    effect: 'The request fails with `TOO_LARGE`',
  },
  {
    name: 'protocol',
    what: 'An argument or line of the Redis protocol',
    value: {
      fixed: `${resp.REDIS_BULK_BYTES_MAX} bytes for an argument, and ${resp.LINE_BYTES_MAX} bytes for an inline command`,
      why: 'As in Redis',
    },
    redis: 'The same',
    effect: 'The connection is closed',
    metric: 'connections_cut_off_total{reason="protocol"}',
  },
  {
    name: 'unread_messages',
    what: "A subscriber's unread messages, or a gRPC connection's unread responses",
    value: { setting: 'limits.outputBytesMax' },
    redis: '32 MiB for a subscriber (`client-output-buffer-limit`)',
    effect: 'The connection is closed',
    metric: 'connections_cut_off_total{reason="output_limit"}',
  },
  {
    name: 'stalled_client',
    what: "The unread replies of a Redis client that reads nothing for ten seconds, unless it would [lose a write's reply](redis-compatibility.md#slow-clients)",
    value: { setting: 'limits.outputSoftBytesMax' },
    redis: '8 MiB for 60 s for a subscriber, and none for other clients',
    effect: 'The connection is closed',
    metric: 'connections_cut_off_total{reason="output_soft_limit"}',
  },
  {
    name: 'client_memory',
    what: 'The memory of all clients of a node, which is a part of the setting',
    value: { setting: 'memory.max' },
    redis: 'None (`maxmemory-clients`)',
    effect: 'Large requests wait, and then the largest consumers are disconnected',
    metric: 'connections_cut_off_total{reason="client_memory"}',
  },
  {
    name: 'pending_commands',
    what: "A node's commands that haven't been answered yet, which get a part of the setting, up to 64 MiB",
    value: { setting: 'memory.max' },
    effect: 'Connections and streams wait, and unary gRPC calls fail with `OVERLOADED`',
    metric: 'overloaded_total{reason="pending"}',
  },
  {
    name: 'watches',
    what: "A node's watches in gRPC, HTTP and the SDK",
    value: { fixed: `${WATCHES_MAX}`, why: MEMORY },
    effect: 'New watches fail with `OVERLOADED`',
  },
  {
    name: 'queued_messages',
    what: 'The [Pub/Sub messages](redis-compatibility.md#pubsub) that a node has yet to deliver',
    value: { fixed: `${QUEUED_MESSAGES_BYTES_MAX} bytes`, why: MEMORY },
    effect:
      "`PUBLISH` fails with `TRYAGAIN`. A script's message or a keyspace notification disconnects the subscribers",
  },
  {
    name: 'tracked_keys',
    what: 'The keys that a node remembers for `CLIENT TRACKING`',
    value: {
      fixed: `${resp.TRACKED_KEYS_BYTES_MAX} bytes, or about 200000 keys. With a \`memory.max\` below 7 GiB, 4 MiB plus 1/256 of it`,
      why: MEMORY,
    },
    redis: '1,000,000 keys (`tracking-table-max-keys`)',
    effect: 'Keys are invalidated early',
  },
  {
    name: 'sessions',
    what: "A shard's sessions, and the replies that it stores for them. A user gets more only while it holds less than is free. They count against the shard's budget",
    value: { fixed: `${kv.SESSIONS_MAX} sessions and ${kv.STORED_REPLIES_MAX} replies`, why: MEMORY },
    effect: "The user's writes wait",
  },
  {
    name: 'stored_replies',
    what: 'The memory for the long replies that a shard stores until they have been received. It is shared in the same way',
    value: { fixed: `${kv.LONG_REPLY_BYTES_MAX} bytes, and one more reply for each user`, why: MEMORY },
    effect: "The user's writes that return data wait",
  },
  {
    name: 'unacknowledged_pops',
    what: 'The popped elements that a shard keeps for redelivery until their replies have been written',
    value: { fixed: `${kv.UNACKNOWLEDGED_BYTES_MAX} bytes`, why: MEMORY },
    effect: 'Pops wait',
  },
  {
    name: 'waiters',
    what: 'The blocked commands that wait on the shards that a node leads',
    value: { fixed: `${WAITERS_BYTES_MAX} bytes`, why: MEMORY },
    effect: 'Further commands poll their keys, and may be served out of order',
  },
  {
    name: 'watch_markers',
    what: 'The missing keys and streams that clients watch in one shard, at 384 bytes plus the name each. Once half is in use, or the shard is short of memory, a user may have 1 MiB',
    value: { fixed: `${kv.MARKER_BYTES_MAX} bytes`, why: MEMORY },
    effect: '`WATCH` fails with `TRYAGAIN`, and the next `EXEC` with `EXECABORT`',
  },
  {
    name: 'cross_shard_transactions',
    what: "A shard's unfinished cross-shard transactions",
    value: {
      fixed: `${kv.PREPARED_MAX} prepared ones with ${kv.PREPARED_BYTES_MAX} bytes of commands, and ${kv.COMMITS_MAX} committed ones`,
      why: MEMORY,
    },
    effect: 'Further ones fail with `TRYAGAIN`',
  },
  {
    name: 'user_quotas',
    what: "A user's connections, requests and bytes",
    value: { fixed: 'None by default', why: 'Set by [quotas](../operations/security.md#quotas)' },
    effect: 'Connections or requests are rejected',
    metric: 'access_rejected_total{reason="quota"}',
  },
  {
    name: 'prefix_memory',
    what: 'The data with a key prefix',
    value: { fixed: 'None by default', why: 'Set by [rules](../guides/rules.md)' },
    effect: 'Keys are evicted, or writes fail with `OOM`',
    metric: 'rule_rejected_total',
  },
  {
    name: 'shard_bytes',
    what: "The data of a shard that can't be split",
    value: { fixed: `${store.SHARD_BYTES_MAX} bytes`, why: "A shard's table can't address more" },
    effect: 'Keys are evicted, or writes fail with `SHARD_FULL` (`OOM the shard has reached its size limit`)',
  },
  {
    name: 'stored_result_bytes',
    what: "What a command such as `SUNIONSTORE` or a script adds to a shard. Beyond the shard's free memory, a command may use 1/16 of its budget, and a script 1 MiB",
    value: { setting: 'memory.max' },
    effect:
      'The command fails with `OOM`. The budget then grows if the nodes have spare memory, and the retry of a command other than a script evicts keys',
  },
  {
    name: 'data_memory',
    what: "A node's data",
    value: { setting: 'memory.max' },
    redis: 'None (`maxmemory`)',
    effect: 'Keys are evicted, or writes fail with `OOM`',
  },
];
