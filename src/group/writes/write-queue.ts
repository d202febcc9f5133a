/**
 * The writes of a replica on their way through the log. `WriteQueue` holds them until they are proposed, and
 * `Proposals` from then until they are applied.
 */
import {
  APPENDED_ENTRY_BYTES_MAX,
  assert,
  ByteWriter,
  withWallClock,
  type ErrorReason,
  type LogIndex,
  type MonoMs,
  type Term,
} from '../../base/index.js';
import { putFailed } from '../../kv/index.js';
import { answerInternalError, isRefusalFor, type CommandSink } from '../commands.js';
import type { HostServices } from '../host-services.js';
import type { ReadBatch, ReadQueue } from '../reads.js';
import type { ReplicaContext } from '../replica-context.js';
import type { WriteAdmission } from './write-admission.js';
import {
  refuseAt,
  refuseBatch,
  withoutNewerCommands,
  WriteBatchBuilder,
  type WriteBatch,
} from './write-batch.js';

/** Commit may run this many entries ahead of apply before new writes are refused (as in etcd). */
const APPLY_BACKLOG_MAX = 5000;
/** They are also refused when long requests have delayed apply by this much. */
const APPLY_LAG_MS_MAX = 3000;
/**
 * Batches that a leader may hold back: 4 MiB or 4,096 commands, and more bytes only when single commands are
 * larger than a batch.
 */
export const HELD_BATCHES_MAX = 16;
/**
 * More than the time-out of a transfer at the default settings, and half of the time for which the gateway
 * waits for a former leader.
 */
export const HOLD_MS_MAX = 500;

/** Further batches wait for the next log write, so that several large values are not copied in one turn. */
const PROPOSED_BYTES_MAX = 2 * 1024 * 1024;

/**
 * Commands that were submitted to a replica and are not in the log yet: writes, collected into batches, and
 * reads that wait for a time entry (group/reads.ts). None of them was appended, so a refusal is
 * definite.
 *
 * A leader holds commands back while it transfers its leadership, and until its first entry is committed. If
 * it refused them, the clients would look for a leader that no node can name yet. When the transfer fails or
 * the first entry is committed, the commands are proposed. When the leadership is lost, they are refused,
 * with the name of the new leader if it is known. A hold that lasts longer than `HOLD_MS_MAX`, or has filled
 * more than `HELD_BATCHES_MAX` batches, is given up: until it ends, all commands are refused.
 */
export class WriteQueue {
  private readonly open = new WriteBatchBuilder();
  /** Batches that are full and wait for the next turn. */
  private sealed: WriteBatch[] = [];
  private timeReads: ReadBatch[] = [];
  /** The first tick during the present hold; null while there is no hold. */
  private heldSinceMs: MonoMs | null = null;
  /** The present hold has passed one of its limits. */
  private isHoldGivenUp = false;
  /** A cut is being taken, and nothing is proposed (docs/decisions/0117-cuts.md). Its owner limits the time. */
  isPaused = false;

  constructor(
    private readonly replica: ReplicaContext,
    private readonly host: HostServices,
    private readonly proposals: Proposals,
    private readonly reads: ReadQueue,
    private readonly admission: WriteAdmission,
  ) {}

  /** Whether any command waits here, held back or not. */
  get hasAny(): boolean {
    return this.open.count > 0 || this.sealed.length > 0 || this.timeReads.length > 0 || this.admission.isDue;
  }

  /** Whether the next turn has commands to propose or to refuse. */
  get isDue(): boolean {
    if (this.isPaused) return false;
    return this.hasAny && (!this.isHeld || this.isHoldGivenUp || this.sealed.length > HELD_BATCHES_MAX);
  }

  /** Whether further commands may be submitted to a leader. */
  get acceptsMore(): boolean {
    return !this.isHeld || !this.isHoldGivenUp;
  }

  private get isHeld(): boolean {
    const { raft } = this.replica;
    return raft.role === 'leader' && (raft.isTransferring || !raft.leaderReady);
  }

  addWrite(
    command: Uint8Array,
    start: number,
    end: number,
    readBarrier: number,
    sink: CommandSink,
    token: number,
    isAlone: boolean,
  ): void {
    if (!this.open.fits(end - start)) this.seal();
    const isUrgent = isAlone && this.admission.needsNoMemory(command, start, end);
    this.open.add(command, start, end, readBarrier, sink, token, isUrgent);
  }

  addTimeReads(batch: ReadBatch): void {
    this.timeReads.push(batch);
  }

  /** Whether a time read of this sink waits here. */
  hasTimeReadOf(sink: CommandSink): boolean {
    for (const batch of this.timeReads) if (batch.hasSink(sink)) return true;
    return false;
  }

  /** Whether a time read of a batch up to this id (`ReadQueue.barrier`) waits here. */
  hasTimeReadUpTo(barrier: number): boolean {
    return this.timeReads.some((batch) => batch.id <= barrier);
  }

