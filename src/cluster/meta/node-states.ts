/**
 * Queries about the nodes in the meta group's state: whether a node's registration is current, whether the cluster can
 * spare a node, and which cluster versions the nodes support.
 */
import {
  count,
  describeVersions,
  isInMemory,
  knowsVersion,
  machineOf,
  type ByteReader,
  type NodeAddresses,
  type NodeId,
  type VersionRange,
} from '../../foundation/base/index.js';
import { SETTING_REPLICAS, SMALL_START_ENTRY, withStartAssumed } from './small-start.js';
import type { MetaNode, MetaState } from './state.js';

/** The name of a cluster setting, which is defined in foundation/settings/cluster-settings.ts. */
export const SETTING_ADMISSION = 'admission';

/** The maximum number of ids to list in a message. */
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
    a.respSentinel === b.respSentinel &&
    a.http === b.http
  );
}

/** Whether the node can never come back, because it was an in-memory node and a newer node has its address. */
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
 * Why the node can't leave, or null if it can. Enough nodes must remain for each shard's replicas. A node that is down
 * still counts, because the log doesn't record which nodes are down.
 */
export function rejectionToLeave(state: MetaState, id: NodeId): string | null {
  const node = state.nodes.find((known) => known.id === id);
  if (node === undefined) return noSuchNode(state, id);
  if (node.state === 'removed') return `node ${id} was already removed`;
  const machines = machinesOf(state, (other) => other.id !== id && other.state === 'up');
  const others = machines.size;
  const wanted = wantedReplicas(state);
  // The node may leave if another process on the same machine can take its place.
  const [own = id] = machinesOf(state, (other) => other.id === id);
  if (machines.has(own) || (others >= wanted && others > 0)) return null;
  return (
    `without node ${id}, there would be ${count(others, 'node')} for ${count(wanted, 'replica')} of each shard; ` +
    'start another node first, or lower the replicas setting'
  );
}

/** Why the number of replicas can't change to the value in these settings, or null if it can. */
export function replicasRejection(state: MetaState, settings: MetaState['settings']): string | null {
  if (replicasIn(settings) === replicasIn(state.settings)) return null;
  const wanted = wantedReplicas({ ...state, settings });
  const nodes = machinesOf(state, (node) => node.state === 'up').size;
  if (nodes >= wanted) return null;
  if (state.nodes.filter((node) => node.state === 'up').length > nodes)
    return `${wanted} replicas of each shard need ${wanted} machines, but only ${count(nodes, 'is', 'are')} up; start servers on more machines first`;
  return `${wanted} replicas of each shard need ${wanted} nodes, but only ${count(nodes, 'is', 'are')} up; start more nodes first`;
}

/** The distinct machines of these nodes. The nodes that a server starts with `--processes` count as one machine. */
function machinesOf(
  { nodes, profiles }: MetaState,
  isWanted: (node: MetaNode) => boolean,
): Set<string | NodeId> {
  const labels = new Map(profiles.map((profile) => [profile.node, profile.labels]));
  return new Set(nodes.filter(isWanted).map(({ id }) => machineOf(labels.get(id), id)));
}

/** The number of replicas that each shard should have. */
export function wantedReplicas(state: MetaState): number {
  return replicasIn(state.settings) || replicasIn(state.settings, SMALL_START_ENTRY) || state.replicas;
}

/** The value of the `replicas` setting, or of another entry with such a number, or 0 if it isn't set. */
function replicasIn(settings: MetaState['settings'], entry = SETTING_REPLICAS): number {
  const set = Number(settings.find(({ name }) => name === entry)?.value ?? '');
  return Number.isInteger(set) && set > 0 ? set : 0;
}

export function noSuchNode(state: MetaState, id: NodeId): string {
  const ids = state.nodes.filter((node) => node.state !== 'removed').map((node) => node.id);
  const more = ids.length > NAMED_MAX ? ` and ${ids.length - NAMED_MAX} more` : '';
  return `there is no node ${id}; the cluster's nodes are ${ids.slice(0, NAMED_MAX).join(', ')}${more}`;
}

// ---- upgrade ----------------------------------------------------------------------------------------------------
//
// Rules for the cluster version (docs/internals/formats.md#raising-the-cluster-version): which nodes may join, and
// whether the version can be raised. Both are decided when a command is applied, from the state in the log. So if a
// raise races with the registration of a node that doesn't support the new version, whichever comes second in the log
// is rejected.

/** Reads the operand of the `raise` command, which is the new cluster version as a u32. */
export function readRaise(r: ByteReader): number {
  const to = r.u32();
  if (r.remaining > 0 || to === 0) throw new RangeError('malformed raise');
  return to;
}

/** Why a node whose build supports these versions can't join, or null if it can. */
export function joinRejection(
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
      ? `start it with a build that supports version ${clusterVersion}`
      : `the cluster must be upgraded to version ${versions.min} first`;
  return `the cluster is at version ${clusterVersion}, but ${who} supports ${describeVersions(versions)}; ${next}`;
}

/** Why the version can't be raised yet. Null if it can be, or already has been. */
export function raiseRejection(state: MetaState, to: number): string | null {
  const { clusterVersion } = state;
  if (state.clusterId === '') return 'the cluster is still being created';
  if (to === clusterVersion) return null;
  if (to < clusterVersion) return `the cluster is at version ${clusterVersion} and can't be downgraded`;
  const without = nodesOf(state).filter(({ versions }) => !knowsVersion(versions, to));
  if (without.length === 0) return null;
  const names = without.map(
    ({ id, addresses, versions }) => `node ${id} (${addresses.grpc}) supports ${describeVersions(versions)}`,
  );
  return `not all nodes support version ${to}: ${names.join(', ')}. Upgrade those nodes, then finish the upgrade again`;
}

export function withVersionRaised(state: MetaState, to: number): MetaState {
  const machines = machinesOf(state, (node) => node.state !== 'removed').size;
  return { ...withStartAssumed(state, to, machines), clusterVersion: to, mapVersion: state.mapVersion + 1 };
}

/** An upgrade's target, which is the newest version that any node supports. */
export function upgradeTarget(state: MetaState): number {
  return Math.max(state.clusterVersion, ...nodesOf(state).map(({ versions }) => versions.max));
}

function nodesOf(state: MetaState): readonly MetaNode[] {
  return state.nodes.filter((node) => node.state !== 'removed');
}
