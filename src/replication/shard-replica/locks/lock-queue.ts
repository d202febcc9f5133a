/**
 * Queues commands that conflict with the locks of cross-shard transactions, before they reach the log or the read queue
 * (docs/design/transactions.md#across-shards). Only a leader uses this queue, and only while its shard has
 * locks or is about to have some.
 *
 * A *connection queue* is the sequence of commands from one connection. A `prepare` is a transaction coordinator's
 * request to lock the transaction's keys in one shard.
 *
 * Invariants:
 * - A connection's commands leave the queue in order. Some commands, such as scripts, may use keys that they don't
 *   declare. Such a command is answered before the connection's next command leaves.
 * - A `prepare` counts as a lock as soon as it leaves the queue. Reads that left before the `prepare` are answered
 *   before the `prepare` is applied.
 * - A `prepare` that may not wait follows a `finish` into the log, as if that had already released its locks. If it hasn't, the
 *   shard rejects the `prepare`.
 * - A `prepare` doesn't overtake a command that is waiting for the same key, unless that command is blocked by a stuck
 *   transaction (see `STUCK_AFTER_MS` and `SEAL_WAITS_FOR_MS`).
 * - A `prepare` that waited for a stuck transaction from the same coordinator is returned to the coordinator to be
 *   resent. A dead coordinator won't resend it. Without this rule, that coordinator's queued transactions would each
 *   take the lock and get stuck. So would a waiting `prepare` whose coordinator has given up and sent `finish`.
 * - A `prepare` that has left the queue is withdrawn by its `finish`, which passes it if it waits for memory.
 * - A command leaves the queue before its deadline, not counting the time of the shard's long requests.
 */
import {
  assert,
  hasCommand,
  keepCommand,
  type ErrorReason,
  type MonoMs,
} from '../../../foundation/base/index.js';
import {
  coordinatorOf,
  finishedIdOf,
  isFinishOf,
  KvError,
  Op,
  PartFlag,
  Tag,
} from '../../../shard/protocol/index.js';
import {
  Footprint,
  LockTable,
  transactionKeyOf,
  type LockSet,
  type ShardTransactions,
} from '../../../shard/kv/index.js';
import { EntryKind } from '../../raft/index.js';
import {
  CommandFlag,
  NO_QUEUE,
  SHARED_QUEUE,
  withFlag,
  type CommandSink,
  type HostServices,
} from '../../group/index.js';
import type { ShardContext } from '../shard-context.js';
import { LockConflicts } from './lock-conflicts.js';
import { isTransactionOp, QueuedCommand, WHOLE_SHARD } from './queued-command.js';

/** The timeout of a command that has no deadline. It is longer than it takes to resolve a dead coordinator's locks. */
const OWN_TIMEOUT_MS = 5000;
/**
 * The part of its timeout that a command doesn't spend waiting. Its rejection must reach the gateway before the deadline,
 * or a write's outcome would be reported as unknown.
 */
const RESERVED_RATIO = 0.1;
const RESERVED_MS_MAX = 500;
/**
 * Ticks end most waits. One that is shorter than two ticks is checked this often instead, because a tick would end it too late, or
 * before a lock that is held for only a few milliseconds is released.
 */
const SHORT_CHECK_MS = 5;
/** A batch of transactions or a `SHARED_QUEUE` gives up sooner, because most of its requests may not need the locked key. */
const SHARED_WAIT_MS_MAX = 250;
/** A transaction that has held its locks this long is considered stuck, and may hold them much longer. */
const STUCK_AFTER_MS = 500;
/**
 * A slot migration's `seal` keeps new transactions out even if others are stuck, unless one has held its locks this long.
 * On an overloaded cluster, some transaction is always slow enough to count as stuck.
 */
const SEAL_WAITS_FOR_MS = 8000;
/**
 * While the shard has locks, a connection's scripts leave the queue one at a time, so a backlog can build up. If a
 * script is queued behind this many commands in its connection queue, new `prepare` requests must wait. The shard thus
 * becomes free of locks once the existing ones are released, and the connection's commands can then leave together.
 */
