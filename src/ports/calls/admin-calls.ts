/**
 * What administrators ask of a cluster, at any node; the coordinator answers
 * (docs/decisions/0016-coordinator.md). Names of states, kinds and phases are those of meta/. `forwarded`:
 * passed on by another node, not to be passed on again.
 */
import {
  BOOL,
  BYTES,
  enumOf,
  LIST_OF_STRING,
  LIST_OF_UINT32,
  listOf,
  message,
  optional,
  orNull,
  part,
  required,
  ROUNDED32,
  ROUNDED64,
  STRING,
  type FieldType,
  type MessageOf,
} from '../../base/protobuf/index.js';
import type { NodeId } from '../../base/index.js';
import { BACKUP_STATUS, RESTORE_STATE, type BackupStatus, type RestoreState } from './backup-calls.js';
import {
  GROUP_ID,
  GROUP_MEMBER,
  LIST_OF_PLACEMENTS,
  LOG_INDEX,
  NODE_ADDRESSES,
  NODE_ID,
  REPLICA_ID,
  WALL_MS,
  type GroupMember,
} from './control-fields.js';

const NODE_IDS: FieldType<readonly NodeId[]> = LIST_OF_UINT32;

/** A client's request to delete, whatever came of it. */
const DELETION_REQUEST = message({
  user: [1, STRING],
  /** HOST:PORT of the client. */
  address: [2, STRING],
  /** `resp` or `grpc`. */
  protocol: [3, STRING],
  /** The Redis command, or the one that does the same. */
  command: [4, STRING],
  ageMs: [5, ROUNDED64],
  isOfAllKeys: [6, BOOL],
});
export interface DeletionRequest extends MessageOf<typeof DELETION_REQUEST> {}

const TRACE_KEY_RESPONSE = message({
  deletions: [1, listOf<DeletionRequest>(DELETION_REQUEST)],
  /** How many changes the feed of this node's replica keeps, and whether it still has the shard's first change. */
  keptChanges: [2, ROUNDED64],
  hasAllChanges: [3, BOOL],
  /** Whether that replica has the key in its cold tier. */
  isCold: [4, BOOL],
});

const NODE_INFO = message({
  id: [1, NODE_ID],
  /** `joining`, `up`, `draining`, `drained` (nothing is left on it) or `removed`. */
  state: [2, STRING],
  /** Whether the coordinator hears the node. */
  isAlive: [3, BOOL],
  addresses: [4, required(NODE_ADDRESSES)],
  labels: [5, LIST_OF_STRING],
  weight: [6, ROUNDED32],
  bootNumber: [7, ROUNDED32],
  /** Cluster versions that its build knows. */
  versions: { min: [8, ROUNDED32], max: [9, ROUNDED32] },
  replicas: [10, ROUNDED32],
  leaders: [11, ROUNDED32],
  /** Running nodes that report that they don't hear this node. */
  unheardBy: [12, NODE_IDS],
  /** Whether the node was away so often that rebalances give it no replicas. */
  isUnsteady: [13, BOOL],
});
export interface NodeInfo extends MessageOf<typeof NODE_INFO> {}

const SHARD_INFO = message({
  id: [1, GROUP_ID],
  firstSlot: [2, ROUNDED32],
  /** Included. */
  lastSlot: [3, ROUNDED32],
  /** 0: not known at the moment. */
  leader: [4, NODE_ID],
  configurationVersion: [5, ROUNDED64],
  replicas: [6, listOf<GroupMember>(GROUP_MEMBER)],
});
export interface ShardInfo extends MessageOf<typeof SHARD_INFO> {}

/** A change of one shard's members. */
const MOVE_INFO = message({
  group: [1, GROUP_ID],
  add: [2, LIST_OF_PLACEMENTS],
  drop: [3, LIST_OF_PLACEMENTS],
  phase: [4, STRING],
  note: [5, STRING],
  sinceMs: [6, WALL_MS],
  /** Estimate of what has to be sent; 0 when unknown. */
  totalBytes: [7, ROUNDED64],
  sentBytes: [8, ROUNDED64],
  entriesBehind: [9, ROUNDED64],
  bytesPerSecond: [10, ROUNDED64],
  /**
   * Remaining time until the replica has the checkpoint, and after that until it has the log; 0 when unknown.
   * In a preview of a plan: the time from its start until the replica has the checkpoint.
   */
  leftMs: [11, ROUNDED64],
});
export interface MoveInfo extends MessageOf<typeof MOVE_INFO> {}

const PLAN_INFO = message({
  /** 0 for a preview of a plan that was not begun. */
  id: [1, ROUNDED32],
  kind: [2, STRING],
  state: [3, STRING],
  /** The node that it is about; 0: none. */
  node: [4, NODE_ID],
  /** Why the plan was made. */
  note: [5, STRING],
  begunMs: [6, WALL_MS],
  endedMs: [7, WALL_MS],
  moves: [8, listOf<MoveInfo>(MOVE_INFO)],
});
export interface PlanInfo extends MessageOf<typeof PLAN_INFO> {}

const CLUSTER_REQUEST = message({ forwarded: [1, BOOL] });

