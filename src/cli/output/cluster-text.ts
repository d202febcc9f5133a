/** Formats nodes, shards and plans as text. */
import { describeVersions, hasSlots, slotCountOf } from '../../foundation/base/index.js';
import { shardCounterOf, type Outage } from '../../operations/health.js';
import {
  addressProblemsOf,
  diskFailuresOf,
  isText,
  parseStatus,
  secretProblemsOf,
} from '../../operations/node-status.js';
import {
  slotMigrationText,
  isMoveFinished,
  isOver,
  planName,
  SENT_PHASES,
  sentShare,
} from '../../operations/plans.js';
import { bytesText, count, durationText, keysText, rangesText, shardName } from '../../operations/text.js';
import type {
  ClusterResponse,
  SlotMigrationInfo,
  MoveInfo,
  NodeInfo,
  PlanInfo,
  StatusResponse,
} from '../../foundation/ports/index.js';
import { alignColumns, indent } from './tables.js';
import { describeEncryption, encryptionOf, hasKey } from '../../operations/encryption-status.js';

export function describeNodes(
  nodes: readonly NodeInfo[],
  { shards }: Pick<ClusterResponse, 'shards'>,
): string[] {
  const countsOf = shardCounterOf({ shards });
  const meta = shards.find(({ id }) => id === 0);
  const metaRoleOf = (id: number): string =>
    meta?.leader === id
      ? 'leader'
      : meta?.replicas.some(({ node }) => node === id) === true
        ? 'replica'
        : '-';
  const rows = nodes.map((node) => [
    String(node.id),
    node.state,
    node.state === 'removed' ? '-' : node.isAlive ? 'yes' : 'NO',
    node.addresses.grpc,
    String(countsOf(node.id).replicas),
    String(countsOf(node.id).leaders),
    metaRoleOf(node.id),
    String(node.weight),
    node.labels.join(',') || '-',
    describeVersions(node.versions),
  ]);
  return alignColumns([
    ['node', 'state', 'alive', 'address', 'replicas', 'leaders', 'meta', 'weight', 'labels', 'versions'],
    ...rows,
  ]);
}

/**
 * Formats the shard table. Shards without slots hold no keys that clients see, so they are only mentioned below the
 * table.
 */
export function describeShards({ shards, plans }: Pick<ClusterResponse, 'shards' | 'plans'>): string[] {
  const rows = shards
    .filter(hasSlots)
    .map(({ id, firstSlot, lastSlot, leader, replicas }) => [
      shardName(id),
      id === 0 ? '-' : `${firstSlot}-${lastSlot}`,
      leader === 0 ? 'NONE' : `node ${leader}`,
      replicas.map(({ node, isLearner }) => (isLearner ? `${node} (learner)` : String(node))).join(', '),
    ]);
  const empty = shards.filter((shard) => !hasSlots(shard)).map(({ id }) => id);
  const filling = plans.find((plan) => !isOver(plan) && plan.kind === 'split' && plan.state !== 'aborting');
  const target = empty.find((id) => id === filling?.slotMigration?.target);
  const unused = empty.filter((id) => id !== target);
  const [noun, verb] = unused.length === 1 ? ['shard', 'has'] : ['shards', 'have'];
  return [
    ...alignColumns([['shard', 'slots', 'leader', 'on nodes'], ...rows]),
    ...(target === undefined
      ? []
      : [`shard ${target} gets its slots once plan ${filling?.id} has copied their keys`]),
    ...(unused.length === 0 ? [] : [`${noun} ${rangesText(unused)} ${verb} no slots, and will be deleted`]),
  ];
}

const BAR_COLUMNS = 20;
const BAR_FITS_COLUMNS = 60;
/** The plan's JSON form, in which `group` is renamed to `shard`. */
export function planData({ moves, ...plan }: PlanInfo): unknown {
  return { ...plan, moves: moves.map(({ group, ...move }) => ({ shard: group, ...move })) };
}

export function describePlan(plan: PlanInfo): string[] {
  const { moves, note, slotMigration } = plan;
  if (slotMigration !== undefined) return describeSlotMigration(plan, slotMigration);
  const bytes = moves.reduce((sum, move) => sum + move.totalBytes, 0);
  const size = bytes === 0 ? '' : `, ${bytesText(bytes)}`;
  // Only a preview (id 0) shows a time estimate here. For a running plan, the progress line shows it.
  const leftMs = plan.id === 0 ? Math.max(0, ...moves.map((move) => move.leftMs)) : 0;
  const time = leftMs === 0 ? '' : `, about ${durationText(leftMs)}`;
  const state = plan.id === 0 ? 'would take' : `${plan.state},`;
  const header = ['shard', 'from', 'to', 'phase', 'sent', 'entries behind', ''];
  return [
    `${planName(plan)}: ${state} ${count(moves.length, 'move')}${size}${time}${note === '' ? '' : `: ${note}`}`,
    ...(moves.length === 0 ? [] : indent(alignColumns([header, ...moves.map(rowOf)]))),
  ];
}

