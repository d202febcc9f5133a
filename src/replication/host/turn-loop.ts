/**
 * A node's main loop. One iteration is called a turn. In each turn, all replicas that have work (the "dirty" replicas)
 * go through the same steps together:
 *
 *   1. Raft messages from peers are delivered to their replicas, and then ticks are processed.
 *   2. Submitted commands are proposed as log entries, and reads request a read index.
 *   3. Each replica's `Ready` is taken from its Raft core and processed.
 *   4. One frame is sent to each peer. While commands are being forwarded, the socket write happens after the turn.
 *      Frames that only tell lease holders about commits wait until after step 6, so that they don't delay the replies.
 *   5. One log write for all groups is started, unless one is already in flight.
 *   6. Committed entries are applied, and replies are sent.
 *   7. Forwarded commands and their replies join the frames from step 4, so that each peer needs one socket write.
 *
 * Frames are thus sent in parallel with the log write, and one fsync covers all groups.
 * These variants made no difference beyond noise: one batch of proposals in flight per node, a minimum interval between log
 * writes, no turns during a log write, no early turns, and forwarding writes only together with Raft frames.
 *
 * Invariants:
 * - Turns don't nest, and at most one log write is in flight.
 * - A turn stops proposing once it has reached `PROPOSED_BYTES_MAX`. Once it has spent its `ApplyBudget`,
 *   it applies at most one more entry per replica. The rest waits for the next turn.
 * - Only dirty replicas are visited, and quiesced replicas aren't ticked.
 * - While nothing needs ticks, one *long tick* stands for several (docs/design/requests.md#idle-nodes).
 */
import {
  appended,
  assert,
  NO_ITEMS,
  type Fatal,
  type MonoMs,
  type ReadyNumber,
} from '../../foundation/base/index.js';
import type { Replica, SnapshotTraffic } from '../group/index.js';
import type { CancelTimer, Clock, Timers } from '../../foundation/ports/index.js';
import type { Message } from '../raft/index.js';
import type { LogStore } from '../storage/index.js';
import { ApplyBudget } from './apply-budget.js';
import type { ClockWatch } from './clock-watch.js';
import type { DiskStall } from './disk-health.js';
import type { LeaderTransfers } from './leader-transfers.js';
import type { NearestPeer } from './nearest-peer.js';
import type { HostQuiescence } from './quiescence.js';
import type { MessageInbox, Outbox } from './raft-messages.js';
import type { SnapshotTransfers } from './snapshot-transfers.js';

const PROPOSED_BYTES_MAX = 1024 * 1024;
const SHORT_TURN_MS = 0.5;
/** Once this many turns in a row had a single request, requests stop waiting for others to share their turn. */
const LONE_TURNS_MIN = 8;
/** One in this many of those turns still waits, to find out whether requests have begun to arrive together. */
const LONE_TURNS_PER_WAIT = 16;
/** Snapshot transfers check their timeouts at this interval, in ticks. */
const TICKS_PER_TRANSFER_TICK = 16;
const LONG_TICK_MS_MAX = 250;

export interface TurnLoopDeps {
  readonly tickMs: number;
  readonly electionTicks: number;
  readonly clock: Clock;
  readonly timers: Timers;
  readonly store: LogStore;
  readonly fatal: Fatal;
  readonly nearestPeer: NearestPeer;
  readonly inbox: MessageInbox;
  readonly outbox: Outbox;
  readonly persistQueue: PersistQueue;
  readonly quiescence: HostQuiescence;
  readonly diskStall: DiskStall;
  readonly clockWatch: ClockWatch;
  readonly leaderTransfers: LeaderTransfers;
  readonly snapshotTraffic: SnapshotTraffic;
  readonly snapshotTransfers: SnapshotTransfers;
}

