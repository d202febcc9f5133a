/** Loads the replicas that the log store recovered, each with the state machine of its group. */
import type { GroupId, NodeId } from '../../base/index.js';
import type { Halt } from '../../group/index.js';
import type { Host } from '../../host/index.js';
import type { RecoveredGroup } from '../../storage/index.js';
import type { ClusterNodeOptions } from '../cluster-node-options.js';
import type { ClusterView } from '../cluster/cluster-view.js';
import type { Memory } from './memory.js';
import { recoverEach, recoverGroup } from './recovery.js';
import { createStateMachine } from './state-machines.js';

export interface ReplicaLoaderDeps {
  readonly options: ClusterNodeOptions;
  readonly nodeId: NodeId;
  readonly host: Host;
  readonly view: ClusterView;
  readonly memory: Memory;
  readonly haltOf: (recovered: RecoveredGroup) => Halt | null;
}

export class ReplicaLoader {
  private isStopped = false;

  constructor(private readonly deps: ReplicaLoaderDeps) {}

  /** `done` is not called when the node stops meanwhile. */
  loadAll(groups: readonly RecoveredGroup[], done: () => void): void {
    const loadNext = (group: RecoveredGroup, next: () => void): void => {
      if (!this.isStopped) this.loadKnown(group, next);
    };
    recoverEach(groups, loadNext, () => {
      if (!this.isStopped) done();
    });
  }

  load(recovered: RecoveredGroup, done: () => void): void {
    const { options, host, view, memory } = this.deps;
    const { ports, settings, checkpointStore: checkpoints, createRaft } = options;
    const { entropy, logger } = ports;
    const machineOf = (group: GroupId) => createStateMachine(group, options, view, memory);
    const groupsHere = view.state.shards.length + 1;
    const deps = { host, checkpoints, createRaft, machineOf, entropy, logger, settings, groupsHere };
    recoverGroup({ ...deps, halt: this.deps.haltOf(recovered) }, recovered, done);
  }

  stop(): void {
    this.isStopped = true;
  }

  /** The record with the id of a suspect replica may be damaged. Then the id comes from the cluster's state. */
  private loadKnown(recovered: RecoveredGroup, next: () => void): void {
    const { options, nodeId, view } = this.deps;
    const { group } = recovered;
    const own = view.replicasOf(group).find(({ node }) => node === nodeId);
    const replica = recovered.replica === 0 ? (own?.replica ?? 0) : recovered.replica;
    if (replica !== 0) {
      this.load({ ...recovered, replica }, next);
      return;
    }
    // The group's leader knows the id. It has the replica replaced when it next sends a message to it.
    options.ports.logger.warn('a replica without its id is left alone', { group });
    next();
  }
}
