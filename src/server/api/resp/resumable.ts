/**
 * The state of a resumable connection (docs/reference/resumable-connections.md). It numbers the commands, and decides
 * which of them get a stored reply, and when the client has to resend.
 *
 *   running --resend request--> discarding --SESSION CONTINUE--> running
 *
 * Invariant: a command with a stored reply is submitted only if every earlier unacknowledged command that used a shard has one
 * too. A read that runs again therefore sees no later write.
 */
import type { ByteWriter, MonoMs } from '../../../foundation/base/index.js';
import {
  isTransientFailure,
  READS_IN_LOG,
  type ClientQueue,
  type CommandGateway,
  type StoredReply,
  type ConnectionSession,
  type Request,
} from '../../gateway/port.js';
import {
  CONNECTION_WINDOW,
  isWriteOp,
  KvError,
  kvErrorText,
  Outcome,
  Tag,
} from '../../../shard/protocol/index.js';
import type { Command } from '../../../shard/kv/index.js';
import type { CancelTimer, Clock, Timers } from '../../../foundation/ports/index.js';
import type { NodeHealth } from './discovery/node-health.js';
import type { MessageOrigin } from './pubsub/resent-messages.js';

/** After replaying this much, new commands wait for an acknowledgment, which frees the shards' memory for stored replies. */
const REPLAYED_BYTES_MAX = 256 * 1024;

/**
 * Added to `limits.requestTimeoutMs`. It hides a slow election, and lets a node notice that it is cut off before its
 * commands time out.
 */
export const FAILOVER_GRACE_MS = 3000;

/** The error for a command that has run, but whose stored reply can't be used. */
export const REPLY_DROPPED_TEXT = kvErrorText(KvError.replyDropped, 'exec');

/** See `ConnectionTag.shape`. A command's shape is its ID plus 1. */
const FIRST_TRANSACTION_SHAPE = 2 ** 17;
/** The shape of a transaction whose reply depends on the shard map, so that another node couldn't build it. */
export const UNREPLAYABLE_SHAPE = FIRST_TRANSACTION_SHAPE - 1;

export function shapeOfCommand({ id }: Command): number {
  return id + 1;
}

/** `hasMessages` is true if the shard publishes the transaction's messages (transactions/ordered-messages.ts). */
export function shapeOfTransaction(resultCount: number, hasMessages: boolean): number {
  return FIRST_TRANSACTION_SHAPE + 2 * resultCount + Number(hasMessages);
}

export interface ResumableDeps {
  readonly gateway: CommandGateway;
  readonly clock: Clock;
  readonly timers: Timers;
  readonly health: NodeHealth;
}

export interface ResumePosition {
  readonly received: number;
  readonly released: number;
  readonly sent: number;
  readonly waitedMs: number;
  /** Identifies the connection's messages on all its nodes, or is 0. */
  readonly publisher: number;
}

export class Resumable {
  /** The number of the current command. */
  number: number;
  /** The current command's stored reply, if it ran in an earlier attempt. */
  storedReply: StoredReply | undefined = undefined;
  /** Whether another node may have carried out the current command. Effects outside the shards have no stored reply. */
  mayHaveRun = false;
  isDiscarding = false;
  /** True while a command waits for an acknowledgment. That may be behind other input, which is then discarded. */
  awaitsAcknowledgment = false;
  session: ConnectionSession | null = null;
  /** The session that the client has been offered. Nothing runs in it until the client confirms that it has the token. */
  private offered: ConnectionSession | null = null;
  private acknowledged: number;
  /** The shards may drop the stored replies up to this number. It is below `acknowledged` only after the option ACKED. */
  private released: number;
  private readonly sent: number;
  readonly publisher: number;
  /** The command that published last, and how many messages it has published. */
  private publishingNumber = 0;
  private publishedCount = 0;
  /** No later command gets a stored reply until the client has acknowledged this one. */
  private barrier = 0;
  private lastWrite = 0;
  private replayedBytes = 0;
  /** How long the command `waitedNumber` had been waiting before it was resent. */
  private waitedMs: number;
  private waitedNumber: number;
  private awaited: { readonly number: number; readonly run: () => void } | null = null;
  private cancelRenewal: CancelTimer | null = null;

