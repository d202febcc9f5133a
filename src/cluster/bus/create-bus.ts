/** Creates a node's cluster bus, and the components that send and receive messages and key changes over it. */
import type { MonoMs, NodeId } from '../../foundation/base/index.js';
import type { ShardReplica } from '../../replication/shard-replica/index.js';
import type { Clock } from '../../foundation/ports/index.js';
import type { ClusterDirectory } from '../../foundation/topology/index.js';
import { ClusterBus, Interests, type ClusterBusDeps } from './cluster-bus.js';
import { Contacts, type ContactsDeps } from './contacts.js';
import { KeyChanges, KeyChangeStreams } from './key-changes.js';
import { Publications } from './publications.js';
import { ShardMessages, type ShardMessagesDeps } from './shard-messages.js';
import { SkipPermits, type SkipPermitsDeps } from './skip-permits.js';
import { SubscriberChecks } from './subscriber-checks.js';

/**
 * A leader that has been silent for this long may have changed keys without notifying this node. Links normally carry a
 * frame about once a second.
 */
const SILENT_LEADER_MS = 2_000;

export interface BusDeps extends ClusterBusDeps {
  readonly replicas: () => Iterable<ShardReplica>;
  readonly clock: Clock;
  readonly directory: ClusterDirectory;
  readonly liveness: { isAlive(node: NodeId, withinMs: number): boolean; heardAtMs(node: NodeId): MonoMs };
  readonly witnesses: SkipPermitsDeps['witnesses'];
}

export function createBus(deps: BusDeps) {
  const { clock, timers, directory, liveness, replicas, bootNumber, witnesses } = deps;
  const { nodeId } = directory;
  const bus = new ClusterBus(deps);
  const interests = new Interests(bus, timers);
  const isHeard = (node: NodeId): boolean => liveness.isAlive(node, SILENT_LEADER_MS);
  const changes = new KeyChanges({ bus, interests, directory, timers, isHeard });
  const streams = new KeyChangeStreams({ bus, interests, changes, timers, replicas });
  directory.onChange(() => streams.update());
  const pubsub = createPubSub({
    nodeId,
    bootNumber,
    bus,
    interests,
    directory,
    clock,
    timers,
    replicas,
    witnesses,
    members: otherMembersOf(directory),
    heardAtMs: (node) => liveness.heardAtMs(node),
  });
  const { contacts, checks, publications, shardMessages } = pubsub;
  const services = [bus, streams, contacts, checks, publications, shardMessages];
  return { services, bus, interests, changes, ...pubsub };
}

/** Creates the components that carry Pub/Sub messages. */
export function createPubSub(
  deps: ContactsDeps &
    SkipPermitsDeps &
    Omit<ShardMessagesDeps, 'contacts'> & { directory: ClusterDirectory },
) {
  const contacts = new Contacts(deps);
  const permits = new SkipPermits(deps);
  const checks = new SubscriberChecks({ ...deps, contacts, permits });
  const publications = new Publications({ ...deps, contacts, permits, checks });
  return { contacts, checks, publications, shardMessages: new ShardMessages({ ...deps, contacts }) };
}

function otherMembersOf(directory: ClusterDirectory): () => readonly NodeId[] {
  let nodes: unknown = null;
  let others: readonly NodeId[] = [];
  return () => {
    const map = directory.map();
    if (map.nodes !== nodes) others = map.nodes.map(({ id }) => id).filter((id) => id !== directory.nodeId);
    nodes = map.nodes;
    return others;
  };
}
