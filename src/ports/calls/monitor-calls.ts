/**
 * The calls that show what goes on in a cluster (proto/quorate/v1/monitor.proto, docs/monitoring.md). Any member answers them for
 * the whole cluster. With `forwarded` a node answers for itself alone. `silentNodes` are the members that gave no answer.
 */
import {
  BOOL,
  BYTES,
  LIST_OF_BYTES,
  LIST_OF_STRING,
  LIST_OF_UINT32,
  listOf,
  message,
  ROUNDED32,
  ROUNDED64,
  STRING,
  type MessageOf,
} from '../../base/protobuf/index.js';
import { GROUP_ID, NODE_ID, WALL_MS } from './control-fields.js';

const EVENTS_REQUEST = message({
  /** 0: the newest events. Otherwise those that follow the event with this id. */
  afterId: [1, ROUNDED64],
  sinceMs: [2, WALL_MS],
  /** 0: 200. */
  limit: [3, ROUNDED32],
  /** Empty: all kinds. */
  kinds: [4, LIST_OF_STRING],
  forwarded: [5, BOOL],
});
export interface EventsRequest extends MessageOf<typeof EVENTS_REQUEST> {}

const CLUSTER_EVENT = message({
  id: [1, ROUNDED64],
  atMs: [2, WALL_MS],
  kind: [3, STRING],
  /** `info`, `warning` or `error`. */
  severity: [4, STRING],
  /** What the event is about; 0: no single node or shard. */
  node: [5, NODE_ID],
  shard: [6, GROUP_ID],
  text: [7, STRING],
  /** How many events were folded into this one, which is the last of them; else 1. */
  count: [8, ROUNDED32],
});
export interface ClusterEvent extends MessageOf<typeof CLUSTER_EVENT> {}

const EVENTS_RESPONSE = message({
  /** Oldest first. */
  events: [1, listOf<ClusterEvent>(CLUSTER_EVENT)],
  /** The `afterId` with which to go on. */
  lastId: [2, ROUNDED64],
  /** The leader of the meta group did not answer, so the newest events may be missing. */
  isStale: [3, BOOL],
});
export interface EventsResponse extends MessageOf<typeof EVENTS_RESPONSE> {}

const HOT_KEY = message({
  /** The first 256 bytes; empty if `isHidden`. */
  key: [1, BYTES],
  keyBytes: [2, ROUNDED32],
  /** The user may not read this key. */
  isHidden: [3, BOOL],
  database: [4, ROUNDED32],
  shard: [5, GROUP_ID],
  /** Estimates for the window. Misses are among the reads. */
  reads: [6, ROUNDED64],
  misses: [7, ROUNDED64],
  writes: [8, ROUNDED64],
  valueBytes: [9, ROUNDED64],
});
export interface HotKey extends MessageOf<typeof HOT_KEY> {}

const BIG_KEY = message({
  key: [1, BYTES],
  keyBytes: [2, ROUNDED32],
  isHidden: [3, BOOL],
  database: [4, ROUNDED32],
  shard: [5, GROUP_ID],
  valueBytes: [6, ROUNDED64],
  /** 0: never. */
  expiresMs: [7, WALL_MS],
});
export interface BigKey extends MessageOf<typeof BIG_KEY> {}

const TOP_KEYS_REQUEST = message({
  /** 0: 20. */
  limit: [1, ROUNDED32],
  withBigKeys: [2, BOOL],
  forwarded: [3, BOOL],
});
export interface TopKeysRequest extends MessageOf<typeof TOP_KEYS_REQUEST> {}

const TOP_KEYS_RESPONSE = message({
  /** The setting `keys.sampling`. */
  isSampling: [1, BOOL],
  windowMs: [2, ROUNDED64],
  /** Uses of all keys in the window. */
  reads: [3, ROUNDED64],
  writes: [4, ROUNDED64],
  hot: [5, listOf<HotKey>(HOT_KEY)],
  big: [6, listOf<BigKey>(BIG_KEY)],
  /** The search for big keys goes on while it has seen fewer keys than there are. */
  searchedKeys: [7, ROUNDED64],
  totalKeys: [8, ROUNDED64],
  silentNodes: [9, LIST_OF_UINT32],
});
export interface TopKeysResponse extends MessageOf<typeof TOP_KEYS_RESPONSE> {}

const LIST_REQUEST = message({ limit: [1, ROUNDED32], forwarded: [2, BOOL] });

const SLOW_COMMAND = message({
  node: [1, NODE_ID],
  /** As in the SLOWLOG of that node. */
  id: [2, ROUNDED64],
  /** When it was answered. */
  atMs: [3, WALL_MS],
  durationMicros: [4, ROUNDED64],
  /** `resp`, `grpc` or `http`. */
  protocol: [5, STRING],
  command: [6, STRING],
  /** The arguments behind the command's name, shortened; none if `isHidden`. */
  args: [7, LIST_OF_BYTES],
  /** The user may not read all keys. */
  isHidden: [8, BOOL],
  user: [9, STRING],
  address: [10, STRING],
  clientName: [11, STRING],
});
export interface SlowCommandInfo extends MessageOf<typeof SLOW_COMMAND> {}

const SLOW_COMMANDS_RESPONSE = message({
  /** Newest first. */
  commands: [1, listOf<SlowCommandInfo>(SLOW_COMMAND)],
  silentNodes: [2, LIST_OF_UINT32],
});
export interface SlowCommandsResponse extends MessageOf<typeof SLOW_COMMANDS_RESPONSE> {}

