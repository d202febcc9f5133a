/**
 * Executes plans, such as draining a node, that consist of replica moves. Each poll advances every unfinished move by
 * one step, as decided by move-steps.ts, and finishes plans whose moves are done. The state kept between polls can be
 * lost at any time: a new coordinator starts with none, and queries the groups again.
 *
 * Invariants:
 *   - A move has at most one request in flight: an order to a group or node, or a proposal to the meta group.
 *   - Nothing is done in a phase until the meta group has committed that phase.
 *   - No node takes part in more than `movesPerNodeMax` moves at a time.
 */
import {
  Backoff,
  META_GROUP,
  must,
  type MonoMs,
  type NodeId,
  type WallMs,
} from '../../../foundation/base/index.js';
import {
  encodeAdvance,
  encodePlanAction,
  historyOf,
  isMoveFinished,
  isPlanFinished,
  isReplaced,
  membersOf,
  type GroupMembers,
  type MetaState,
  type Move,
  type MovePhase,
  type Plan,
} from '../../meta/index.js';
import type { CatchUp, ControlFailure, OrderResponse } from '../../../foundation/ports/index.js';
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

/** Time between queries to a group that is catching up. */
const POLL_MS = 250;
const RETRY_BACKOFF = new Backoff(250, 8_000);
/** Delay before retrying a leadership transfer that took too long. */
const TRANSFER_RETRY_MS = 2_000;
/** How long a node that a move needs may be down. After that, the move continues without it or is aborted. */
const NODE_DOWN_MS_MAX = 30_000;

/** This coordinator's state for one move. */
interface MoveTrack {
  phase: MovePhase;
  readonly enteredAtMs: MonoMs;
  /** When the move started, or when this coordinator first saw it. */
  begunAtMs: MonoMs;
  seen: OrderResponse | null;
  readonly gone: Set<NodeId>;
  isBusy: boolean;
  notBeforeMs: MonoMs;
  failures: number;
  /** When a required node went down, or when the move became unable to start. Null if neither applies. */
  downSinceMs: MonoMs | null;
  readonly progress: MoveProgress;
}

export class PlanDriver {
  /** The nodes that recently rejected a snapshot. They are remembered across plans. */
  readonly snapshotRejections = new SnapshotRejections();
  private readonly tracks = new Map<string, MoveTrack>();
  private readonly ending = new Set<number>();
  private readonly drainLeaders: DrainLeaders;
  /** The time of the last poll. Responses that arrive between polls use it as the current time. */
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

  /** Called when this node is no longer the coordinator. */
  forget(): void {
    this.tracks.clear();
    this.ending.clear();
    this.drainLeaders.forget();
  }

  poll(state: MetaState, nowMs: MonoMs): void {
    this.polledAtMs = nowMs;
    const open = state.plans.filter((plan) => !isPlanFinished(plan) && plan.slotMigration === undefined);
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
        if (isMoveFinished(move)) continue;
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
    this.noteDown(state, move, track, nowMs);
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
      this.rejectionOf(plan, move, nowMs);
    track.downSinceMs = obstacle === null ? null : (track.downSinceMs ?? nowMs);
    if (plan.state !== 'running' || track.isBusy || nowMs < track.notBeforeMs) return;
    if (obstacle !== null) {
      // While the move waits, nothing else can be planned for its shard, so abort it eventually. A recovery can't use
      // another node, so it keeps waiting.
      const isOverdue = nowMs - (track.downSinceMs ?? nowMs) >= NODE_DOWN_MS_MAX;
      const isGivenUp = !isRecovery && (isOverdue || move.add.some(({ node }) => isReplaced(state, node)));
      if (isGivenUp) this.perform(plan, index, move, track, advance('aborted', [], obstacle), nowMs);
      return;
    }
    if (this.drainLeaders.isHeld(state, plan, move, nowMs) || !loads.take(move)) return;
    const step = isRecovery
      ? beginningOfRecovery(members, historyOf(state.metaGroup))
      : beginning(move, members);
    this.perform(plan, index, move, track, step, nowMs);
  }

  /**
   * Why a target node can't get a replica now, or null. A node is avoided after it rejects a snapshot, for example for
   * lack of disk space. Manual moves and recoveries ignore this, because the administrator may have freed up space.
   */
  private rejectionOf({ kind }: Plan, { add }: Move, nowMs: MonoMs): string | null {
    const placement = add.find(({ node }) => this.snapshotRejections.isAvoided(node, nowMs));
    return placement === undefined || kind === 'migrate' || kind === 'recover'
      ? null
      : `node ${placement.node} recently rejected another shard's data`;
  }

