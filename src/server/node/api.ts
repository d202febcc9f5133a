/** A node's interface: what it is created from, and the methods that its owner can call. */
import type { GroupId, VersionRange } from '../../foundation/base/index.js';
import type { ChangeSubscriptions } from '../../replication/shard-replica/index.js';
import type { createKv } from '../../shard/kv/index.js';
import type { createRaft } from '../../replication/raft/index.js';
import type { Privacy } from '../admin/index.js';
import type { LoadSdk } from '../api/index.js';
import type { NodeStatus } from '../../cluster/membership/index.js';

export interface Node {
  /**
   * Opens the data directory and starts listening, then calls `done`. The node then rejoins its cluster, or waits to
   * join or create one.
   */
  start(done: (error: Error | null) => void): void;
  /** Shuts down gracefully: transfers leadership, replies to pending commands, and closes everything. */
  stop(done: () => void): void;
  /**
   * Returns the shards' memory to the process's pool, which the garbage collector can't do. Call it if the process
   * outlives the node, once none of the node's code can run anymore.
   */
  freeTables(): void;
  status(): NodeStatus;
  /** Whether the user `default` is enabled, and has no password of its own. */
  hasOpenDefaultUser(): boolean;
  /** The change feed of the group's local replica, for readers in this process. Null if there is no local replica. */
  feed(group: GroupId): ChangeSubscriptions | null;
}

export interface CreateNodeOptions {
  /**
   * Called when the node's in-memory cluster is permanently lost (cluster/replicas/cluster-loss.ts). The owner must
   * stop the node and start a new one on empty storage. Without this callback, the node exits with a fatal error.
   */
  readonly onClusterLost?: (why: string) => void;
  /** If true, the node removes itself from its cluster, and then exits with the reason `removed`. */
  readonly isLeaving?: boolean;
  /** If set, the node doesn't trust the machine's other programs. */
  readonly privacy?: Privacy | undefined;
  /** For tests: these fields replace parts of the node, or make it support the cluster versions of another build. */
  readonly createRaft?: typeof createRaft;
  readonly createKv?: typeof createKv;
  readonly loadSdk?: LoadSdk;
  readonly versions?: VersionRange;
}
