/** Matches the cluster setting `leader.zones` with the nodes' labels (docs/design/cluster.md#leaders). */
import { zoneOf, type NodeId } from '../base/index.js';
import { clusterSettingsOf, type SettingsState } from './cluster-settings.js';

interface LabeledState extends SettingsState {
  readonly nodes: readonly { readonly id: NodeId; readonly state: string }[];
  readonly profiles: readonly { readonly node: NodeId; readonly labels: readonly string[] }[];
}

/** Each member's zone, which is empty without a label. */
export function memberZones({ nodes, profiles }: LabeledState): Map<NodeId, string> {
  const labels = new Map(profiles.map((profile) => [profile.node, profile.labels]));
  const members = nodes.filter(({ state }) => state !== 'removed');
  return new Map(members.map(({ id }) => [id, zoneOf(labels.get(id))]));
}

/** The nodes that lead only as a fallback. If no node is in the leader zones, the setting has no effect. */
export function nodesOutsideLeaderZones(state: LabeledState): Set<NodeId> {
  const { leaderZones } = clusterSettingsOf(state);
  if (leaderZones.length === 0) return new Set();
  const members = [...memberZones(state)];
  const outside = members.flatMap(([id, zone]) => (leaderZones.includes(zone) ? [] : [id]));
  return new Set(outside.length < members.length ? outside : []);
}

/** Names the leader zones that no member is in, or returns null if there are none. */
export function describeUnknownZones(
  leaderZones: readonly string[],
  nodeZones: Iterable<string>,
): string | null {
  const known = [...new Set(nodeZones)].filter((zone) => zone !== '').sort();
  const unknown = leaderZones.filter((zone) => !known.includes(zone));
  if (unknown.length === 0) return null;
  const hint = known.length === 0 ? 'no node has a zone label' : `the nodes' zones are ${known.join(', ')}`;
  return `no node is in zone ${unknown.join(' or ')} (${hint})`;
}
