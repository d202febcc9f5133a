/**
 * Drives plans. Each poll takes every open move one step further, as move-steps.ts decides, and ends plans whose moves are
 * over. What it remembers between polls may be lost at any time: a new coordinator starts with nothing, and asks the groups
 * again.
 *
 * Invariants:
 *   - A move has one order or proposal under way at a time.
 *   - Nothing is done in a phase before the meta group has committed that phase.
 *   - No node takes part in more than `moves.perNodeMax` moves at a time.
 */
import { META_GROUP, must, type MonoMs, type NodeId, type WallMs } from '../../base/index.js';
import {
  encodeAdvance,
  encodePlanAction,
  historyOf,
  isMoveOver,
  isPlanOver,
  membersOf,
  type GroupMembers,
  type MetaState,
  type Move,
  type MovePhase,
  type Plan,
} from '../../meta/index.js';
import type { CatchUp, ControlFailure, OrderResponse } from '../../ports/index.js';
import type { CoordinatorPorts } from '../ports.js';
import type { MigrationMetrics } from './migration-metrics.js';
import {
  advance,
  beginning,
  nextStep,
  obstacleTo,
  type MoveFacts,
  type Step,
  beginningOfRecovery,
  nextOfRecovery,
} from './move-steps.js';

/** Time between two questions to a group that is catching up. */
const POLL_MS = 250;
const RETRY_MS_MIN = 250;
const RETRY_MS_MAX = 8_000;
/** Time until a leader is asked again to transfer its leadership, after a transfer that took too long. */
const TRANSFER_RETRY_MS = 2_000;
/** A node that a move needs may be down for this long. Then the move goes on without it, or is aborted. */
const PATIENCE_MS = 30_000;

/** What this coordinator knows of a move. */
interface MoveTrack {
  phase: MovePhase;
  readonly enteredAtMs: MonoMs;
  /** When the move began, or when this coordinator first saw it. */
  begunAtMs: MonoMs;
  seen: OrderResponse | null;
  readonly gone: Set<NodeId>;
  isBusy: boolean;
  notBeforeMs: MonoMs;
  failures: number;
  /** Since when a node that the move needs has been down, or the move could not begin; null when neither is so. */
  downSinceMs: MonoMs | null;
  readonly progress: MoveProgress;
}

export class PlanDriver {
  /** Kept when a plan ends. */
  readonly snapshotRefusals = new SnapshotRefusals();
  private readonly tracks = new Map<string, MoveTrack>();
  private readonly ending = new Set<number>();
  private readonly drainLeaders: DrainLeaders;
  /** The time of the last poll, which answers in between use as the present time. */
  private polledAtMs: MonoMs = 0;

  constructor(
    private readonly ports: CoordinatorPorts,
    private readonly metrics: MigrationMetrics,
  ) {
    this.drainLeaders = new DrainLeaders(ports);
  }

  progressOf(plan: number, move: number): MoveProgress | null {
    return this.tracks.get(keyOf(plan, move))?.progress ?? null;
  }

  /** This node does not coordinate any more. */
  forget(): void {
    this.tracks.clear();
    this.ending.clear();
    this.drainLeaders.forget();
  }

  poll(state: MetaState, nowMs: MonoMs): void {
    this.polledAtMs = nowMs;
    const open = state.plans.filter((plan) => !isPlanOver(plan) && plan.handOver === undefined);
    if (open.length === 0) {
      if (this.tracks.size > 0) this.forget();
      return;
    }
    const isBeginning = (plan: Plan, move: number): boolean =>
      this.tracks.get(keyOf(plan.id, move))?.isBusy === true;
    const loads = new MoveLoads(open, isBeginning, this.ports.settings().movesPerNodeMax);
    for (const plan of open) {
      let isOver = true;
      for (const [index, move] of plan.moves.entries()) {
        if (isMoveOver(move)) continue;
        isOver = false;
        this.drive(state, plan, index, move, loads, nowMs);
      }
      if (isOver) this.end(state, plan);
    }
  }

  // ---- one move --------------------------------------------------------------------------------------------------

  private drive(
    state: MetaState,
    plan: Plan,
    index: number,
    move: Move,
    loads: MoveLoads,
    nowMs: MonoMs,
  ): void {
    if (move.phase === 'planned') {
      this.begin(state, plan, index, move, loads, nowMs);
      return;
    }
    const track = this.trackOf(plan.id, index, move, nowMs);
    this.noteDown(move, track, nowMs);
    if (track.isBusy || nowMs < track.notBeforeMs) return;
    const members = must(membersOf(state, move.group), `group ${move.group}`);
    const facts = this.factsOf(plan, members.configurationVersion, track, nowMs);
    const step = plan.kind === 'recover' ? nextOfRecovery(move, members, facts) : nextStep(move, facts);
    if (step !== null) this.perform(plan, index, move, track, step, nowMs);
  }

