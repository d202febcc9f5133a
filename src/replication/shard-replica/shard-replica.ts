/**
 * A shard's replica: a `Replica` whose state is a `Kv`, with the shard's features. Every replica has a change feed. The
 * leader also proposes cleanup of its own (background/), and passes each write through these stages:
 *
 *   stage                  a write waits while                        and at its time limit it
 *   `gate`                 a blocked client is about to get its key   goes on
 *   `locks`                a transaction has locked its key           fails
 *   `writes` (batching)    the leader can't propose yet               is sent to another leader
 *   `admission` (memory/)  it doesn't fit into memory yet             fails
 *
 * Each stage keeps a client's commands in order, so all of them together do. A stage with nothing to wait for costs one
 * test. They aren't one line, because their limits end differently, and because admission decides on whole batches.
 */
import type { ErrorReason, LogIndex, MonoMs, Term } from '../../foundation/base/index.js';
import type { Kv } from '../../shard/kv/index.js';
import { maySetExpiry } from '../../shard/protocol/index.js';
import {
  CommandFlag,
  isInLog,
  NO_QUEUE,
  Replica,
  withFlag,
  type CommandSink,
  type ReplicaHost,
  type ReplicaOptions,
  type WriteBatch,
} from '../group/index.js';
import { backgroundTasksOf } from './background/background-tasks.js';
import { BackgroundWork, batchesInFlightMax } from './background/background-work.js';
import { Redelivery } from './background/redelivery.js';
import { ChangeSubscriptions } from './change-subscriptions.js';
import { LockQueue } from './locks/lock-queue.js';
import { WriteAdmission } from './memory/write-admission.js';
import { withoutNewerCommands } from './newer-commands.js';
import type { ShardContext } from './shard-context.js';
import { ShardSize } from './shard-size.js';

/**
 * Idle ticks are used to compact a shard's in-memory hash tables. One tick moves at most this many items, which takes
 * about 0.1 ms.
 */
const MAINTAIN_ITEMS_MAX = 200;

/**
 * Sees a leader's writes before the replica does, and may hold them back (server/gateway/blocking/waiters-first.ts).
 */
export interface WriteGate {
  /** Whether the replica must pass this write to `take`, which it then does immediately. */
  isNeededFor(command: Uint8Array, start: number, end: number, queueId: number): boolean;
  /** Passes the write to `ShardReplica.submitPastGate`, now or later. `command` is valid only during the call. */
  take(command: Uint8Array, sink: CommandSink, token: number, flags: number, queueId: number): void;
  /** Passes on all commands that are being held, in order. */
  releaseAll(): void;
}

export interface ShardHost extends ReplicaHost {
  /** The replica has applied a request that published messages. See `MessageListener`. */
  onPublished?(replica: ShardReplica, number: number, messages: Uint8Array): void;
}

export interface ShardReplicaOptions extends ReplicaOptions {
  readonly machine: Kv;
  readonly host: ShardHost;
}

export class ShardReplica extends Replica implements ShardContext {
  readonly kv: Kv;
  override readonly admission: WriteAdmission;
  readonly feed: ChangeSubscriptions;
  readonly locks: LockQueue;
  /** Set while the replica leads a shard that has blocked clients. */
  gate: WriteGate | null = null;
  /** Exists only while the replica leads, so nothing carries over to a later term. */
  private background: BackgroundWork | null = null;
  private readonly redelivery: Redelivery;

  constructor(options: ShardReplicaOptions) {
    const { machine: kv, host } = options;
    super(options, kv, new ShardSize(kv));
    this.kv = kv;
    this.admission = new WriteAdmission(this, host);
    this.feed = new ChangeSubscriptions(this, host.metrics.feedResyncs, () => this.background?.pause());
    this.locks = new LockQueue(this, host, (command, sink, token, flags, queueId) => {
      if (isInLog(flags)) this.addWrite(command, 0, command.length, sink, token, flags, queueId);
      else super.submitRead(command, 0, command.length, sink, token, flags, queueId);
    });
    this.redelivery = new Redelivery(this, host.metrics.redelivered, (command) =>
      this.submitWrite(command.buffer, 0, command.length, this.redelivery, 0),
    );
    kv.feed.restartAt(this.appliedIndex, this.raft.termAt(this.appliedIndex));
    kv.onPublished = (number, messages) => host.onPublished?.(this, number, messages);
  }

  /** The shard keeps its recent hashes, so this is often known while an entry is partly applied. */
  override get stateHash(): string {
    const { kv } = this;
    return kv.isPaused ? (kv.hashAt(this.appliedIndex) ?? '') : kv.stateHash();
  }

