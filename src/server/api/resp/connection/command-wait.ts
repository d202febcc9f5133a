/**
 * What a connection's next command waits for, and where it resumes. A command that has to wait is put back into the
 * parser, and the connection reads nothing until `isWaiting` is false.
 */
import { assert, type PreparedBuffer } from '../../../../foundation/base/index.js';
import type { ClientState } from '../client-state.js';
import type { RespParser } from './parser.js';
import type { Responder } from './responder.js';
import type { RunnerDeps } from './runner-deps.js';

/**
 * - `pause`: the end of a CLIENT PAUSE.
 * - `earlierReads`: the replies that a write must not overtake.
 * - `readsBeforeRemoval`: the same for a write that removes keys or elements, which may overtake fewer of them.
 * - `memory`: room in the node's memory for clients, for a read that can't be repeated.
 * - `allReplies`: all earlier replies, because the command may block, or its messages must not overtake others.
 * - `blockingCommand`: the previous command, such as BLPOP.
 * - `callback`: work of this node that ends the wait when it is done, such as a query to other nodes or a large copy.
 */
export type WaitReason =
  | 'pause'
  | 'earlierReads'
  | 'readsBeforeRemoval'
  | 'memory'
  | 'allReplies'
  | 'blockingCommand'
  | 'callback';

/**
 * How far the next command got before it waited, in the order of the stages. It always passes all stages again, because
 * its user's permissions or its shard's leader may have changed meanwhile. This state only keeps a stage from starting
 * the work that the command has just waited for. If it then has to wait for something else, that work is done again.
 */
export const Resume = {
  /** The command hasn't been read before. */
  fresh: 0,
  atStart: 1,
  /** The `FunctionLease` has been renewed or lost. */
  afterLease: 2,
  /** `NodeCommand.prepare` has finished. */
  afterPrepare: 3,
  /** `CommandWait.buffer` is ready. */
  afterBuffer: 4,
} as const;
export type Resume = (typeof Resume)[keyof typeof Resume];

export class CommandWait {
  reason: WaitReason | null = null;
  resume: Resume = Resume.fresh;
  /** The memory that a large command has waited for. It is null unless `resume` is `afterBuffer`. */
  buffer: PreparedBuffer | null = null;
  /** The size of the buffer that the next command is waiting for, or 0. */
  awaitedBufferBytes = 0;
  /** Whether the previous command was a transaction on all shards, such as SWAPDB. */
  followsSwap = false;
  /** True if a PUBLISH may not have its reply yet. */
  followsPublish = false;

  constructor(
    private readonly server: RunnerDeps,
    private readonly client: ClientState,
    private readonly args: RespParser,
    private readonly responder: Responder,
  ) {}

  /** Whether the commands in progress have to advance before another command may run. */
  get isWaiting(): boolean {
    return this.responder.replies.holdsBackCommands || (this.reason !== null && this.lasts(this.reason));
  }

  /** Whether a command that waits for this reason can't run yet. For `memory`, it also asks for a turn when there is room. */
  lasts(reason: WaitReason): boolean {
    const { replies } = this.responder;
    switch (reason) {
      case 'earlierReads':
        return replies.mustReadBeforeWrite || (this.client.transaction.hasLateCommands && replies.count > 0);
      case 'readsBeforeRemoval':
        return replies.mustReadBeforeRemoval(this.server.valueBytesMax) || this.lasts('earlierReads');
      case 'memory':
        return replies.mustWaitForMemory();
      case 'allReplies':
        return replies.count > 0;
      case 'pause':
        return this.server.pause.isActive;
      case 'blockingCommand':
      case 'callback':
        return true;
    }
  }

  /** Whether to read on, and discard commands, in order to get to an acknowledgment that an earlier command waits for. */
  get skipsInput(): boolean {
    if (this.client.resumable?.awaitsAcknowledgment !== true) return false;
    const { reason } = this;
    return (
      reason === null ||
      reason === 'allReplies' ||
      reason === 'earlierReads' ||
      reason === 'readsBeforeRemoval'
    );
  }

  /** Call this when a command enters the stages. */
  onCommandStarted(): void {
    // The callback would set `resume` for the wrong command.
    assert(this.reason !== 'callback', 'a command started while a callback was pending');
    this.reason = null;
  }

  /** Call this when the current command has run, or has been queued or rejected. */
  onCommandDone(): void {
    this.resume = Resume.fresh;
    this.buffer = null;
  }

  /** Puts the current command back into the parser, so that it runs once the wait is over. */
  requeue(reason: WaitReason): void {
    this.args.requeue();
    this.client.resumable?.cancelCommand();
    this.reason = reason;
    this.resume = Resume.atStart;
    this.buffer = null;
  }

  /** Ends a requeued command's wait for a `callback`. */
  resumeAt(resume: Resume): void {
    this.reason = null;
    this.resume = resume;
    this.responder.wake();
  }

  resumeWithBuffer(buffer: PreparedBuffer): void {
    this.buffer = buffer;
    this.awaitedBufferBytes = 0;
    this.resumeAt(Resume.afterBuffer);
  }
}