  private begin(
    state: MetaState,
    plan: Plan,
    index: number,
    move: Move,
    loads: MoveLoads,
    nowMs: MonoMs,
  ): void {
    const members = membersOf(state, move.group);
    if (members === null) return;
    const track = this.trackOf(plan.id, index, move, nowMs);
    const isRecovery = plan.kind === 'recover';
    const nodes = isRecovery ? null : state.nodes;
    const obstacle =
      obstacleTo(move, members, nodes, (node) => this.ports.isAlive(node)) ??
      this.refusalOf(plan, move, nowMs);
    track.downSinceMs = obstacle === null ? null : (track.downSinceMs ?? nowMs);
    if (plan.state !== 'running' || track.isBusy || nowMs < track.notBeforeMs) return;
    if (obstacle !== null) {
      // While the move waits, nothing else is planned for its shard. A recovery can't use another node, and waits for this one.
      const isGivenUp = !isRecovery && nowMs - (track.downSinceMs ?? nowMs) >= PATIENCE_MS;
      if (isGivenUp) this.perform(plan, index, move, track, advance('aborted', [], obstacle), nowMs);
      return;
    }
    if (this.drainLeaders.isHeld(state, plan, move, nowMs) || !loads.take(move)) return;
    const step = isRecovery
      ? beginningOfRecovery(members, historyOf(state.metaGroup))
      : beginning(move, members);
    this.perform(plan, index, move, track, step, nowMs);
  }

  /** Why a target gets no replica now. A move by hand is tried all the same: the administrator may have made space. */
  private refusalOf({ kind }: Plan, { add }: Move, nowMs: MonoMs): string | null {
    const placement = add.find(({ node }) => this.snapshotRefusals.isAvoided(node, nowMs));
    return placement === undefined || kind === 'migrate' || kind === 'recover'
      ? null
      : `node ${placement.node} took no data of another shard`;
  }

  private perform(plan: Plan, index: number, move: Move, track: MoveTrack, step: Step, nowMs: MonoMs): void {
    switch (step.kind) {
      case 'advance':
        if (plan.state === 'paused' && (step.to === 'adding' || step.to === 'switching')) return;
        this.advance(plan, index, move, track, step, nowMs);
        return;
      case 'ask_gone':
        this.ask(plan, move, track, nowMs, step.placement.node, {
          action: 'gone',
          add: [],
          promote: [],
          remove: [step.placement.replica],
        });
        return;
      case 'create_successor':
        this.ask(
          plan,
          move,
          track,
          nowMs,
          step.placement.node,
          { action: 'succeed', add: [step.placement], promote: [], remove: [step.from] },
          step.version,
        );
        return;
      case 'order':
        if (step.action === 'transfer_leader' && plan.state === 'paused') {
          // The group may get another leader for other reasons.
          track.seen = null;
          track.notBeforeMs = nowMs + POLL_MS;
          return;
        }
        this.ask(plan, move, track, nowMs, 0, step);
    }
  }

  private advance(
    plan: Plan,
    index: number,
    move: Move,
    track: MoveTrack,
    { to, replicas, note }: Extract<Step, { kind: 'advance' }>,
    nowMs: MonoMs,
  ): void {
    track.isBusy = true;
    if (move.phase === 'planned') track.begunAtMs = nowMs;
    const command = encodeAdvance({ plan: plan.id, move: index, from: move.phase, to, replicas, note });
    this.ports.propose(command, (refusal) => {
      track.isBusy = false;
      if (refusal !== null) {
        this.backOff(track);
        return;
      }
      this.ports.wake();
      const details = { plan: plan.id, group: move.group, from: move.phase, to, note };
      this.ports.logger.info('move of a replica', details);
      // A move that is aborted before it began counts neither as begun nor as failed.
      if (move.phase === 'planned' && to === 'aborted') return;
      if (move.phase === 'planned') this.metrics.begun.inc();
      if (to === 'done') this.metrics.succeeded.inc();
      if (to === 'aborted') this.metrics.failed(plan.state === 'aborting' ? 'aborted' : 'target_lost').inc();
      if (to === 'done') this.metrics.duration.observe((nowMs - track.begunAtMs) / 1000);
    });
  }