  takeTimeReadUpTo(barrier: number): ReadBatch | null {
    const at = this.timeReads.findIndex((batch) => batch.id <= barrier);
    return at < 0 ? null : (this.timeReads.splice(at, 1)[0] as ReadBatch);
  }

  /** A leadership begins, or a hold has ended. */
  resetHold(): void {
    this.heldSinceMs = null;
    this.isHoldGivenUp = false;
  }

  /** Once a tick. */
  tick(nowMs: MonoMs): void {
    if (!this.isHeld) this.resetHold();
    else if (this.heldSinceMs === null) this.heldSinceMs = nowMs;
    else if (nowMs - this.heldSinceMs > HOLD_MS_MAX) this.isHoldGivenUp = true;
  }

  /** Proposes the collected commands; returns how many bytes that were. */
  propose(): number {
    if (this.isHeld) {
      this.isHoldGivenUp = true;
      this.refuse('NOT_LEADER');
      return 0;
    }
    if (this.open.count > 0 || this.timeReads.length > 0) this.seal();
    const sealed = this.takeSealed();
    let bytes = 0;
    let lastIndex: LogIndex = 0;
    const leads = this.replica.raft.role === 'leader';
    for (const batch of leads ? this.admission.admit(sealed, this.replica.logTimeMs()) : sealed) {
      bytes += batch.data.length;
      lastIndex = this.proposeBatch(batch);
    }
    // All writes may be waiting for memory. The reads get an entry without commands then.
    if (lastIndex === 0 && this.timeReads.length > 0)
      lastIndex = this.proposeBatch(this.open.close(this.replica.logTimeMs()));
    this.confirmTimeReads(lastIndex);
    return bytes;
  }

  /** Refuses all commands that wait here. */
  refuse(reason: ErrorReason): void {
    if (this.open.count > 0) this.seal();
    const batches = [...this.admission.takeWaiting(), ...this.sealed];
    this.sealed = [];
    for (const batch of batches) refuseBatch(batch, reason, this.replica.leaderNode);
    const waiting = this.timeReads;
    this.timeReads = [];
    for (const reads of waiting) reads.refuse(reason, this.replica.leaderNode);
  }

  /** The batches for this turn. Time reads need them all, since only the last one is stamped later than the reads. */
  private takeSealed(): WriteBatch[] {
    const { sealed } = this;
    let count = 0;
    for (let bytes = 0; count < sealed.length && bytes < PROPOSED_BYTES_MAX; count++)
      bytes += (sealed[count] as WriteBatch).data.length;
    this.sealed = count === sealed.length || this.timeReads.length > 0 ? [] : sealed.splice(count);
    return sealed;
  }

  private seal(): void {
    this.sealed.push(this.open.close(this.replica.logTimeMs()));
  }

  private get isApplyBehind(): boolean {
    const { raft, appliedIndex, machine } = this.replica;
    if (raft.commit - appliedIndex > APPLY_BACKLOG_MAX) return true;
    return (
      machine.isPaused === true &&
      this.host.clock.monoMs() - this.proposals.oldestProposedAtMs > APPLY_LAG_MS_MAX
    );
  }

  /** Returns the index of the appended entry; 0 when the batch was refused. */
  private proposeBatch(admitted: WriteBatch): LogIndex {
    const { host, replica } = this;
    // The version never decreases, so the one in force at the new entry is at least the applied one.
    const version = replica.serves ? replica.machine.clusterVersion : undefined;
    const batch = version === undefined ? admitted : withoutNewerCommands(admitted, version);
    // An entry that no link can carry would never commit, and would block every later write. A command this large is
    // alone in its batch.
    if (batch.data.length > APPENDED_ENTRY_BYTES_MAX) {
      this.admission.release(batch);
      refuseBatch(batch, 'TOO_LARGE', replica.leaderNode);
      return 0;
    }
    const { aheadOfWallMs } = replica.machine;
    const data = aheadOfWallMs && batch.count > 0 ? withWallClock(batch.data, aheadOfWallMs) : batch.data;
    const result = this.isApplyBehind
      ? ({ kind: 'dropped', reason: 'overloaded', leader: replica.id } as const)
      : replica.raft.propose(data);
    if (result.kind === 'appended') {
      host.metrics.proposals.inc();
      this.proposals.add(result.index, result.term, batch, host.clock.monoMs());
      host.stages?.onProposed(replica, batch, result.index, result.term);
      return result.index;
    }
    host.metrics.proposalsFailed(result.reason).inc();
    this.admission.release(batch);
    if (result.reason === 'overloaded') host.metrics.overloaded('log').inc(batch.count);
    refuseBatch(batch, result.reason === 'overloaded' ? 'OVERLOADED' : 'NOT_LEADER', replica.leaderNode);
    return 0;
  }

