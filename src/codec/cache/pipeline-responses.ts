/**
 * The hand-written writer and reader of a batch of results: a `PipelineResponse`, or a `BatchGetResponse`, `BatchWriteResponse` or
 * `TransactionResult`, which have the same layout without hints and map version. They allocate nothing per successful result.
 */
import { assert, EMPTY_BYTES, ERROR_REASONS } from '../../base/index.js';
import {
  bytesFieldBytes,
  flagFieldBytes,
  integerFieldBytes,
  putBytesField,
  putFlagField,
  putIntegerField,
  putSint64Field,
  putUint32Field,
  putVarint,
  readMessage,
  sint64FieldBytes,
  varintBytes,
  WireReader,
  WireWriter,
  writeMessage,
  type Draft,
} from '../../base/protobuf/index.js';
import {
  LeaderHintTag,
  OperationResultTag,
  PipelineResponseTag,
  ERROR_MESSAGE,
  OperationKind,
  SESSION_MESSAGE,
  type ErrorMessage,
  type SessionMessage,
} from './generated/cache.js';

const NO_SESSION = SESSION_MESSAGE.create();
const NO_ERROR = ERROR_MESSAGE.create();

/** Copies values immediately. */
export class PipelineResponseWriter {
  private readonly w = new WireWriter();
  private readonly failure: Draft<ErrorMessage> = ERROR_MESSAGE.create();
  private results = 0;

  /** Number of results since `begin`, including errors. */
  get count(): number {
    return this.results;
  }

  /** Bytes of the message so far. */
  get byteLength(): number {
    return this.w.length;
  }

  /** Empties the writer. */
  begin(): void {
    this.w.reset();
    this.results = 0;
  }

  /**
   * Copies `value[valueStart, valueEnd)`; null: no value. `version` and `ttlMs` 0, and `number` null or 0, are the
   * same as a missing field.
   */
  result(
    id: number,
    found: boolean,
    applied: boolean,
    value: Uint8Array | null,
    valueStart: number,
    valueEnd: number,
    version: number,
    number: number | bigint | null,
    ttlMs: number,
  ): void {
    const w = this.w;
    const valueBytes = value === null ? 0 : valueEnd - valueStart;
    const bytes =
      integerFieldBytes(id) +
      flagFieldBytes(found) +
      flagFieldBytes(applied) +
      bytesFieldBytes(valueBytes) +
      integerFieldBytes(version) +
      (number === null ? 0 : sint64FieldBytes(number)) +
      integerFieldBytes(ttlMs);
    w.reserve(1 + varintBytes(bytes) + bytes);
    const target = w.buffer;
    let at = w.length;
    target[at++] = PipelineResponseTag.results;
    at = putVarint(target, at, bytes);
    const end = at + bytes;
    at = putUint32Field(target, at, OperationResultTag.id, id);
    at = putFlagField(target, at, OperationResultTag.found, found);
    at = putFlagField(target, at, OperationResultTag.applied, applied);
    if (value !== null) at = putBytesField(target, at, OperationResultTag.value, value, valueStart, valueEnd);
    at = putIntegerField(target, at, OperationResultTag.version, version);
    if (number !== null) at = putSint64Field(target, at, OperationResultTag.number, number);
    at = putIntegerField(target, at, OperationResultTag.ttlMs, ttlMs);
    if (at !== end) assert(false, `result ends at ${at}, not ${end}`);
    w.length = at;
    this.results++;
  }

  /** The result of a transaction or a scan. `body` is its encoded `TransactionResult` or `ScanPage`. */
  resultOfShard(id: number, kind: OperationKind, applied: boolean, body: Uint8Array): void {
    const w = this.w;
    const bytes = integerFieldBytes(id) + flagFieldBytes(applied) + bytesFieldBytes(body.length);
    w.reserve(1 + varintBytes(bytes) + bytes);
    const target = w.buffer;
    target[w.length] = PipelineResponseTag.results;
    let at = putVarint(target, w.length + 1, bytes);
    at = putUint32Field(target, at, OperationResultTag.id, id);
    at = putFlagField(target, at, OperationResultTag.applied, applied);
    const tag = kind === OperationKind.scan ? OperationResultTag.page : OperationResultTag.transaction;
    w.length = putBytesField(target, at, tag, body, 0, body.length);
    this.results++;
  }