  get batchesInFlightMax(): number {
    return batchesInFlightMax(this.isWatched ? this.kv.feed.capacity : null);
  }

  // ---- client commands, submitted between turns ----------------------------------------------------------------

  override submitWrite(
    command: Uint8Array,
    start: number,
    end: number,
    sink: CommandSink,
    token: number,
    flags = 0,
    queueId = NO_QUEUE,
  ): void {
    const { gate } = this;
    if (gate !== null && gate.isNeededFor(command, start, end, queueId))
      gate.take(command.subarray(start, end), sink, token, flags, queueId);
    else this.submitPastGate(command, start, end, sink, token, flags, queueId);
  }

  /** Like `submitWrite`, but bypasses `gate`. */
  submitPastGate(
    command: Uint8Array,
    start: number,
    end: number,
    sink: CommandSink,
    token: number,
    flags: number,
    queueId: number,
  ): void {
    const { locks } = this;
    const isQueued =
      locks.isNeededFor(command[start] as number) &&
      locks.take(command, start, end, sink, token, withFlag(flags, CommandFlag.write), queueId);
    if (!isQueued) this.addWrite(command, start, end, sink, token, flags, queueId);
  }

  private addWrite(
    command: Uint8Array,
    start: number,
    end: number,
    sink: CommandSink,
    token: number,
    flags: number,
    queueId: number,
  ): void {
    if (maySetExpiry(command[start] as number)) this.logClock.hasNewWrite = true;
    super.submitWrite(command, start, end, sink, token, flags, queueId);
  }

  override submitRead(
    command: Uint8Array,
    start: number,
    end: number,
    sink: CommandSink,
    token: number,
    flags = 0,
    queueId = NO_QUEUE,
  ): void {
    const { locks } = this;
    if (
      locks.isNeededFor(command[start] as number) &&
      locks.take(command, start, end, sink, token, flags, queueId)
    )
      return;
    super.submitRead(command, start, end, sink, token, flags, queueId);
  }

  // ---- the replica's hooks -------------------------------------------------------------------------------------

  /** The applied cluster version never decreases, so it will be at least as high when the new entry is applied. */
  override withoutNewerCommands(batch: WriteBatch): WriteBatch {
    return this.serves ? withoutNewerCommands(batch, this.kv.clusterVersion) : batch;
  }

  protected override get hasWork(): boolean {
    return (
      super.hasWork ||
      this.background?.isBusy === true ||
      this.redelivery.isBusy ||
      this.admission.isBusy ||
      this.locks.isBusy
    );
  }

  protected override get isWatched(): boolean {
    return this.feed.readerCount > 0;
  }

  protected override beginLeadership(): void {
    super.beginLeadership();
    this.background = new BackgroundWork(backgroundTasksOf(this, this.kv, this.host), {
      mayPropose: () => this.serves && !this.writes.isStopped,
      isApplyBehind: () => this.applier.hasEntries,
      batchesMax: () => this.batchesInFlightMax,
      takeWriteSteps: () => this.kv.takeWriteSteps(),
      submit: (command, sink) => this.submitWrite(command.buffer, 0, command.length, sink, 0),
      endEntry: () => this.writes.endEntry(),
    });
    this.redelivery.restart();
    this.admission.restart();
    this.locks.restart();
  }

  protected override endLeadership(): void {
    this.background = null;
    super.endLeadership();
  }

  protected override rejectUnproposed(reason: ErrorReason): void {
    this.gate?.releaseAll();
    super.rejectUnproposed(reason);
    this.locks.reject(reason);
  }

  protected override onLeaderTick(nowMs: MonoMs): void {
    this.background?.tick();
    this.redelivery.tick(nowMs);
    this.admission.tick();
    this.locks.tick(nowMs, this.isLeadingLongRequest);
  }

  protected override onIdleTick(): void {
    this.kv.maintain(MAINTAIN_ITEMS_MAX);
  }

  protected override onProposing(): void {
    this.background?.onProposed();
  }

  protected override afterApply(): void {
    this.background?.poll();
    this.locks.poll();
  }

  protected override onEntriesApplied(): void {
    this.feed.afterSlice();
  }

  protected override onEntrySkipped(index: LogIndex, term: Term): void {
    this.kv.feed.advance(index, term);
  }

  protected override onStateReplaced(index: LogIndex, term: Term): void {
    this.kv.feed.restartAt(index, term);
  }

  protected override onAvailabilityChange(): void {
    this.feed.onAvailability();
  }
}
