/**
 * A hand-written writer and reader for a batch of results. They handle `PipelineResponse` as well as
 * `BatchGetResponse`, `BatchWriteResponse` and `TransactionResult`, which have the same layout but no hints or map
 * version. They don't allocate for successful results.
 */
import { assert, EMPTY_BYTES, ERROR_REASONS, type BufferPool } from '../base/index.js';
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
} from '../base/protobuf/index.js';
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
import { NO_PARTS } from './reply.js';

const NO_SESSION = SESSION_MESSAGE.create();
const NO_ERROR = ERROR_MESSAGE.create();

/** Writes a batch of results. Values are copied immediately. */
export class PipelineResponseWriter {
  private readonly w: WireWriter;
  private readonly failure: Draft<ErrorMessage> = ERROR_MESSAGE.create();
  private results = 0;

  /** With a `pool`, the caller gives each message back to it, and calls `begin` to abandon one. */
  constructor(pool: BufferPool | null = null) {
    this.w = new WireWriter(undefined, pool);
  }

  /** The number of results since `begin`, including errors. */
  get count(): number {
    return this.results;
  }

  /** The size of the message so far. */
  get byteLength(): number {
    return this.w.length;
  }

  /** Resets the writer. */
  begin(): void {
    this.w.discard();
    this.results = 0;
  }

  /** Makes room for this many more bytes at once, because growing copies what has been written. */
  reserve(bytes: number): void {
    this.w.reserve(bytes);
  }

  /**
   * Adds a result and copies `value[valueStart, valueEnd)`. Pass null if there is no value. A `version` or `ttlMs` of
   * 0, and a `number` of null or 0, are encoded as missing fields.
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
    isCompressed = false,
    furtherKey = 0,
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
      integerFieldBytes(ttlMs) +
      flagFieldBytes(isCompressed) +
      (furtherKey === 0 ? 0 : varintBytes(OperationResultTag.furtherKey) + varintBytes(furtherKey));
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
    at = putFlagField(target, at, OperationResultTag.isCompressed, isCompressed);
    if (furtherKey !== 0)
      at = putVarint(target, putVarint(target, at, OperationResultTag.furtherKey), furtherKey);
    if (at !== end) assert(false, `result ends at ${at}, not ${end}`);
    w.length = at;
    this.results++;
  }

  /**
   * Adds the result of a transaction, scan or call. `body` is the encoded `TransactionResult`, `ScanPage` or `Reply`.
   * `part` and `more` are for a long reply (see `OperationResult` in cache.proto).
   */
  resultOfShard(
    id: number,
    kind: OperationKind,
    applied: boolean,
    body: Uint8Array,
    part = 0,
    more = false,
  ): void {
    const w = this.w;
    const partBytes = integerFieldBytes(part) + flagFieldBytes(more);
    const bytes = integerFieldBytes(id) + flagFieldBytes(applied) + bytesFieldBytes(body.length) + partBytes;
    w.reserve(1 + varintBytes(bytes) + bytes);
    const target = w.buffer;
    target[w.length] = PipelineResponseTag.results;
    let at = putVarint(target, w.length + 1, bytes);
    at = putUint32Field(target, at, OperationResultTag.id, id);
    at = putFlagField(target, at, OperationResultTag.applied, applied);
    const { page, reply, transaction } = OperationResultTag;
    const tag = kind === OperationKind.scan ? page : kind === OperationKind.call ? reply : transaction;
    at = putBytesField(target, at, tag, body, 0, body.length);
    at = putUint32Field(target, at, OperationResultTag.part, part);
    w.length = putFlagField(target, at, OperationResultTag.more, more);
    this.results++;
  }

  /**
   * `reason` is a number from ERROR_REASONS. Pass 0 for `leaderNode`, `mapVersion` or `retryAfterMs` if it is unknown.
   */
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

  /** Reports that an operation is waiting for a long request. */
  waiting(id: number): void {
    const w = this.w;
    const bytes = integerFieldBytes(id) + flagFieldBytes(true);
    w.reserve(2 + bytes);
    w.u8(PipelineResponseTag.results);
    w.u8(bytes);
    const at = putUint32Field(w.buffer, w.length, OperationResultTag.id, id);
    w.length = putFlagField(w.buffer, at, OperationResultTag.waiting, true);
    this.results++;
  }

  /** Adds a hint with a shard's leader node and term. */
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
   * Returns the encoded message, which the caller then owns. Pass 0 to omit `mapVersion`, and pass `session` if one was
   * granted. Call `begin` before using the writer again.
   */
  finish(mapVersion: number, session: SessionMessage | null = null): Uint8Array {
    const w = this.w;
    w.reserve(integerFieldBytes(mapVersion));
    w.length = putIntegerField(w.buffer, w.length, PipelineResponseTag.mapVersion, mapVersion);
    writeMessage(w, PipelineResponseTag.session >>> 3, SESSION_MESSAGE, session, true);
    this.results = 0;
    return w.detach();
  }

