/**
 * Tracks a replica's writes as they move through the log. `WriteQueue` holds them until they are proposed, and
 * `Proposals` then holds them until they are applied.
 */
import {
  appended,
  APPENDED_ENTRY_BYTES_MAX,
  assert,
  ByteWriter,
  isLarge,
  META_GROUP,
  NO_ITEMS,
  hasWallOffset,
  stampEntry,
  type ErrorReason,
  type LogIndex,
  type MonoMs,
  type Term,
} from '../../../foundation/base/index.js';
import { mayBeResent, putFailed } from '../../../shard/protocol/index.js';
import type { Clock } from '../../../foundation/ports/index.js';
import { replyWithInternalError, isRejectionFor, type CommandSink } from '../commands.js';
import type { HostServices } from '../host-services.js';
import type { ReadBatch, ReadQueue } from '../reads/read-queue.js';
import type { ReplicaContext } from '../replica-context.js';
import {
  keepAt,
  dataWithWallOffset,
  endBatch,
  largeBatchOf,
  rejectAt,
  rejectBatch,
  WriteBatchBuilder,
  type WriteBatch,
} from './write-batch.js';

/** New writes are rejected if the commit index is more than this far ahead of the applied index, as in etcd. */
const APPLY_BACKLOG_MAX = 5000;
/**
 * New writes are also rejected if the oldest proposal has waited longer than this while the replica is in the middle of
 * applying a long-running request.
 */
const APPLY_LAG_MS_MAX = 3000;
/**
 * The maximum number of batches that a leader holds back while it can't propose (see `WriteQueue`). They contain up to
 * 4,096 commands and normally up to 4 MiB. A command that is larger than a normal batch can raise the total size.
 */
export const HELD_BATCHES_MAX = 16;
/**
 * How long a leader may hold commands back. With the default settings, a stuck leadership transfer times out before
 * this limit is reached. The gateway waits twice this long for a former leader's replies (`REROUTE_GRACE_MS`).
 */
export const HOLD_MS_MAX = 500;

/**
 * Once a turn of the host's loop has proposed this many bytes, the remaining batches wait for the next log write, so
 * that one turn doesn't copy several large values.
 */
const PROPOSED_BYTES_MAX = 2 * 1024 * 1024;

/**
 * A large entry counts as a long request while its age is within these limits. Beyond the upper one, a disk or a link
 * has probably failed, and clients should time out.
 */
const LONG_ENTRY_MS_MIN = 250;
const LONG_ENTRY_MS_PER_BYTE_MAX = 250 / (1024 * 1024);

/**
 * Commands that were submitted to a replica but aren't in the log yet: batched writes and time reads. Nothing in this
 * queue has been appended, so a rejected command definitely had no effect. An item can be expired according to the
 * clock, but not yet according to the log's timestamps. A read that finds such an item is called a time read. It waits
 * for a new entry to advance the log's time (reads/read-executor.ts).
 *
 * A leader holds commands back during a leadership transfer, and until its first entry is committed and the
 * earlier ones are applied, because its timestamps depend on theirs. Rejecting them
 * would send clients looking for a leader that no node knows yet. A shard's leader also holds them just after its clock
 * has jumped (docs/design/time.md#the-clusters-time). The commands are proposed when the reason has passed. If leadership
 * is lost, they are rejected, with a hint about the new leader if it is known. A hold that exceeds `HOLD_MS_MAX` or
 * `HELD_BATCHES_MAX` is abandoned, and all commands are rejected until the leader can propose again.
 */
export class WriteQueue {
  private readonly open = new WriteBatchBuilder();
  /** Full batches that are waiting for the next turn. */
  private sealed: readonly WriteBatch[] = NO_ITEMS;
  /** The sealed batches whose large commands are still being copied, with those commands. Later batches wait. */
  private readonly copying = new Map<WriteBatch, Uint8Array>();
  private timeReads: ReadBatch[] = [];
  /** The time of the first tick in the current hold, or null if commands aren't being held. */
  private heldSinceMs: MonoMs | null = null;
  /** The current hold has exceeded one of its limits. */
  private isHoldGivenUp = false;
  /**
   * Set while a cut (a consistent point for a backup) is being taken (docs/design/copies.md#the-cut). Nothing is
   * proposed during that time. The caller limits the duration.
   */
  isPaused = false;

  constructor(
    private readonly replica: ReplicaContext,
    private readonly host: HostServices,
    private readonly proposals: Proposals,
    private readonly reads: ReadQueue,
  ) {}

  /** Whether any command is queued, including commands that are being held. */
  get hasAny(): boolean {
    return (
      this.open.count > 0 ||
      this.sealed.length > 0 ||
      this.timeReads.length > 0 ||
      this.replica.admission.isDue
    );
  }

