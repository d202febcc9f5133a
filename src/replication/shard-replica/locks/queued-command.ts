/** What the lock queue keeps about one command. */
import type { ErrorReason, MonoMs, NodeId } from '../../../foundation/base/index.js';
import type { LockSet } from '../../../shard/kv/index.js';
import { isBatch, isLockedResult, Op, PartFlag, partFlagsOf } from '../../../shard/protocol/index.js';
import type { CommandSink } from '../../group/index.js';

export const WHOLE_SHARD: LockSet = { locks: [], isWholeShard: true, isRead: false };

interface ReplyListener {
  /** Returns true if the command will run again, so that its client must not get this result. */
  onReplied(queued: QueuedCommand, hasMetLock: boolean): boolean;
}

/** A command that is waiting for a lock, or whose result the queue must inspect. */
export class QueuedCommand implements CommandSink {
  readonly reroutes?: true;
  /**
   * Set on a `prepare` that waited for a stuck transaction from the same coordinator. That coordinator may be dead, so
   * the `prepare` is returned to it instead of being run. The same is done after its transaction's `finish`.
   */
  isSuspect = false;
  /** Set on a `prepare` that has left the queue, once its `finish` has arrived. See `CommandSink.isWithdrawn`. */
  isWithdrawn = false;

  constructor(
    private readonly queue: ReplyListener,
    readonly command: Uint8Array,
    readonly sink: CommandSink,
    readonly token: number,
    readonly flags: number,
    readonly queueId: number,
    public needs: LockSet,
    public isUncertain: boolean,
    /** It moves while the shard is running a long request. */
    public sinceMs: MonoMs,
    readonly waitMsMax: number,
  ) {
    if (sink.reroutes === true) this.reroutes = true;
  }

  get isPrepare(): boolean {
    return this.command[0] === Op.prepare;
  }

  /** Whether it belongs to a batch whose requests need different keys in this shard. */
  get isStepOfMixedBatch(): boolean {
    return (
      isBatch(this.command, 0) && isTransactionOp(this.command[0] as number) && !this.has(PartFlag.sameKeys)
    );
  }

  has(partFlag: number): boolean {
    const { command } = this;
    const hasFlags = this.isPrepare || command[0] === Op.decide;
    return hasFlags && (partFlagsOf(command, 0, command.length) & partFlag) !== 0;
  }

  get mayWait(): boolean {
    return !this.isPrepare || this.has(PartFlag.waits);
  }

  /** The locks that an in-flight `prepare` may be about to take. */
  get claim(): LockSet {
    return this.isUncertain ? { ...WHOLE_SHARD, isRead: this.needs.isRead } : this.needs;
  }

  onResult(token: number, bytes: Uint8Array, start: number, end: number): void {
    if (!this.queue.onReplied(this, isLockedResult(bytes, start)))
      this.sink.onResult(token, bytes, start, end);
  }

  keep(token: number, command: Uint8Array, start: number, end: number): void {
    this.sink.keep?.(token, command, start, end);
  }

  onRejected(
    token: number,
    reason: ErrorReason,
    leader: NodeId,
    bytes: Uint8Array,
    start: number,
    end: number,
  ): void {
    this.queue.onReplied(this, false);
    this.sink.onRejected(token, reason, leader, bytes, start, end);
  }
}

export function isTransactionOp(op: number): boolean {
  return (op >= Op.prepare && op <= Op.forget) || op === Op.readPart || op === Op.validate;
}