  /** Returns a message that only announces the size of the next message. Call it between `finish` and `begin`. */
  announce(nextBytes: number): Uint8Array {
    this.begin();
    const w = this.w;
    w.reserve(integerFieldBytes(nextBytes));
    w.length = putIntegerField(w.buffer, w.length, PipelineResponseTag.nextBytes, nextBytes);
    return w.detach();
  }
}

/**
 * A zero-copy reader. Its fields describe the current result or hint.
 *
 * `reset` scans the top-level fields once. The map version and the counts are therefore known before the first result,
 * hints can be read before or after the results, and a truncated message is rejected as a whole.
 */
export class PipelineResponseReader {
  /** The message, unless `showValue` was called for the current result. The offsets below refer to it. */
  bytes: Uint8Array = EMPTY_BYTES;
  private message: Uint8Array = EMPTY_BYTES;
  /** The version of the server's shard map, or 0 if it wasn't sent. */
  mapVersion = 0;
  /** The size of the next message if the server announced it, and otherwise 0. */
  nextBytes = 0;
  resultCount = 0;
  hintCount = 0;
  /** Whether the server granted a session. If so, it is in `session`, which is a reused object. */
  hasSession = false;
  readonly session: SessionMessage = SESSION_MESSAGE.create();

  // The current result. If it is an error, only the id and the error fields are meaningful.
  id = 0;
  /** A number from ERROR_REASONS, or 0 if there is no error. An error without a reason is read as INTERNAL. */
  errorReason = 0;
  /** The error, if `errorReason` isn't 0. This object is reused. */
  readonly error: ErrorMessage = ERROR_MESSAGE.create();
  found = false;
  applied = false;
  /** The value or, for a transaction, scan or call, the encoded `TransactionResult`, `ScanPage` or `Reply`. */
  valueStart = 0;
  valueEnd = 0;
  isCompressed = false;
  /** True if `bytes` is exactly the value, and nothing else uses its memory. */
  isOwned = false;
  version = 0;
  /** A number if it is a safe integer, otherwise a bigint. */
  number: number | bigint = 0;
  ttlMs = 0;
  /** For a long reply, the number of this part, and whether more results follow. */
  part = 0;
  more = false;
  /** For the last part of a long reply, the parts before it. The client sets this. */
  earlierParts = NO_PARTS;
  /** True if this only reports that the operation is waiting for a long request. */
  waiting = false;
  /** For the result of one of a get's further keys, that key's number, counted from 1. Otherwise 0. */
  furtherKey = 0;

  // The current hint.
  hintShard = 0;
  hintNode = 0;
  hintTerm = 0;

  private readonly r = new WireReader();
  private readonly hints = new WireReader();

  /** Starts reading a message, which must not be modified in the meantime. Throws `MalformedMessage`. */
  reset(message: Uint8Array): this {
    const r = this.r.reset(message);
    this.bytes = this.message = message;
    this.mapVersion = 0;
    this.nextBytes = 0;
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
      else if (tag === PipelineResponseTag.nextBytes) this.nextBytes = r.uint32();
      else r.skipUnknown(tag, PipelineResponseTag.fieldMax);
    }
    r.reset(message);
    this.hints.reset(message);
    return this;
  }

  /**
   * Advances to the next result, or returns false at the end. Throws `MalformedMessage`, after which the rest of the
   * message can't be read.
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
    this.ttlMs = this.part = this.furtherKey = 0;
    this.more = this.waiting = this.isCompressed = this.isOwned = false;
    this.bytes = this.message;
    this.earlierParts = NO_PARTS;
    const outerEnd = r.enter();
    while (!r.atEnd) this.readResultField(r, r.tag());
    r.leave(outerEnd);
    return true;
  }

  /** Replaces the current result's value. */
  showValue(value: Uint8Array, isOwned = false): void {
    this.isOwned = isOwned;
    this.bytes = value;
    this.valueStart = 0;
    this.valueEnd = value.length;
  }

  /**
   * Advances to the next hint, independently of the results, or returns false at the end. Throws `MalformedMessage`.
   */
  nextHint(): boolean {
    const r = this.hints;
    if (this.hintCount === 0 || !find(r, PipelineResponseTag.hints)) return false;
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
      case OperationResultTag.reply:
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
      case OperationResultTag.part:
        this.part = r.uint32();
        return;
      case OperationResultTag.more:
        this.more = r.bool();
        return;
      case OperationResultTag.waiting:
        this.waiting = r.bool();
        return;
      case OperationResultTag.isCompressed:
        this.isCompressed = r.bool();
        return;
      case OperationResultTag.furtherKey:
        this.furtherKey = r.uint32();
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

/** Advances to the value of the next top-level field with this tag. */
function find(r: WireReader, wanted: number): boolean {
  while (!r.atEnd) {
    const tag = r.tag();
    if (tag === wanted) return true;
    r.skip(tag);
  }
  return false;
}
