/**
 * A component that receives the node's events. server/node/cluster-node.ts joins the subsystems' services in one list.
 */
import type { MonoMs } from '../../foundation/base/index.js';
import type { Replica } from '../../replication/group/index.js';
import type { ShardReplica } from '../../replication/shard-replica/index.js';
import type { MetaState } from '../meta/index.js';
import type { RoleChange } from '../../replication/raft/index.js';

export interface NodeService {
  /** This node received a newer cluster state. */
  onMap?(state: MetaState, nowMs: MonoMs): void;
  /** A local replica gained or lost leadership, or learned of a new leader. */
  onRole?(replica: Replica, change: RoleChange): void;
  /** Like `onRole`, but not for the meta group. */
  onShardRole?(replica: ShardReplica): void;
  /** A new configuration took effect on a local replica. */
  onConfiguration?(replica: Replica): void;
  /** Called a few times a second, for work that can wait. */
  poll?(nowMs: MonoMs): void;
  /** The node is stopping, so the service must not start any new work. */
  stop?(): void;
}
