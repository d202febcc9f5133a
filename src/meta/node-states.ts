/**
 * Questions about nodes in the meta group's state: whether a node is registered as it reports itself, and whether the
 * cluster can do without it.
 */
import { isInMemory, machineOf, type NodeAddresses, type NodeId, type VersionRange } from '../base/index.js';
import type { MetaNode, MetaState } from './state.js';

/** Names of the cluster settings that are used here; settings/cluster-settings.ts defines them. */
export const SETTING_ADMISSION = 'admission';
export const SETTING_REPLICAS = 'replicas';

/** The most ids that are listed in a message. */
const NAMED_MAX = 20;

/** Whether the node is registered with these addresses and versions. */
export function isAsReported(node: MetaNode, addresses: NodeAddresses, versions: VersionRange): boolean {
  return (
    sameAddresses(node.addresses, addresses) &&
    node.versions.min === versions.min &&
    node.versions.max === versions.max
  );
}

export function sameAddresses(a: NodeAddresses, b: NodeAddresses): boolean {
  return (
    a.grpc === b.grpc &&
    a.peer === b.peer &&
    a.resp === b.resp &&
    a.respMoved === b.respMoved &&
    a.http === b.http
  );
}

/** Whether the node is known never to come back: it was in memory, and a later node has its address. */
export function hasEnded({ clusterId, nodes }: MetaState, id: NodeId): boolean {
  const node = isInMemory(clusterId) ? nodes.find((known) => known.id === id) : undefined;
  if (node === undefined) return false;
  return nodes.some((other) => other.id > id && other.addresses.peer === node.addresses.peer);
}

export function withNodeState(state: MetaState, node: NodeId, to: MetaNode['state']): MetaState {
  const known = state.nodes.find(({ id }) => id === node);
  if (known === undefined || known.state === to) return state;
  const nodes = state.nodes.map((other) => (other === known ? { ...known, state: to } : other));
  return { ...state, nodes, mapVersion: state.mapVersion + 1 };
}

/**
 * Why the node can't leave; null if it can. Nodes that are down count as there, since the log doesn't know about
 * them.
 */
export function refusalToLeave(state: MetaState, id: NodeId): string | null {
  const node = state.nodes.find((known) => known.id === id);
  if (node === undefined) return noSuchNode(state, id);
  if (node.state === 'removed') return `node ${id} was removed already`;
  const machines = machinesOf(state, (other) => other.id !== id && other.state === 'up');
  const others = machines.size;
  const wanted = wantedReplicas(state);
  // Another process on its machine takes its place.
  const [own = id] = machinesOf(state, (other) => other.id === id);
  if (machines.has(own) || (others >= wanted && others > 0)) return null;
  return (
    `without node ${id} there would be ${others} nodes for ${wanted} replicas of each shard: ` +
    'start another node first, or lower the setting replicas'
  );
}

/** Why the number of replicas can't become what these settings say; null if it can. */
export function refusalOfReplicas(state: MetaState, settings: MetaState['settings']): string | null {
  if (replicasIn(settings) === replicasIn(state.settings)) return null;
  const wanted = wantedReplicas({ ...state, settings });
  const nodes = machinesOf(state, (node) => node.state === 'up').size;
  if (nodes >= wanted) return null;
  if (state.nodes.filter((node) => node.state === 'up').length > nodes)
    return `${wanted} replicas of each shard need ${wanted} machines, and ${nodes} are up: start servers on more of them first`;
  return `${wanted} replicas of each shard need ${wanted} nodes, and ${nodes} are up: start more of them first`;
}

/** The machines of these nodes. The processes of one server count once. */
function machinesOf(
  { nodes, profiles }: MetaState,
  isWanted: (node: MetaNode) => boolean,
): Set<string | NodeId> {
  const labels = new Map(profiles.map((profile) => [profile.node, profile.labels]));
  return new Set(nodes.filter(isWanted).map(({ id }) => machineOf(labels.get(id), id)));
}

/** The number of replicas that each shard should have. */
export function wantedReplicas(state: MetaState): number {
  return replicasIn(state.settings) || state.replicas;
}

/** 0 when it isn't set. */
function replicasIn(settings: MetaState['settings']): number {
  const set = Number(settings.find(({ name }) => name === SETTING_REPLICAS)?.value ?? '');
  return Number.isInteger(set) && set > 0 ? set : 0;
}

export function noSuchNode(state: MetaState, id: NodeId): string {
  const ids = state.nodes.filter((node) => node.state !== 'removed').map((node) => node.id);
  const more = ids.length > NAMED_MAX ? ` and ${ids.length - NAMED_MAX} more` : '';
  return `there is no node ${id}: there are ${ids.slice(0, NAMED_MAX).join(', ')}${more}`;
}