  /** Whether there are commands to propose or reject in the next turn. */
  get isDue(): boolean {
    if (this.isPaused || !this.hasAny) return false;
    const waitsForCopy = this.copying.size > 0 && this.copying.has(this.sealed[0] as WriteBatch);
    if (waitsForCopy && this.timeReads.length === 0 && !this.replica.admission.isDue) return false;
    return !this.isHeld || this.isHoldGivenUp || this.sealed.length > HELD_BATCHES_MAX;
  }

  /** Whether the leader accepts more commands. */
  get acceptsMore(): boolean {
    return !this.isHoldGivenUp || !this.isHeld;
  }

  /** Whether new commands would have to wait for the end of a pause or a hold. */
  get isStopped(): boolean {
    return this.isPaused || this.isHeld;
  }

  /** Whether commands are held because the clock has jumped. Only a tick releases them, so the group must be awake. */
  get waitsForClock(): boolean {
    return this.isTimeInDoubt && this.hasAny;
  }

  private get isHeld(): boolean {
    const { raft } = this.replica;
    if (raft.role !== 'leader') return false;
    return raft.isTransferring || !raft.leaderReady || !this.replica.knowsLogTime || this.isTimeInDoubt;
  }

  private get isTimeInDoubt(): boolean {
    return this.host.clusterClock.isInDoubt && this.replica.group !== META_GROUP;
  }

  addWrite(
    command: Uint8Array,
    start: number,
    end: number,
    readBarrier: number,
    sink: CommandSink,
    token: number,
    queueId: number,
  ): void {
    if (!this.open.fits(end - start)) this.seal();
    if (!isLarge(end - start)) return this.open.add(command, start, end, readBarrier, sink, token, queueId);
    const fields = { sinks: [sink], tokens: [token], queueIds: [queueId], readBarrier };
    this.addLarge(command.subarray(start, end), fields);
  }

  private addLarge(command: Uint8Array, fields: Parameters<typeof largeBatchOf>[1]): void {
    const { replica, copying } = this;
    const batch: WriteBatch = largeBatchOf(command, fields, 0, this.host.largeBuffers, {
      isWanted: () => copying.has(batch),
      onReady: () => {
        copying.delete(batch);
        replica.markDirty();
      },
    });
    copying.set(batch, command);
    this.sealed = appended(this.sealed, batch);
  }

  /** Makes the next command begin a new entry. */
  endEntry(): void {
    if (this.open.count > 0) this.seal();
  }

  addTimeReads(batch: ReadBatch): void {
    this.timeReads.push(batch);
  }

  /** Whether a queued batch of time reads passes the test. */
  hasTimeReads(test: (batch: ReadBatch) => boolean): boolean {
    return this.timeReads.some(test);
  }

  /** Whether any queued batch of time reads has an id of at most `barrier` (see `ReadQueue.barrier`). */
  hasTimeReadUpTo(barrier: number): boolean {
    return this.timeReads.some((batch) => batch.id <= barrier);
  }

  takeTimeReadUpTo(barrier: number): ReadBatch | null {
    const at = this.timeReads.findIndex((batch) => batch.id <= barrier);
    return at < 0 ? null : (this.timeReads.splice(at, 1)[0] as ReadBatch);
  }

  /** Called when this replica becomes leader and when a hold ends. */
  resetHold(): void {
    this.heldSinceMs = null;
    this.isHoldGivenUp = false;
  }

  /** Called on every tick. */
  tick(nowMs: MonoMs): void {
    if (!this.isHeld) this.resetHold();
    else if (this.heldSinceMs === null) this.heldSinceMs = nowMs;
    else if (nowMs - this.heldSinceMs > HOLD_MS_MAX) this.isHoldGivenUp = true;
  }

  /** Proposes the queued commands and returns their size in bytes. */
  propose(): number {
    if (this.isHeld) {
      this.isHoldGivenUp = true;
      this.reject('NOT_LEADER');
      return 0;
    }
    const isCopying = this.copying.size > 0;
    const takesAll = this.timeReads.length > 0 && !isCopying;
    const stampMs = this.replica.logTimeMs();
    // Reading the clock may have shown that it has jumped.
    if (this.isHeld) return 0;
    if (this.open.count > 0 || takesAll) this.seal();
    const sealed = this.takeSealed(takesAll);
    for (const { data } of sealed) stampEntry(data, stampMs);
    let bytes = 0;
    let lastIndex: LogIndex = 0;
    const leads = this.replica.raft.role === 'leader';
    for (const batch of leads ? this.replica.admission.admit(sealed, stampMs) : sealed) {
      bytes += batch.data.length;
      lastIndex = this.proposeBatch(batch);
    }
    // If the writes are waiting for memory or for a copy, propose an empty entry for the time reads.
    if (this.timeReads.length > 0 && (lastIndex === 0 || isCopying))
      lastIndex = this.proposeBatch(new WriteBatchBuilder().close(stampMs));
    if (this.timeReads.length > 0) this.confirmTimeReads(lastIndex);
    return bytes;
  }

