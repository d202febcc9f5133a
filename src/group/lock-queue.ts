/**
 * Holds the commands that meet the locks of transactions across shards, before they reach the log or the reads
 * (docs/decisions/0116-transactions-across-shards.md). Only a leader uses it, and only while its shard has locks or is about to.
 *
 * A *lane* stands for a connection. Invariants:
 * - The commands of a lane leave in their order. One that may meet a lock only when it runs, as a script may, is answered before the
 *   next one leaves.
 * - A `prepare` counts as a lock from the moment it leaves, and the reads before it are answered before it is applied.
 * - A `prepare` doesn't overtake a command that waits for the same key, unless that command waits for a stuck transaction.
 * - A `prepare` that has waited for a stuck transaction of its own driver goes back. Otherwise a dead driver's would take the lock in turn.
 */
import { copyBytes, type ErrorReason, type MonoMs, type NodeId } from '../base/index.js';
import {
  driverOf,
  Footprint,
  isLockedResult,
  KvError,
  LOCKED_KEY_NAME_BYTES_MAX,
  LockTable,
  Op,
  PartFlag,
  partFlagsOf,
  Tag,
  type KeyHasher,
  type LockSet,
  type ShardTransactions,
} from '../kv/index.js';
import { CommandFlag, withFlag, type CommandSink } from './commands.js';
import type { HostServices } from './host-services.js';
import type { ReplicaContext } from './replica-context.js';

/** Longer than it takes to resolve the locks of a dead driver, and shorter than a request's default deadline. */
export const LOCK_WAIT_MS_MAX = 4000;
/** A transaction that has had its locks for this long may have them for much longer. */
const STUCK_AFTER_MS = 500;
/** A lane with this many commands behind a script waits for all locks to go, so that they can leave together. */
const BACKLOG_MAX = 8;
const RECENT_KEYS_MAX = 64;

const NO_LANE = 0;
const NO_LOCKS: LockSet = { locks: [], isWholeShard: false, isRead: true };
const WHOLE_SHARD: LockSet = { locks: [], isWholeShard: true, isRead: false };
const LOCKED = Uint8Array.of(Tag.error, KvError.locked);
/** The int 0: see `beginPrepare`. */
const SEND_AGAIN = Uint8Array.of(Tag.int, 0, 0, 0, 0, 0, 0, 0, 0);

const footprint = new Footprint();

/** Passes a command on to the log or the reads, as its flags say. */
export type PassCommand = (command: Uint8Array, sink: CommandSink, token: number, flags: number) => void;

/** A command that waits, or whose result the queue has to see. */
class QueuedCommand implements CommandSink {
  readonly reroutes?: true;
  /** It is a `prepare` that has waited for a stuck transaction of its own driver, which may be dead. */
  isSuspect = false;

  constructor(
    private readonly queue: LockQueue,
    readonly command: Uint8Array,
    readonly sink: CommandSink,
    readonly token: number,
    readonly flags: number,
    readonly lane: number,
    public needs: LockSet,
    public isUncertain: boolean,
    readonly sinceMs: MonoMs,
  ) {
    if (sink.reroutes === true) this.reroutes = true;
  }

  get isPrepare(): boolean {
    return this.command[0] === Op.prepare;
  }

  has(partFlag: number): boolean {
    const { command } = this;
    const hasFlags = this.isPrepare || command[0] === Op.decide;
    return hasFlags && (partFlagsOf(command, 0, command.length) & partFlag) !== 0;
  }

  get mayWait(): boolean {
    return !this.isPrepare || this.has(PartFlag.waits);
  }

  /** What a `prepare` in flight may be about to lock. */
  get claim(): LockSet {
    return this.isUncertain ? { ...WHOLE_SHARD, isRead: this.needs.isRead } : this.needs;
  }

  onResult(token: number, bytes: Uint8Array, start: number, end: number): void {
    if (!this.queue.onAnswered(this, isLockedResult(bytes, start)))
      this.sink.onResult(token, bytes, start, end);
  }

  onRefused(
    token: number,
    reason: ErrorReason,
    leader: NodeId,
    bytes: Uint8Array,
    start: number,
    end: number,
  ): void {
    this.queue.onAnswered(this, false);
    this.sink.onRefused(token, reason, leader, bytes, start, end);
  }
}

export class LockQueue {
  /** How many commands have met a locked key since `takeConflicts`, and the beginnings of the last of these keys. */
  private conflictCount = 0;
  private readonly recentKeys: Uint8Array[] = [];

