/**
 * Commands that register, admit and forget nodes (docs/design/cluster.md#node-identity).
 *
 *   register: instanceId | addresses | versions | profile       sent every time a node starts, new or known
 *   admit:    u32 node                                          sets a `joining` or `draining` node to `up`
 *   forget:   u32 node | u64 boot number | string16 nonce       removes a node that is gone and holds no data,
 *                                                               unless it has restarted since
 *
 * Invariants: a node's boot number never decreases, a removed node stays removed, and a node can't leave if too few
 * nodes would remain to hold the configured number of replicas.
 */
import {
  ByteWriter,
  type ByteReader,
  type NodeAddresses,
  type NodeId,
  type StartProfile,
  type VersionRange,
  type WallMs,
} from '../../foundation/base/index.js';
import {
  decodeAddresses,
  decodeProfile,
  decodeVersions,
  encodeAddresses,
  encodeProfile,
  encodeVersions,
  type MetaNode,
  type MetaState,
  type NodeProfile,
} from './state.js';
import { CommandKind, rejected, type MetaOutcome } from './outcome.js';
import { isAsReported, joinRejection, noSuchNode, SETTING_ADMISSION, withNodeState } from './node-states.js';
import { abort, groupOn } from './plan-commands.js';
import { isMoveFinished, isPlanFinished } from './plans.js';
import { withReplacements } from './replaced-nodes.js';

/**
 * The first node's instance id is part of the shards' hash seed (cluster/replicas/replica-loader.ts), so this node is
 * never forgotten.
 */
const FIRST_NODE: NodeId = 1;

export interface NodeStart {
  readonly instanceId: string;
  readonly addresses: NodeAddresses;
  readonly versions: VersionRange;
  readonly profile: StartProfile;
}

export function encodeRegister({ instanceId, addresses, versions, profile }: NodeStart): Uint8Array {
  const w = new ByteWriter(256);
  w.u8(CommandKind.register);
  w.string16(instanceId);
  encodeAddresses(w, addresses);
  encodeVersions(w, versions);
  encodeProfile(w, profile);
  return w.take();
}

export function encodeAdmit(node: NodeId): Uint8Array {
  const w = new ByteWriter(8);
  w.u8(CommandKind.admit);
  w.u32(node);
  return w.take();
}

/** Whether the meta group has registered this boot of the node. */
export function knowsStart(state: MetaState, start: NodeStart): boolean {
  const node = state.nodes.find(({ instanceId }) => instanceId === start.instanceId);
  if (node === undefined || !isAsReported(node, start.addresses, start.versions)) return false;
  const profile = state.profiles.find((known) => known.node === node.id);
  return profile !== undefined && isSameProfile(profile, start.profile);
}

export function applyRegister(state: MetaState, r: ByteReader): MetaOutcome {
  const instanceId = r.string16();
  const [addresses, versions, profile] = [decodeAddresses(r), decodeVersions(r), decodeProfile(r)];
  const known = state.nodes.find((node) => node.instanceId === instanceId);
  const rejection = joinRejection(state, known?.id ?? null, addresses.grpc, versions);
  if (rejection !== null) return rejected(state, 'UNSUPPORTED_VERSION', rejection);
  if (known === undefined) {
    const admission = state.settings.find(({ name }) => name === SETTING_ADMISSION)?.value;
    const id = state.nextNodeId;
    const node: MetaNode = {
      id,
      instanceId,
      addresses,
      versions,
      state: admission === 'manual' ? 'joining' : 'up',
    };
    const nodes = [...state.nodes, node];
    const joined = withProfile({ ...state, nodes, nextNodeId: id + 1 }, { ...profile, node: id });
    return { state: withReplacements(joined, id, 'new'), nodeId: id };
  }
  if (known.state === 'removed') return rejectedAsRemoved(state, known.id);
  const before = state.profiles.find(({ node }) => node === known.id);
  if (before !== undefined && isOlder(profile, before))
    return rejected(
      state,
      'OLD_DATA_DIRECTORY',
      `this data directory is an old or duplicate copy of node ${known.id}'s: this is its boot number ${profile.bootNumber}, ` +
        `but the cluster has seen boot number ${before.bootNumber}. Start the newest copy, or start this node with an empty directory`,
    );
  if (knowsStart(state, { instanceId, addresses, versions, profile })) return { state, nodeId: known.id };
  const nodes = state.nodes.map((node) => (node === known ? { ...known, addresses, versions } : node));
  const restarted = withProfile({ ...state, nodes }, { ...profile, node: known.id });
  const kind = addresses.peer === known.addresses.peer ? 'same address' : 'moved';
  return { state: withReplacements(restarted, known.id, kind), nodeId: known.id };
}

