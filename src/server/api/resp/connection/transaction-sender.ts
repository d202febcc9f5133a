/**
 * Carries out a connection's EXEC: it has the queued commands encoded (transactions/transaction-builder.ts), and sends
 * them as one request. A large transaction takes several turns of the event loop, during which no other command of the
 * connection runs.
 */
import { allowSlices, allowStreams, Tag } from '../../../../shard/protocol/index.js';
import { ACROSS_SHARDS } from '../../../gateway/port.js';
import { ANY_SHARD, type ClientState } from '../client-state.js';
import { REPLY_DROPPED_TEXT } from '../resumable.js';
import type { TransactionCaller } from '../transactions/queued-context.js';
import { NO_SLOT, TransactionBuilder } from '../transactions/transaction-builder.js';
import type { CommandWait } from './command-wait.js';
import type { RequestSender } from './request-sender.js';
import type { Responder } from './responder.js';
import type { ResultHandler } from './result-handler.js';
import type { RunnerDeps } from './runner-deps.js';

const OK_RESULT = Uint8Array.of(Tag.ok);

export class TransactionSender {
  /** The remaining work of an EXEC that takes more than one turn. */
  private continuation: (() => void) | null = null;

  constructor(
    private readonly server: RunnerDeps,
    private readonly client: ClientState,
    private readonly responder: Responder,
    private readonly wait: CommandWait,
    private readonly results: ResultHandler,
    private readonly requests: RequestSender,
  ) {}

  run(caller: TransactionCaller): void {
    const { server, responder } = this;
    const builder = server.transactions;
    const { size, length } = this.client.transaction.commands;
    // Reserve the reply's position first, so that invalidations of tracked keys are sent after it.
    const sequence = responder.reserveReply(length, size);
    responder.replies.runOnce(sequence);
    builder.begin(caller, this.wait.buffer);
    if (builder.build()) return this.send(builder, sequence);
    server.transactions = new TransactionBuilder(server);
    this.buildNextTurn(builder, sequence);
  }

  /** See `TransactionCaller.holdReply`. */
  holdReply(): () => void {
    const token = this.responder.encoder.queries.addPart();
    return () => this.results.onOwnResult(token, OK_RESULT);
  }

  /** See `TransactionCaller.continueNextTurn`. */
  continueNextTurn(continuation: () => void): void {
    if (this.responder.isClosed) return;
    this.continuation = continuation;
    this.wait.reason = 'callback';
    this.responder.wake();
  }

  onTurn(): void {
    const { continuation } = this;
    if (continuation === null) return;
    this.continuation = null;
    this.wait.reason = null;
    continuation();
  }

  close(): void {
    this.continuation = null;
    // The client may resume its watch on another node.
    if (this.client.resumable !== null) this.client.transaction.watched?.abandon();
    this.client.transaction.end();
  }

  private buildNextTurn(builder: TransactionBuilder, sequence: number): void {
    this.continueNextTurn(() => {
      this.requests.startTimeout(this.server.clock.monoMs());
      this.server.turns.startTiming();
      if (builder.build()) this.send(builder, sequence);
      else this.buildNextTurn(builder, sequence);
    });
  }

  private send(builder: TransactionBuilder, sequence: number): void {
    const { client, responder, results, requests } = this;
    const { encoder } = responder;
    const { rejection, reply, encoded, slot, slots, shape } = builder;
    const { resumable } = client;
    const hasRun = resumable?.storedReply !== undefined;
    if (rejection !== null) {
      resumable?.setBarrier();
      encoder.replyWithError(sequence, hasRun ? REPLY_DROPPED_TEXT : rejection, this.server.clock.monoMs());
      return responder.wake();
    }
    reply.sequence = sequence;
    responder.replies.runOnce(sequence, reply.isWrite);
    encoder.queries.beginParts(reply, builder.isBlocking);
    const token = encoder.queries.addPart();
    client.tracking?.writes?.onSent(token);
    if (hasRun && slot === ACROSS_SHARDS) client.scriptShards?.add(ANY_SHARD);
    if (hasRun) return results.replay(resumable, token, shape);
    if (slot === NO_SLOT) return results.onOwnResult(token, OK_RESULT);
    if (slot === ACROSS_SHARDS) results.queue.plannedShards = client.scriptShards;
    allowSlices(encoded.buffer, 0);
    if (!reply.isWrite) allowStreams(encoded.buffer);
    requests.readsInLog = builder.needsLog;
    const request = requests.requestOf(encoded, token).toSlot(slot);
    request.slots = slots;
    requests.send(request, sequence, shape);
  }
}
