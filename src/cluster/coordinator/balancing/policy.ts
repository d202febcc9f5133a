/**
 * Decides the next change based on load and size (docs/design/moving-keys.md#balancing). In order of preference, it moves a
 * leader, moves a replica, splits a shard, or merges two shards. Pure: it takes the meta group's state, the leaders'
 * reports and the time, and returns at most one decision.
 *
 * A node's fair share is its part of the cluster's total load, in proportion to its weight. All times are multiples of
 * `loadWindowMs`.
 */
import {
  must,
  separatedLinks,
  slotCountOf,
  type GroupId,
  type LinkedKeys,
  type MonoMs,
  type NodeId,
} from '../../../foundation/base/index.js';
import { SHARD_BYTES_MAX } from '../../../shard/store/index.js';
import {
  holdsOf,
  isHoldExpired,
  isOwnershipUnconfirmed,
  isPlanFinished,
  placementsOf,
  SHARDS_MAX,
  wantedReplicas,
  type MetaShard,
  type MetaState,
  type NewSlotMigration,
  type NewPlan,
  type WantedSlotMigration,
} from '../../meta/index.js';
import type { SplitPoint } from '../../../foundation/ports/index.js';
import { clusterSettingsOf, type ClusterSettings } from '../../../foundation/settings/index.js';
import {
  EVEN_RATIO,
  LoadSpread,
  UNEVEN_RATIO,
  type LeaderMove,
  type LoadedShard,
  type PlacementNode,
} from '../../../foundation/topology/index.js';
import { YIELDED_TO_PLACEMENT } from '../planning/key-placement.js';
import { flappingNodes } from '../planning/absent-nodes.js';
import { nodesForNewShard, planSlotMigrations } from '../planning/slot-migration-requests.js';
import { inLeaderOrder, moveOf, placementNodes, votersOf } from '../planning/placement-view.js';
import { areLeadersByLoad, isPausing, neededPlans, type PlanningFacts } from '../planning/planner.js';
import type { CopySize } from '../slot-migrations/slices.js';
import {
  LevelHistories,
  LoadHistories,
  SPREAD_BYTES_RATIO,
  STEPS_PER_WINDOW,
  Streak,
  tooLargeBytes,
  type LeaderReport,
  type ShardHistory,
} from './shard-history.js';

/** How long the load must be uneven before a leader moves, and before a replica moves. */
const LEADER_WINDOWS = 1;
const REPLICA_WINDOWS = 3;
/** How long a shard must be hot, and its node overloaded on average, before the shard is split. */
const SPLIT_WINDOWS = 5;
/**
 * How long shards must be quiet before they are merged, and how long the cluster must be quiet before each node gets an
 * equal number of leaders again.
 */
const QUIET_WINDOWS = 60;
/**
 * How long a shard is left alone after the balancer moved its leader, after a plan moved a replica, and after an
 * operator moved a replica.
 */
const LEADER_REST_WINDOWS = 3;
const PLAN_REST_WINDOWS = 10;
const OPERATOR_REST_WINDOWS = 60;
/** A shard that would be full within this time is split without delay, once it has half of `shards.splitBytes`. */
const FULL_SOON_WINDOWS = 5;
/**
 * A split is pointless if one side would get less than this percentage, which happens when one slot has nearly all of
 * the load or data.
 */
export const SMALLER_PERCENT_MIN = 10;
/**
 * A shard isn't split for load if its load is less than this fraction of its node's fair share. Such a shard is already
 * small enough for the load to be spread evenly.
 */
const SPLIT_LEVEL_MIN = 1 / 4;
/**
 * A node normally counts as overloaded if its load exceeds its fair share by `UNEVEN_RATIO`. While balancing is in
 * progress, this lower fraction applies instead. Otherwise splitting could stop with a node barely under the threshold.
 */
const SPLIT_UNTIL_RATIO = (EVEN_RATIO + UNEVEN_RATIO) / 2;