  private perform(plan: Plan, index: number, move: Move, track: MoveTrack, step: Step, nowMs: MonoMs): void {
    switch (step.kind) {
      case 'advance':
        // A paused plan starts no move and changes no voters, but learners that exist keep receiving their data.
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
          // A paused plan doesn't transfer leadership. Keep querying the group, because its leader may change anyway.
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
    this.ports.propose(command, (rejection) => {
      track.isBusy = false;
      if (rejection !== null) {
        this.backOff(track);
        return;
      }
      this.ports.wake();
      const details = { plan: plan.id, group: move.group, from: move.phase, to, note };
      this.ports.logger.info('replica move progressed', details);
      // A move that is aborted before it starts counts as neither started nor failed.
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
        // The order may have failed because the last response is stale, so query the group again first.
        track.seen = null;
        this.backOff(track);
        // The failed transfer paused writes, so wait longer before trying again.
        if (action === 'transfer_leader' && failure?.code === 'TARGET_TOO_SLOW')
          track.notBeforeMs = this.polledAtMs + TRANSFER_RETRY_MS;
        this.ports.logger.debug('order failed', { plan: plan.id, group: move.group, action, ...failure });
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
      this.noteRejections(move, response);
      track.progress.note(response.learners, move, this.ports.wallMs());
      const isWaiting = action === 'succeed' || (action === 'observe' && track.phase !== 'switching');
      if (isWaiting) track.notBeforeMs = nowMs + POLL_MS;
    });
  }

  private noteRejections({ add }: Move, { learners }: OrderResponse): void {
    for (const { replica, rejection } of learners) {
      const placement = add.find((known) => known.replica === replica);
      if (placement !== undefined && rejection !== '')
        this.snapshotRejections.note(placement.node, this.polledAtMs);
    }
  }

  /** `TARGET_TOO_SLOW` is the only failure in which writes were paused. */
  private countPause(
    failure: ControlFailure | null,
    response: OrderResponse | null,
    pauseMsMax: number,
  ): void {
    if (response === null && failure?.code !== 'TARGET_TOO_SLOW') return;
    this.metrics.countPause(response?.pausedMs ?? pauseMsMax);
  }

  private backOff(track: MoveTrack): void {
    track.notBeforeMs = this.polledAtMs + RETRY_BACKOFF.delayMs(++track.failures);
  }

  // ---- per-move state --------------------------------------------------------------------------------------------

  /**
   * Returns the move's state. When the phase changes, earlier responses are discarded, so that the group is queried
   * again.
   */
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

  private noteDown(state: MetaState, { add, drop, phase }: Move, track: MoveTrack, nowMs: MonoMs): void {
    const needed = phase === 'cleaning' ? drop : add;
    const down = needed.filter(({ node }) => !this.ports.isAlive(node));
    // There is no point in waiting for a node that was replaced.
    if (down.some(({ node }) => isReplaced(state, node))) track.downSinceMs = -Infinity;
    else track.downSinceMs = down.length > 0 ? (track.downSinceMs ?? nowMs) : null;
  }

  private factsOf(plan: Plan, reportedVersion: number, track: MoveTrack, nowMs: MonoMs): MoveFacts {
    const { seen, gone, downSinceMs, enteredAtMs, phase } = track;
    // In `cleaning`, the move waits for nodes to confirm that they have deleted their old replicas. This wait times out
    // even if the nodes are up, because they eventually delete the data on their own.
    const sinceMs = phase === 'cleaning' ? enteredAtMs : downSinceMs;
    return {
      seen,
      reportedVersion,
      gone,
      isAborting: plan.state === 'aborting',
      isAlive: (node) => this.ports.isAlive(node),
      isOverdue: sinceMs !== null && nowMs - sinceMs >= NODE_DOWN_MS_MAX,
    };
  }

  // ---- finishing a plan ------------------------------------------------------------------------------------------

  /**
   * Finishes a plan whose moves are all over. A drain or removal can't finish while its node still has replicas. In
   * that case, the planner adds the missing moves.
   */
  private end(state: MetaState, plan: Plan): void {
    if (this.ending.has(plan.id) || isStillNeeded(state, plan)) return;
    this.ending.add(plan.id);
    this.ports.propose(encodePlanAction(plan.id, 'end'), (rejection) => {
      this.ending.delete(plan.id);
      if (rejection !== null) return;
      this.ports.wake();
      const ended = this.ports.state()?.plans.find(({ id }) => id === plan.id) ?? plan;
      this.ports.logger.info('plan finished', { plan: plan.id, kind: plan.kind, state: ended.state });
      if (plan.kind !== 'rebalance') return;
      this.metrics.rebalancesDone(ended.state === 'done').inc();
      this.metrics.rebalanceDuration.observe((this.ports.wallMs() - plan.begunMs) / 1000);
    });
  }
}

/** Whether the leaving node still has replicas. */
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
 * The moves of a drain wait until the draining node leads no groups. If this much time passes without the node giving
 * up another group, the moves start anyway. A leadership transfer normally starts within half a second and takes
 * milliseconds. However, a wrong clock or a slow disk can keep other nodes from leading for a long time. The drain
 * can't wait that long, because the draining node's own disk may be failing.
 */
const STUCK_MS = 5_000;

interface Waiting {
  /** The fewest groups that the node has been seen to lead, and since when. */
  fewest: number;
  lastDecreaseAtMs: MonoMs;
  /** The time of the last check. One check serves all of a plan's moves. */
  checkedAtMs: MonoMs;
  /**
   * Whether the wait is over. Once true, this stays true. The node may become a leader again when other leaders die,
   * but that doesn't delay the moves.
   */
  isOver: boolean;
}

/**
 * Delays a draining node's moves until it leads no groups (docs/design/cluster.md#moves). The node transfers
 * leadership on its own (leaders.ts). The moves don't wait for a group that no other node could lead, or for a node
 * that is down.
 */
class DrainLeaders {
  /** By plan id. */
  private readonly waiting = new Map<number, Waiting>();