const BACKLOG_MAX = 8;

const NO_LOCKS: LockSet = { locks: [], isWholeShard: false, isRead: true };
const LOCKED = Uint8Array.of(Tag.error, KvError.locked);
/** The integer reply 0, which makes the coordinator resend the `prepare`. See `beginPrepare`. */
const SEND_AGAIN = Uint8Array.of(Tag.int, 0, 0, 0, 0, 0, 0, 0, 0);

const footprint = new Footprint();

/** Passes a command to the log or to the read queue, depending on its flags. */
export type PassCommand = (
  command: Uint8Array,
  sink: CommandSink,
  token: number,
  flags: number,
  queueId: number,
) => void;

export class LockQueue {
  readonly conflicts = new LockConflicts();
  private waiting: QueuedCommand[] = [];
  /** Blocked commands that aren't allowed to wait. They are answered in the next turn. */
  private rejected: QueuedCommand[] = [];
  private readonly inFlight = new Set<QueuedCommand>();
  /** The number of waiting commands in each blocked connection queue. */
  private readonly backlogs = new Map<number, number>();
  private readonly claimed = new LockTable();
  private readonly wanted = new LockTable();
  private readonly stuck = new LockTable();
  /** The prepared writes whose `finish` is on its way into the log, and their locks. */
  private readonly finishing = new Map<string, LockSet>();
  private readonly releasing = new LockTable();
  /** Whether a transaction has held its locks for `SEAL_WAITS_FOR_MS`. */
  private isStuckForLong = false;
  /**
   * The shard's count of lock releases (`transactions.releaseCount`) when the waiting commands were last checked. Null
   * forces another check.
   */
  private checkedAt: number | null = null;
  /** Until this entry is applied, entries from earlier leaders may lock keys that the state doesn't show as locked. */
  private settledIndex = 0;
  /** Whether the shard's first transaction is among those entries. A shard without transactions doesn't wait for them. */
  private inheritsPrepare = false;
  /** The time of the last tick, if the shard was running a long request then. */
  private busyAtMs: MonoMs | null = null;
  private shortCheck: 'none' | 'scheduled' | 'due' = 'none';

  constructor(
    private readonly replica: ShardContext,
    private readonly host: HostServices,
    private readonly pass: PassCommand,
  ) {}

  /** Whether the leader must pass this command to `take`. */
  isNeededFor(op: number): boolean {
    if (op === Op.prepare) return true;
    const { transactions } = this.replica.kv;
    if (!(transactions.isUsed || this.inheritsPrepare)) return this.isBusy;
    return transactions.hasLocks || this.isBusy || !this.isSettled;
  }

  get isBusy(): boolean {
    return this.waiting.length + this.inFlight.size + this.rejected.length > 0;
  }

  private get transactions(): ShardTransactions {
    return this.replica.kv.transactions;
  }

  private get isSettled(): boolean {
    return (
      this.replica.appliedIndex >= this.settledIndex || !(this.transactions.isUsed || this.inheritsPrepare)
    );
  }

  /** Called when this replica becomes leader. */
  restart(): void {
    this.settledIndex = this.replica.raft.lastIndex;
    this.inheritsPrepare = this.hasUnappliedPrepare();
    this.checkedAt = null;
  }

  /** Entries that are no longer in memory aren't searched. */
  private hasUnappliedPrepare(): boolean {
    const { kv, raft, appliedIndex } = this.replica;
    if (kv.transactions.isUsed) return false;
    for (let index = raft.lastIndex; index > appliedIndex; index--) {
      const entry = raft.recentEntry(index);
      if (entry === null) return false;
      if (entry.kind === EntryKind.normal && hasCommand(entry.data, Op.prepare)) return true;
    }
    return false;
  }

