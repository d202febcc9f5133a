/**
 * Turns results into a connection's replies. It is the connection's client of the gateway. Each result comes with a token
 * that identifies its request, and the connection's window decides when it is encoded. Results that come from this node
 * or from a stored reply take the same path.
 */
import { assert, type ByteWriter, type MonoMs } from '../../../../foundation/base/index.js';
import type { Command } from '../../../../shard/kv/index.js';
import {
  keepResult,
  KvError,
  Tag,
  type Arguments,
  type Outcome,
  type Script,
} from '../../../../shard/protocol/index.js';
import type { ClientQueue, GatewayClient } from '../../../gateway/port.js';
import type { TurnTaker } from '../../stream-flow-control.js';
import type { ClientState } from '../client-state.js';
import type { WriteInvalidations } from '../pubsub/write-invalidations.js';
import type { Resumable } from '../resumable.js';
import type { ClientAccess } from './client-access.js';
import type { CommandWait } from './command-wait.js';
import type { Responder } from './responder.js';
import type { CommandSource, RunnerDeps } from './runner-deps.js';

const REPLY_DROPPED = Uint8Array.of(Tag.error, KvError.replyDropped);

/** A command that is waiting for earlier writes to finish. */
interface Deferred {
  readonly sequence: number;
  readonly start: () => void;
}

export class ResultHandler implements GatewayClient {
  readonly mayCrossShards = true;
  /** When a command last succeeded in a shard, or the client read buffered replies. */
  progressMs: MonoMs = -Infinity;
  private readonly deferred: Deferred[] = [];

  constructor(
    private readonly server: RunnerDeps,
    private readonly source: CommandSource,
    private readonly client: ClientState,
    readonly queue: ClientQueue,
    private readonly login: ClientAccess,
    private readonly responder: Responder,
    private readonly wait: CommandWait,
  ) {}

  // What the gateway asks its client.

  get keepsOrder(): boolean {
    return this.responder.routing.mode === 'forward' && !this.client.isNoOrder;
  }

  get linkOwner(): GatewayClient['linkOwner'] {
    return this.client.user?.permissions.linkOwner;
  }

  get window(): GatewayClient['window'] {
    return this.responder.replies;
  }

  scriptOf(digest: string): Script | undefined {
    return this.server.scripts.findByDigest(digest);
  }

  admitTry(command: Command, args: Arguments, isBlocked: boolean): 'now' | 'later' | { error: string } {
    const error = this.login.denialOf(command, args);
    if (error !== null) return { error };
    return isBlocked && this.server.pause.holds(command.isWrite) ? 'later' : 'now';
  }

  // Results.

  onResult(token: number, bytes: Uint8Array, start: number, end: number): void {
    const { responder } = this;
    if (responder.isClosed) return;
    const { resumable, tracking } = this.client;
    if (resumable !== null && start < end && !resumable.onResult(bytes, start))
      return this.source.interrupt();
    if (tracking?.writes?.mustHold(token, bytes, start, end) === true)
      return this.holdResult(tracking.writes, token, keepResult(bytes, start, end));
    const nowMs = this.server.clock.monoMs();
    if (this.wait.reason === 'blockingCommand') {
      this.endBlocking(token, nowMs);
      if (start === end || (bytes[start] === Tag.error && bytes[start + 1] === KvError.connectionEnded))
        return this.closeWithoutReply(token);
    }
    if (bytes[start] !== Tag.failed) this.progressMs = nowMs;
    responder.encoder.onResult(token, bytes, start, end, nowMs);
    if (tracking !== null) this.server.tracking.onResult(tracking, token, bytes, start);
    if (this.deferred.length > 0) this.startDeferred();
    this.source.onResult();
  }

  /** Handles a result that doesn't come from the gateway. */
  onOwnResult(token: number, result: Uint8Array): void {
    this.onResult(token, result, 0, result.length);
  }

  /** Takes the current command's result from its stored reply. */
  replay(resumable: Resumable, token: number, shape: number): void {
    const { storedReply, session } = resumable;
    assert(storedReply !== undefined && session !== null, 'a command without a stored reply was replayed');
    if (resumable.replays(storedReply, shape)) session.replay(storedReply, this, token);
    else this.onOwnResult(token, REPLY_DROPPED);
  }

  /** Encodes the next slice of a long reply, if it is due. Returns false if the reply can't be completed. */
  continueLongReply(stream: TurnTaker): boolean {
    const { responder, server } = this;
    const state = responder.replies.nextSlice();
    if (state !== 'ready' || !server.turns.takeSlice(stream)) return state !== 'failed';
    responder.encoder.writeSlice((this.progressMs = server.clock.monoMs()));
    if (this.deferred.length > 0) this.startDeferred();
    return true;
  }

  /** As a part of `onResult`, the closure would allocate a context for every result. */
  private holdResult(writes: WriteInvalidations, token: number, result: Uint8Array): void {
    writes.hold(token, this.queue, result.length, () => this.onOwnResult(token, result));
  }

  private endBlocking(token: number, nowMs: MonoMs): void {
    const { responder, queue } = this;
    this.wait.reason = null;
    // The time spent blocked doesn't count as idle time.
    responder.nowMs = nowMs;
    if (queue.wokenMs === null) return;
    responder.replies.commands.setStart(token, queue.wokenMs);
    if (responder.replies.pops?.has(token) === true) this.source.onUnblocked();
  }

  /** The blocking command was interrupted, or its session has expired, so it gets no reply. A resumable client resends it. */
  private closeWithoutReply(sequence: number): void {
    const { resumable } = this.client;
    const { encoder, nowMs } = this.responder;
    if (resumable === null) {
      encoder.endWithoutReply(sequence);
      this.source.quit();
    } else encoder.reply(sequence, (w) => resumable.requestResend(w), nowMs);
    this.source.onReply();
  }

  // Replies that come later, but not from a shard.

  /** See `CommandContext.replyLater`. `bytes` is the size of the command. */
  replyLater(bytes: number, start: (reply: (result: Uint8Array) => void) => void): void {
    const { responder } = this;
    const mustWait = responder.replies.hasPendingWrite();
    const sequence = responder.reserveReply(0, bytes);
    const reply = (result: Uint8Array): void => {
      if (responder.isClosed) return;
      if (result.length > 0) return this.onOwnResult(sequence, result);
      responder.encoder.endWithoutReply(sequence);
      this.source.onReply();
    };
    if (mustWait) this.deferred.push({ sequence, start: () => start(reply) });
    else start(reply);
  }

  /** See `CommandContext.replyOnceDone`. */
  replyOnceDone(bytes: number): (write: (w: ByteWriter) => Outcome) => void {
    const { responder, wait } = this;
    const sequence = responder.reserveReply(0, bytes);
    wait.reason = 'callback';
    return (write) => {
      wait.reason = null;
      if (responder.isClosed) return;
      responder.encoder.reply(sequence, write, this.server.clock.monoMs());
      this.source.onReply();
    };
  }

  private startDeferred(): void {
    for (let next = this.deferred[0]; next !== undefined; next = this.deferred[0]) {
      if (this.responder.replies.hasPendingWrite(next.sequence)) return;
      this.deferred.shift();
      next.start();
    }
  }
}
