/**
 * Records the nodes whose address was taken by a node with an empty data directory
 * (docs/design/cluster.md#orchestrators). Their ids are stored as an entry among the settings:
 *
 *   nodes:replaced = ID,ID,…
 *
 * A shared address alone doesn't prove that a node was replaced: two members that restart may swap addresses without
 * losing any data.
 */
import { isInMemory, type NodeId } from '../../foundation/base/index.js';
import { hasEnded } from './node-states.js';
import { SETTINGS_MAX } from './settings-and-shares.js';
import type { MetaNode, MetaState } from './state.js';

export const REPLACED_NODES_ENTRY = 'nodes:replaced';

/** This many ids fit in a setting's value. A replaced node that doesn't fit is repaired like any other failed node. */
const REPLACED_MAX = 64;

/** The members that have taken this node's place. Empty unless the node was replaced. */
export function replacementsOf(state: MetaState, id: NodeId): MetaNode[] {
  return replacedIds(state).includes(id) ? othersAtAddressOf(state, id) : [];
}

/** Whether a node with an empty data directory has taken this node's address. */
export function isReplaced(state: MetaState, id: NodeId): boolean {
  return hasEnded(state, id) || replacementsOf(state, id).length > 0;
}

/** How a node started: as a new node, or as a member at its previous peer address or at a different one. */
type StartKind = 'new' | 'same address' | 'moved';

/**
 * Updates `nodes:replaced` after a starting node has registered. If a replaced node returns to its address with its
 * data, the roles are reversed: the node that had taken its address now counts as replaced. A member that moves
 * replaces no node, so the nodes at its new address no longer count as replaced. Otherwise, it would stay unready until
 * their replicas were rebuilt. An in-memory cluster needs no entry, because its nodes never return.
 */
export function withReplacements(state: MetaState, started: NodeId, kind: StartKind): MetaState {
  const before = replacedIds(state);
  if (isInMemory(state.clusterId) || (kind === 'same address' && !before.includes(started))) return state;
  const displaced = othersAtAddressOf(state, started);
  const value = state.nodes
    .filter((node) => node.id !== started && node.state !== 'removed')
    .filter((node) => (displaced.includes(node) ? kind !== 'moved' : before.includes(node.id)))
    .map(({ id }) => id)
    .slice(0, REPLACED_MAX)
    .join();
  if (value === before.join()) return state;
  const others = state.settings.filter(({ name }) => name !== REPLACED_NODES_ENTRY);
  if (value === '' || others.length >= SETTINGS_MAX) return { ...state, settings: others };
  const settings = [...others, { name: REPLACED_NODES_ENTRY, value }];
  return { ...state, settings: settings.sort((a, b) => (a.name < b.name ? -1 : 1)) };
}

function replacedIds({ settings }: MetaState): NodeId[] {
  const entry = settings.find(({ name }) => name === REPLACED_NODES_ENTRY);
  return entry === undefined ? [] : entry.value.split(',').map(Number);
}

function othersAtAddressOf({ nodes }: MetaState, id: NodeId): MetaNode[] {
  const peer = nodes.find((node) => node.id === id)?.addresses.peer;
  return nodes.filter((node) => node.id !== id && node.state !== 'removed' && node.addresses.peer === peer);
}
