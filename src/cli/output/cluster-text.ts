/** Nodes, shards and plans as text. */
import { describeVersions } from '../../base/index.js';
import { alignColumns, bytesText, count, durationText, indent, shardName } from '../../operations/text.js';
import type { MoveInfo, NodeInfo, PlanInfo, ShardInfo } from '../../ports/index.js';

export function describeNodes(nodes: readonly NodeInfo[]): string[] {
  const rows = nodes.map((node) => [
    String(node.id),
    node.state,
    node.state === 'removed' ? '-' : node.isAlive ? 'yes' : 'NO',
    node.addresses.grpc,
    String(node.replicas),
    String(node.leaders),
    String(node.weight),
    node.labels.join(',') || '-',
    describeVersions(node.versions),
  ]);
  return alignColumns([
    ['node', 'state', 'alive', 'address', 'replicas', 'leaders', 'weight', 'labels', 'versions'],
    ...rows,
  ]);
}

export function describeShards(shards: readonly ShardInfo[]): string[] {
  const rows = shards.map(({ id, firstSlot, lastSlot, leader, replicas }) => [
    shardName(id),
    id === 0 ? '-' : `${firstSlot}-${lastSlot}`,
    leader === 0 ? 'NONE' : `node ${leader}`,
    replicas.map(({ node, isLearner }) => (isLearner ? `${node} (learner)` : String(node))).join(', '),
  ]);
  return alignColumns([['shard', 'slots', 'leader', 'on nodes'], ...rows]);
}

const BAR_COLUMNS = 20;
const BAR_FITS_COLUMNS = 60;
/** Phases in which everything has been sent. */
const SENT_PHASES: ReadonlySet<string> = new Set(['switching', 'cleaning', 'done', 'aborted']);

export function isOver({ state }: PlanInfo): boolean {
  return state === 'done' || state === 'aborted';
}

/** As JSON, where a group is called shard. */
export function planData({ moves, ...plan }: PlanInfo): unknown {
  return { ...plan, moves: moves.map(({ group, ...move }) => ({ shard: group, ...move })) };
}

/** `plan 7 (drain node 3)` */
export function planName({ id, kind, node }: PlanInfo): string {
  const what = node === 0 ? kind : `${kind} node ${node}`;
  return id === 0 ? what : `plan ${id} (${what})`;
}

export function describePlan(plan: PlanInfo): string[] {
  const { moves, note } = plan;
  const bytes = moves.reduce((sum, move) => sum + move.totalBytes, 0);
  const size = bytes === 0 ? '' : `, ${bytesText(bytes)}`;
  // The progress line of a running plan has the time.
  const leftMs = plan.id === 0 ? Math.max(0, ...moves.map((move) => move.leftMs)) : 0;
  const time = leftMs === 0 ? '' : `, about ${durationText(leftMs)}`;
  const state = plan.id === 0 ? 'would have' : `${plan.state},`;
  const header = ['shard', 'from', 'to', 'phase', 'sent', 'entries behind', ''];
  return [
    `${planName(plan)}: ${state} ${count(moves.length, 'move')}${size}${time}${note === '' ? '' : `: ${note}`}`,
    ...(moves.length === 0 ? [] : indent(alignColumns([header, ...moves.map(rowOf)]))),
  ];
}

function rowOf(move: MoveInfo): string[] {
  const { group, phase, totalBytes, sentBytes, entriesBehind, note } = move;
  return [
    shardName(group),
    nodesOf(move.drop),
    nodesOf(move.add),
    phase,
    totalBytes === 0 ? '-' : `${bytesText(sentBytes)} of ${bytesText(totalBytes)}`,
    entriesBehind === 0 ? '-' : String(entriesBehind),
    note,
  ];
}

function nodesOf(placements: MoveInfo['add']): string {
  return placements.length === 0 ? '-' : placements.map(({ node }) => `node ${node}`).join(', ');
}

export interface ProgressLineOptions {
  /** Width of the terminal; 0: there is none. */
  readonly columns?: number;
  /** Estimated time until the plan is done; 0: unknown. */
  readonly leftMs?: number;
}

/** The most important parts come first, since a narrow terminal cuts the end off. */
export function progressLine(
  plan: PlanInfo,
  { columns = 0, leftMs: estimatedMs = 0 }: ProgressLineOptions = {},
): string {
  const { moves } = plan;
  const sum = (of: (move: MoveInfo) => number): number => moves.reduce((total, move) => total + of(move), 0);
  const sent = sentShare(plan);
  const filled = Math.floor(sent * BAR_COLUMNS);
  const bar = ` [${'='.repeat(filled)}${'-'.repeat(BAR_COLUMNS - filled)}]`;
  const open = moves.filter(({ phase }) => !isMoveOver(phase));
  const done = moves.length - open.length;
  // A move has an estimate of its own once it has begun. Before, the caller's estimate is used.
  const isAllBegun = moves.every(({ phase }) => phase !== 'planned');
  const leftMs = isAllBegun ? Math.max(0, ...open.map((move) => move.leftMs)) : estimatedMs;
  // A move that has sent everything keeps its last rate, which does not count.
  const rate = sum(({ phase, bytesPerSecond }) => (SENT_PHASES.has(phase) ? 0 : bytesPerSecond));
  const behind = open.reduce((total, move) => total + move.entriesBehind, 0);
  return [
    `plan ${plan.id}${columns > 0 && columns < BAR_FITS_COLUMNS ? '' : bar} ${Math.floor(sent * 100)}%`,
    ...(plan.state === 'running' ? [] : [plan.state]),
    ...(leftMs === 0 ? [] : [`${durationText(leftMs)} left`]),
    ...(rate === 0 ? [] : [`${bytesText(rate)}/s`]),
    `${done} of ${count(moves.length, 'move')}${phasesOf(open)}`,
    ...(sum((move) => move.totalBytes) === 0
      ? []
      : [`${bytesText(sum((move) => move.sentBytes))} of ${bytesText(sum((move) => move.totalBytes))}`]),
    ...(behind === 0 ? [] : [`${count(behind, 'entry', 'entries')} behind`]),
  ].join(', ');
}

/** The share of the data that has arrived, from 0 to 1. A plan without moves waits for some, or is over. */
export function sentShare(plan: PlanInfo): number {
  const { moves } = plan;
  if (moves.length === 0) return isOver(plan) ? 1 : 0;
  return moves.reduce((total, move) => total + sentPart(move), 0) / moves.length;
}

/** How many moves are in each phase: ` (2 adding, 1 planned)`. */
function phasesOf(moves: readonly MoveInfo[]): string {
  const counts = new Map<string, number>();
  for (const { phase } of moves) counts.set(phase, (counts.get(phase) ?? 0) + 1);
  return counts.size === 0
    ? ''
    : ` (${[...counts].map(([phase, amount]) => `${amount} ${phase}`).join(', ')})`;
}

export function isMoveOver(phase: string): boolean {
  return phase === 'done' || phase === 'aborted';
}

function sentPart({ phase, sentBytes, totalBytes }: MoveInfo): number {
  if (SENT_PHASES.has(phase)) return 1;
  return totalBytes === 0 ? 0 : Math.min(1, sentBytes / totalBytes);
}