/**
 * An automatic split may evict at most this fraction of a node's memory to make space for the copy. That matters if
 * one slot is very large, or if a node gets the new shard and has no replica of the old one.
 */
export const EVICTED_RATIO_MAX = 1 / 10;

/** `text` explains the decision with numbers. It never names keys. */
export type BalanceDecision = { readonly text: string; readonly shard: GroupId } & (
  | { readonly kind: 'leaders'; readonly moves: readonly LeaderMove[] }
  | { readonly kind: 'replicas'; readonly plan: NewPlan }
  | { readonly kind: 'slotMigration'; readonly slotMigration: NewSlotMigration }
  /** Keep these keys together, so that the shard can be split. */
  | { readonly kind: 'place'; readonly links: readonly LinkedKeys[] }
  /** Stop placing leaders by load, and give each node an equal number of leaders again. */
  | { readonly kind: 'release' }
  /** No change: a shard should be split, but can't be. */
  | { readonly kind: 'blocked' }
);

/** Returns why the copied data wouldn't fit within the memory limits, or null if it fits. */
export type WhyCopyDoesNotFit = (
  state: MetaState,
  wanted: Pick<WantedSlotMigration, 'source' | 'target' | 'nodes'>,
  size: CopySize,
  evictedRatioMax: number,
) => string | null;

/** The inputs for one decision. */
interface Round {
  readonly state: MetaState;
  readonly settings: ClusterSettings;
  readonly facts: PlanningFacts;
  readonly nodes: readonly PlacementNode[];
  /** Sorted by slot. */
  readonly shards: readonly ShardHistory[];
  readonly spread: LoadSpread;
  /** The nodes that have been overloaded long enough to split one of their shards. */
  readonly overloaded: ReadonlySet<NodeId>;
  readonly whyCopyDoesNotFit: WhyCopyDoesNotFit;
  /** Whether the shard's nodes have enough memory for it to reach `SHARD_BYTES_MAX`. */
  readonly mayBecomeFull: (shard: MetaShard) => boolean;
  readonly canPlace: (link: LinkedKeys) => boolean;
  readonly nowMs: MonoMs;
}

export class BalancePolicy {
  private readonly histories = new LoadHistories();
  /**
   * How long the load has been uneven. The streak starts when a node's load differs from its fair share by more than
   * `UNEVEN_RATIO`, and ends when all nodes are within `EVEN_RATIO`. If no change has been made for a while, being
   * within `UNEVEN_RATIO` is enough to end it.
   */
  private readonly uneven = new Streak();
  private readonly light = new Streak();
  private readonly levels = new LevelHistories(SPLIT_WINDOWS * STEPS_PER_WINDOW);
  private changedAtMs: MonoMs = -Infinity;

  constructor(
    private readonly whyCopyDoesNotFit: WhyCopyDoesNotFit,
    private readonly mayBecomeFull: Round['mayBecomeFull'],
    private readonly canPlace: Round['canPlace'],
  ) {}