/** A one-line description of a slot migration that hasn't started. */
export function previewLine(kind: string, slotMigration: SlotMigrationInfo): string {
  const { nodes, totalKeys: keys, totalBytes: bytes } = slotMigration;
  const where = nodes.length === 0 ? '' : ` on node${nodes.length === 1 ? '' : 's'} ${nodes.join(', ')}`;
  return `${kind}: would move ${slotMigrationText(slotMigration)}${where}: about ${keysText({ keys, bytes })}`;
}

function describeSlotMigration(plan: PlanInfo, slotMigration: SlotMigrationInfo): string[] {
  if (plan.id === 0) return [previewLine(plan.kind, slotMigration)];
  const { phase, nodes, attempts, note, sentKeys, pausedMs } = slotMigration;
  const rows = [
    ['reason', plan.note],
    ['nodes', nodes.join(', ')],
    ['phase', isOver(plan) ? '' : phase],
    ['copied', sentKeys === 0 ? '' : copiedText(slotMigration)],
    ['moved', partlyMovedText(slotMigration)],
    ['attempts', attempts > 1 ? String(attempts) : ''],
    ['paused for', pausedMs === 0 ? '' : `${pausedMs} ms`],
    ['note', note],
  ].filter(([, value]) => value !== '');
  return [
    `${planName(plan)}: ${plan.state}, ${slotMigrationText(slotMigration)}`,
    ...indent(alignColumns(rows)),
  ];
}

/** `2048 of 8192 slots`, or '' if none or all have moved. */
function partlyMovedText(slotMigration: SlotMigrationInfo): string {
  const { movedSlotCount, isCommitted } = slotMigration;
  return movedSlotCount === 0 || isCommitted
    ? ''
    : `${movedSlotCount} of ${slotCountOf(slotMigration)} slots`;
}

function copiedText({ sentKeys, sentBytes, totalBytes, isCommitted }: SlotMigrationInfo): string {
  const total = isCommitted || totalBytes <= sentBytes ? '' : ` of about ${bytesText(totalBytes)}`;
  return `${count(sentKeys, 'key')}, ${bytesText(sentBytes)}${total}`;
}

/** The final line printed by a command that waited for a plan to finish. */
export function outcomeLine(plan: PlanInfo): string {
  const { slotMigration } = plan;
  const line = `${planName(plan)}: ${plan.state}`;
  if (slotMigration === undefined) return line;
  if (!slotMigration.isCommitted)
    return `${line}, ${partlyMovedText(slotMigration) || 'no keys'} were moved${slotMigration.note && `: ${slotMigration.note}`}`;
  const pause = slotMigration.pausedMs === 0 ? '' : `, with a pause of ${slotMigration.pausedMs} ms`;
  return `${line}, moved ${slotMigrationText(slotMigration)}${pause}`;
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
  /** The terminal's width, or 0 without a terminal. */
  readonly columns?: number;
  /** Estimated time until the plan finishes, or 0 if unknown. */
  readonly leftMs?: number;
}

/**
 * Formats a plan's progress as one line. The most important parts come first, since a narrow terminal cuts the end off.
 */
export function progressLine(
  plan: PlanInfo,
  { columns = 0, leftMs: estimatedMs = 0 }: ProgressLineOptions = {},
): string {
  const { moves, slotMigration } = plan;
  const sum = (of: (move: MoveInfo) => number): number => moves.reduce((total, move) => total + of(move), 0);
  const sent = sentShare(plan);
  const filled = Math.floor(sent * BAR_COLUMNS);
  const bar = ` [${'='.repeat(filled)}${'-'.repeat(BAR_COLUMNS - filled)}]`;
  const open = moves.filter(({ phase }) => !isMoveFinished(phase));
  const done = moves.length - open.length;
  // A move has its own estimate once it has started. Until all have started, use the caller's estimate.
  const isAllBegun = moves.every(({ phase }) => phase !== 'planned');
  const leftMs =
    isAllBegun && slotMigration === undefined ? Math.max(0, ...open.map((move) => move.leftMs)) : estimatedMs;
  // A move that has sent everything still reports its last rate, so ignore that rate.
  const rate = sum(({ phase, bytesPerSecond }) => (SENT_PHASES.has(phase) ? 0 : bytesPerSecond));
  const behind = open.reduce((total, move) => total + move.entriesBehind, 0);
  return [
    `plan ${plan.id}${columns > 0 && columns < BAR_FITS_COLUMNS ? '' : bar} ${Math.floor(sent * 100)}%`,
    ...(plan.state === 'running' ? [] : [plan.state]),
    ...(leftMs === 0 ? [] : [`${durationText(leftMs)} left`]),
    ...(rate === 0 ? [] : [`${bytesText(rate)}/s`]),
    slotMigration === undefined
      ? `${done} of ${count(moves.length, 'move')}${phasesOf(open)}`
      : stepText(slotMigration),
    ...(sum((move) => move.totalBytes) === 0
      ? []
      : [`${bytesText(sum((move) => move.sentBytes))} of ${bytesText(sum((move) => move.totalBytes))}`]),
    ...(behind === 0 ? [] : [`${count(behind, 'entry', 'entries')} behind`]),
  ].join(', ');
}