export class TurnLoop {
  /** Replicas with work for the next turn. */
  private dirty: Replica[] = [];
  /** Replicas whose commands are waiting, because a log write is in flight or the turn reached its proposal limit. */
  private blocked: Replica[] = [];
  private turnEndCallbacks: readonly (() => void)[] = NO_ITEMS;
  private readonly applyBudget = new ApplyBudget();
  private isScheduled = false;
  /** A turn is running, or is about to. */
  private isRunning = false;
  /** The last turn took less than `SHORT_TURN_MS`. */
  private wasShort = false;
  /** How often the next turn has been asked for, which is about once per command. */
  private requestCount = 0;
  /** The number of turns with a single request since the last turn with several. */
  private loneTurns = 0;
  /** Until this tick, frames wait for the end of their turn, because `atTurnEnd` is likely to add more. */
  private sharesWritesUntilTick = 0;
  /** How many ticks the due tick stands for, or 0 if none is due. */
  private dueTicks = 0;
  private tickCount = 0;
  /** When the current long tick began, or null if ticks have their usual length. */
  private longTickSinceMs: MonoMs | null = null;
  private lastTurnWithoutTick = 0;
  private cancelTick: CancelTimer = () => undefined;
  private stopped = false;

  constructor(private readonly deps: TurnLoopDeps) {}

  get isStopped(): boolean {
    return this.stopped;
  }

  /** Whether ticks are long, and nothing else has needed a turn since before the last one. */
  get isIdle(): boolean {
    return this.longTickSinceMs !== null && this.tickCount > this.lastTurnWithoutTick;
  }

  start(): void {
    this.scheduleTick(this.deps.tickMs, 1);
  }

  stop(): void {
    this.stopped = true;
    this.cancelTick();
    for (const run of this.turnEndCallbacks) this.deps.timers.soon(run);
    this.turnEndCallbacks = NO_ITEMS;
  }

  /** Calls `run` at the end of the current turn, or of the next turn if none is running. See `Host.atTurnEnd`. */
  atTurnEnd(run: () => void): void {
    if (this.stopped) return this.deps.timers.soon(run);
    if (!this.turnEndCallbacks.includes(run)) this.turnEndCallbacks = appended(this.turnEndCallbacks, run);
    this.sharesWritesUntilTick = this.tickCount + 2;
    this.scheduleIfIdle();
  }

  /** The replica has work for the next turn. */
  markDirty(replica: Replica): void {
    this.addDirty(replica);
    this.scheduleIfIdle();
  }

  /**
   * Called when a replica has new commands. They are proposed only between log writes. If a log write is in flight, no
   * turn is scheduled here, because the write's completion starts one.
   */
  onWriteSubmitted(replica: Replica): void {
    this.addDirty(replica);
    if (this.deps.store.writing) this.requestCount++;
    else this.scheduleIfIdle();
  }

  private addDirty(replica: Replica): void {
    if (replica.isDirty) return;
    replica.isDirty = true;
    this.dirty.push(replica);
  }

  /** Schedules a turn, unless one is running. */
  scheduleIfIdle(): void {
    if (this.isRunning) return;
    this.requestCount++;
    if (this.loneTurns >= LONE_TURNS_MIN && this.loneTurns % LONE_TURNS_PER_WAIT !== 0) this.scheduleEarly();
    else this.schedule();
  }

  /** Schedules the next turn. It runs after any input that is already waiting in the sockets has been read. */
  schedule(): void {
    if (this.isScheduled || this.stopped) return;
    this.isScheduled = true;
    this.deps.timers.soon(this.runScheduled);
  }

  /**
   * Like `schedule`, but for a frame from a peer or a lone request. While turns are short, the turn runs right after
   * the current event, which saves one event loop iteration. After a longer turn, all sockets are read first, which
   * produces larger batches and keeps any socket from starving.
   */
  scheduleEarly(): void {
    const { timers } = this.deps;
    if (this.isScheduled || this.stopped) return;
    this.isScheduled = true;
    if (this.wasShort && timers.afterEvent !== undefined) timers.afterEvent(this.runScheduled);
    else timers.soon(this.runScheduled);
  }

  private readonly runScheduled = (): void => {
    this.isScheduled = false;
    this.run();
  };

