/**
 * BatchGet and BatchWrite run many operations in one call, and return their results in the same order. The results are
 * buffered until the last one arrives.
 *
 * Invariants:
 * - No operation is submitted until the whole request has been parsed successfully.
 * - The response fits in one message. Each value that doesn't fit gets a `TOO_LARGE` error instead.
 */
import type { Span } from '../../../foundation/ports/index.js';
import type { AuditEvent } from '../../access/index.js';
import {
  count,
  ByteReader,
  ByteWriter,
  encodeUtf8,
  type ErrorReason,
  type MonoMs,
  type Slot,
} from '../../../foundation/base/index.js';
import {
  OperationKind,
  PipelineRequestReader,
  PipelineResponseWriter,
  UNARY_REQUESTS,
  type RequestHeader,
} from '../../../foundation/cache-codec/index.js';
import {
  ARRAY_HEAD_BYTES,
  beginCall,
  KEY_BYTES_MAX,
  KvError,
  putValue,
  skipResult,
  Tag,
} from '../../../shard/protocol/index.js';
import { commandNamed } from '../../../shard/kv/index.js';
import { ClientQueue, type BatchWindow, type GatewayClient } from '../../gateway/port.js';
import {
  askedMsOf,
  checkValue,
  deadlineOf,
  MESSAGE_MARGIN_BYTES,
  ValueOf,
  type CallDeps,
} from './call-deps.js';
import { BATCH_OPERATIONS_MAX } from './limits.js';
import {
  encodeWithSession,
  invalid,
  KEY_TOO_LARGE,
  readFlagsOf,
  readOf,
  clusterRejection,
  rejectionOfHeader,
  routingRejection,
  ResultFlag,
  resultFlags,
  type Rejection,
} from './operation.js';
import { NO_SHARD } from './operation-outcome.js';
import type { Reply } from './single-call.js';
import type { OperationGuard } from './operation-guard.js';

export type BatchMethod = 'BatchGet' | 'BatchWrite';

const SHARD_IN_BATCH = invalid('shard and resolve are supported only in Pipeline');
const GET_IN_WRITE: Rejection = {
  reason: 'INVALID_ARGUMENT',
  message: 'BatchWrite does not accept get: use BatchGet',
};
const RESPONSE_TOO_LARGE: Rejection = {
  reason: 'TOO_LARGE',
  message: 'the results do not fit in one message: request fewer keys at a time, or use Pipeline',
};
/** A result's size in the response apart from its value: ID, version, TTL and length prefixes. */
const RESULT_BYTES = 64;

/** One operation of the batch. */
interface Item {
  readonly id: number;
  readonly kind: OperationKind;
  readonly flags: number;
  shard: number;
  rejection: Rejection | null;
  audited: AuditEvent | null;
  /** The operation's result is `results[start, end)`. Both are -1 until it arrives. */
  start: number;
  end: number;
}

function newItem(id: number, kind: OperationKind, flags: number, rejection: Rejection | null): Item {
  return { id, kind, flags, shard: NO_SHARD, rejection, audited: null, start: -1, end: -1 };
}

export class BatchCall implements GatewayClient {
  readonly queue = new ClientQueue();
  readonly mayCrossShards = true;
  readonly window: BatchWindow;
  private items: Item[] = [];
  /** Maps each command's token to the items that its result covers, in order. */
  private commands = new Map<number, readonly Item[]>();
  private results = new ByteWriter(256);
  private startedMs: MonoMs = 0;
  private deadline: MonoMs = 0;
  private deadlineMax: MonoMs = 0;
  private readFlags = 0;
  /** The call's trace context. It comes from the request header's `traceparent`, or else from the call's metadata. */
  traceParent = '';
  private span: Span | null = null;
  private knownId = '';
  private isOver = false;

  constructor(
    private readonly deps: CallDeps,
    private readonly guard: OperationGuard,
    private readonly method: BatchMethod,
    private readonly reply: Reply,
    /** Called once, when the call finishes. */
    private readonly onOver: (call: BatchCall) => void,
  ) {
    this.window = deps.gateway.batchWindow(deps.limits, { connection: guard.output }, this);
  }

  get correlationId(): string {
    return (this.knownId ||= this.guard.correlationIdOf(this.span?.traceParent ?? this.traceParent));
  }

  get pendingCount(): number {
    return this.queue.total;
  }