  private waiting: QueuedCommand[] = [];
  /** Those that are not to wait. They are answered in the next turn. */
  private rejected: QueuedCommand[] = [];
  private readonly inFlight = new Set<QueuedCommand>();
  /** The number of waiting commands, for each lane that is held up. */
  private readonly backlogs = new Map<number, number>();
  private readonly claimed = new LockTable();
  private readonly wanted = new LockTable();
  private readonly stuck = new LockTable();
  /** `releaseCount` when the waiting commands were checked last; null if they have to be checked again. */
  private checkedAt: number | null = null;
  /** Until this entry is applied, earlier leaders may have locked keys that the state doesn't show. */
  private settledIndex = 0;

  constructor(
    private readonly replica: ReplicaContext,
    private readonly host: HostServices,
    private readonly pass: PassCommand,
  ) {}

  /** Whether the leader has to give this command to `take`. */
  isNeededFor(op: number): boolean {
    if (op === Op.prepare) return true;
    const { transactions } = this.replica.machine;
    if (transactions === undefined || !transactions.isUsed) return this.isBusy;
    return transactions.hasLocks || this.isBusy || !this.isSettled;
  }

  get isBusy(): boolean {
    return this.waiting.length + this.inFlight.size + this.rejected.length > 0;
  }

  get waitingCount(): number {
    return this.waiting.length;
  }

  private get transactions(): ShardTransactions {
    return this.replica.machine.transactions as ShardTransactions;
  }

  private get isSettled(): boolean {
    return this.replica.appliedIndex >= this.settledIndex || !this.transactions.isUsed;
  }

  /** A leadership begins. */
  restart(): void {
    this.settledIndex = this.replica.raft.lastIndex;
    this.checkedAt = null;
  }

  /** Returns false if the command is none of the queue's business, and the caller is to submit it. */
  take(
    bytes: Uint8Array,
    start: number,
    end: number,
    sink: CommandSink,
    token: number,
    flags: number,
    givenLane: number,
  ): boolean {
    const { replica } = this;
    const op = bytes[start] as number;
    if (replica.raft.role !== 'leader' || replica.machine.transactions === undefined) return false;
    // A transaction's requests must never wait behind others because their lanes have the same number.
    const lane = isOfTransaction(op) ? NO_LANE : givenLane;
    const needs = footprint.read(replica.machine as KeyHasher, bytes, start, end);
    const isUncertain = needs.isUncertain && (op === Op.prepare || this.mayHaveLocks);
    const isBlocked = this.isLocked(needs, isUncertain);
    if (!isBlocked && !isUncertain && op !== Op.prepare && !this.backlogs.has(lane)) return false;

    const queued = new QueuedCommand(
      this,
      copyBytes(bytes, start, end),
      sink,
      token,
      flags,
      lane,
      needs.locks.length > 0 || needs.isWholeShard ? needs.copy() : NO_LOCKS,
      needs.isUncertain,
      this.host.clock.monoMs(),
    );
    if (!this.admit(queued)) this.onConflict(queued);
    return true;
  }

  private get mayHaveLocks(): boolean {
    return this.transactions.hasLocks || !this.claimed.isEmpty || !this.isSettled;
  }

  private isLocked(needs: LockSet, isUncertain: boolean): boolean {
    if (!this.isSettled) return isUncertain || needs.isWholeShard || needs.locks.length > 0;
    return this.transactions.locks.blocks(needs) || this.claimed.blocks(needs);
  }

  /** Sends the command, or keeps it. Returns false if it has met a lock itself. */
  private admit(queued: QueuedCommand): boolean {
    const { backlogs } = this;
    const { lane, needs } = queued;
    const backlog = backlogs.get(lane);
    if (backlog !== undefined) {
      this.waiting.push(queued);
      backlogs.set(lane, backlog + 1);
      if (backlog === BACKLOG_MAX && queued.isUncertain) this.want(WHOLE_SHARD);
      return true;
    }
    const isBlocked =
      this.isLocked(needs, queued.isUncertain) || (queued.isPrepare && this.wanted.blocks(needs));
    if ((!isBlocked && !queued.isSuspect) || queued.has(PartFlag.holdsLocks)) {
      this.send(queued);
      return true;
    }
    if (isBlocked && queued.mayWait) {
      this.waiting.push(queued);
      if (lane !== NO_LANE) backlogs.set(lane, 1);
      this.want(needs);
    } else {
      this.rejected.push(queued);
      this.replica.markDirty();
    }
    return false;
  }

  private want(needs: LockSet): void {
    if (!this.stuck.blocks(needs)) this.wanted.add(needs);
  }

  private send(queued: QueuedCommand): void {
    const { command, token, lane, isPrepare } = queued;
    if (!isPrepare && !(queued.isUncertain && this.mayHaveLocks))
      return this.pass(command, queued.sink, token, queued.flags);
    this.inFlight.add(queued);
    if (isPrepare) this.claimed.add(queued.claim);
    else if (lane !== NO_LANE) this.backlogs.set(lane, 0);
    // Through the log, so that it stays behind the earlier reads although it has another sink. It overtakes no write that waits for memory.
    this.pass(command, queued, token, withFlag(CommandFlag.readInLog, CommandFlag.afterReads));
  }