  /** `reason` is the number of a row of ERROR_REASONS; `leaderNode`, `mapVersion`, `retryAfterMs` 0: unknown. */
  error(
    id: number,
    reason: number,
    message: string,
    shard: number,
    leaderNode: number,
    leaderAddress: string,
    mapVersion: number,
    retryAfterMs: number,
  ): void {
    const w = this.w;
    const failure = this.failure;
    failure.reason = reason;
    failure.message = message;
    failure.shard = shard;
    failure.leaderNode = leaderNode;
    failure.leaderAddress = leaderAddress;
    failure.mapVersion = mapVersion;
    failure.retryAfterMs = retryAfterMs;
    w.u8(PipelineResponseTag.results);
    const resultAt = w.openNested();
    w.reserve(integerFieldBytes(id));
    w.length = putUint32Field(w.buffer, w.length, OperationResultTag.id, id);
    writeMessage(w, OperationResultTag.error >>> 3, ERROR_MESSAGE, failure, true);
    w.closeNested(resultAt);
    this.results++;
  }

  /** Adds the node that leads a shard, and its term. */
  hint(shard: number, node: number, term: number): void {
    const w = this.w;
    const bytes = integerFieldBytes(shard) + integerFieldBytes(node) + integerFieldBytes(term);
    w.reserve(2 + bytes);
    const target = w.buffer;
    let at = w.length;
    target[at++] = PipelineResponseTag.hints;
    target[at++] = bytes; // at most 21
    at = putUint32Field(target, at, LeaderHintTag.shard, shard);
    at = putUint32Field(target, at, LeaderHintTag.node, node);
    w.length = putIntegerField(target, at, LeaderHintTag.term, term);
  }

  /**
   * Returns the message as bytes that the writer doesn't keep. `mapVersion` 0: none; `session`: one that was granted.
   * Then the writer waits for the next `begin`.
   */
  finish(mapVersion: number, session: SessionMessage | null = null): Uint8Array {
    const w = this.w;
    w.reserve(integerFieldBytes(mapVersion));
    w.length = putIntegerField(w.buffer, w.length, PipelineResponseTag.mapVersion, mapVersion);
    writeMessage(w, PipelineResponseTag.session >>> 3, SESSION_MESSAGE, session, true);
    this.results = 0;
    return w.handOver();
  }
}

/**
 * Reads without copying. The reader's fields describe the current result or hint.
 *
 * `reset` goes over the outer fields once. So map version and counts are known before the first result, hints can be
 * read before or after the results, and a truncated message is refused as a whole.
 */
export class PipelineResponseReader {
  /** The message. Offsets below refer to it. */
  bytes: Uint8Array = EMPTY_BYTES;
  /** Version of the server's shard map; 0: not given. */
  mapVersion = 0;
  resultCount = 0;
  hintCount = 0;
  /** Whether the server granted a session, which is then in `session`, a reused object. */
  hasSession = false;
  readonly session: SessionMessage = SESSION_MESSAGE.create();

  // The present result. With an error only the id counts besides.
  id = 0;
  /** Number of a row of ERROR_REASONS; 0: no error. An error without a reason is read as INTERNAL. */
  errorReason = 0;
  /** The error while `errorReason` is not 0; a reused object. */
  readonly error: ErrorMessage = ERROR_MESSAGE.create();
  found = false;
  applied = false;
  /** The value; of a transaction or a scan, its `TransactionResult` or `ScanPage`. */
  valueStart = 0;
  valueEnd = 0;
  version = 0;
  /** A number where that is exact, else a bigint. */
  number: number | bigint = 0;
  ttlMs = 0;

  // The present hint.
  hintShard = 0;
  hintNode = 0;
  hintTerm = 0;

  private readonly r = new WireReader();
  private readonly hints = new WireReader();