/** `copying, 1200 keys, 3.0 MiB of about 8.0 MiB` */
function stepText(slotMigration: SlotMigrationInfo): string {
  const { phase, attempts, sentKeys, note } = slotMigration;
  return [
    attempts > 1 ? `${phase} (attempt ${attempts})` : phase,
    ...(sentKeys === 0 ? [] : [copiedText(slotMigration)]),
    ...(note === '' ? [] : [note]),
  ].join(', ');
}

/** How many moves are in each phase: ` (2 adding, 1 planned)`. */
function phasesOf(moves: readonly MoveInfo[]): string {
  const counts = new Map<string, number>();
  for (const { phase } of moves) counts.set(phase, (counts.get(phase) ?? 0) + 1);
  return counts.size === 0
    ? ''
    : ` (${[...counts].map(([phase, amount]) => `${amount} ${phase}`).join(', ')})`;
}

/** The columns of the replica table. The JSON output has more fields. */
const COLUMNS = [
  'group',
  'replica',
  'role',
  'term',
  'leaderNode',
  'commit',
  'applied',
  'quiesced',
  'suspect',
] as const;

/** Merges the response's fields with those of the JSON embedded in it. */
export function wholeStatus(status: StatusResponse): Record<string, unknown> {
  const { clusterId, nodeId, ready, missing } = status;
  return { clusterId, nodeId, ready, missing, ...parseStatus(status) };
}

export function describeStatus(status: StatusResponse): string[] {
  const lines = [
    `cluster  ${status.clusterId === '' ? 'none: waiting to join a cluster (quorate init)' : status.clusterId}`,
    `node     ${status.nodeId === 0 ? '-' : status.nodeId}`,
    `ready    ${status.ready ? 'yes' : 'no'}`,
    ...status.missing.map((missing) => `missing  ${missing}`),
    ...(status.ready ? addressProblemsOf(status).map((problem) => `address  ${problem}`) : []),
    ...(status.ready ? secretProblemsOf(status).map((problem) => `secret   ${problem}`) : []),
  ];
  const { unserved } = parseStatus(status);
  if (Array.isArray(unserved) && unserved.length > 0)
    lines.push(`unserved ${(unserved as number[]).map(shardName).join(', ')}`);
  const encryption = encryptionOf(status.nodeId, status);
  if (hasKey(encryption)) lines.push(`disk     encryption: ${describeEncryption(encryption)}`);
  const failures = diskFailuresOf(status);
  if (failures > 0) {
    lines.push(
      `disk     failed its checks ${count(failures, 'time')} within a week; run quorate doctor for advice`,
    );
  }
  const { replicas, nodes } = parseStatus(status);
  lines.push(...describeListeners(nodes, status.nodeId));
  if (!Array.isArray(replicas) || replicas.length === 0) return lines;
  const rows = (replicas as Record<string, unknown>[]).map((replica) =>
    COLUMNS.map((column) => cell(replica[column])),
  );
  return [...lines, '', ...alignColumns([[...COLUMNS], ...rows])];
}

/** The advertised addresses of the node's RESP listeners. */
function describeListeners(nodes: unknown, nodeId: number): string[] {
  if (!Array.isArray(nodes)) return [];
  const self = (nodes as Record<string, unknown>[]).find((node) => node['id'] === nodeId);
  const lines: string[] = [];
  if (isText(self?.['resp'])) lines.push(`resp     ${self['resp']}`);
  if (isText(self?.['respMoved'])) lines.push(`resp     ${self['respMoved']} (routing=moved)`);
  if (isText(self?.['respSentinel'])) lines.push(`resp     ${self['respSentinel']} (routing=sentinel)`);
  return lines;
}

function cell(value: unknown): string {
  return value === undefined || value === null ? '-' : String(value as string | number | boolean);
}

export function describeOutage({ headline, effect, next }: Outage): string[] {
  return [headline, `  ${effect}`, `  next: ${next}`];
}

/** What a finding's line starts with. */
export const SEVERITY_MARKS = { problem: '!', unknown: '?', notice: '-' } as const;