  /** Call this `STEPS_PER_WINDOW` times per window, with a report from each node that responded. */
  decide(
    state: MetaState,
    reports: readonly LeaderReport[],
    given: PlanningFacts,
    nowMs: MonoMs,
  ): BalanceDecision | null {
    const shards = this.histories.add(state, reports, nowMs);
    if (shards === null) return null;
    const settings = clusterSettingsOf(state);
    const { loadMin, loadWindowMs } = settings;
    // Avoid flapping nodes, and any node that is a shard's preferred leader but isn't leading it. Such a node has a
    // problem, such as a full disk.
    const avoided = new Set([
      ...flappingNodes(state.plans, given.nowMs),
      ...shards.flatMap(({ shard, displaced }) => (displaced.lengthMs < 0 ? [] : shard.replicas[0]?.node)),
    ]);
    const facts = { ...given, isAvoided: (node: NodeId) => given.isAvoided(node) || avoided.has(node) };
    const nodes = placementNodes(state, facts);
    const spread = new LoadSpread(nodes, shards.map(loadedShardOf));
    const isMeasured = shards.every((shard) => shard.isMeasured);
    const highest = Math.max(0, ...spread.ranked.map((node) => spread.loadOf(node)));
    const isInProgress =
      this.uneven.lengthMs >= 0 && nowMs - this.changedAtMs < PLAN_REST_WINDOWS * loadWindowMs;
    const band = isInProgress ? EVEN_RATIO : UNEVEN_RATIO;
    if (isMeasured) this.uneven.update(highest >= loadMin && spread.deviation > band, nowMs);
    if (isMeasured) this.levels.add(spread);
    this.light.update(highest < loadMin / 2, nowMs);

    const round = {
      state,
      settings,
      facts,
      nodes,
      shards,
      spread,
      overloaded: this.levels.nodesAbove(1 + (isInProgress ? SPLIT_UNTIL_RATIO : UNEVEN_RATIO)),
      nowMs,
      whyCopyDoesNotFit: this.whyCopyDoesNotFit,
      mayBecomeFull: this.mayBecomeFull,
      canPlace: this.canPlace,
    };
    const replied = new Set(reports.map(({ node }) => node));
    // A node that didn't respond may have just failed, and must not be chosen for anything.
    if (state.nodes.some(({ id }) => facts.isAlive(id) && !replied.has(id))) return null;
    const decision = urgentSplit(round) ?? (isSettled(round, replied) ? this.improve(round, given) : null);
    if (decision !== null) this.changedAtMs = nowMs;
    return decision;
  }

  /** Decides on a change that can wait until the cluster has settled. */
  private improve(round: Round, given: PlanningFacts): BalanceDecision | null {
    const { state, settings, shards } = round;
    const isMeasured = shards.every((shard) => shard.isMeasured);
    const decision =
      // Moves can continue for as long as the load keeps shifting, and they can't help a shard that is too busy for one
      // node. Such a shard is therefore split before any move is considered.
      (isMeasured ? this.splitByLoad(round, 1 + UNEVEN_RATIO) : null) ??
      (isMeasured ? this.move(round) : null) ??
      splitBySize(round, settings.splitBytes) ??
      (isMeasured ? this.splitByLoad(round, SPLIT_LEVEL_MIN) : null) ??
      splitForEmptyNodes(round) ??
      merge(round) ??
      this.release(round);
    if (decision === 'wait' || decision === null) return null;
    // The planner (planning/planner.ts) balances the number of replicas per node, and its plans take priority over this
    // decision. The planner is expensive, so it runs last.
    if (decision.kind !== 'leaders' && neededPlans(state, given).length > 0) return null;
    return decision;
  }