function rejectedAsRemoved(state: MetaState, node: NodeId): MetaOutcome {
  const next = 'start it with an empty data directory to join as a new node';
  return rejected(state, 'NODE_REMOVED', `node ${node} was removed from the cluster; ${next}`);
}

function isOlder(start: StartProfile, known: NodeProfile): boolean {
  if (start.bootNumber !== known.bootNumber) return start.bootNumber < known.bootNumber;
  return start.nonce !== known.nonce;
}

function isSameProfile(a: NodeProfile, b: StartProfile): boolean {
  const isSameStart = a.bootNumber === b.bootNumber && a.nonce === b.nonce;
  return isSameStart && a.weight === b.weight && a.labels.join() === b.labels.join();
}

function withProfile(state: MetaState, profile: NodeProfile): MetaState {
  const others = state.profiles.filter(({ node }) => node !== profile.node);
  const profiles = [...others, profile].sort((a, b) => a.node - b.node);
  return { ...state, profiles, mapVersion: state.mapVersion + 1 };
}

/** Sets a node to `up`, and aborts any unfinished plan to drain or remove it. */
export function applyAdmit(state: MetaState, r: ByteReader, nowMs: WallMs): MetaOutcome {
  const id = r.u32();
  const node = state.nodes.find((known) => known.id === id);
  if (node === undefined) return rejected(state, 'INVALID_ARGUMENT', noSuchNode(state, id));
  if (node.state === 'removed')
    return rejected(state, 'REJECTED', `node ${id} was removed and can't come back under the same id`);
  let after = state;
  for (const plan of state.plans) {
    const isLeaving = plan.kind === 'drain' || plan.kind === 'remove';
    if (isLeaving && plan.node === id && !isPlanFinished(plan)) after = abort(after, plan, nowMs);
  }
  return { state: withNodeState(after, id, 'up'), nodeId: id };
}

/** Encodes `forget` for the node's last known boot. The command is rejected if the node has restarted since. */
export function encodeForget({ node, bootNumber, nonce }: NodeProfile): Uint8Array {
  const w = new ByteWriter(64);
  w.u8(CommandKind.forget);
  w.u32(node);
  w.u64(bootNumber);
  w.string16(nonce);
  return w.take();
}

/** Why the node can't be forgotten, or null if it can. */
export function rejectionToForget(state: MetaState, id: NodeId): string | null {
  const node = state.nodes.find((known) => known.id === id);
  if (node === undefined) return noSuchNode(state, id);
  // A removed node is remembered so that it is rejected if it returns. A draining node leaves through a plan instead.
  if (id === FIRST_NODE || node.state === 'removed' || node.state === 'draining')
    return `node ${id} can't be dropped from the member list because it is ${id === FIRST_NODE ? 'the bootstrap node' : node.state}`;
  const group = groupOn(state, id);
  if (group !== null) return `node ${id} has a replica of group ${group}`;
  const isNamed = state.plans.some(
    (plan) =>
      !isPlanFinished(plan) &&
      (plan.node === id ||
        plan.moves.some(
          (move) =>
            !isMoveFinished(move) && [...move.add, ...move.drop].some((placement) => placement.node === id),
        )),
  );
  return isNamed ? `an unfinished plan involves node ${id}` : null;
}

export function applyForget(state: MetaState, r: ByteReader): MetaOutcome {
  const [id, bootNumber, nonce] = [r.u32(), r.u64(), r.string16()];
  const rejection = rejectionToForget(state, id);
  if (rejection !== null) return rejected(state, 'REJECTED', rejection);
  const last = state.profiles.find((profile) => profile.node === id);
  if (last?.bootNumber !== bootNumber || last.nonce !== nonce)
    return rejected(state, 'REJECTED', `node ${id} has restarted`);
  const nodes = state.nodes.filter((node) => node.id !== id);
  const profiles = state.profiles.filter(({ node }) => node !== id);
  return { state: { ...state, nodes, profiles, mapVersion: state.mapVersion + 1 }, nodeId: id };
}
