/**
 * Questions about nodes in the meta group's state: whether a node is registered as it reports itself, whether the
 * cluster can do without it, and which cluster versions the nodes allow.
 */
import {
  describeVersions,
  isInMemory,
  knowsVersion,
  machineOf,
  type ByteReader,
  type NodeAddresses,
  type NodeId,
  type VersionRange,
} from '../base/index.js';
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

// ---- upgrade ----------------------------------------------------------------------------------------------------
//
// The cluster version in the meta group's state (docs/decisions/0015-cluster-version.md): which nodes may join, and
// whether it can be raised. This is decided when a command is applied, from the state in the log, so that it doesn't
// matter whether a raise or a node's report comes first.

/** u32 to */
export function readRaise(r: ByteReader): number {
  const to = r.u32();
  if (r.remaining > 0 || to === 0) throw new RangeError('malformed raise');
  return to;
}

/** Why a node whose build knows these versions can't join; null if it can. */
export function joinRefusal(
  state: MetaState,
  nodeId: number | null,
  address: string,
  versions: VersionRange,
): string | null {
  const { clusterVersion } = state;
  if (knowsVersion(versions, clusterVersion)) return null;
  const who = nodeId === null ? `the new node at ${address}` : `node ${nodeId} (${address})`;
  const next =
    versions.max < clusterVersion
      ? `start it with a build that knows ${clusterVersion}`
      : `the cluster must be upgraded to ${versions.min} first`;
  return `the cluster is at version ${clusterVersion}, and ${who} knows ${describeVersions(versions)}: ${next}`;
}

/** Why the version can't be raised yet; null if it can, or already is. */
export function raiseRefusal(state: MetaState, to: number): string | null {
  const { clusterVersion } = state;
  if (state.clusterId === '') return 'the cluster is being founded';
  if (to === clusterVersion) return null;
  if (to < clusterVersion) return `the cluster is at version ${clusterVersion}, which never goes back`;
  const without = nodesOf(state).filter(({ versions }) => !knowsVersion(versions, to));
  if (without.length === 0) return null;
  const names = without.map(
    ({ id, addresses, versions }) => `node ${id} (${addresses.grpc}) knows ${describeVersions(versions)}`,
  );
  return `version ${to} is not known to all nodes: ${names.join(', ')}. Upgrade them, then finish again`;
}

/** The newest version that any node knows: the target of an upgrade. */
export function upgradeTarget(state: MetaState): number {
  return Math.max(state.clusterVersion, ...nodesOf(state).map(({ versions }) => versions.max));
}

function nodesOf(state: MetaState): readonly MetaNode[] {
  return state.nodes.filter((node) => node.state !== 'removed');
}