  /** Time reads run once the last entry of this turn is applied, because its time stamp is later than the reads. */
  private confirmTimeReads(index: LogIndex): void {
    const waiting = this.timeReads;
    this.timeReads = [];
    for (const reads of waiting) {
      reads.index = index;
      if (index === 0) reads.refuse('NOT_LEADER', this.replica.leaderNode);
      else this.reads.addConfirmed(reads);
    }
  }
}

interface Proposal {
  readonly index: LogIndex;
  readonly term: Term;
  readonly batch: WriteBatch;
  readonly proposedAtMs: number;
  /** How many of its commands have their results. A paused entry has answered some. */
  answered: number;
}

/**
 * The batches that this replica proposed and that are not applied yet, in the order of their proposal.
 *
 * Each batch is bound to the index and the term of its entry. When the replica loses its leadership the batches
 * stay, and the log decides: either the entry is committed after all and its clients get their results, or it
 * can never be committed and they are refused, so that their commands can be sent to the new leader. The
 * gateway's deadline bounds how long a client waits for that.
 */
export class Proposals {
  /** Places before `head` are empty, so that a batch is garbage while it is still young. */
  private queue: (Proposal | undefined)[] = [];
  private head = 0;
  private readonly scratch = new ByteWriter(128);

  get length(): number {
    return this.queue.length - this.head;
  }

  add(index: LogIndex, term: Term, batch: WriteBatch, proposedAtMs: number): void {
    // An earlier proposal at this index stays: another replica may have its entry, and may yet commit it.
    this.queue.push({ index, term, batch, proposedAtMs, answered: 0 });
  }

  /** The batch of the entry that is about to be applied; null when another replica proposed it. */
  peek(index: LogIndex, term: Term): WriteBatch | null {
    for (let first = this.queue[this.head]; first !== undefined; first = this.queue[this.head]) {
      if (first.index === index && first.term === term) return first.batch;
      // Terms never decrease along the log, so a committed entry also rules out all later ones of earlier terms.
      if (first.index > index && first.term >= term) break;
      this.drop();
      refuseBatch(first.batch, 'NOT_LEADER', 0);
    }
    return null;
  }

  /** When the oldest batch was proposed; Infinity if there is none. */
  get oldestProposedAtMs(): number {
    return this.queue[this.head]?.proposedAtMs ?? Infinity;
  }

  /** Sends the result of the next command of the batch that `peek` returned. */
  answer(position: number, bytes: Uint8Array, start: number, end: number): void {
    const first = this.queue[this.head];
    if (first === undefined || position >= first.batch.count) return;
    const { sinks, tokens } = first.batch;
    first.answered = position + 1;
    const sink = sinks[position] as CommandSink;
    if (isRefusalFor(sink, bytes, start)) refuseAt(first.batch, position, 'STALE_MAP');
    else sink.onResult(tokens[position] as number, bytes, start, end);
  }

  /** Applying the command at this position threw, in the batch that `peek` returned. -1: it was no command. */
  fail(position: number): void {
    const first = this.queue[this.head] as Proposal;
    const { sinks, tokens } = first.batch;
    this.drop();
    if (position >= first.answered) {
      first.answered = position + 1;
      answerInternalError(sinks[position] as CommandSink, tokens[position] as number);
    }
    this.answerUnknown(first, 'the replica failed to apply the entry');
  }

  /** Removes the batch that `peek` returned, and returns when it was proposed. */
  take(index: LogIndex): number {
    const first = this.queue[this.head];
    if (first?.index !== index) assert(false, `no proposal at ${index}`);
    this.drop();
    return first.proposedAtMs;
  }

  /** A snapshot replaced the entries up to this index: the outcome of the batches up to it is unknown. */
  answerUpTo(index: LogIndex): void {
    const proposals = this.queue.slice(this.head) as Proposal[];
    this.queue = proposals.filter((proposal) => proposal.index > index);
    this.head = 0;
    for (const proposal of proposals)
      if (proposal.index <= index) this.answerUnknown(proposal, 'a snapshot replaced the entry');
  }

  /** The replica stops, and will not learn the outcomes. */
  answerAll(message: string): void {
    for (let i = this.head; i < this.queue.length; i++) {
      this.answerUnknown(this.queue[i] as Proposal, message);
    }
    this.queue = [];
    this.head = 0;
  }

  private drop(): void {
    this.queue[this.head++] = undefined;
    if (this.head > 64 && this.head * 2 > this.queue.length) {
      this.queue = this.queue.slice(this.head);
      this.head = 0;
    }
  }

  private answerUnknown({ batch, answered }: Proposal, message: string): void {
    const scratch = this.scratch;
    scratch.reset();
    putFailed(scratch, 'OUTCOME_UNKNOWN', message, 0);
    for (let i = answered; i < batch.count; i++) {
      (batch.sinks[i] as CommandSink).onResult(batch.tokens[i] as number, scratch.buffer, 0, scratch.length);
    }
  }
}