  /**
   * Starts the call. Throws `MalformedMessage` if the request can't be parsed, in which case nothing has been
   * submitted.
   */
  start(bytes: Uint8Array, callMs: number): void {
    this.startedMs = this.deps.clock.monoMs();
    if (this.method === 'BatchGet') this.startGet(bytes, callMs);
    else this.startWrite(bytes, callMs);
    if (!this.isOver && this.commands.size === 0) this.finish();
  }

  private startGet(bytes: Uint8Array, callMs: number): void {
    const { header, keys, withMeta } = UNARY_REQUESTS.BatchGet.decode(bytes);
    if (!this.begin(header, keys.length, callMs)) return;
    const flags = withMeta ? ResultFlag.withMeta : 0;
    const { gateway, directory } = this.deps;
    const byShard = new Map<number, { slot: Slot; keys: Uint8Array[]; items: Item[] }>();
    for (const [place, key] of keys.entries()) {
      const get = readOf(key);
      const item = newItem(
        place,
        OperationKind.get,
        flags,
        key.length > KEY_BYTES_MAX ? KEY_TOO_LARGE : this.guard.admit(this, get, key, this.startedMs),
      );
      this.items.push(item);
      if (item.rejection !== null) continue;
      item.audited = this.guard.sample(this, get, key);
      const slot = gateway.placements.slotOf(0, key);
      item.shard = directory.map().shardIdOfSlot(slot);
      if (withMeta) this.submitGet('get-with-meta', slot, [key], [item]);
      else {
        const together = byShard.get(item.shard) ?? { slot, keys: [], items: [] };
        byShard.set(item.shard, together);
        together.keys.push(key);
        together.items.push(item);
      }
    }
    // One MGET reads each shard's keys atomically.
    for (const each of byShard.values()) this.submitGet('mget', each.slot, each.keys, each.items);
  }

  private submitGet(name: string, slot: Slot, keys: readonly Uint8Array[], items: readonly Item[]): void {
    const { scratch } = this.deps;
    scratch.reset();
    beginCall(scratch, commandNamed(name));
    for (const key of keys) putValue(scratch, key);
    this.submit(slot, items);
  }

  private startWrite(bytes: Uint8Array, callMs: number): void {
    const reader = new PipelineRequestReader().reset(bytes);
    if (!this.begin(reader.header, reader.count, callMs)) return;
    while (reader.next()); // detect any malformed operation before submitting the first one
    reader.reset(bytes);
    const { scratch, directory } = this.deps;
    while (reader.next()) {
      scratch.reset();
      const rejection =
        reader.kind === OperationKind.get
          ? GET_IN_WRITE
          : ((reader.shard !== 0 || reader.isResolve ? SHARD_IN_BATCH : null) ??
            encodeWithSession(this.deps, reader, this.guard.login.principal.owner) ??
            (reader.sequence === 0 ? null : routingRejection(reader.header, this.deps.directory)) ??
            this.guard.admit(this, reader, bytes, this.startedMs));
      const item = newItem(reader.id, reader.kind, resultFlags(reader), rejection);
      this.items.push(item);
      if (rejection !== null) continue;
      const slot = this.deps.gateway.placements.slotOf(0, bytes, reader.keyStart, reader.keyEnd);
      item.audited = this.guard.sample(this, reader, bytes);
      item.shard = directory.map().shardIdOfSlot(slot);
      this.submit(slot, [item]);
    }
  }

  /** Validates the call as a whole. Returns false if it was rejected. */
  private begin(header: RequestHeader, count: number, callMs: number): boolean {
    const { deps } = this;
    this.traceParent = header.traceParent || this.traceParent;
    this.span =
      deps.tracer?.beginRequest('grpc', this.method, this.traceParent, this.guard.login.client.address) ??
      null;
    this.deadline = deadlineOf(deps, header, this.startedMs, callMs);
    this.deadlineMax = this.startedMs + askedMsOf(header, callMs);
    this.readFlags = readFlagsOf(header);
    const rejection =
      clusterRejection(header.clusterId, deps.directory) ?? rejectionOfHeader(header, true, deps.sessions);
    if (rejection !== null) this.fail(rejection.reason, rejection.message);
    else if (callMs <= 0) this.fail('DEADLINE_EXCEEDED', 'the call arrived after its deadline');
    else if (!deps.gateway.hasRoom) {
      deps.metrics.rejectedForRoom(count);
      this.fail('OVERLOADED', 'the node has too many pending commands');
    } else if (count > BATCH_OPERATIONS_MAX) {
      this.fail('TOO_LARGE', `a batch can have at most ${BATCH_OPERATIONS_MAX} operations`);
    }
    return !this.isOver;
  }

