/**
 * The events that follow from a change of the cluster's state. Every replica of the meta group derives them as it applies the
 * change, so they cost no log entry, and none is lost or doubled.
 *
 * Which changes make an event decides the ids, so it belongs to the cluster version. The wording does not.
 */
import { META_GROUP, type GroupId, type NodeId } from '../../base/index.js';
import type { ClusterEventKind } from '../../ports/index.js';
import { isMoveOver, type Move, type Plan, type ReplicaPlacement } from '../plans.js';
import { historyOf } from '../recoveries.js';
import type { MetaState } from '../state.js';

/** The setting of settings/read-only.ts. Its value may end with the token of a writer, which says nothing to people. */
const READ_ONLY = 'readOnly';
/** Entries in which backups and restores keep their state. They may name places and prefixes, so no event shows them. */
const LAST_BACKUP = 'backup:last';
const RESTORE = 'restore:state';
const NOT_SET = 'not set';

export type AddEvent = (kind: ClusterEventKind, text: string, node?: NodeId, shard?: GroupId) => void;

export function addEventsBetween(before: MetaState, after: MetaState, add: AddEvent): void {
  const { clusterId, clusterVersion, nodes, shards } = after;
  if (historyOf(after.metaGroup) !== historyOf(before.metaGroup))
    return add('cluster_recovered', 'the meta group was recovered from one copy; later changes may be lost');
  if (before.clusterId === '') {
    const size = `${counted(nodes.length, 'node')} and ${counted(shards.length, 'shard')}`;
    return add('cluster_founded', `cluster ${clusterId} was founded with ${size}`);
  }
  if (clusterVersion !== before.clusterVersion)
    add('upgrade', `the cluster version is ${clusterVersion} now`);
  if (nodes !== before.nodes || after.profiles !== before.profiles) addOfNodes(before, after, add);
  if (after.settings !== before.settings) addOfSettings(before, after, add);
  if (after.plans !== before.plans) addOfPlans(before, after, add);
  if (after.users?.version !== before.users?.version) add('users', 'users, roles or tokens were changed');
  for (const { group, index, position } of after.skipped?.slice(before.skipped?.length ?? 0) ?? [])
    add('request_skipped', `request ${position} of entry ${index} in shard ${group} was skipped`, 0, group);
}

function addOfNodes(before: MetaState, after: MetaState, add: AddEvent): void {
  const states = new Map(before.nodes.map(({ id, state }) => [id, state]));
  for (const { id, state, addresses } of after.nodes) {
    if (!states.has(id)) add('node_joined', `node ${id} joined, at ${addresses.grpc}`, id);
    else if (states.get(id) !== state) add('node_state', `node ${id} is ${state} now`, id);
  }
  const boots = new Map(before.profiles.map(({ node, bootNumber }) => [node, bootNumber]));
  for (const { node, bootNumber } of after.profiles) {
    if (bootNumber > (boots.get(node) ?? Infinity))
      add('node_started', `node ${node} was started again`, node);
  }
}

function addOfSettings(before: MetaState, after: MetaState, add: AddEvent): void {
  const valueOf = ({ settings }: MetaState, name: string): string => {
    const value = settings.find((setting) => setting.name === name)?.value ?? NOT_SET;
    return value.replace(/ \[writer \d+\]$/, '');
  };
  for (const name of new Set([...before.settings, ...after.settings].map(({ name }) => name))) {
    const [was, is] = [valueOf(before, name), valueOf(after, name)];
    // The program that follows another cluster stores its progress in a setting, again and again.
    if (was === is || name.startsWith(`${READ_ONLY}.`)) continue;
    if (name === LAST_BACKUP) add('backup', 'a backup was finished');
    else if (name === RESTORE) addOfRestore(was, is, add);
    else if (name !== READ_ONLY) add('setting', `${name} is ${is} now, and was ${was}`);
    else if (!isWritable(is)) add('read_only', `the cluster refuses the writes of clients: ${is}`);
    else if (!isWritable(was)) add('writable', `the cluster takes writes again, after: ${was}`);
  }
}

/** The steps in between are left out. */
function addOfRestore(was: string, is: string, add: AddEvent): void {
  const isRunning = (value: string): boolean => value !== NOT_SET && !value.startsWith('{"endedBy"');
  if (isRunning(was) !== isRunning(is))
    add('restore', isRunning(is) ? 'a restore began' : 'the restore is over');
}

function isWritable(readOnly: string): boolean {
  return readOnly === NOT_SET || readOnly === 'off';
}

function addOfPlans(before: MetaState, after: MetaState, add: AddEvent): void {
  for (const plan of after.plans) {
    const former = before.plans.find(({ id }) => id === plan.id);
    if (former === plan) continue;
    const name = `plan ${plan.id} (${plan.kind})`;
    if (former === undefined) {
      const why = plan.note === '' ? '' : `: ${plan.note}`;
      add('plan_begun', `${name} began, with ${counted(plan.moves.length, 'move')}${why}`, plan.node);
      continue;
    }
    addOfMoves(former, plan, add);
    if (former.state !== plan.state) add('plan_state', `${name} is ${plan.state}`, plan.node);
  }
}

function addOfMoves(former: Plan, plan: Plan, add: AddEvent): void {
  for (const [at, move] of plan.moves.entries()) {
    const formerMove = former.moves[at];
    // A move that was never begun has changed nothing.
    if (formerMove === undefined || formerMove.phase === 'planned') continue;
    if (isMoveOver(formerMove) || !isMoveOver(move)) continue;
    add('move', `${describeMove(move)} (plan ${plan.id})`, move.add[0]?.node ?? 0, move.group);
  }
}

function describeMove({ group, add, drop, phase, note }: Move): string {
  const name = group === META_GROUP ? 'the meta group' : `shard ${group}`;
  const nodes = (placements: readonly ReplicaPlacement[]): string =>
    `node ${placements.map(({ node }) => node).join(', ')}`;
  if (phase === 'aborted') return `a move of ${name} was taken back${note === '' ? '' : `: ${note}`}`;
  if (add.length === 0) return `${name} gave up its replica on ${nodes(drop)}`;
  if (drop.length === 0) return `${name} got a replica on ${nodes(add)}`;
  return `${name} moved from ${nodes(drop)} to ${nodes(add)}`;
}

function counted(count: number, noun: string): string {
  return `${count} ${noun}${count === 1 ? '' : 's'}`;
}