  /**
   * Returns true if the queue has taken responsibility for the command. Otherwise the caller must submit the command.
   */
  take(
    bytes: Uint8Array,
    start: number,
    end: number,
    sink: CommandSink,
    token: number,
    flags: number,
    givenQueueId: number,
  ): boolean {
    const { replica } = this;
    const op = bytes[start] as number;
    if (replica.raft.role !== 'leader') return false;
    if (op === Op.finish) this.onFinish(bytes, start, end);
    // Requests of cross-shard transactions get no connection queue, so that they never wait behind other commands that
    // happen to have the same queue id.
    const queueId = isTransactionOp(op) ? NO_QUEUE : givenQueueId;
    const needs = footprint.read(replica.kv, bytes, start, end);
    const isUncertain = needs.isUncertain && (op === Op.prepare || this.mayHaveLocks);
    const isBlocked = this.isLocked(needs, isUncertain);
    if (!isBlocked && !isUncertain && op !== Op.prepare && !this.backlogs.has(queueId)) return false;

    const nowMs = this.host.clock.monoMs();
    const timeoutMs = (sink.deadlineOf?.(token) ?? nowMs + OWN_TIMEOUT_MS) - nowMs;
    const queued = new QueuedCommand(
      this,
      keepCommand(bytes, start, end),
      sink,
      token,
      flags,
      queueId,
      needs.locks.length > 0 || needs.isWholeShard ? needs.copy() : NO_LOCKS,
      needs.isUncertain,
      nowMs,
      timeoutMs - Math.min(RESERVED_RATIO * timeoutMs, RESERVED_MS_MAX),
    );
    if (!this.admit(queued)) this.onConflict(queued);
    return true;
  }

  private onFinish(bytes: Uint8Array, start: number, end: number): void {
    const isAborted = (queued: QueuedCommand): boolean =>
      queued.isPrepare && isFinishOf(queued.command, bytes, start);
    for (const queued of this.waiting) queued.isSuspect ||= isAborted(queued);
    for (const queued of this.inFlight) queued.isWithdrawn ||= isAborted(queued);
    const id = finishedIdOf(bytes, start, end);
    const key = id === null ? '' : transactionKeyOf(id);
    const part = this.transactions.prepared.get(key);
    if (part === undefined || part.isRead || part.isWholeShard || this.finishing.has(key)) return;
    this.finishing.set(key, part);
    this.releasing.add(part);
  }

  private forgetFinished(): void {
    for (const [key, part] of this.finishing) {
      if (this.transactions.prepared.has(key)) continue;
      this.finishing.delete(key);
      this.releasing.remove(part);
    }
  }

  /** A writer shares no lock, so a key in `releasing` has no other holder. */
  private followsFinish({ needs, mayWait }: QueuedCommand): boolean {
    if (mayWait || needs.isWholeShard || this.releasing.isEmpty || !this.isSettled) return false;
    if (this.claimed.blocks(needs) || this.wanted.blocks(needs)) return false;
    const { locks } = this.transactions;
    return needs.locks.every(
      (lock) => !locks.blocksKey(lock, needs.isRead) || this.releasing.blocksKey(lock, true),
    );
  }

  private get mayHaveLocks(): boolean {
    return this.transactions.hasLocks || !this.claimed.isEmpty || !this.isSettled;
  }

  private isLocked(needs: LockSet, isUncertain: boolean): boolean {
    if (!this.isSettled) return isUncertain || needs.isWholeShard || needs.locks.length > 0;
    return this.transactions.locks.blocks(needs) || this.claimed.blocks(needs);
  }

  private isBlocked({ needs, isUncertain, isPrepare }: QueuedCommand): boolean {
    return this.isLocked(needs, isUncertain) || (isPrepare && this.wanted.blocks(needs));
  }