  /** Returns true if the command has met a lock on a key that it didn't name, and waits again. */
  onAnswered(queued: QueuedCommand, hasMetLock: boolean): boolean {
    if (!this.inFlight.delete(queued)) return false;
    if (queued.isPrepare) this.claimed.remove(queued.claim);
    this.checkedAt = null;
    this.replica.markDirty();
    if (!hasMetLock || !queued.mayWait || queued.has(PartFlag.holdsLocks)) return false;
    queued.needs = { ...WHOLE_SHARD, isRead: queued.needs.isRead };
    this.waiting.unshift(queued);
    this.host.metrics.lockWaits.inc();
    return true;
  }

  private onConflict({ command, needs }: QueuedCommand): void {
    const { recentKeys, claimed, wanted } = this;
    const { locks } = this.transactions;
    if (!this.isSettled) return;
    this.host.metrics.lockWaits.inc();
    const isContended = (lock: number): boolean =>
      locks.blocksKey(lock, needs.isRead) ||
      claimed.blocksKey(lock, needs.isRead) ||
      wanted.blocksKey(lock, needs.isRead);
    const { wantedKey } = footprint.read(
      this.replica.machine as KeyHasher,
      command,
      0,
      command.length,
      isContended,
    );
    if (wantedKey === null) return;
    this.conflictCount++;
    const name = copyBytes(wantedKey, 0, Math.min(wantedKey.length, LOCKED_KEY_NAME_BYTES_MAX));
    if (recentKeys.push(name) > RECENT_KEYS_MAX) recentKeys.shift();
  }

  /** Null if there were none since the last call. */
  takeConflicts(): { readonly count: number; readonly keys: readonly Uint8Array[] } | null {
    const { conflictCount: count } = this;
    this.conflictCount = 0;
    return count === 0 ? null : { count, keys: this.recentKeys.splice(0) };
  }

  /** After entries were applied: sends the commands that needn't wait any more. */
  poll(): void {
    if (this.rejected.length > 0)
      for (const queued of this.rejected.splice(0)) answer(queued, queued.isSuspect ? SEND_AGAIN : LOCKED);
    if (this.waiting.length === 0 && this.backlogs.size === 0) return;
    if (this.isSettled && this.checkedAt !== this.transactions.releaseCount) this.check(-Infinity);
  }

  /** Once a tick: ends the waits that have lasted too long. */
  tick(nowMs: MonoMs): void {
    this.stuck.clear();
    if (this.waiting.length === 0) return;
    const stuckBeforeMs = this.replica.logTimeMs() - STUCK_AFTER_MS;
    const drivers = new Set<number>();
    for (const part of this.transactions.prepared.values()) {
      if (part.timeMs >= stuckBeforeMs) continue;
      this.stuck.add(part);
      drivers.add(part.id.driver);
    }
    for (const queued of this.waiting) {
      if (queued.isPrepare && drivers.has(driverOf(queued.command)))
        queued.isSuspect ||= this.stuck.blocks(queued.needs);
    }
    this.check(nowMs - LOCK_WAIT_MS_MAX);
  }

  private check(overdueBeforeMs: MonoMs): void {
    const { waiting, backlogs } = this;
    this.checkedAt = this.isSettled ? this.transactions.releaseCount : null;
    this.waiting = [];
    this.wanted.clear();
    backlogs.clear();
    for (const { lane } of this.inFlight) if (lane !== NO_LANE) backlogs.set(lane, 0);
    const overdue: QueuedCommand[] = [];
    for (const queued of waiting) {
      const isOverdue = queued.sinceMs < overdueBeforeMs && !backlogs.has(queued.lane);
      if (isOverdue && this.isLocked(queued.needs, queued.isUncertain)) overdue.push(queued);
      else this.admit(queued);
    }
    // Last, since an answer may make its connection submit the next command.
    this.host.metrics.lockTimeouts.inc(overdue.length);
    for (const queued of overdue) answer(queued, LOCKED);
  }

  /** The leadership has ended. The commands in flight get their results from the log. */
  refuse(reason: ErrorReason): void {
    const refused = [...this.rejected, ...this.waiting];
    this.rejected = [];
    this.waiting = [];
    for (const each of [this.inFlight, this.backlogs, this.claimed, this.wanted]) each.clear();
    for (const { sink, token, command } of refused)
      sink.onRefused(token, reason, this.replica.leaderNode, command, 0, command.length);
  }
}

function isOfTransaction(op: number): boolean {
  return (op >= Op.prepare && op <= Op.forget) || op === Op.readPart || op === Op.validate;
}

function answer({ sink, token }: QueuedCommand, result: Uint8Array): void {
  sink.onResult(token, result, 0, result.length);
}