/** Clients of gRPC and HTTP have only a node, a protocol, an address, a user and an age. */
const CLIENT_INFO = message({
  node: [1, NODE_ID],
  id: [2, ROUNDED64],
  protocol: [3, STRING],
  address: [4, STRING],
  user: [5, STRING],
  name: [6, STRING],
  library: [7, STRING],
  ageMs: [8, ROUNDED64],
  idleMs: [9, ROUNDED64],
  lastCommand: [10, STRING],
  pendingCommands: [11, ROUNDED32],
  unsentBytes: [12, ROUNDED64],
  database: [13, ROUNDED32],
  subscriptions: [14, ROUNDED32],
});
export interface ClientInfo extends MessageOf<typeof CLIENT_INFO> {}

const CLIENTS_RESPONSE = message({
  /** Busiest first. */
  clients: [1, listOf<ClientInfo>(CLIENT_INFO)],
  /** Also counts those beyond the limit. */
  total: [2, ROUNDED32],
  silentNodes: [3, LIST_OF_UINT32],
});
export interface ClientsResponse extends MessageOf<typeof CLIENTS_RESPONSE> {}

/** The keys that were read and written in one step of time, for each range of slots. */
const LOAD_STEP = message({ atMs: [1, WALL_MS], reads: [2, LIST_OF_UINT32], writes: [3, LIST_OF_UINT32] });
export interface LoadStep extends MessageOf<typeof LOAD_STEP> {}

const SLOT_LOAD_RESPONSE = message({
  isSampling: [1, BOOL],
  stepMs: [2, ROUNDED32],
  slotsPerRange: [3, ROUNDED32],
  /** Oldest first. Steps without load are left out. */
  steps: [4, listOf<LoadStep>(LOAD_STEP)],
  silentNodes: [5, LIST_OF_UINT32],
});
export interface SlotLoadResponse extends MessageOf<typeof SLOT_LOAD_RESPONSE> {}

const ADVICE = message({
  /** `more_memory`, `prefix_misses`, `ttl_short`, `prefix_evicted` or `disk_filling`. */
  kind: [1, STRING],
  /** Empty if the advice is about no prefix, or if `isHidden`. */
  prefix: [2, BYTES],
  /** The user may not read the keys with this prefix. Then there are no commands either. */
  isHidden: [3, BOOL],
  /** What the advice is about. Only this field and the commands name a prefix. */
  subject: [4, STRING],
  what: [5, STRING],
  next: [6, STRING],
  commands: [7, LIST_OF_STRING],
});
export interface Advice extends MessageOf<typeof ADVICE> {}

const ADVICE_RESPONSE = message({
  advice: [1, listOf<Advice>(ADVICE)],
  /** For how long the use of keys was measured. */
  windowMs: [2, ROUNDED64],
  silentNodes: [3, LIST_OF_UINT32],
});
export interface AdviceResponse extends MessageOf<typeof ADVICE_RESPONSE> {}

/** `PrefixCounts` of kv/usage/prefix-usage.ts. */
const PREFIX_USAGE = message({
  prefix: [1, BYTES],
  reads: [2, ROUNDED64],
  misses: [3, ROUNDED64],
  expiredMisses: [4, ROUNDED64],
  ttlMsSum: [5, ROUNDED64],
  lateMsSum: [6, ROUNDED64],
  evictedKeys: [7, ROUNDED64],
  evictedBytes: [8, ROUNDED64],
  evictedMisses: [9, ROUNDED64],
  savedMisses: [10, LIST_OF_UINT32],
});
export interface PrefixUsageInfo extends MessageOf<typeof PREFIX_USAGE> {}

const USAGE_RESPONSE = message({
  node: [1, NODE_ID],
  windowMs: [2, ROUNDED64],
  prefixes: [3, listOf<PrefixUsageInfo>(PREFIX_USAGE)],
  /** The node's own settings `memory.max` and `memory.maxItems`; 0: no limit. */
  memoryBytesMax: [4, ROUNDED64],
  memoryItemsMax: [5, ROUNDED64],
  /** Free bytes above the reserve, and by how much they have lately become fewer. */
  diskSpareBytes: [6, ROUNDED64],
  diskBytesPerHour: [7, ROUNDED64],
});
export interface UsageResponse extends MessageOf<typeof USAGE_RESPONSE> {}

/** The calls that users make. None of them changes anything. */
export const MONITOR_CALLS = {
  events: { request: EVENTS_REQUEST, response: EVENTS_RESPONSE },
  topKeys: { request: TOP_KEYS_REQUEST, response: TOP_KEYS_RESPONSE },
  /** A `limit` of 0 means 50. */
  slowCommands: { request: LIST_REQUEST, response: SLOW_COMMANDS_RESPONSE },
  /** A `limit` of 0 means 200. */
  clients: { request: LIST_REQUEST, response: CLIENTS_RESPONSE },
  slotLoad: {
    request: message({ sinceMs: [1, WALL_MS], forwarded: [2, BOOL] }),
    response: SLOT_LOAD_RESPONSE,
  },
  advice: { request: message({}), response: ADVICE_RESPONSE },
};

/** The calls that only nodes make. */
export const NODE_MONITOR_CALLS = {
  /** Has the leader of the meta group commit a batch of events (meta/events/event-batch.ts). */
  recordEvents: { request: message({ batch: [1, BYTES] }), response: message({}) },
  /** What a node has measured for advice. */
  usage: { request: message({}), response: USAGE_RESPONSE },
};