  constructor(
    private readonly deps: ResumableDeps,
    private readonly queue: ClientQueue,
    /** Asks for a turn of the connection. */
    private readonly wake: () => void,
    { received, released, sent, waitedMs, publisher }: ResumePosition,
    session: ConnectionSession | null,
  ) {
    this.number = this.acknowledged = received;
    this.released = released;
    this.sent = sent;
    this.publisher = publisher;
    this.waitedMs = waitedMs;
    this.waitedNumber = received + 1;
    // The first command is answered before a later one can interrupt the connection again, so the client always advances.
    if (sent > received) this.barrier = received + 1;
    this.use(session);
  }

  /** A blocked command must not take anything in a session that can soon no longer be resumed. */
  private use(session: ConnectionSession | null): void {
    const { timers, clock } = this.deps;
    this.cancelRenewal?.();
    this.session = this.queue.session = session;
    if (session === null) return;
    session.acknowledge(this.released);
    session.onWaiting = () => {
      if (this.awaitsAcknowledgment) return;
      this.awaitsAcknowledgment = true;
      this.wake();
    };
    const delayMs = Math.ceil(session.leftMs(clock.monoMs()));
    this.cancelRenewal = timers.after(delayMs, () => this.queue.blocking?.stop());
  }

  /** Call this before the gateway forgets the connection's requests. */
  onDisconnected(): void {
    this.cancelRenewal?.();
    // A pending transaction may yet go to a shard that the session hasn't used.
    if (this.session !== null && this.queue.total + this.queue.compressingCount === 0)
      this.deps.gateway.connections.onLeft(this.session);
  }

  // The SESSION commands. Those that return false were sent at the wrong time.

  acknowledge(number: number, released = number): boolean {
    if (number > this.number) return false;
    this.awaitsAcknowledgment = false;
    this.acknowledged = Math.max(this.acknowledged, number);
    this.released = Math.max(this.released, released);
    this.session?.acknowledge(released);
    if (this.awaited !== null && this.awaited.number <= number) this.endAwaiting();
    return true;
  }

  proceed(waitedMs: number, released: number): boolean {
    if (!this.isDiscarding) return false;
    this.acknowledge(this.number, Math.min(released, this.number));
    if (this.offered !== null) {
      // Otherwise the client may still undo a pop, and ends the session itself.
      if (this.released === this.number) this.session?.close();
      this.released = this.number;
      this.use(this.offered);
    }
    this.offered = null;
    this.isDiscarding = false;
    this.waitedMs = waitedMs;
    this.waitedNumber = this.number + 1;
    return true;
  }

  release(): boolean {
    if (this.isDiscarding) return false;
    this.acknowledge(this.number);
    this.session?.close();
    this.use(null);
    return true;
  }

  // Other commands.

  /** Calls `run` once the current command is acknowledged, or when this is called again. */
  afterAcknowledgment(run: () => void): void {
    this.endAwaiting();
    this.awaited = { number: this.number, run };
  }

  private endAwaiting(): void {
    this.awaited?.run();
    this.awaited = null;
  }

  /** Numbers the next command. Returns false if the client must acknowledge earlier ones first. */
  beginCommand(): boolean {
    const number = ++this.number;
    this.storedReply = this.session?.storedReplyOf(number);
    this.mayHaveRun = number <= this.sent || this.storedReply !== undefined;
    return number - this.released <= CONNECTION_WINDOW && !this.awaitsAcknowledgment;
  }

  /** Identifies the next message that the current command publishes. */
  nextMessageOrigin(): MessageOrigin | null {
    const { publisher, number, acknowledged } = this;
    if (number !== this.publishingNumber) this.publishedCount = 0;
    this.publishingNumber = number;
    return publisher === 0 ? null : { publisher, number, ordinal: this.publishedCount++, acknowledged };
  }