  /**
   * Decides whether to move a leader or a replica. Returns 'wait' if a move would help but isn't allowed yet, so that
   * nothing more expensive is done in the meantime.
   */
  private move(round: Round): BalanceDecision | 'wait' | null {
    const { settings, shards, spread, state, facts, nowMs } = round;
    const { balancesLoad, loadWindowMs } = settings;
    if (!balancesLoad || this.uneven.lengthMs < LEADER_WINDOWS * loadWindowMs) return null;
    const histories = new Map(shards.map((history) => [history.shard.id, history]));
    const historyOf = (group: GroupId): ShardHistory => must(histories.get(group), 'a shard');
    const isInPlace = ({ id }: LoadedShard): boolean => historyOf(id).displaced.lengthMs < 0;
    const isRested = ({ id }: LoadedShard): boolean =>
      nowMs - historyOf(id).leaderMovedAtMs >= LEADER_REST_WINDOWS * loadWindowMs;

    const moves = spread.leaderMoves((shard) => isInPlace(shard) && isRested(shard));
    const [first, ...others] = moves;
    if (first !== undefined) {
      for (const { group } of moves) historyOf(group).leaderMovedAtMs = nowMs;
      const onward = others.map((move) => `${describeShard(move)} to node ${move.to}`).join(', ');
      const text =
        `moving the leader of ${describeShard(first)} from node ${first.from} to node ${first.to}: ` +
        `${describeLevels(spread, first)}${onward && `; also moving the leader of ${onward}`}`;
      return { kind: 'leaders', moves, shard: first.group, text };
    }
    if (spread.leaderMoves(isInPlace).length > 0) return 'wait';

    if (!facts.isRebalancing || isPausing(state, 'rebalance', facts.nowMs)) return null;
    const resting = recentlyMoved(round);
    const mayMove = (shard: LoadedShard): boolean => isInPlace(shard) && !resting.has(shard.id);
    const change = spread.replicaChange(mayMove, wantedReplicas(state));
    if (change === null) return null;
    if (this.uneven.lengthMs < REPLICA_WINDOWS * loadWindowMs) return 'wait';
    const { relocations, enables } = change;
    const planned = relocations.map((relocation) => moveOf(state, relocation));
    if (!planned.every((move) => move !== null)) return null;
    const back =
      relocations[1] === undefined ? '' : `, in exchange for a replica of shard ${relocations[1].group}`;
    const text =
      `moving a replica of ${describeShard(enables)} to node ${enables.to} so that it can lead there${back}: ` +
      describeLevels(spread, enables);
    const plan: NewPlan = { id: 0, kind: 'rebalance', node: 0, note: text, moves: planned };
    return { kind: 'replicas', plan, shard: enables.group, text };
  }

  /**
   * Splits a hot shard on an overloaded node, so that part of it can move. The shard's load must be at least `levelMin`
   * times that node's fair share.
   */
  private splitByLoad(round: Round, levelMin: number): BalanceDecision | null {
    const { settings, shards, spread, overloaded } = round;
    const sustainedMs = SPLIT_WINDOWS * settings.loadWindowMs;
    if (this.uneven.lengthMs < sustainedMs) return null;
    const candidates = shards.filter(
      ({ hot, load, leader }) =>
        hot.lengthMs >= sustainedMs &&
        overloaded.has(leader) &&
        load / spread.loadOf(leader) >= levelMin / spread.levelOf(leader),
    );
    return splitFirst(round, candidates.sort(busierFirst), ({ load, leader, usage }) => ({
      point: usage.byLoad,
      why: `it serves ${rate(load)}, and ${describeLevel(spread, leader)}`,
    }));
  }

  private release({ state, settings }: Round): BalanceDecision | null {
    if (!settings.balancesLoad || !areLeadersByLoad(state)) return null;
    if (this.light.lengthMs < QUIET_WINDOWS * settings.loadWindowMs) return null;
    const text = `giving each node an equal number of leaders again: no node has served ${rate(settings.loadMin / 2)} for a long time`;
    return { kind: 'release', shard: 0, text };
  }
}

/**
 * Whether the balancer may make a change that isn't urgent. It must wait while a plan is running, while nodes are joining,
 * leaving or down, and while leadership is moving back to a preferred node.
 */
function isSettled({ state, settings, facts, shards }: Round, replied: ReadonlySet<NodeId>): boolean {
  return (
    facts.areNodesStable &&
    state.plans.every(isPlanFinished) &&
    shards.every(
      ({ shard, displaced }) =>
        shard.replicas.every(({ node }) => replied.has(node)) &&
        (displaced.lengthMs < 0 || displaced.lengthMs >= LEADER_REST_WINDOWS * settings.loadWindowMs),
    )
  );
}

function loadedShardOf({ shard, leader, load, usage }: ShardHistory): LoadedShard {
  return { id: shard.id, nodes: votersOf(shard.replicas), leader, load, bytes: usage.bytes };
}

function recentlyMoved({ state, settings, facts }: Round): Set<GroupId> {
  const recent = state.plans.filter(({ kind, endedMs }) => {
    const windows = kind === 'migrate' ? OPERATOR_REST_WINDOWS : PLAN_REST_WINDOWS;
    return facts.nowMs - endedMs < windows * settings.loadWindowMs;
  });
  return new Set(recent.flatMap(({ moves }) => moves.map(({ group }) => group)));
}