  private run(): void {
    if (this.stopped) return;
    assert(!this.isRunning, 'turns must not nest');
    this.isRunning = true;
    this.loneTurns = this.requestCount > 1 ? 0 : this.loneTurns + this.requestCount;
    this.requestCount = 0;
    const startMs = this.deps.clock.monoMs();
    this.stepMessages();
    if (this.dueTicks > 0) this.countTick();
    else this.lastTurnWithoutTick = this.tickCount;
    this.proposeCommands();
    const visited = this.processReady();
    const { outbox } = this.deps;
    const repliesFirst = outbox.hasOnlyCommits;
    if (!repliesFirst) outbox.flush(this.tickCount >= this.sharesWritesUntilTick);
    this.writeLog();
    this.applyCommitted(visited);
    if (repliesFirst) outbox.flush();
    this.wasShort = this.deps.clock.monoMs() - startMs < SHORT_TURN_MS;
    this.isRunning = false;
    if (this.longTickSinceMs !== null && this.needsTicks) this.endLongTick();
    this.scheduleNext();
    this.endTurn();
  }

  private endTurn(): void {
    const callbacks = this.turnEndCallbacks;
    if (callbacks.length === 0) return;
    this.turnEndCallbacks = NO_ITEMS;
    for (const run of callbacks) run();
  }

  // ---- 1. messages and ticks -----------------------------------------------------------------------------------

  private stepMessages(): void {
    this.deps.quiescence.takeEvents();
    this.deps.inbox.deliver();
  }

  /**
   * Processes a due tick. Ticks that were missed while the event loop was blocked count as one. Election timeouts fire
   * here, after the sockets have been read.
   */
  private countTick(): void {
    const ticks = this.dueTicks;
    this.dueTicks = 0;
    this.tickCount += ticks;
    const { clock, store, quiescence, diskStall, clockWatch, leaderTransfers } = this.deps;
    const { snapshotTraffic, snapshotTransfers } = this.deps;
    const nowMs = clock.monoMs();
    diskStall.tick();
    // These leaders must be awake to give up their leadership. Only a proposal would wake them, and nothing is proposed
    // during a log write.
    if (diskStall.isStalled) quiescence.wakeLeaders((replica) => replica.hasClientWork);
    this.deps.nearestPeer.tick();
    snapshotTraffic.tick(nowMs);
    clockWatch.tick();
    const isTransferTick = this.tickCount % TICKS_PER_TRANSFER_TICK < ticks;
    quiescence.tick(this.tickCount, ticks, nowMs, (replica) => {
      if (isTransferTick) replica.checkpoints.streams.tick(nowMs);
      const mayCampaign = !diskStall.isStalled && clockWatch.mayCampaign(replica.raft);
      const needsTicks = replica.tick(mayCampaign || replica.raft.role === 'leader');
      if (diskStall.isStalled) diskStall.giveUpLeadership(replica);
      if (clockWatch.mustNotLead && replica.serves)
        leaderTransfers.begin(replica, { reason: 'clock', lag: 'close' });
      return needsTicks;
    });
    if (isTransferTick) snapshotTransfers.tick(nowMs);
    if (store.dirty) this.schedule(); // a truncation is written in slices, over several ticks
  }

  // ---- 2. commands and reads -----------------------------------------------------------------------------------

  private proposeCommands(): void {
    let bytes = 0;
    const { writing } = this.deps.store;
    for (const replica of this.dirty) {
      // While a write is in flight, commands accumulate so that they can share the next write.
      if (!writing && bytes < PROPOSED_BYTES_MAX) bytes += replica.propose();
      else if (replica.hasClientWork) this.blocked.push(replica);
      replica.requestReadIndexes();
    }
  }

  // ---- 3. Ready ------------------------------------------------------------------------------------------------

  /** Returns the replicas that were visited. */
  private processReady(): readonly Replica[] {
    const { dirty } = this;
    if (dirty.length === 0) return NO_ITEMS;
    // The list may grow during the loop. For example, in a single-member group one Ready can immediately produce
    // another.
    for (let i = 0; i < dirty.length; i++) {
      const replica = dirty[i] as Replica;
      replica.isDirty = false;
      replica.processReady();
      this.deps.quiescence.tickScheduler.noteAwake(replica);
    }
    this.dirty = [];
    return dirty;
  }