  /** Rejects all queued commands. */
  reject(reason: ErrorReason): void {
    if (this.open.count > 0) this.seal();
    const batches = [...this.replica.admission.takeWaiting(), ...this.sealed];
    this.sealed = NO_ITEMS;
    const { leaderNode } = this.replica;
    for (const batch of batches) {
      const command = this.copying.get(batch);
      this.copying.delete(batch);
      if (command === undefined) rejectBatch(batch, reason, leaderNode);
      else
        batch.sinks[0]?.onRejected(batch.tokens[0] as number, reason, leaderNode, command, 0, command.length);
    }
    const waiting = this.timeReads;
    this.timeReads = [];
    for (const reads of waiting) reads.reject(reason, this.replica.leaderNode);
  }

  /**
   * Takes the batches to propose in this turn. For time reads, it takes all batches regardless of their
   * size. Those reads need an entry with a later timestamp, and only the last batch is sure to have one.
   */
  private takeSealed(takesAll: boolean): readonly WriteBatch[] {
    const { sealed, copying } = this;
    let count = 0;
    for (let bytes = 0; count < sealed.length && bytes < PROPOSED_BYTES_MAX; count++) {
      const batch = sealed[count] as WriteBatch;
      if (copying.size > 0 && copying.has(batch)) break;
      bytes += batch.data.length;
    }
    const isAll = takesAll || count === sealed.length;
    this.sealed = isAll ? NO_ITEMS : sealed.slice(count);
    return isAll ? sealed : sealed.slice(0, count);
  }

  /** Closes the open batch, even if it is empty. It gets its timestamp when it is proposed. */
  seal(): void {
    this.sealed = appended(this.sealed, this.open.close(0));
  }

  private get isApplyBehind(): boolean {
    const { raft, appliedIndex, machine } = this.replica;
    if (raft.commit - appliedIndex > APPLY_BACKLOG_MAX) return true;
    return (
      machine.isPaused && this.host.clock.monoMs() - this.proposals.oldestProposedAtMs > APPLY_LAG_MS_MAX
    );
  }

  /** Returns the index of the appended entry, or 0 if the batch was rejected. */
  private proposeBatch(admitted: WriteBatch): LogIndex {
    const { host, replica } = this;
    const batch = replica.withoutNewerCommands(admitted);
    // An entry that is too large to replicate would never commit and would block all later writes. A command this large
    // is always alone in its batch.
    if (batch.data.length > APPENDED_ENTRY_BYTES_MAX) {
      this.replica.admission.release(batch);
      rejectBatch(batch, 'TOO_LARGE', replica.leaderNode);
      return 0;
    }
    const { logClock } = replica;
    const data = hasWallOffset(logClock) ? dataWithWallOffset(batch, logClock) : batch.data;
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
    this.replica.admission.release(batch);
    if (result.reason === 'overloaded') host.metrics.overloaded('log').inc(batch.count);
    rejectBatch(batch, result.reason === 'overloaded' ? 'OVERLOADED' : 'NOT_LEADER', replica.leaderNode);
    return 0;
  }

  /** Schedules the time reads to run after this turn's last entry, which got its timestamp after the reads arrived. */
  private confirmTimeReads(index: LogIndex): void {
    const waiting = this.timeReads;
    this.timeReads = [];
    for (const reads of waiting) {
      reads.index = index;
      if (index === 0) reads.reject('NOT_LEADER', this.replica.leaderNode);
      else this.reads.addConfirmed(reads);
    }
  }
}

interface Proposal {
  readonly index: LogIndex;
  readonly term: Term;
  readonly batch: WriteBatch;
  readonly proposedAtMs: number;
  /**
   * How many of the batch's commands have been answered. A long-running entry can pause with only some of its commands
   * answered.
   */
  replied: number;
}

/**
 * The batches that this replica has proposed but not yet applied, in proposal order.
 *
 * Each batch is tied to its entry's index and term. If the replica loses leadership, the batches stay here until the
 * log settles their outcome. Either the entry is committed after all and the clients get their results, or it can never
 * be committed and the commands are rejected, so that they can be retried on the new leader. The gateway's deadline
 * limits how long a client waits.
 */