  constructor(private readonly ports: Pick<CoordinatorPorts, 'leaderOf' | 'isAlive'>) {}

  forget(): void {
    this.waiting.clear();
  }

  /** Whether a planned move has to wait. */
  isHeld(state: MetaState, plan: Plan, move: Move, nowMs: MonoMs): boolean {
    if (plan.kind !== 'drain' && plan.kind !== 'remove') return false;
    const { node } = plan;
    // A group with no other possible leader is moved while this node still leads it.
    const members = must(membersOf(state, move.group), `group ${move.group}`);
    const isOnlyOne = this.ports.leaderOf(move.group) === node && !this.hasOtherLeader(state, members, node);
    return !isOnlyOne && this.isWaiting(state, plan, nowMs);
  }

  private isWaiting(state: MetaState, { id, node }: Plan, nowMs: MonoMs): boolean {
    let waiting = this.waiting.get(id);
    if (waiting === undefined) {
      waiting = { fewest: Infinity, lastDecreaseAtMs: nowMs, checkedAtMs: -1, isOver: false };
      this.waiting.set(id, waiting);
    }
    if (waiting.isOver || waiting.checkedAtMs === nowMs) return !waiting.isOver;
    waiting.checkedAtMs = nowMs;
    const left = this.ports.isAlive(node) ? this.countLed(state, node) : 0;
    if (left < waiting.fewest) {
      waiting.fewest = left;
      waiting.lastDecreaseAtMs = nowMs;
    }
    waiting.isOver = left === 0 || nowMs - waiting.lastDecreaseAtMs >= STUCK_MS;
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
// Determines which nodes can take part in another move. Each node takes part in a limited number of moves at a time,
// and gets no replicas for a while after it rejects a snapshot.

class MoveLoads {
  private readonly counts = new Map<NodeId, number>();

  constructor(
    plans: readonly Plan[],
    /** Whether a planned move's first phase has been proposed but not committed yet. */
    isBeginning: (plan: Plan, move: number) => boolean,
    private readonly perNodeMax: number,
  ) {
    for (const plan of plans) {
      for (const [index, move] of plan.moves.entries()) {
        if (isMoveFinished(move) || move.phase === 'cleaning') continue;
        if (move.phase === 'planned' && !isBeginning(plan, index)) continue;
        for (const node of nodesOf(move)) this.counts.set(node, (this.counts.get(node) ?? 0) + 1);
      }
    }
  }

  /** Counts a move against all of its nodes. Returns false, and counts nothing, if any of them is at its limit. */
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

/** How long a node gets no replicas after it rejects a snapshot. It may have more disk space by then. */
const AVOIDED_MS = 600_000;

class SnapshotRejections {
  private readonly untilMs = new Map<NodeId, MonoMs>();

  note(node: NodeId, nowMs: MonoMs): void {
    this.untilMs.set(node, nowMs + AVOIDED_MS);
  }

  isAvoided(node: NodeId, nowMs: MonoMs): boolean {
    return nowMs < (this.untilMs.get(node) ?? 0);
  }

  /** A fingerprint of the avoided nodes. When it changes, the coordinator must plan again. */
  describe(nowMs: MonoMs): string {
    return [...this.untilMs.keys()].filter((node) => this.isAvoided(node, nowMs)).join();
  }
}

/** The weight of the newest measurement in the average rates, so that they cover roughly the last few seconds. */
const SMOOTHING = 0.3;

/** A move's progress for display: bytes, lag in entries, rate and remaining time. */
export class MoveProgress {
  sentBytes = 0;
  totalBytes = 0;
  entriesBehind = 0;
  bytesPerSecond = 0;
  /**
   * The rate at which the learners are catching up. Negative while entries are written faster than they are replicated.
   */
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
    // The snapshot's size is no longer reported after it has arrived, so keep the last known size.
    if (totalBytes > 0) this.totalBytes = totalBytes;
    this.sentBytes = totalBytes > 0 ? sentBytes : this.totalBytes;
    this.entriesBehind = entriesBehind;
    this.notedAtMs = nowMs;
  }

  /**
   * The time until the snapshot has arrived or, after that, until the learners have caught up with the log. 0 if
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