  /** Sends the command or queues it. Returns false if the command itself conflicts with a lock. */
  private admit(queued: QueuedCommand): boolean {
    const { backlogs } = this;
    const { queueId, needs } = queued;
    const backlog = backlogs.get(queueId);
    if (backlog !== undefined) {
      this.wait(queued);
      backlogs.set(queueId, backlog + 1);
      if (backlog === BACKLOG_MAX && queued.isUncertain) this.want(WHOLE_SHARD);
      return true;
    }
    const isBlocked = this.isBlocked(queued) && !this.followsFinish(queued);
    if ((!isBlocked && !queued.isSuspect) || queued.has(PartFlag.holdsLocks)) {
      this.send(queued);
      return true;
    }
    const mayWait = queued.mayWait && queued.waitMsMax >= SHORT_CHECK_MS;
    if (isBlocked && mayWait && !this.holdsUpOthers(queued)) {
      this.wait(queued);
      if (queueId !== NO_QUEUE) backlogs.set(queueId, 1);
      // Ticks end the wait, and a quiesced group gets none.
      if (this.replica.raft.quiesced) {
        this.replica.raft.wake(false);
        this.replica.markDirty();
      }
      if (queued.command[0] === Op.seal && !this.isStuckForLong) this.wanted.add(needs);
      else this.want(needs);
    } else {
      this.rejected.push(queued);
      this.replica.markDirty();
    }
    return false;
  }

  private wait(queued: QueuedCommand): void {
    this.waiting.push(queued);
    if (!this.isShort(queued) || this.shortCheck !== 'none') return;
    this.shortCheck = 'scheduled';
    this.host.after(SHORT_CHECK_MS, this.onShortCheckDue);
  }

  private readonly onShortCheckDue = (): void => {
    this.shortCheck = this.waiting.length === 0 ? 'none' : 'due';
    if (this.shortCheck === 'due') this.replica.markDirty();
  };

  private isShort({ waitMsMax }: QueuedCommand): boolean {
    return waitMsMax < 2 * this.host.tickMs;
  }

  private holdsUpOthers({ isStepOfMixedBatch, queueId, needs, sinceMs }: QueuedCommand): boolean {
    if (!isStepOfMixedBatch && (queueId & SHARED_QUEUE) === 0) return false;
    return this.stuck.blocks(needs) || this.host.clock.monoMs() - sinceMs >= SHARED_WAIT_MS_MAX;
  }

  private want(needs: LockSet): void {
    if (!this.stuck.blocks(needs)) this.wanted.add(needs);
  }

  private send(queued: QueuedCommand): void {
    const { command, token, queueId, isPrepare } = queued;
    if (!isPrepare && !(queued.isUncertain && this.mayHaveLocks))
      return this.pass(command, queued.sink, token, queued.flags, queueId);
    assert(!this.inFlight.has(queued), 'a command left the lock queue twice');
    this.inFlight.add(queued);
    if (isPrepare) this.claimed.add(queued.claim);
    else if (queueId !== NO_QUEUE) this.backlogs.set(queueId, 0);
    // The read queue keeps reads in order only if they have the same sink (the object that receives the result). This
    // command's sink is now its `QueuedCommand` instead of its connection. The command therefore goes through the log,
    // with a flag that keeps it after earlier reads.
    this.pass(command, queued, token, withFlag(CommandFlag.readInLog, CommandFlag.afterReads), queueId);
  }

  /** Returns true if the command was requeued because it hit a lock on a key that it didn't declare. */
  onReplied(queued: QueuedCommand, hasMetLock: boolean): boolean {
    if (!this.inFlight.delete(queued)) return false;
    if (queued.isPrepare) this.claimed.remove(queued.claim);
    assert(
      this.inFlight.size > 0 || this.claimed.isEmpty,
      'locks are claimed although no prepare is in flight',
    );
    this.checkedAt = null;
    this.replica.markDirty();
    if (!hasMetLock || !queued.mayWait || queued.has(PartFlag.holdsLocks)) return false;
    queued.needs = { ...WHOLE_SHARD, isRead: queued.needs.isRead };
    this.waiting.unshift(queued);
    this.host.metrics.lockWaits.inc();
    return true;
  }

  private onConflict({ command, needs }: QueuedCommand): void {
    const { claimed, wanted } = this;
    const { locks } = this.transactions;
    if (!this.isSettled) return;
    this.host.metrics.lockWaits.inc();
    const isContended = (lock: number): boolean =>
      locks.blocksKey(lock, needs.isRead) ||
      claimed.blocksKey(lock, needs.isRead) ||
      wanted.blocksKey(lock, needs.isRead);
    const { wantedKey } = footprint.read(this.replica.kv, command, 0, command.length, isContended);
    if (wantedKey !== null) this.conflicts.add(wantedKey);
  }