export class Proposals {
  /** Slots before `head` are cleared, so that batches are garbage collected while still in the young generation. */
  private queue: (Proposal | undefined)[] = [];
  private head = 0;
  private readonly scratch = new ByteWriter(128);

  get length(): number {
    return this.queue.length - this.head;
  }

  add(index: LogIndex, term: Term, batch: WriteBatch, proposedAtMs: number): void {
    // Keep any earlier proposal at this index, because another replica may have that entry and could still commit it.
    this.queue.push({ index, term, batch, proposedAtMs, replied: 0 });
  }

  /** Returns the batch for the entry that is about to be applied, or null if another replica proposed the entry. */
  peek(index: LogIndex, term: Term): WriteBatch | null {
    for (let first = this.queue[this.head]; first !== undefined; first = this.queue[this.head]) {
      if (first.index === index && first.term === term) return first.batch;
      // Terms never decrease along the log, so a proposal from an earlier term than this entry can never be committed,
      // even at a higher index.
      if (first.index > index && first.term >= term) break;
      this.drop();
      rejectBatch(first.batch, 'NOT_LEADER', 0);
    }
    return null;
  }

  /** When the oldest batch was proposed, or Infinity if there are no batches. */
  get oldestProposedAtMs(): number {
    return this.queue[this.head]?.proposedAtMs ?? Infinity;
  }

  /** Whether the oldest batch is taking long because of its size. */
  isWaitingForLarge(clock: Clock): boolean {
    const first = this.queue[this.head];
    if (first === undefined || !isLarge(first.batch.data.length)) return false;
    const ageMs = clock.monoMs() - first.proposedAtMs;
    return ageMs >= LONG_ENTRY_MS_MIN && ageMs < first.batch.data.length * LONG_ENTRY_MS_PER_BYTE_MAX;
  }

  /** Delivers the result of the next command in the batch that `peek` returned. */
  reply(position: number, bytes: Uint8Array, start: number, end: number): void {
    const first = this.queue[this.head];
    if (first === undefined || position >= first.batch.count) return;
    const { sinks, tokens } = first.batch;
    first.replied = position + 1;
    const sink = sinks[position] as CommandSink;
    if (mayBeResent(bytes, start)) keepAt(first.batch, position);
    if (isRejectionFor(sink, bytes, start)) rejectAt(first.batch, position, 'STALE_MAP');
    else sink.onResult(tokens[position] as number, bytes, start, end);
  }

  /** Fails the batch that `peek` returned after an exception in the command at `position` (-1 if outside a command). */
  fail(position: number): void {
    const first = this.queue[this.head] as Proposal;
    const { sinks, tokens } = first.batch;
    this.drop();
    if (position >= first.replied) {
      first.replied = position + 1;
      replyWithInternalError(sinks[position] as CommandSink, tokens[position] as number);
    }
    this.replyOutcomeUnknown(first, 'the replica failed to apply the entry');
  }

  /** Removes the batch that `peek` returned, and returns when it was proposed. */
  take(index: LogIndex): number {
    const first = this.queue[this.head];
    if (first?.index !== index) assert(false, `no proposal at ${index}`);
    this.drop();
    endBatch(first.batch);
    return first.proposedAtMs;
  }

  /** Reports an unknown outcome for the batches up to this index, whose entries were replaced by a snapshot. */
  replyUpTo(index: LogIndex): void {
    const proposals = this.queue.slice(this.head) as Proposal[];
    this.queue = proposals.filter((proposal) => proposal.index > index);
    this.head = 0;
    for (const proposal of proposals)
      if (proposal.index <= index) this.replyOutcomeUnknown(proposal, 'a snapshot replaced the entry');
  }

  /** Reports an unknown outcome for all batches, because the replica is stopping. */
  replyToAll(message: string): void {
    const proposals = this.queue.slice(this.head) as Proposal[];
    this.queue = [];
    this.head = 0;
    for (const proposal of proposals) this.replyOutcomeUnknown(proposal, message);
  }

  private drop(): void {
    this.queue[this.head++] = undefined;
    if (this.head > 64 && this.head * 2 > this.queue.length) {
      this.queue = this.queue.slice(this.head);
      this.head = 0;
    }
  }

  private replyOutcomeUnknown({ batch, replied }: Proposal, message: string): void {
    const scratch = this.scratch;
    scratch.reset();
    putFailed(scratch, 'OUTCOME_UNKNOWN', message, 0);
    for (let i = replied; i < batch.count; i++) {
      keepAt(batch, i);
      (batch.sinks[i] as CommandSink).onResult(batch.tokens[i] as number, scratch.buffer, 0, scratch.length);
    }
    endBatch(batch);
  }
}