// ---- splits and merges --------------------------------------------------------------------------------------------

/** After a split or merge was aborted, perhaps by an operator, the next one waits for `PLAN_REST_WINDOWS`. */
function mayMigrateSlots({ state, settings, facts }: Round): boolean {
  const restMs = PLAN_REST_WINDOWS * settings.loadWindowMs;
  const wasAborted = state.plans.some(
    (plan) =>
      plan.slotMigration !== undefined &&
      plan.kind !== 'place' &&
      plan.slotMigration.note !== YIELDED_TO_PLACEMENT &&
      plan.state === 'aborted' &&
      facts.nowMs - plan.endedMs < restMs,
  );
  // A restore blocks slot migrations with a hold (cluster/meta/holds.ts). An expired hold is normally removed only once
  // a slot migration is waiting to start. So ignore expired holds here, or no slot migration would be requested and the
  // hold would stay.
  const isHeld = holdsOf(state).some((hold) => !isHoldExpired(hold, facts.nowMs));
  return settings.splitsAutomatically && !wasAborted && !isHeld && !isOwnershipUnconfirmed(state);
}

/**
 * Splits a shard that is far too large, or will soon be full. This doesn't wait for replica moves or for nodes that are
 * down, because those can take longer than the shard has left.
 */
function urgentSplit(round: Round): BalanceDecision | null {
  const { state, settings } = round;
  const isBlocked = state.plans.some(
    (plan) => !isPlanFinished(plan) && (plan.slotMigration !== undefined || plan.kind === 'recover'),
  );
  return isBlocked ? null : (splitBySize(round, tooLargeBytes(settings)) ?? splitByGrowth(round));
}

function splitBySize(round: Round, bytesMin: number): BalanceDecision | null {
  const candidates = round.shards.filter(({ usage }) => usage.bytes >= bytesMin);
  return splitFirst(round, candidates.sort(largerFirst), ({ usage }) => ({
    point: usage.bySize,
    why: `it holds ${size(usage.bytes)}, and shards.splitBytes is ${size(round.settings.splitBytes)}`,
  }));
}

function isFullSoon(
  { settings, mayBecomeFull }: Round,
  { shard, usage, growthBytesPerMs }: ShardHistory,
): boolean {
  const bytes = usage.bytes + growthBytesPerMs * FULL_SOON_WINDOWS * settings.loadWindowMs;
  return bytes >= SHARD_BYTES_MAX && mayBecomeFull(shard);
}

function splitByGrowth(round: Round): BalanceDecision | null {
  const bytesMin = round.settings.splitBytes / 2;
  const candidates = round.shards.filter(
    (shard) => shard.usage.bytes >= bytesMin && isFullSoon(round, shard),
  );
  return splitFirst(round, candidates.sort(largerFirst), ({ usage, growthBytesPerMs }) => ({
    point: usage.bySize,
    why: `it holds ${size(usage.bytes)}, and grows by ${size(1000 * growthBytesPerMs)} per second`,
  }));
}

/** Splits a busy or large shard if some node has no replicas, so that the empty node gets data. */
function splitForEmptyNodes(round: Round): BalanceDecision | null {
  const { state, settings, facts, shards } = round;
  const empty = emptyNodes(round, shards);
  if (empty.length === 0 || !mayMigrateSlots(round)) return null;
  const isBusy = ({ busy }: ShardHistory): boolean => busy.lengthMs >= SPLIT_WINDOWS * settings.loadWindowMs;
  const isLarge = ({ usage }: ShardHistory): boolean =>
    usage.bytes >= settings.splitBytes * SPREAD_BYTES_RATIO;
  if (!shards.some((shard) => isBusy(shard) || isLarge(shard))) return null;
  const node = nodesForNewShard(state, facts).find((id) => empty.includes(id));
  if (node === undefined) return null;
  const why = `node ${node} holds no shards`;
  return (
    splitFirst(round, shards.filter(isBusy).sort(busierFirst), ({ load, usage }) => ({
      point: usage.byLoad,
      why: `it serves ${rate(load)}, and ${why}`,
    })) ??
    splitFirst(round, shards.filter(isLarge).sort(largerFirst), ({ usage }) => ({
      point: usage.bySize,
      why: `it holds ${size(usage.bytes)}, and ${why}`,
    }))
  );
}

