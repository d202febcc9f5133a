/** Sends a connection's commands, and the queries of its scans, to the gateway. Their results go to the `ResultHandler`. */
import { Consistency, type ByteWriter, type MonoMs, type Slot } from '../../../../foundation/base/index.js';
import { readFlags } from '../../../../replication/group/index.js';
import type { Command } from '../../../../shard/kv/index.js';
import {
  allowSlices,
  encodeCall,
  KvError,
  markAsNoTouch,
  putDatabase,
  Tag,
} from '../../../../shard/protocol/index.js';
import { ACROSS_SHARDS, READS_IN_LOG, type Request } from '../../../gateway/port.js';
import { countKeys } from '../../command-checks.js';
import type { ClientState } from '../client-state.js';
import type { CommandSpec } from '../command-context.js';
import { FAILOVER_GRACE_MS } from '../resumable.js';
import type { QueryingCommand } from '../scans/multi-shard-command.js';
import type { CommandWait } from './command-wait.js';
import type { RespParser } from './parser.js';
import type { ScanQuerySender } from './pending-queries.js';
import type { Responder } from './responder.js';
import type { ResultHandler } from './result-handler.js';
import type { RunnerDeps } from './runner-deps.js';

const NOT_RESENT = Uint8Array.of(Tag.error, KvError.notResent);
const LINEARIZABLE_READS = readFlags(Consistency.linearizable);

export class RequestSender implements ScanQuerySender {
  /** True once the client has finished sending. It may have disconnected. */
  hasInputEnded = false;
  /** Whether the current command goes through its shard's log even if it only reads. */
  readsInLog = false;
  private deadline: MonoMs = 0;

  constructor(
    private readonly server: RunnerDeps,
    private readonly client: ClientState,
    private readonly args: RespParser,
    private readonly responder: Responder,
    private readonly wait: CommandWait,
    private readonly results: ResultHandler,
  ) {}

  private get timeoutMs(): number {
    return this.server.limits.requestTimeoutMs + (this.client.resumable === null ? 0 : FAILOVER_GRACE_MS);
  }

  /** Sets the deadline of the following requests. */
  startTimeout(nowMs: MonoMs): void {
    this.deadline = nowMs + this.timeoutMs;
  }

  /** Sends the next queries of a scan, and repeats the reads whose results were dropped for lack of space. */
  continueRequests(): void {
    const { responder } = this;
    responder.encoder.queries.sendScanQueries(this, responder.wake);
    if (responder.replies.hasReadsToRepeat) responder.replies.advance(this.results, this.timeoutMs);
  }

  // Commands.

  /** See `CommandContext.submit`. */
  submit(slot: Slot, keys: number, script: string | undefined): void {
    const { server, client, responder } = this;
    const { scratch } = server;
    putDatabase(scratch.buffer, 0, client.database);
    allowSlices(scratch.buffer, 0);
    if (client.isNoTouch) markAsNoTouch(scratch.buffer);
    const sequence = responder.reserveReply(keys, scratch.length);
    this.wait.followsSwap = slot === ACROSS_SHARDS && keys === 0;
    if (slot === ACROSS_SHARDS) this.results.queue.plannedShards = client.scriptShards;
    if (script !== undefined) responder.observer.onScriptSent(sequence, script);
    responder.replies.onSubmit(sequence, slot, scratch);
    if (client.tracking !== null)
      server.tracking.onSent(client.tracking, sequence, this.spec.command, this.args);
    this.sendCommand(this.requestOf(scratch, sequence).toSlot(slot));
  }

  /** Submits a command such as BLPOP. No later command runs until it has its result. */
  submitBlocking(command: Command): void {
    const { args } = this;
    const { scratch } = this.server;
    scratch.reset();
    encodeCall(scratch, command, args);
    putDatabase(scratch.buffer, 0, this.client.database);
    allowSlices(scratch.buffer, 0);
    const sequence = this.responder.reserveReply(countKeys(command, args), args.argumentBytes);
    const request = this.requestOf(scratch, sequence);
    request.mayBlock = true;
    request.hasInputEnded = this.hasInputEnded;
    this.wait.reason = 'blockingCommand';
    this.sendCommand(request);
  }

  /** Returns the server's request object, filled in for the current command. */
  requestOf(w: ByteWriter, token: number): Request {
    const request = this.server.request.resetFrom(w, token, this.deadline);
    const flags = this.readsInLog ? READS_IN_LOG : LINEARIZABLE_READS;
    return request.until(Infinity).with(flags, this.responder.spans?.current);
  }

  /** Sends the request whose reply has the place `sequence`. See `Request.shape`. */
  send(request: Request, sequence: number, shape: number): void {
    const { resumable } = this.client;
    if (resumable !== null) {
      if (!resumable.prepare(request, shape, this.responder.nowMs))
        return this.results.onOwnResult(request.token, NOT_RESENT);
      // A read with a stored reply waits for room like a write. If it were repeated, it could differ from that reply.
      if (request.commandNumber !== 0) this.responder.replies.runOnce(sequence, true);
    }
    this.server.gateway.submit(this.results, request);
  }

  private sendCommand(request: Request): void {
    this.client.tracking?.writes?.onSent(request.token);
    this.send(request, request.token, this.spec.shape);
  }

  /** Only a known command is sent. */
  private get spec(): CommandSpec {
    return this.responder.spec as CommandSpec;
  }

  // Scans.

  startScan(scan: QueryingCommand): void {
    const { responder, client } = this;
    const { queries } = responder.encoder;
    scan.sequence = responder.reserveReply(0, this.args.argumentBytes);
    client.resumable?.setBarrier();
    scan.database = client.database;
    responder.replies.runOnce(scan.sequence);
    queries.beginScan(scan);
    queries.sendScanQueries(this, responder.wake);
  }

  /** Each query gets the full timeout, because a scan of many keys has no overall time limit. */
  sendScanQuery(scan: QueryingCommand, cursor: number, token: number): void {
    const { gateway, request, scratch, clock } = this.server;
    scratch.reset();
    const slot = scan.encodeQuery(cursor, scratch);
    putDatabase(scratch.buffer, 0, scan.database);
    const { tracking } = this.client;
    // No other command runs during a scan.
    if (tracking !== null && this.responder.spec?.isWrite === true) {
      this.server.tracking.onFlush(tracking);
      tracking.writes?.onSent(token);
    }
    const deadline = clock.monoMs() + this.timeoutMs;
    request.reset(scratch.buffer, 0, scratch.length, token, deadline);
    request.isQuery = true;
    gateway.submit(this.results, request.until(Infinity).toSlot(slot));
  }
}