  // ---- 5. the log ----------------------------------------------------------------------------------------------

  private writeLog(): void {
    const { store, persistQueue, diskStall } = this.deps;
    if (store.writing) return;
    if (!store.dirty) {
      persistQueue.onNothingToWrite();
      return;
    }
    persistQueue.onWriteStarted();
    diskStall.onWriteStarted();
    store.flush(this.onLogWritten);
  }

  private readonly onLogWritten = (error: Error | null): void => {
    const { persistQueue, diskStall, fatal } = this.deps;
    if (this.stopped) return;
    if (error !== null) {
      this.stopped = true; // nothing more may be written before the process exits
      fatal('disk', 'failed to write the log; none of the affected writes were acknowledged', error);
      return;
    }
    // Acknowledgments were only waiting for this write, so run the next turn immediately instead of scheduling one.
    const { isRunning } = this;
    this.isRunning = true;
    diskStall.onWriteDone();
    persistQueue.onWriteDone();
    this.putBlockedFirst();
    this.isRunning = isRunning;
    if (isRunning) this.schedule();
    else this.run();
  };

  /**
   * Lets the replicas that have waited longest propose first. Otherwise a group that always has more commands than fit
   * in a turn would starve the other groups.
   */
  private putBlockedFirst(): void {
    const { blocked, dirty } = this;
    if (blocked.length === 0) return;
    this.blocked = [];
    this.dirty = [];
    for (const replica of dirty) replica.isDirty = false;
    for (const replica of blocked) this.markDirty(replica);
    for (const replica of dirty) this.markDirty(replica);
  }

  // ---- 6. apply ------------------------------------------------------------------------------------------------

  private applyCommitted(visited: readonly Replica[]): void {
    if (visited.length === 0) return;
    const { clock, store } = this.deps;
    const untilMs = this.applyBudget.begin(clock.monoMs());
    let hasBacklog = false;
    let hasAppliedLarge = false;
    for (const replica of visited) {
      // Each replica applies at least one entry even if time has run out. The exception is a large entry: it waits for
      // the next turn if time has run out and another replica has already applied a large entry in this turn.
      const isLarge = replica.isNextEntryLarge;
      const mustWait = isLarge && hasAppliedLarge && clock.monoMs() >= untilMs;
      hasAppliedLarge ||= isLarge;
      const hasMore = mustWait || replica.applyCommitted(untilMs) || replica.hasReady;
      // A new leader, or one that is transferring leadership, holds commands back. Since step 2, it may have become
      // free to handle them.
      const hasCommands = replica.hasOpenReads || (replica.hasClientWork && !store.writing);
      if (hasMore || hasCommands) this.markDirty(replica);
      hasBacklog ||= hasMore;
    }
    this.applyBudget.end(hasBacklog ? clock.monoMs() : null);
  }

  // ---- the next turn -------------------------------------------------------------------------------------------

  private scheduleNext(): void {
    if (this.blocked.length > 0 && !this.deps.store.writing) {
      for (const replica of this.blocked) this.markDirty(replica);
      this.blocked = [];
    }
    if (this.dirty.length > 0 || this.deps.inbox.needsTurn) this.schedule();
  }

  // ---- the next tick -------------------------------------------------------------------------------------------

  private get needsTicks(): boolean {
    const { quiescence, store, snapshotTransfers } = this.deps;
    return quiescence.tickScheduler.hasAwake || store.writing || store.dirty || snapshotTransfers.isReceiving;
  }

  /** Returns to the usual ticks. The next one comes when it would have without the long tick. */
  endLongTick(): void {
    if (this.longTickSinceMs === null || this.stopped) return;
    const { clock, tickMs } = this.deps;
    const passedMs = clock.monoMs() - this.longTickSinceMs;
    this.longTickSinceMs = null;
    this.cancelTick();
    const ticks = Math.min(Math.floor(passedMs / tickMs) + 1, this.longTicks);
    this.scheduleTick(Math.max(0, ticks * tickMs - passedMs), ticks);
  }