/** Splits the first candidate that can be split. A candidate that can't is reported instead, at a limited rate. */
function splitFirst(
  round: Round,
  candidates: readonly ShardHistory[],
  explain: (history: ShardHistory) => { readonly point: SplitPoint | undefined; readonly why: string },
): BalanceDecision | null {
  const { state, settings, facts, spread, nowMs } = round;
  if (candidates.length === 0 || state.shards.length >= SHARDS_MAX || !mayMigrateSlots(round)) return null;
  for (const history of candidates) {
    const group = history.shard.id;
    const { point, why } = explain(history);
    const isNew = history.known.lengthMs < settings.loadWindowMs;
    if (point === undefined || (isNew && !isFullSoon(round, history))) continue;
    // Keys that can't be placed hold up a split for a while, but must not let one user fill a shard that others share.
    const { links, bytes } = history.usage;
    const force = settings.placesAutomatically && links.length > 0 && bytes >= tooLargeBytes(settings);
    const request = { action: 'split', group, at: point.slot, parts: 2, nodes: [], force } as const;
    const mayHelp = point.smallerPercent >= SMALLER_PERCENT_MIN;
    const planned = mayHelp
      ? planSlotMigrations(state, facts, { ...request, isAutomatic: true }, () => 0)
      : null;
    const slotMigration =
      planned !== null && 'slotMigrations' in planned ? planned.slotMigrations[0] : undefined;
    if (mayHelp && slotMigration === undefined) continue;
    const placeable = mayHelp ? links.filter(round.canPlace) : [];
    if (placeable.length > 0) {
      const text = `placing the keys that scripts use together before splitting shard ${group}: ${why}`;
      return { kind: 'place', links: placeable, shard: group, text };
    }
    const obstacle =
      slotMigration === undefined
        ? 'nearly all of that is in one slot'
        : obstacleOf(round, history, slotMigration, point);
    if (slotMigration === undefined || obstacle !== null) {
      if (nowMs - history.blockReportedAtMs < QUIET_WINDOWS * settings.loadWindowMs) continue;
      history.blockReportedAtMs = nowMs;
      return { kind: 'blocked', shard: group, text: `not splitting shard ${group}: ${why}, but ${obstacle}` };
    }
    const nodes = inLeaderOrder(state, slotMigration.nodes, (node) => spread.levelOf(node));
    const text = `splitting shard ${group} at slot ${point.slot}: ${why}`;
    return {
      kind: 'slotMigration',
      slotMigration: { ...slotMigration, nodes, note: text, isAutomatic: true },
      shard: group,
      text,
    };
  }
  return null;
}

function obstacleOf(
  { state, settings, whyCopyDoesNotFit }: Round,
  { shard, usage }: ShardHistory,
  split: Omit<WantedSlotMigration, 'placements'>,
  point: SplitPoint,
): string | null {
  const links = split.isForced ? [] : usage.links;
  if (separatedLinks(links, placementsOf(state), split.slots).length > 0)
    return 'scripts use its keys without declaring them; quorate doctor shows how to place them';
  const slotRatio = (usage.bySize?.largestSlotPercent ?? 0) / 100;
  const ratio =
    point === usage.bySize ? Math.max(1 / 2, slotRatio) : slotCountOf(split.slots) / slotCountOf(shard);
  return whyCopyDoesNotFit(
    state,
    split,
    { ratio, indivisibleRatio: links.length > 0 ? ratio : slotRatio },
    // Close to the size limit, the shard must be split no matter how much gets evicted.
    usage.bytes >= tooLargeBytes(settings) ? Infinity : EVICTED_RATIO_MAX,
  );
}