/** All nodes, shards and plans, at one version of the map. */
const CLUSTER_RESPONSE = message({
  clusterId: [1, STRING],
  clusterVersion: [2, ROUNDED32],
  mapVersion: [3, ROUNDED64],
  /** The node that leads the meta group. */
  coordinator: [4, NODE_ID],
  /** Replicas that each shard is to have. */
  replicas: [5, ROUNDED32],
  nodes: [6, listOf<NodeInfo>(NODE_INFO)],
  /** The meta group first, as shard 0. */
  shards: [7, listOf<ShardInfo>(SHARD_INFO)],
  plans: [8, listOf<PlanInfo>(PLAN_INFO)],
  backup: [15, optional(part<BackupStatus>(BACKUP_STATUS))],
  /** Absent if no restore is unfinished. */
  restore: [16, optional(part<RestoreState>(RESTORE_STATE))],
  /** Why clients may not write; empty: they may. */
  readOnly: [20, STRING],
  /** The time up to which the cluster has all writes of the source that it follows, in ms since the epoch; 0: none. */
  copiedUpToMs: [21, ROUNDED64],
});
export interface ClusterResponse extends MessageOf<typeof CLUSTER_RESPONSE> {}

const NODE_REQUEST = message({ node: [1, NODE_ID], dryRun: [2, BOOL], forwarded: [3, BOOL] });
const PLAN_REQUEST = message({ plan: [1, ROUNDED32], dryRun: [2, BOOL], forwarded: [3, BOOL] });

/** The requests that make or steer a plan, by action. `dryRun`: only returns what would be done. */
export const MANAGE_REQUESTS = {
  admit: NODE_REQUEST,
  drain: NODE_REQUEST,
  undrain: NODE_REQUEST,
  remove: NODE_REQUEST,
  migrate: message({
    group: [1, GROUP_ID],
    from: [2, NODE_ID],
    to: [3, NODE_ID],
    dryRun: [4, BOOL],
    forwarded: [5, BOOL],
  }),
  /** From the replica that is named: most of the others are lost. */
  recover: message({
    group: [1, GROUP_ID],
    replica: [2, REPLICA_ID],
    dryRun: [3, BOOL],
    forwarded: [4, BOOL],
  }),
  /** Turns a request that no replica can apply into an error. It makes no plan. */
  skip: message({
    group: [1, GROUP_ID],
    index: [2, LOG_INDEX],
    position: [3, ROUNDED32],
    withoutNodes: [4, NODE_IDS],
    dryRun: [5, BOOL],
    forwarded: [6, BOOL],
  }),
  rebalance: message({ dryRun: [1, BOOL], forwarded: [2, BOOL] }),
  pause: PLAN_REQUEST,
  resume: PLAN_REQUEST,
  abort: PLAN_REQUEST,
};
type Actions = typeof MANAGE_REQUESTS;
export type ManageRequest = {
  [A in keyof Actions]: { readonly action: A } & MessageOf<Actions[A]>;
}[keyof Actions];
/** A request without the fields that only say how it is handled. */
export type AdminRequest = {
  [A in keyof Actions]: { readonly action: A } & Omit<MessageOf<Actions[A]>, 'dryRun' | 'forwarded'>;
}[keyof Actions];

export const MANAGE_RESPONSE = message({
  /** Null when nothing has to be moved. */
  plan: [1, orNull<PlanInfo>(PLAN_INFO)],
  /** What the plan can't achieve, in words. */
  problems: [2, LIST_OF_STRING],
  /** What is lost when the plan is carried out, in words. */
  losses: [3, optional(LIST_OF_STRING)],
});
export interface ManageResponse extends MessageOf<typeof MANAGE_RESPONSE> {}

const TRANSFER_REQUEST = message({
  group: [1, GROUP_ID],
  /** 0: the voter whose log is longest. */
  node: [2, NODE_ID],
  forwarded: [3, BOOL],
});
export interface TransferRequest extends MessageOf<typeof TRANSFER_REQUEST> {}

const TRANSFER_RESPONSE = message({
  /** The node that leads now. */
  leader: [1, NODE_ID],
  tookMs: [2, ROUNDED32],
});
export interface TransferResponse extends MessageOf<typeof TRANSFER_RESPONSE> {}

const CONFIG_REQUEST = message({
  /** `get` and `list` change nothing; `reset` restores the default. */
  action: [1, enumOf({ get: 1, list: 2, set: 3, reset: 4 })],
  /** Empty with `list`; or `rule:`, to list the rules by key prefix. */
  name: [2, STRING],
  /** The new value, with `set`. */
  value: [3, STRING],
  forwarded: [4, optional(BOOL)],
  /** With `set`: nothing is changed unless the setting has this value. One that was never set has `off`. */
  expected: [5, optional(STRING)],
});
export interface ConfigRequest extends MessageOf<typeof CONFIG_REQUEST> {}

const SETTING_ROW = message({
  name: [1, STRING],
  value: [2, STRING],
  /** Whether the setting was never set. */
  isDefault: [3, BOOL],
  /** The accepted values, in words. */
  accepts: [4, STRING],
  help: [5, STRING],
});