  private ask(
    plan: Plan,
    move: Move,
    track: MoveTrack,
    nowMs: MonoMs,
    node: NodeId,
    { action, add, promote, remove }: Omit<Extract<Step, { kind: 'order' }>, 'kind'>,
    expectedVersion = track.seen?.members.configurationVersion ?? 0,
  ): void {
    track.isBusy = true;
    const { pauseMsMax } = this.ports.settings();
    const request = {
      plan: plan.id,
      group: move.group,
      action,
      expectedVersion,
      add,
      promote,
      remove,
      pauseMsMax,
    };
    this.ports.order(node, request, (failure, response) => {
      track.isBusy = false;
      if (action === 'transfer_leader') this.countPause(failure, response, pauseMsMax);
      if (response === null) {
        // The order may have failed because the last answer is out of date: ask the group again first.
        track.seen = null;
        this.backOff(track);
        // Writes had to wait for nothing.
        if (action === 'transfer_leader' && failure?.code === 'TARGET_TOO_SLOW')
          track.notBeforeMs = this.polledAtMs + TRANSFER_RETRY_MS;
        this.ports.logger.debug('order not obeyed', { plan: plan.id, group: move.group, action, ...failure });
        return;
      }
      track.failures = 0;
      this.ports.wake();
      if (action === 'gone') {
        if (response.leader === 0) track.gone.add(node);
        else track.notBeforeMs = nowMs + POLL_MS;
        return;
      }
      track.seen = response;
      this.noteRefusals(move, response);
      track.progress.note(response.learners, move, this.ports.wallMs());
      const isWaiting = action === 'succeed' || (action === 'observe' && track.phase !== 'switching');
      if (isWaiting) track.notBeforeMs = nowMs + POLL_MS;
    });
  }

  private noteRefusals({ add }: Move, { learners }: OrderResponse): void {
    for (const { replica, refusal } of learners) {
      const placement = add.find((known) => known.replica === replica);
      if (placement !== undefined && refusal !== '')
        this.snapshotRefusals.note(placement.node, this.polledAtMs);
    }
  }

  /** `TARGET_TOO_SLOW` is the only failure after which writes had to wait. */
  private countPause(
    failure: ControlFailure | null,
    response: OrderResponse | null,
    pauseMsMax: number,
  ): void {
    if (response === null && failure?.code !== 'TARGET_TOO_SLOW') return;
    this.metrics.countPause(response?.pausedMs ?? pauseMsMax);
  }

  private backOff(track: MoveTrack): void {
    track.notBeforeMs = this.polledAtMs + Math.min(RETRY_MS_MAX, RETRY_MS_MIN * 2 ** track.failures);
    track.failures++;
  }

  // ---- what is known of a move -----------------------------------------------------------------------------------

  /** Answers from an earlier phase don't count: the group is asked again. */
  private trackOf(plan: number, index: number, { phase }: Move, nowMs: MonoMs): MoveTrack {
    const key = keyOf(plan, index);
    const known = this.tracks.get(key);
    if (known?.phase === phase) return known;
    const track: MoveTrack = {
      phase,
      enteredAtMs: nowMs,
      begunAtMs: known?.begunAtMs ?? nowMs,
      seen: null,
      gone: new Set(),
      isBusy: false,
      notBeforeMs: 0,
      failures: 0,
      downSinceMs: null,
      progress: known?.progress ?? new MoveProgress(),
    };
    this.tracks.set(key, track);
    return track;
  }

  private noteDown({ add, drop, phase }: Move, track: MoveTrack, nowMs: MonoMs): void {
    const needed = phase === 'cleaning' ? drop : add;
    const isDown = needed.some(({ node }) => !this.ports.isAlive(node));
    track.downSinceMs = isDown ? (track.downSinceMs ?? nowMs) : null;
  }

  private factsOf(plan: Plan, reportedVersion: number, track: MoveTrack, nowMs: MonoMs): MoveFacts {
    const { seen, gone, downSinceMs, enteredAtMs, phase } = track;
    // Each node deletes its data by itself sooner or later, so a plan does not wait for ever to hear of it.
    const sinceMs = phase === 'cleaning' ? enteredAtMs : downSinceMs;
    return {
      seen,
      reportedVersion,
      gone,
      isAborting: plan.state === 'aborting',
      isAlive: (node) => this.ports.isAlive(node),
      isOverdue: sinceMs !== null && nowMs - sinceMs >= PATIENCE_MS,
    };
  }

  // ---- the end of a plan -----------------------------------------------------------------------------------------

