/** What the subsystems of a cluster member share, and what each of them gives back to the node that wires them. */
import type { GroupId, NodeId } from '../../foundation/base/index.js';
import type { Host } from '../../replication/host/index.js';
import type {
  ControlMethod,
  ControlMethods,
  EventRecorder,
  Instance,
  Logger,
  NodePorts,
} from '../../foundation/ports/index.js';
import type { NodeSettings } from '../../foundation/settings/index.js';
import type { LogStore } from '../../replication/storage/index.js';
import type { ClusterView, MemberLiveness } from './cluster-view.js';
import type { ElectionWaits } from './election-waits.js';
import type { MetaClient } from './meta-client.js';
import type { NodeCalls, Replied } from './node-calls.js';

/** The parts of a member that exist before any of its subsystems. The most common ports are repeated from `ports`. */
export interface MemberCore extends Pick<
  NodePorts,
  'clock' | 'timers' | 'entropy' | 'metrics' | 'peers' | 'controlClient'
> {
  readonly ports: NodePorts;
  /** The settings in effect. Those in foundation/settings/overrides.ts change in place. */
  readonly settings: NodeSettings;
  /** The settings that the node was started with. */
  readonly ownSettings: NodeSettings;
  readonly clusterId: string;
  readonly nodeId: NodeId;
  /** This process: its instance id, and the addresses that it advertises. */
  readonly self: Instance;
  readonly bootNumber: number;
  readonly store: LogStore;
  readonly host: Host;
  readonly view: ClusterView;
  /** Logs as the component `cluster`. */
  readonly logger: Logger;
  readonly events: EventRecorder;
  /** The node that leads a group, or 0 if this node doesn't know. */
  readonly leaderOf: (group: GroupId) => NodeId;
  /** Whether that node is shutting down. */
  readonly isStopping: (node: NodeId) => boolean;
}

/**
 * The first argument of a subsystem's factory. The factory passes it on to its components, whose own `Deps` types say
 * which fields they use.
 */
export interface MemberContext extends MemberCore {
  readonly calls: NodeCalls;
  readonly meta: MetaClient;
  readonly elections: ElectionWaits;
  readonly liveness: MemberLiveness;
  /** The members that this node hasn't received anything from recently. */
  readonly silentNodes: () => NodeId[];
}

/** A handler for each of these control calls. */
export type CallHandlers<Methods extends ControlMethod = ControlMethod> = {
  readonly [M in Methods]: (request: ControlMethods[M]['request'], reply: Replied<M>) => void;
};