  /** It is less than an election timeout, after which a node with a broken link counts as down. */
  private get longTicks(): number {
    const { tickMs, electionTicks } = this.deps;
    return Math.min(Math.floor(LONG_TICK_MS_MAX / tickMs), electionTicks - 1);
  }

  private scheduleTick(delayMs: number, ticks: number, kind?: 'periodic'): void {
    this.cancelTick = this.deps.timers.after(delayMs, () => this.onTick(ticks), kind);
  }

  private onTick(ticks: number): void {
    if (this.stopped) return;
    const { clock, tickMs, quiescence } = this.deps;
    const { longTicks } = this;
    const nowMs = clock.monoMs();
    const isLong = longTicks > 1 && !this.needsTicks && quiescence.mayWait(longTicks * tickMs, nowMs);
    this.dueTicks = ticks;
    this.longTickSinceMs = isLong ? nowMs : null;
    if (isLong) this.scheduleTick(longTicks * tickMs, longTicks, 'periodic');
    else this.scheduleTick(tickMs, 1);
    this.schedule();
  }
}

class PendingBatch {
  /** Each replica's last Ready. */
  readys: readonly { readonly replica: Replica; number: ReadyNumber }[] = NO_ITEMS;
  sends: readonly { readonly replica: Replica; readonly messages: readonly Message[] }[] = NO_ITEMS;
  readonly callbacks: (() => void)[] = [];

  /** Whether this batch has a Ready of the replica. Valid only if no later batch has one. */
  has(replica: Replica): boolean {
    const position = replica.pendingReadyAt;
    return position < this.readys.length && this.readys[position]?.replica === replica;
  }

  add(replica: Replica, number: ReadyNumber, messages: readonly Message[]): void {
    const last = this.has(replica) ? this.readys[replica.pendingReadyAt] : undefined;
    if (last !== undefined) last.number = number;
    else {
      replica.pendingReadyAt = this.readys.length;
      this.readys = appended(this.readys, { replica, number });
    }
    if (messages.length > 0) this.sends = appended(this.sends, { replica, messages });
  }
}

/**
 * Readys, messages and callbacks that are waiting for the log to be durable. `open` belongs to the write batch that is
 * being filled, and `inFlight` to the batch that is being written. Only one write is in flight at a time, so a later
 * Ready can't overtake an earlier one.
 *
 * A Ready without records only has to wait for its replica's earlier Readys. If there are none, it completes
 * immediately.
 */
export class PersistQueue {
  private open = new PendingBatch();
  private inFlight: PendingBatch | null = null;

  constructor(private readonly send: (replica: Replica, message: Message) => void) {}

  add(replica: Replica, number: ReadyNumber, mustPersist: boolean, messages: readonly Message[]): void {
    if (mustPersist || this.open.has(replica)) {
      this.open.add(replica, number, messages);
    } else if (this.inFlight?.has(replica) === true) {
      this.inFlight.add(replica, number, messages);
    } else {
      replica.onPersisted(number);
      for (const message of messages) this.send(replica, message);
    }
  }

  /** Calls `run` once everything that is currently in the open batch is durable. */
  whenDurable(run: () => void): void {
    this.open.callbacks.push(run);
  }

  /** No write is in flight, and there is nothing to write. */
  onNothingToWrite(): void {
    const { callbacks } = this.open;
    if (callbacks.length > 0) for (const run of callbacks.splice(0)) run();
  }

  onWriteStarted(): void {
    assert(this.inFlight === null, 'a log write is already in flight');
    this.inFlight = this.open;
    this.open = new PendingBatch();
  }

  onWriteDone(): void {
    const done = this.inFlight;
    assert(done !== null, 'no log write is in flight');
    this.inFlight = null;
    for (const { replica, number } of done.readys) replica.onPersisted(number);
    for (const { replica, messages } of done.sends)
      for (const message of messages) this.send(replica, message);
    for (const run of done.callbacks) run();
  }
}
