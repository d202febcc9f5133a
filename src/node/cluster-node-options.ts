/** What a node is built from once it belongs to a cluster. */
import type { CompiledScripts, ObservedScriptRunner } from '../api/index.js';
import type { ErrorReason, NodeId, QuorateError, VersionRange } from '../base/index.js';
import type { ColdTierDeps, createKv } from '../kv/index.js';
import type { MetaState } from '../meta/index.js';
import type { Instance } from '../ports/index.js';
import type { createRaft } from '../raft/index.js';
import type { NodeSettings } from '../settings/index.js';
import type { CheckpointStore, LogStore, RecoveredGroup } from '../storage/index.js';
import type { NodePorts } from './api.js';
import type { AddressProblems } from './cluster/addresses.js';
import type { NodeAccess } from './access/node-access.js';

export interface ClusterNodeOptions {
  readonly ports: NodePorts;
  readonly settings: NodeSettings;
  readonly access: NodeAccess;
  readonly store: LogStore;
  readonly checkpointStore: CheckpointStore;
  readonly cold: ColdTierDeps;
  readonly createRaft: typeof createRaft;
  /** Tests may give another one. */
  readonly createKv: typeof createKv;
  /** Runs the scripts of all replicas of this node. */
  readonly scripts: ObservedScriptRunner;
  /** The runner's cache, which the front end fills when it checks a script. */
  readonly compiledScripts: CompiledScripts;
  /** Cluster versions that this build knows. */
  readonly versions: VersionRange;
  readonly clusterId: string;
  readonly nodeId: NodeId;
  /** This process: its instance id, and the addresses that it advertises. */
  readonly self: Instance;
  readonly bootNumber: number;
  readonly nonce: string;
  /** The newest state of the cluster that this node has seen. */
  readonly state: MetaState;
  /** The replicas on this node: found in the log store, or created when the node became a member. */
  readonly groups: readonly RecoveredGroup[];
  /** Stores a newer state of the cluster. */
  readonly storeState: (state: MetaState) => void;
  /** Leader hints that the last start stored; null when there are none. */
  readonly storedHints: Uint8Array | null;
  readonly storeHints: (bytes: Uint8Array) => void;
  /** Why writes of clients are refused; null when they are taken. */
  readonly writeRefusal: () => ErrorReason | null;
  readonly addressProblems: AddressProblems;
  /** Whether the disk can take a file of this size without touching its reserve. */
  readonly hasRoomFor: (bytes: number) => boolean;
  /** The meta group refuses this start of the node. `wasMember`: the node was removed while it ran. */
  readonly onRefused: (refusal: QuorateError, wasMember: boolean) => void;
  /** See `CreateNodeOptions`. */
  readonly onClusterLost: (why: string) => void;
  readonly isLeaving: boolean;
}