  private submit(slot: Slot, items: readonly Item[]): void {
    const { request, scratch } = this.deps;
    const token = this.commands.size;
    this.commands.set(token, items);
    request.resetFrom(scratch, token, this.deadline).until(this.deadlineMax);
    this.window.submit(request.toSlot(slot).with(this.readFlags, this.span));
  }

  /** The space for values in the response. */
  private get valueBytesMax(): number {
    return this.deps.limits.grpcMessageBytesMax - MESSAGE_MARGIN_BYTES - this.items.length * RESULT_BYTES;
  }

  onResult(token: number, bytes: Uint8Array, start: number, end: number): void {
    if (!this.isOver) this.window.onResult(token, bytes, start, end);
  }

  keep(token: number, bytes: Uint8Array, start: number, end: number): number {
    const items = this.commands.get(token) ?? [];
    this.guard.chargeReply(end - start);
    const { results } = this;
    const isGet = this.method === 'BatchGet';
    const isMany = isGet && bytes[start] === Tag.array && !isMeta(items);
    const reader = new ByteReader(bytes, isMany ? start + ARRAY_HEAD_BYTES : start, end);
    for (const item of items) {
      const from = isMany ? reader.position : start;
      if (isMany) skipResult(reader);
      const to = isMany ? reader.position : end;
      const isDropped = bytes[from] === Tag.error && bytes[from + 1] === KvError.tooLarge;
      const isValue = bytes[from] !== Tag.error && bytes[from] !== Tag.failed;
      if (isGet && (isDropped || (isValue && results.length + to - from > this.valueBytesMax))) {
        item.rejection = RESPONSE_TOO_LARGE;
        continue;
      }
      item.start = results.length;
      results.bytes(bytes, from, to);
      item.end = results.length;
    }
    return results.length;
  }

  restart(): void {
    this.results = new ByteWriter(256);
    for (const items of this.commands.values()) for (const item of items) item.rejection = null;
  }

  finish(): void {
    const { deps, items, results } = this;
    const { outcome } = deps;
    const of = this.method === 'BatchGet' ? ValueOf.read : ValueOf.write;
    const rejection = checkValue(deps.limits, this.guard.output, of, results.length);
    if (rejection !== null) for (const item of items) item.rejection ??= rejection;
    const response = new PipelineResponseWriter();
    response.begin();
    const durationMs = deps.clock.monoMs() - this.startedMs;
    for (const item of items) {
      if (item.rejection !== null) outcome.reject(item.rejection);
      else outcome.read(item.kind, item.flags, results.buffer, item.start, item.end);
      this.guard.record(item.audited, outcome.failure);
      deps.encoder.writeOutcome(response, item.id, outcome, item.shard);
      if (outcome.failure !== null) {
        deps.limitHits.onError(outcome.message, this.method);
        deps.logFailure(this.method, outcome.failure, this.correlationId);
      }
      deps.metrics.replied(item.kind, outcome.failure, outcome.found, durationMs);
    }
    if (deps.slowLog.isSlow(durationMs)) {
      const name = this.method === 'BatchGet' ? 'batch_get' : 'batch_write';
      deps.slowLog.onSlowOperation(
        name,
        encodeUtf8(`(${count(items.length, 'key')})`),
        durationMs,
        this.guard.login,
      );
    }
    const bytes = response.finish(0);
    deps.metrics.bytesOut.inc(bytes.length);
    this.end();
    this.reply(null, bytes);
    this.span?.endWithReply(null);
  }

  /** Handles cancellation by the client. Submitted writes may still take effect, but their results are dropped. */
  cancel(): void {
    if (this.isOver) return;
    for (const { audited } of this.items) this.guard.record(audited, 'OUTCOME_UNKNOWN');
    this.deps.gateway.forget(this);
    this.span?.end('CANCELLED');
    this.end();
  }

  private fail(reason: ErrorReason, message: string): void {
    this.deps.limitHits.onError(message, this.method);
    this.deps.logFailure(this.method, reason, this.correlationId);
    this.end();
    this.reply(this.deps.encoder.callFailure(reason, message), null);
    this.span?.endWithReply(reason);
  }

  private end(): void {
    this.isOver = true;
    this.window.close();
    this.commands = new Map();
    this.items = [];
    this.onOver(this);
  }
}

function isMeta(items: readonly Item[]): boolean {
  return ((items[0]?.flags ?? 0) & ResultFlag.withMeta) !== 0;
}