  /** The current command will be read again. */
  cancelCommand(): void {
    this.number--;
  }

  /** Returns false if a command that may write or block needs a resend request first. */
  admits(mayWrite: boolean, mayBlock: boolean, user: string, nowMs: MonoMs): boolean {
    const { session } = this;
    if (session === null ? mayWrite : session.user !== user || this.isOld(session, nowMs))
      this.offered = this.deps.gateway.connections.create(user);
    // An acknowledgment would wait behind the blocked command.
    if (mayBlock && session?.needsAcknowledgment === true && this.acknowledged < this.number - 1)
      return false;
    return this.offered === null && !(mayWrite && this.isBehindBarrier);
  }

  /** A session is needed until all of its stored replies have been replayed. */
  private isOld(session: ConnectionSession, nowMs: MonoMs): boolean {
    return session.leftMs(nowMs) === 0 && this.number > session.lastStored;
  }

  private get isBehindBarrier(): boolean {
    return this.barrier > this.acknowledged && this.barrier < this.number;
  }

  /** Call this if the current command might have a different effect or reply if it ran after later writes. */
  setBarrier(): void {
    this.barrier = Math.max(this.barrier, this.number);
  }

  /** Writes a resend request in place of the current command's reply. */
  requestResend(w: ByteWriter): Outcome {
    this.cancelCommand();
    this.isDiscarding = true;
    w.utf8(`>3\r\n+session\r\n+resend\r\n+${(this.offered ?? this.session)?.token ?? ''}\r\n`);
    return Outcome.ok;
  }

  /** Call this when the current command is answered from its stored reply. Returns false if its shape doesn't fit. */
  replays({ shape, bytes }: StoredReply, expectedShape: number): boolean {
    if ((this.replayedBytes += bytes) > REPLAYED_BYTES_MAX) {
      this.replayedBytes = 0;
      this.setBarrier();
    }
    return shape === 0 || (shape === expectedShape && shape !== UNREPLAYABLE_SHAPE);
  }

  /** Gives the current command's request a stored reply if it needs one. Returns false if it must not run. */
  prepare(request: Request, shape: number, nowMs: MonoMs): boolean {
    const { number, session } = this;
    const isWrite = isWriteOp(request.bytes[request.start] as number);
    if (session === null ? isWrite : session.isOvertaken(number, request)) return false;
    if (number === this.waitedNumber) request.waitedMs = this.waitedMs;
    if (isWrite) {
      this.lastWrite = number;
      this.mayHaveRun = false;
    } else if (this.mayStoreRead(request, shape, nowMs)) request.flags = READS_IN_LOG;
    else {
      this.setBarrier();
      return true;
    }
    // A blocking command that times out has no stored reply.
    if (request.mayBlock) this.setBarrier();
    request.commandNumber = number;
    request.shape = shape;
    return true;
  }

  /** Returns false if the connection must be closed instead of getting this result. */
  onResult(bytes: Uint8Array, start: number): boolean {
    if (bytes[start] !== Tag.error && bytes[start] !== Tag.failed) return true;
    if (this.session !== null) this.session.lastFailure = this.number;
    if (this.session !== null && bytes[start] === Tag.failed) this.session.isSettled = false;
    const error = bytes[start] === Tag.error ? bytes[start + 1] : undefined;
    if (error === KvError.connectionEnded) this.session?.expire();
    return (
      error !== KvError.fenced && !(isTransientFailure(bytes, start) && this.deps.health.isWorseThanOthers())
    );
  }

  /** A stored reply makes a read as expensive as a write, so it pays only among writes. */
  private mayStoreRead({ target, mayBlock }: Request, shape: number, nowMs: MonoMs): boolean {
    const { session } = this;
    if (session === null || this.lastWrite <= this.acknowledged || this.isBehindBarrier) return false;
    return target === 'slot' && !mayBlock && shape !== UNREPLAYABLE_SHAPE && !this.isOld(session, nowMs);
  }
}
