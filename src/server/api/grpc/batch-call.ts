/**
 * BatchGet and BatchWrite run many operations in one call, and return their results in the same order. The results are
 * buffered until the last one arrives.
 *
 * Invariants:
 * - No operation is submitted until the whole request has been parsed successfully.
 * - The response fits in one message. Each value that doesn't fit gets a `TOO_LARGE` error instead.
 */
import {
  assert,
  BUFFERS,
  count,
  ByteReader,
  encodeUtf8,
  type MonoMs,
} from '../../../foundation/base/index.js';
import { WireWriter } from '../../../foundation/base/protobuf/index.js';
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
  KvError,
  putValue,
  skipResult,
  Tag,
} from '../../../shard/protocol/index.js';
import { commandNamed } from '../../../shard/kv/index.js';
import type { BatchWindow } from '../../gateway/port.js';
import { checkValue, MESSAGE_MARGIN_BYTES, ValueOf, type CallDeps } from './call-deps.js';
import { BATCH_OPERATIONS_MAX } from './limits.js';
import { invalid, ResultFlag, type Rejection } from './operation.js';
import { RunningOperation } from './running-operation.js';
import type { TraceContext } from './trace-context.js';
import { UnaryCall, type UnaryCallOptions } from './unary-call.js';
import { UnaryOperation, type OperationRequest } from './unary-operation.js';

export type BatchMethod = 'BatchGet' | 'BatchWrite';

const MGET = commandNamed('mget');

const TOO_MANY: Rejection = {
  reason: 'TOO_LARGE',
  message: `a batch can have at most ${BATCH_OPERATIONS_MAX} operations`,
};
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
class Item extends RunningOperation {
  rejection: Rejection | null = null;
  /** The operation's result is `results[start, end)`. Both are -1 until it arrives. */
  start = -1;
  end = -1;

  constructor(
    readonly id: number,
    context: TraceContext,
  ) {
    super(context);
  }
}

export class BatchCall extends UnaryCall<BatchMethod> {
  readonly window: BatchWindow;
  private items: Item[] = [];
  /** Maps each command's token to the items that its result covers, in order. */
  private commands = new Map<number, readonly Item[]>();
  private readonly results = new WireWriter(256, BUFFERS);
  private startedMs: MonoMs = 0;

  constructor(deps: CallDeps, method: BatchMethod, options: UnaryCallOptions) {
    super(deps, method, options);
    this.window = deps.gateway.batchWindow(deps.limits, { connection: this.guard.output }, this);
  }

  get pendingCount(): number {
    return this.queue.total + this.queue.compressingCount;
  }

  start(bytes: Uint8Array, callMs: number): void {
    this.startedMs = this.deps.clock.monoMs();
    if (this.method === 'BatchGet') this.startGet(bytes, callMs);
    else this.startWrite(bytes, callMs);
    if (!this.isOver && this.commands.size === 0) this.finish();
  }

  private startGet(bytes: Uint8Array, callMs: number): void {
    const { header, keys, withMeta } = UNARY_REQUESTS.BatchGet.decode(bytes);
    if (!this.accept(header, keys.length, callMs)) return;
    const get = new UnaryOperation(OperationKind.get, header);
    get.withMeta = withMeta;
    const byShard = new Map<number, Item[]>();
    for (const [place, key] of keys.entries()) {
      const item = this.add(place, get.withKey(key), null);
      if (item.rejection !== null) continue;
      if (withMeta) this.submit([item]);
      else byShard.getOrInsertComputed(item.shard, noItems).push(item);
    }
    // One MGET replaces the gets of each shard, and reads its keys atomically.
    for (const items of byShard.values()) {
      const { scratch } = this.deps;
      scratch.reset();
      beginCall(scratch, MGET);
      for (const { id } of items) putValue(scratch, keys[id] as Uint8Array);
      this.submit(items);
    }
  }

