/** Creates a node's cluster bus, and the components that send and receive key changes and shards' messages over it. */
import type { NodeId } from '../base/index.js';
import type { Replica } from '../group/index.js';
import type { Clock } from '../ports/index.js';
import type { ClusterDirectory } from '../topology/index.js';
import { ClusterBus, Interests, type ClusterBusDeps } from './cluster-bus.js';
import { KeyChanges, KeyChangeStreams } from './key-changes.js';
import { ShardMessages } from './shard-messages.js';

/**
 * A leader that has been silent for this long may have changed keys without notifying this node. Links normally carry a
 * frame about once a second.
 */
const SILENT_LEADER_MS = 2_000;

export interface BusDeps extends ClusterBusDeps {
  readonly replicas: () => Iterable<Replica>;
  readonly clock: Clock;
  readonly directory: ClusterDirectory;
  readonly liveness: { isAlive(node: NodeId, withinMs: number): boolean };
}

export function createBus(deps: BusDeps) {
  const { clock, timers, directory, liveness, replicas } = deps;
  const bus = new ClusterBus(deps);
  const interests = new Interests(bus, timers);
  const isHeard = (node: NodeId): boolean => liveness.isAlive(node, SILENT_LEADER_MS);
  const changes = new KeyChanges({ bus, interests, directory, timers, isHeard });
  const streams = new KeyChangeStreams({ bus, interests, changes, timers, replicas });
  directory.onChange(() => streams.update());
  const shardMessages = new ShardMessages({
    nodeId: directory.nodeId,
    bus,
    interests,
    clock,
    timers,
    replicas,
  });
  return { services: [bus, streams, shardMessages], bus, interests, changes, shardMessages };
}