  /** Refused while a node that leaves still has replicas: the planner then adds the missing moves. */
  private end(state: MetaState, plan: Plan): void {
    if (this.ending.has(plan.id) || isStillNeeded(state, plan)) return;
    this.ending.add(plan.id);
    this.ports.propose(encodePlanAction(plan.id, 'end'), (refusal) => {
      this.ending.delete(plan.id);
      if (refusal !== null) return;
      this.ports.wake();
      const ended = this.ports.state()?.plans.find(({ id }) => id === plan.id) ?? plan;
      this.ports.logger.info('plan is over', { plan: plan.id, kind: plan.kind, state: ended.state });
      if (plan.kind !== 'rebalance') return;
      this.metrics.rebalancesDone(ended.state === 'done').inc();
      this.metrics.rebalanceDuration.observe((this.ports.wallMs() - plan.begunMs) / 1000);
    });
  }
}

/** Whether the node that leaves still has replicas. */
function isStillNeeded(state: MetaState, plan: Plan): boolean {
  if ((plan.kind !== 'drain' && plan.kind !== 'remove') || plan.state === 'aborting') return false;
  return [state.metaGroup, ...state.shards].some(({ replicas }) =>
    replicas.some(({ node }) => node === plan.node),
  );
}

function keyOf(plan: number, move: number): string {
  return `${plan}/${move}`;
}

/**
 * The moves begin when the number of leaderships has not fallen for this long. Other nodes may be unable to lead for a long
 * time, because of a wrong clock or a slow disk, and this node may have to leave because of its own disk. Usually a transfer
 * takes milliseconds, and begins within half a second.
 */
const STUCK_MS = 5_000;

interface Waiting {
  /** The lowest number of leaderships that was seen, and since when. */
  fewest: number;
  fellAtMs: MonoMs;
  /** The last check. One check serves all moves of a plan. */
  lookedAtMs: MonoMs;
  /** Stays true. The node may get leaderships again when other leaders die, and these delay nothing. */
  isOver: boolean;
}

/**
 * Delays the moves of a node that is being drained until it leads nothing (docs/decisions/0016-coordinator.md). The node
 * transfers its leaderships by itself (leaders.ts). The moves don't wait for a group that no other node could lead, nor
 * for a node that is down.
 */
class DrainLeaders {
  /** By the id of the plan. */
  private readonly waiting = new Map<number, Waiting>();

  constructor(private readonly ports: Pick<CoordinatorPorts, 'leaderOf' | 'isAlive'>) {}

  forget(): void {
    this.waiting.clear();
  }

  /** Whether a planned move has to wait. */
  isHeld(state: MetaState, plan: Plan, move: Move, nowMs: MonoMs): boolean {
    if (plan.kind !== 'drain' && plan.kind !== 'remove') return false;
    const { node } = plan;
    // A group without another possible leader is moved together with its leadership.
    const members = must(membersOf(state, move.group), `group ${move.group}`);
    const isOnlyOne = this.ports.leaderOf(move.group) === node && !this.hasOtherLeader(state, members, node);
    return !isOnlyOne && this.isWaiting(state, plan, nowMs);
  }

  private isWaiting(state: MetaState, { id, node }: Plan, nowMs: MonoMs): boolean {
    let waiting = this.waiting.get(id);
    if (waiting === undefined) {
      waiting = { fewest: Infinity, fellAtMs: nowMs, lookedAtMs: -1, isOver: false };
      this.waiting.set(id, waiting);
    }
    if (waiting.isOver || waiting.lookedAtMs === nowMs) return !waiting.isOver;
    waiting.lookedAtMs = nowMs;
    const left = this.ports.isAlive(node) ? this.countLed(state, node) : 0;
    if (left < waiting.fewest) {
      waiting.fewest = left;
      waiting.fellAtMs = nowMs;
    }
    waiting.isOver = left === 0 || nowMs - waiting.fellAtMs >= STUCK_MS;
    return !waiting.isOver;
  }

  /** The number of groups that the node leads and that another node could lead. */
  private countLed(state: MetaState, node: NodeId): number {
    const leads = (id: number, members: GroupMembers): boolean =>
      this.ports.leaderOf(id) === node && this.hasOtherLeader(state, members, node);
    const shards = state.shards.filter((shard) => leads(shard.id, shard)).length;
    return shards + Number(leads(META_GROUP, state.metaGroup));
  }

  private hasOtherLeader(state: MetaState, { replicas }: GroupMembers, leader: NodeId): boolean {
    return replicas.some(
      ({ node, isLearner }) =>
        !isLearner &&
        node !== leader &&
        this.ports.isAlive(node) &&
        state.nodes.some(({ id, state: nodeState }) => id === node && nodeState === 'up'),
    );
  }
}