/**
 * Merges the smallest pair of quiet, adjacent shards. A pair qualifies only if the balancer created its upper shard
 * (the one with the higher slots). If an operator created the lower shard, it absorbs the upper one, so an operator's
 * shard never disappears and keeps its first slot. If the balancer created both shards, the larger one absorbs the
 * smaller one.
 */
function merge(round: Round): BalanceDecision | null {
  const { settings, shards } = round;
  if (!mayMigrateSlots(round)) return null;
  const quietMs = QUIET_WINDOWS * settings.loadWindowMs;
  const pairs = shards.slice(1).flatMap((right, at) => {
    const left = shards[at] as ShardHistory;
    if (right.shard.isAutomatic !== true) return [];
    if (left.smallWithNext.lengthMs < quietMs || right.known.lengthMs < quietMs) return [];
    const keepsLeft = left.shard.isAutomatic !== true || largerFirst(left, right) <= 0;
    const [target, source] = keepsLeft ? [left, right] : [right, left];
    const sums = { bytes: left.usage.bytes + right.usage.bytes, load: left.load + right.load };
    return { target, source, ...sums, isTiny: left.tinyWithNext.lengthMs >= quietMs };
  });
  for (const { target, source, bytes, load, isTiny } of pairs.sort((a, b) => a.bytes - b.bytes)) {
    // While a node is empty, shards are split at lower thresholds. So if a node would be empty after the merge, the
    // merged shard must stay well below those thresholds too.
    const others = shards.filter((shard) => shard !== source);
    if (!isTiny && emptyNodes(round, others).length > 0) continue;
    const { id, firstSlot, lastSlot } = source.shard;
    const wanted = { source: id, target: target.shard.id, nodes: [] };
    if (
      round.whyCopyDoesNotFit(round.state, wanted, { ratio: 1, indivisibleRatio: 1 }, EVICTED_RATIO_MAX) !==
      null
    )
      continue;
    const text = `merging shard ${id} into shard ${target.shard.id}: together they hold ${size(bytes)} and serve ${rate(load)}`;
    const slotMigration: NewSlotMigration = {
      kind: 'merge',
      source: id,
      target: target.shard.id,
      slots: { firstSlot, lastSlot },
      nodes: [],
      isForced: false,
      note: text,
    };
    return { kind: 'slotMigration', slotMigration, shard: id, text };
  }
  return null;
}

function emptyNodes({ nodes }: Round, shards: readonly ShardHistory[]): NodeId[] {
  const used = new Set(shards.flatMap(({ shard }) => votersOf(shard.replicas)));
  return nodes.filter(({ id, role }) => role === 'takes' && !used.has(id)).map(({ id }) => id);
}

function largerFirst(a: ShardHistory, b: ShardHistory): number {
  return b.usage.bytes - a.usage.bytes;
}

function busierFirst(a: ShardHistory, b: ShardHistory): number {
  return b.load - a.load;
}

// ---- explanations -------------------------------------------------------------------------------------------------

function describeShard({ group, load }: LeaderMove): string {
  return `shard ${group} (${rate(load)})`;
}

function describeLevels(spread: LoadSpread, { from, to }: LeaderMove): string {
  return `${describeLevel(spread, from)}, ${describeLevel(spread, to)}`;
}

function describeLevel(spread: LoadSpread, node: NodeId): string {
  return `node ${node} serves ${rate(spread.loadOf(node))} (${Math.round(100 * spread.levelOf(node))}% of its share)`;
}

function rate(load: number): string {
  return `${Math.round(load)} ops/s`;
}

function size(bytes: number): string {
  return bytes < 1024 ** 2 ? `${Math.round(bytes / 1024)} KiB` : `${Math.round(bytes / 1024 ** 2)} MiB`;
}