  /** Begins a message, which must not change while it is read. Throws `MalformedMessage`. */
  reset(message: Uint8Array): this {
    const r = this.r.reset(message);
    this.bytes = message;
    this.mapVersion = 0;
    this.resultCount = 0;
    this.hintCount = 0;
    this.hasSession = false;
    while (!r.atEnd) {
      const tag = r.tag();
      if (tag === PipelineResponseTag.results) {
        this.resultCount++;
        r.skip(tag);
      } else if (tag === PipelineResponseTag.hints) {
        this.hintCount++;
        r.skip(tag);
      } else if (tag === PipelineResponseTag.mapVersion) this.mapVersion = r.uint64();
      else if (tag === PipelineResponseTag.session) this.readSession(r);
      else r.skipUnknown(tag, PipelineResponseTag.fieldMax);
    }
    r.reset(message);
    this.hints.reset(message);
    return this;
  }

  /**
   * Moves to the next result; false at the end. Throws `MalformedMessage`, after which the message can't be read
   * further.
   */
  nextResult(): boolean {
    const r = this.r;
    if (!find(r, PipelineResponseTag.results)) return false;
    this.id = 0;
    this.errorReason = 0;
    this.found = false;
    this.applied = false;
    this.valueStart = 0;
    this.valueEnd = 0;
    this.version = 0;
    this.number = 0;
    this.ttlMs = 0;
    const outerEnd = r.enter();
    while (!r.atEnd) this.readResultField(r, r.tag());
    r.leave(outerEnd);
    return true;
  }

  /** Moves to the next hint; false at the end. Independent of the results. Throws `MalformedMessage`. */
  nextHint(): boolean {
    const r = this.hints;
    if (!find(r, PipelineResponseTag.hints)) return false;
    this.hintShard = 0;
    this.hintNode = 0;
    this.hintTerm = 0;
    const outerEnd = r.enter();
    while (!r.atEnd) {
      const tag = r.tag();
      if (tag === LeaderHintTag.shard) this.hintShard = r.uint32();
      else if (tag === LeaderHintTag.node) this.hintNode = r.uint32();
      else if (tag === LeaderHintTag.term) this.hintTerm = r.uint64();
      else r.skipUnknown(tag, LeaderHintTag.fieldMax);
    }
    r.leave(outerEnd);
    return true;
  }

  private readSession(r: WireReader): void {
    if (!this.hasSession) Object.assign(this.session, NO_SESSION);
    readMessage(r, PipelineResponseTag.session, SESSION_MESSAGE, this.session);
    this.hasSession = true;
  }

  private readResultField(r: WireReader, tag: number): void {
    switch (tag) {
      case OperationResultTag.id:
        this.id = r.uint32();
        return;
      case OperationResultTag.error:
        this.readError(r);
        return;
      case OperationResultTag.found:
        this.found = r.bool();
        return;
      case OperationResultTag.applied:
        this.applied = r.bool();
        return;
      case OperationResultTag.value:
      case OperationResultTag.transaction:
      case OperationResultTag.page: {
        const count = r.byteCount();
        this.valueStart = r.position;
        this.valueEnd = r.position += count;
        return;
      }
      case OperationResultTag.version:
        this.version = r.uint64();
        return;
      case OperationResultTag.number:
        this.number = r.sint64();
        return;
      case OperationResultTag.ttlMs:
        this.ttlMs = r.uint64();
        return;
      default:
        r.skipUnknown(tag, OperationResultTag.fieldMax);
    }
  }

  private readError(r: WireReader): void {
    if (this.errorReason === 0) Object.assign(this.error, NO_ERROR);
    readMessage(r, OperationResultTag.error, ERROR_MESSAGE, this.error);
    this.errorReason = this.error.reason === 0 ? ERROR_REASONS.INTERNAL.number : this.error.reason;
  }
}

/** Moves to the value of the next outer field of this kind. */
function find(r: WireReader, wanted: number): boolean {
  while (!r.atEnd) {
    const tag = r.tag();
    if (tag === wanted) return true;
    r.skip(tag);
  }
  return false;
}