// ---- move limits ------------------------------------------------------------------------------------------------
//
// Which nodes can take part in another move: each node takes part in a limited number at a time, and gets no replica for a
// while after it refused a snapshot.

class MoveLoads {
  private readonly counts = new Map<NodeId, number>();

  constructor(
    plans: readonly Plan[],
    /** Whether the first phase of a planned move is proposed and not committed yet. */
    isBeginning: (plan: Plan, move: number) => boolean,
    private readonly perNodeMax: number,
  ) {
    for (const plan of plans) {
      for (const [index, move] of plan.moves.entries()) {
        if (isMoveOver(move) || move.phase === 'cleaning') continue;
        if (move.phase === 'planned' && !isBeginning(plan, index)) continue;
        for (const node of nodesOf(move)) this.counts.set(node, (this.counts.get(node) ?? 0) + 1);
      }
    }
  }

  /** Counts a move on all its nodes. Returns false, and counts nothing, when one of them takes part in too many. */
  take(move: Move): boolean {
    const nodes = nodesOf(move);
    if (nodes.some((node) => (this.counts.get(node) ?? 0) >= this.perNodeMax)) return false;
    for (const node of nodes) this.counts.set(node, (this.counts.get(node) ?? 0) + 1);
    return true;
  }
}

function nodesOf({ add, drop }: Move): NodeId[] {
  return [...new Set([...add, ...drop].map(({ node }) => node))];
}

/** After this time the node is tried again: it may have more disk space. */
const AVOIDED_MS = 600_000;

class SnapshotRefusals {
  private readonly untilMs = new Map<NodeId, MonoMs>();

  note(node: NodeId, nowMs: MonoMs): void {
    this.untilMs.set(node, nowMs + AVOIDED_MS);
  }

  isAvoided(node: NodeId, nowMs: MonoMs): boolean {
    return nowMs < (this.untilMs.get(node) ?? 0);
  }

  /** All nodes that are avoided, as a text. When it changes, the coordinator has to plan anew. */
  describe(nowMs: MonoMs): string {
    return [...this.untilMs.keys()].filter((node) => this.isAvoided(node, nowMs)).join();
  }
}

/** Weight of the newest rate: the average covers about the last seconds. */
const SMOOTHING = 0.3;

/** The progress of a move, for people: bytes, entries behind, rate, and the remaining time. */
export class MoveProgress {
  sentBytes = 0;
  totalBytes = 0;
  entriesBehind = 0;
  bytesPerSecond = 0;
  /** The rate at which the learners catch up; negative while more entries are written than arrive. */
  private entriesPerSecond = 0;
  private notedAtMs: WallMs = 0;

  note(learners: readonly CatchUp[], { add }: Move, nowMs: WallMs): void {
    const own = learners.filter(({ replica }) => add.some((placement) => placement.replica === replica));
    if (own.length === 0) {
      // The learners don't exist yet, or are voters now.
      this.entriesBehind = 0;
      return;
    }
    const sentBytes = sum(own.map((learner) => learner.sentBytes));
    const totalBytes = sum(own.map((learner) => learner.totalBytes));
    const entriesBehind = Math.max(...own.map((learner) => learner.entriesBehind));
    const seconds = (nowMs - this.notedAtMs) / 1000;
    if (this.notedAtMs > 0 && seconds > 0) {
      if (sentBytes >= this.sentBytes) {
        this.bytesPerSecond = smoothed(this.bytesPerSecond, (sentBytes - this.sentBytes) / seconds);
      }
      this.entriesPerSecond = smoothed(this.entriesPerSecond, (this.entriesBehind - entriesBehind) / seconds);
    }
    // After the snapshot has arrived, its size is not reported any more: the last known size stays.
    if (totalBytes > 0) this.totalBytes = totalBytes;
    this.sentBytes = totalBytes > 0 ? sentBytes : this.totalBytes;
    this.entriesBehind = entriesBehind;
    this.notedAtMs = nowMs;
  }

  /**
   * The time until the snapshot has arrived, and after that the time until the learners have caught up with the log; 0 when
   * unknown.
   */
  get leftMs(): number {
    const bytes = this.totalBytes - this.sentBytes;
    const [left, perSecond] =
      bytes > 0 ? [bytes, this.bytesPerSecond] : [this.entriesBehind, this.entriesPerSecond];
    return perSecond < 1 ? 0 : Math.round((left / perSecond) * 1000);
  }
}

function smoothed(before: number, now: number): number {
  return before + SMOOTHING * (now - before);
}

function sum(numbers: readonly number[]): number {
  return numbers.reduce((total, number) => total + number, 0);
}