  private startWrite(bytes: Uint8Array, callMs: number): void {
    const reader = new PipelineRequestReader().reset(bytes);
    if (!this.accept(reader.header, reader.count, callMs)) return;
    while (reader.next()); // detect any malformed operation before submitting the first one
    reader.reset(bytes);
    while (reader.next()) {
      const item = this.add(reader.id, reader, rejectionInBatchWrite(reader));
      if (item.rejection === null) this.submit([item]);
    }
  }

  /** Validates the call as a whole. Returns false if it was rejected. */
  private accept(header: RequestHeader, operationCount: number, callMs: number): boolean {
    const { deps } = this;
    const rejection =
      this.begin(header, this.startedMs, callMs) ??
      this.roomRejection(operationCount) ??
      (operationCount > BATCH_OPERATIONS_MAX ? TOO_MANY : null);
    if (rejection === null) return true;
    deps.limitHits.onError(rejection.message, this.method);
    deps.logFailure(this.method, rejection.reason, this.context.correlationId);
    this.fail(deps.encoder.callFailure(rejection.reason, rejection.message));
    return false;
  }

  /** Adds an operation to the batch, and prepares it unless it is already rejected. */
  private add(id: number, request: OperationRequest, rejection: Rejection | null): Item {
    const item = new Item(id, this.context).begin(request, this.startedMs);
    this.items.push(item);
    const next = rejection ?? this.runner.prepare(item, request);
    if (typeof next !== 'string') item.rejection = next;
    else assert(next === 'submit', 'a batch has only single-key operations');
    return item;
  }

  /** Submits the command in `deps.scratch`, whose result covers these items of one shard. */
  private submit(items: readonly Item[]): void {
    const token = this.commands.size;
    this.commands.set(token, items);
    this.window.submit(this.runner.requestOf(items[0] as Item, token, this.context.span));
  }

  /** The space for values in the response. */
  private get valueBytesMax(): number {
    return this.deps.limits.grpcMessageBytesMax - MESSAGE_MARGIN_BYTES - this.items.length * RESULT_BYTES;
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
    this.results.discard();
    for (const items of this.commands.values()) for (const item of items) item.rejection = null;
  }

  finish(): void {
    const { deps, runner, items, results } = this;
    const { outcome } = deps;
    const of = this.method === 'BatchGet' ? ValueOf.read : ValueOf.write;
    const rejection = checkValue(deps.limits, this.guard.output, of, results.length);
    if (rejection !== null) for (const item of items) item.rejection ??= rejection;
    const response = new PipelineResponseWriter(this.options.pool);
    response.begin();
    response.reserve(results.length + items.length * RESULT_BYTES);
    const nowMs = deps.clock.monoMs();
    for (const item of items) {
      if (item.rejection !== null) outcome.reject(item.rejection);
      else runner.readResult(item, results.buffer, item.start, item.end);
      runner.finish(item, 0, nowMs); // `keep` has charged the results
      deps.encoder.writeOutcome(response, item.id, outcome, item.shard);
    }
    const durationMs = nowMs - this.startedMs;
    if (deps.slowLog.isSlow(durationMs)) {
      const name = this.method === 'BatchGet' ? 'batch_get' : 'batch_write';
      deps.slowLog.onSlowOperation(
        name,
        encodeUtf8(`(${count(items.length, 'key')})`),
        durationMs,
        this.guard.login,
      );
    }
    this.respond(response.finish(0), null);
  }

  protected abandon(): void {
    for (const item of this.items) this.runner.abandon(item);
  }

  protected override end(): void {
    super.end();
    this.results.discard();
    this.commands = new Map();
    this.items = [];
  }
}

function rejectionInBatchWrite({ kind, shard, isResolve }: PipelineRequestReader): Rejection | null {
  if (kind === OperationKind.get) return GET_IN_WRITE;
  return shard !== 0 || isResolve ? SHARD_IN_BATCH : null;
}

function noItems(): Item[] {
  return [];
}

function isMeta(items: readonly Item[]): boolean {
  return ((items[0]?.flags ?? 0) & ResultFlag.withMeta) !== 0;
}