const CONFIG_RESPONSE = message({
  settings: [1, listOf(SETTING_ROW)],
  /** Encoded cluster state (meta/) after it. */
  state: [2, BYTES],
});
export interface ConfigResponse extends MessageOf<typeof CONFIG_RESPONSE> {}

const UPGRADE_REQUEST = message({
  /** `finish` raises the cluster version to the newest that any node knows, if all do. */
  action: [1, enumOf({ status: 1, finish: 2 })],
  forwarded: [2, optional(BOOL)],
});
export interface UpgradeRequest extends MessageOf<typeof UPGRADE_REQUEST> {}

const UPGRADE_NODE = message({
  id: [1, NODE_ID],
  /** Address of its gRPC listener. */
  address: [2, STRING],
  /** Cluster versions that it knew at its last start. */
  versions: { min: [3, ROUNDED32], max: [4, ROUNDED32] },
});

const UPGRADE_RESPONSE = message({
  /** The version in force. */
  clusterVersion: [1, ROUNDED32],
  /** The newest version that any node knows: what `finish` raises to. */
  target: [2, ROUNDED32],
  nodes: [3, listOf(UPGRADE_NODE)],
  /** Encoded cluster state (meta/) after it. */
  state: [4, BYTES],
});
export interface UpgradeResponse extends MessageOf<typeof UPGRADE_RESPONSE> {}

const STATUS_RESPONSE = message({
  clusterId: [1, STRING],
  nodeId: [2, NODE_ID],
  ready: [3, BOOL],
  /** What is missing until ready, in words. */
  missing: [4, LIST_OF_STRING],
  /** The whole status as JSON. */
  json: [5, STRING],
});
export interface StatusResponse extends MessageOf<typeof STATUS_RESPONSE> {}

const USERS_REQUEST = message({
  /** `addUser` needs a new name, `changeUser` a known one, and `setUser` takes both. */
  action: [
    1,
    enumOf({
      list: 1,
      addUser: 2,
      changeUser: 3,
      setUser: 4,
      removeUser: 5,
      setRole: 6,
      removeRole: 7,
      createToken: 8,
      revokeToken: 9,
    }),
  ],
  /** The user or role. */
  name: [2, STRING],
  /** The words of `ACL SETUSER` (docs/security.md). They change a user, and replace the rules of a role. */
  rules: [3, LIST_OF_STRING],
  tokenName: [4, STRING],
  lifetimeMs: [5, ROUNDED64],
});
export interface UsersRequest extends MessageOf<typeof USERS_REQUEST> {}

const TOKEN_INFO = message({ name: [1, STRING], expiresMs: [2, WALL_MS] });

const USERS_RESPONSE = message({
  users: [
    1,
    listOf(message({ name: [1, STRING], rules: [2, LIST_OF_STRING], tokens: [3, listOf(TOKEN_INFO)] })),
  ],
  roles: [2, listOf(message({ name: [1, STRING], rules: [2, LIST_OF_STRING], isBuiltIn: [3, BOOL] }))],
  /** The token that `createToken` has made. It is shown this once. */
  token: [3, STRING],
});
export interface UsersResponse extends MessageOf<typeof USERS_RESPONSE> {}

const CAN_STOP_RESPONSE = message({
  node: [1, NODE_ID],
  canStop: [2, BOOL],
  /** Why not, one sentence each. */
  reasons: [3, LIST_OF_STRING],
  /** Nodes whose replicas have to come back or catch up first. */
  waitingFor: [4, NODE_IDS],
});

export const ADMIN_CALLS = {
  /** Whether every group keeps its quorum if the node stops. Any member answers, also without a coordinator. */
  canStop: { request: message({ node: [1, NODE_ID] }), response: CAN_STOP_RESPONSE },
  /** Lists or changes users, roles and tokens; answered with all of them when the change is committed. */
  users: { request: USERS_REQUEST, response: USERS_RESPONSE },
  /** From node to node: has the meta group store a table of users, if the one of `version` is still in force. */
  storeUsers: {
    request: message({ version: [1, ROUNDED64], table: [2, BYTES], forwarded: [3, optional(BOOL)] }),
    response: message({ state: [1, BYTES] }),
  },
  cluster: { request: CLUSTER_REQUEST, response: CLUSTER_RESPONSE },
  /** Transfers a group's leadership; answered when the new leader is known. */
  transfer: { request: TRANSFER_REQUEST, response: TRANSFER_RESPONSE },
  /** Reads or changes settings of the cluster; answered when the change is committed. */
  config: { request: CONFIG_REQUEST, response: CONFIG_RESPONSE },
  /** Returns the cluster version, or raises it; answered when that is committed. */
  upgrade: { request: UPGRADE_REQUEST, response: UPGRADE_RESPONSE },
  /** What this node alone remembers of a key (docs/decisions/0050-who-deleted.md). */
  traceKey: { request: message({ key: [1, BYTES], shard: [2, GROUP_ID] }), response: TRACE_KEY_RESPONSE },
  status: { request: message({}), response: STATUS_RESPONSE },
};