  /** Called after entries are applied. Sends the commands that are no longer blocked. */
  poll(): void {
    if (this.finishing.size > 0) this.forgetFinished();
    if (this.rejected.length > 0)
      for (const queued of this.rejected.splice(0)) reply(queued, queued.isSuspect ? SEND_AGAIN : LOCKED);
    const isShortCheckDue = this.shortCheck === 'due';
    if (isShortCheckDue) this.shortCheck = 'none';
    if (this.waiting.length === 0 && this.backlogs.size === 0) return;
    if (isShortCheckDue) this.check(this.host.clock.monoMs());
    else if (this.isSettled && this.checkedAt !== this.transactions.releaseCount) this.check(-Infinity);
  }

  /** Called on every tick. Detects stuck transactions and times out commands that have waited too long. */
  tick(nowMs: MonoMs, isInLongRequest: boolean): void {
    // No lock can be released during a long request, so that time doesn't count.
    if (isInLongRequest && this.busyAtMs !== null)
      for (const queued of this.waiting)
        if (!queued.isStepOfMixedBatch) queued.sinceMs += nowMs - Math.max(this.busyAtMs, queued.sinceMs);
    this.busyAtMs = isInLongRequest ? nowMs : null;
    this.stuck.clear();
    this.isStuckForLong = false;
    if (this.waiting.length === 0) return;
    const logTimeMs = this.replica.logTimeMs();
    const coordinators = new Set<number>();
    for (const part of this.transactions.prepared.values()) {
      if (logTimeMs - part.timeMs <= STUCK_AFTER_MS) continue;
      this.isStuckForLong ||= logTimeMs - part.timeMs > SEAL_WAITS_FOR_MS;
      this.stuck.add(part);
      coordinators.add(part.id.coordinator);
    }
    for (const queued of this.waiting) {
      // A mixed batch is rejected anyway. If it were asked to resend, it would never be divided.
      if (queued.isPrepare && !queued.isStepOfMixedBatch && coordinators.has(coordinatorOf(queued.command)))
        queued.isSuspect ||= this.stuck.blocks(queued.needs);
    }
    this.check(nowMs);
  }

  /** Admits the waiting commands again. Those whose wait ends before their next check fail if they would have to keep waiting. */
  private check(nowMs: MonoMs): void {
    const { waiting, backlogs } = this;
    this.checkedAt = this.isSettled ? this.transactions.releaseCount : null;
    this.waiting = [];
    this.wanted.clear();
    backlogs.clear();
    for (const { queueId } of this.inFlight) if (queueId !== NO_QUEUE) backlogs.set(queueId, 0);
    const overdue: QueuedCommand[] = [];
    for (const queued of waiting) {
      const nextCheckMs = nowMs + (this.isShort(queued) ? SHORT_CHECK_MS : this.host.tickMs);
      const isOverdue = queued.sinceMs + queued.waitMsMax < nextCheckMs;
      if (isOverdue && (backlogs.has(queued.queueId) || this.isBlocked(queued))) overdue.push(queued);
      else this.admit(queued);
    }
    // Do this last, because a reply may cause its connection to submit the next command.
    this.host.metrics.lockTimeouts.inc(overdue.length);
    for (const queued of overdue) reply(queued, LOCKED);
  }

  /**
   * Rejects the queued commands when this replica loses leadership. In-flight commands get their results from the log.
   */
  reject(reason: ErrorReason): void {
    const rejected = [...this.rejected, ...this.waiting];
    this.rejected = [];
    this.waiting = [];
    for (const each of [
      this.inFlight,
      this.backlogs,
      this.claimed,
      this.wanted,
      this.finishing,
      this.releasing,
    ])
      each.clear();
    for (const { sink, token, command } of rejected)
      sink.onRejected(token, reason, this.replica.leaderNode, command, 0, command.length);
  }
}

function reply({ sink, token }: QueuedCommand, result: Uint8Array): void {
  sink.onResult(token, result, 0, result.length);
}
