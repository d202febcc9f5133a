/**
 * The hand-written writer and reader of a batch of operations: a `PipelineRequest`, or a `BatchWriteRequest` or the operations of a
 * `TransactionOperation`, which have the same layout. Unlike generated code, they allocate nothing per operation.
 */
import { assert, EMPTY_BYTES } from '../../base/index.js';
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
  WireType,
  WireWriter,
  writeMessage,
} from '../../base/protobuf/index.js';
import { CacheExpiryKind, expiryFieldBytes, putExpiryField, readExpiry, type ExpirySlots } from './expiry.js';
import {
  CompareAndDeleteOperationTag,
  CompareAndSetOperationTag,
  GetOperationTag,
  IncrementOperationTag,
  OperationTag,
  PipelineRequestTag,
  SetOperationTag,
  TouchOperationTag,
  OperationKind,
  REQUEST_HEADER,
  type RequestHeader,
} from './generated/cache.js';
import { isShardKind, NO_HEADER } from './messages.js';

/** The tag of a field with a number from 16 on. */
const LONG_TAG_BYTES = 2;

/**
 * Copies keys and values immediately. Lengths are computed before anything is written, so that no bytes have to be moved.
 */
export class PipelineRequestWriter {
  private readonly w = new WireWriter();
  private operations = 0;
  /** The position at which the present operation must end. */
  private operationEnd = 0;
  private sequence = 0;
  private lowestUnanswered = 0;
  private shard = 0;
  private isResolve = false;

  /** Number of operations since `begin`. */
  get count(): number {
    return this.operations;
  }

  /** Bytes of the message so far. */
  get byteLength(): number {
    return this.w.length;
  }

  /** Empties the writer and writes the header, whose missing fields are zero. */
  begin(header: Readonly<Partial<RequestHeader>>): void {
    const w = this.w;
    w.reset();
    this.operations = 0;
    this.sequence = 0;
    this.lowestUnanswered = 0;
    this.inShard(0, false);
    writeMessage(w, PipelineRequestTag.header >>> 3, REQUEST_HEADER, header, false);
  }

  /** Puts the next operation into the header's session, with this sequence. */
  inSession(sequence: number, lowestUnanswered: number): void {
    this.sequence = sequence;
    this.lowestUnanswered = lowestUnanswered;
  }

  /** Names the shard of the next operation; 0: none. `isResolve`: it only asks for the outcome of an earlier attempt. */
  inShard(shard: number, isResolve: boolean): void {
    this.shard = shard;
    this.isResolve = isResolve;
  }

  get(id: number, key: Uint8Array, withMeta: boolean, ttlOnly = false): void {
    let at = this.open(id, key, OperationKind.get, flagFieldBytes(withMeta) + flagFieldBytes(ttlOnly));
    at = putFlagField(this.w.buffer, at, GetOperationTag.withMeta, withMeta);
    this.close(putFlagField(this.w.buffer, at, GetOperationTag.ttlOnly, ttlOnly));
  }

  /** `condition` is a `CacheSetCondition`; `expiryMs` counts only with a kind. */
  set(
    id: number,
    key: Uint8Array,
    value: Uint8Array,
    expiryKind: CacheExpiryKind,
    expiryMs: number,
    condition: number,
    keepTtl: boolean,
  ): void {
    let at = this.open(
      id,
      key,
      OperationKind.set,
      bytesFieldBytes(value.length) +
        expiryFieldBytes(expiryKind, expiryMs) +
        integerFieldBytes(condition) +
        flagFieldBytes(keepTtl),
    );
    const target = this.w.buffer;
    at = putBytesField(target, at, SetOperationTag.value, value, 0, value.length);
    at = putExpiryField(target, at, SetOperationTag.expiry, expiryKind, expiryMs);
    at = putUint32Field(target, at, SetOperationTag.condition, condition);
    this.close(putFlagField(target, at, SetOperationTag.keepTtl, keepTtl));
  }

  delete(id: number, key: Uint8Array): void {
    this.close(this.open(id, key, OperationKind.delete, 0));
  }

  /** `expectedVersion` 0: the key must be absent. */
  compareAndSet(
    id: number,
    key: Uint8Array,
    expectedVersion: number,
    value: Uint8Array,
    expiryKind: CacheExpiryKind,
    expiryMs: number,
    keepTtl: boolean,
  ): void {
    let at = this.open(
      id,
      key,
      OperationKind.compareAndSet,
      integerFieldBytes(expectedVersion) +
        bytesFieldBytes(value.length) +
        expiryFieldBytes(expiryKind, expiryMs) +
        flagFieldBytes(keepTtl),
    );
    const target = this.w.buffer;
    at = putIntegerField(target, at, CompareAndSetOperationTag.expectedVersion, expectedVersion);
    at = putBytesField(target, at, CompareAndSetOperationTag.value, value, 0, value.length);
    at = putExpiryField(target, at, CompareAndSetOperationTag.expiry, expiryKind, expiryMs);
    this.close(putFlagField(target, at, CompareAndSetOperationTag.keepTtl, keepTtl));
  }

  compareAndDelete(id: number, key: Uint8Array, expectedVersion: number): void {
    const at = this.open(id, key, OperationKind.compareAndDelete, integerFieldBytes(expectedVersion));
    this.close(
      putIntegerField(this.w.buffer, at, CompareAndDeleteOperationTag.expectedVersion, expectedVersion),
    );
  }

  /** `delta` is a safe integer, or any signed 64-bit one as bigint. */
  increment(id: number, key: Uint8Array, delta: number | bigint): void {
    const at = this.open(id, key, OperationKind.increment, sint64FieldBytes(delta));
    this.close(putSint64Field(this.w.buffer, at, IncrementOperationTag.delta, delta));
  }

  touch(id: number, key: Uint8Array, expiryKind: CacheExpiryKind, expiryMs: number): void {
    const at = this.open(id, key, OperationKind.touch, expiryFieldBytes(expiryKind, expiryMs));
    this.close(putExpiryField(this.w.buffer, at, TouchOperationTag.expiry, expiryKind, expiryMs));
  }

  persist(id: number, key: Uint8Array): void {
    this.close(this.open(id, key, OperationKind.persist, 0));
  }

  /** A transaction, a scan, a clear or a call in the shard of `key`. `body` is the encoded message of that kind. */
  ofShard(id: number, key: Uint8Array, kind: OperationKind, body: Uint8Array): void {
    const at = this.open(id, key, kind, body.length);
    this.w.buffer.set(body, at);
    this.close(at + body.length);
  }

  /** Returns the message as bytes that the writer doesn't keep. Then the writer waits for the next `begin`. */
  finish(): Uint8Array {
    this.operations = 0;
    return this.w.handOver();
  }

  /**
   * Reserves space for an operation whose alternative has `kindBytes` bytes, and writes the fields before it. Returns
   * the position for the alternative; `close` gets the position after it. An operation that fails an assertion in
   * between leaves no trace.
   */
  private open(id: number, key: Uint8Array, kind: OperationKind, kindBytes: number): number {
    const w = this.w;
    const kindTag = kind * 8 + WireType.bytes;
    const bytes =
      integerFieldBytes(id) +
      bytesFieldBytes(key.length) +
      varintBytes(kindTag) +
      varintBytes(kindBytes) +
      kindBytes +
      integerFieldBytes(this.sequence) +
      integerFieldBytes(this.lowestUnanswered) +
      (this.shard === 0 ? 0 : LONG_TAG_BYTES + varintBytes(this.shard)) +
      (this.isResolve ? LONG_TAG_BYTES + 1 : 0);
    w.reserve(1 + varintBytes(bytes) + bytes);
    const target = w.buffer;
    let at = w.length;
    target[at++] = PipelineRequestTag.operations;
    at = putVarint(target, at, bytes);
    this.operationEnd = at + bytes;
    at = putUint32Field(target, at, OperationTag.id, id);
    at = putBytesField(target, at, OperationTag.key, key, 0, key.length);
    return putVarint(target, putVarint(target, at, kindTag), kindBytes);
  }

  private close(kindEnd: number): void {
    let at = putIntegerField(this.w.buffer, kindEnd, OperationTag.sequence, this.sequence);
    at = putIntegerField(this.w.buffer, at, OperationTag.lowestUnanswered, this.lowestUnanswered);
    if (this.shard !== 0)
      at = putVarint(this.w.buffer, putVarint(this.w.buffer, at, OperationTag.shard), this.shard);
    if (this.isResolve) at = putVarint(this.w.buffer, putVarint(this.w.buffer, at, OperationTag.resolve), 1);
    this.inShard(0, false);
    this.sequence = 0;
    this.lowestUnanswered = 0;
    if (at !== this.operationEnd) assert(false, `operation ends at ${at}, not ${this.operationEnd}`);
    this.w.length = at;
    this.operations++;
  }
}

/**
 * Reads without copying. The reader's fields describe the current operation.
 *
 * `reset` goes over the outer fields once. So the header is known before the first operation, wherever it is in the
 * message, and a truncated message is refused as a whole. A malformed operation is found by the call of `next` that
 * reaches it.
 */
export class PipelineRequestReader implements ExpirySlots {
  /** The header of this message. The object is reused by the next `reset`. */
  readonly header: RequestHeader = REQUEST_HEADER.create();
  /** The message. Offsets below refer to it. */
  bytes: Uint8Array = EMPTY_BYTES;
  /** Number of operations in the message. */
  count = 0;

  // The present operation. Fields that its kind doesn't have are zero.
  id = 0;
  kind: OperationKind = OperationKind.none;
  keyStart = 0;
  keyEnd = 0;
  /** The value; of a transaction, a scan, a clear or a call, the message of its kind. */
  valueStart = 0;
  valueEnd = 0;
  withMeta = false;
  ttlOnly = false;
  /** A `CacheSetCondition`, or a number of a later version. */
  condition = 0;
  keepTtl = false;
  expiryKind: CacheExpiryKind = CacheExpiryKind.none;
  expiryMs = 0;
  expectedVersion = 0;
  /** A number where that is exact, else a bigint. */
  delta: number | bigint = 0;
  sequence = 0;
  lowestUnanswered = 0;
  shard = 0;
  isResolve = false;

  private readonly r = new WireReader();

  /** Begins a message, which must not change while it is read. Throws `MalformedMessage`. */
  reset(message: Uint8Array): this {
    const r = this.r.reset(message);
    this.bytes = message;
    this.count = 0;
    Object.assign(this.header, NO_HEADER);
    while (!r.atEnd) {
      const tag = r.tag();
      if (tag === PipelineRequestTag.operations) {
        this.count++;
        r.skip(tag);
      } else if (tag === PipelineRequestTag.header) readMessage(r, tag, REQUEST_HEADER, this.header);
      else r.skipUnknown(tag, PipelineRequestTag.fieldMax);
    }
    r.reset(message);
    return this;
  }

  /**
   * Moves to the next operation; false at the end. Throws `MalformedMessage`, after which the message can't be read
   * further.
   */
  next(): boolean {
    const r = this.r;
    while (!r.atEnd) {
      const tag = r.tag();
      if (tag === PipelineRequestTag.operations) {
        this.readOperation(r);
        return true;
      }
      r.skip(tag);
    }
    return false;
  }

  private readOperation(r: WireReader): void {
    this.id = 0;
    this.keyStart = 0;
    this.keyEnd = 0;
    this.sequence = 0;
    this.lowestUnanswered = 0;
    this.shard = 0;
    this.isResolve = false;
    this.clearKind(OperationKind.none);
    const outerEnd = r.enter();
    while (!r.atEnd) {
      const tag = r.tag();
      if (tag === OperationTag.id) this.id = r.uint32();
      else if (tag === OperationTag.key) {
        const count = r.byteCount();
        this.keyStart = r.position;
        this.keyEnd = r.position += count;
      } else if (tag === OperationTag.sequence) this.sequence = r.uint64();
      else if (tag === OperationTag.lowestUnanswered) this.lowestUnanswered = r.uint64();
      else if (tag === OperationTag.shard) this.shard = r.uint32();
      else if (tag === OperationTag.resolve) this.isResolve = r.bool();
      else {
        const field = tag >>> 3;
        const isKind = (field >= OperationKind.get && field <= OperationKind.persist) || isShardKind(field);
        if (!isKind || (tag & 7) !== WireType.bytes) r.skipUnknown(tag, OperationTag.fieldMax);
        else this.readKind(r, field as OperationKind);
      }
    }
    r.leave(outerEnd);
  }

  /** The last of several alternatives counts. One of a single key that occurs twice is merged. */
  private readKind(r: WireReader, kind: OperationKind): void {
    if (kind !== this.kind) this.clearKind(kind);
    if (isShardKind(kind)) return this.readValue(r);
    const outerEnd = r.enter();
    while (!r.atEnd) {
      const tag = r.tag();
      if (!this.readKindField(r, kind, tag)) r.skipUnknown(tag, FIELD_MAX[kind] ?? 0);
    }
    r.leave(outerEnd);
  }

  /** Returns false when this kind has no field with that tag. */
  private readKindField(r: WireReader, kind: OperationKind, tag: number): boolean {
    switch (kind) {
      case OperationKind.get:
        if (tag === GetOperationTag.withMeta) this.withMeta = r.bool();
        else if (tag === GetOperationTag.ttlOnly) this.ttlOnly = r.bool();
        else return false;
        return true;
      case OperationKind.set:
        if (tag === SetOperationTag.value) this.readValue(r);
        else if (tag === SetOperationTag.expiry) readExpiry(r, this);
        else if (tag === SetOperationTag.condition) this.condition = r.uint32();
        else if (tag === SetOperationTag.keepTtl) this.keepTtl = r.bool();
        else return false;
        return true;
      case OperationKind.compareAndSet:
        if (tag === CompareAndSetOperationTag.expectedVersion) this.expectedVersion = r.uint64();
        else if (tag === CompareAndSetOperationTag.value) this.readValue(r);
        else if (tag === CompareAndSetOperationTag.expiry) readExpiry(r, this);
        else if (tag === CompareAndSetOperationTag.keepTtl) this.keepTtl = r.bool();
        else return false;
        return true;
      case OperationKind.compareAndDelete:
        if (tag !== CompareAndDeleteOperationTag.expectedVersion) return false;
        this.expectedVersion = r.uint64();
        return true;
      case OperationKind.increment:
        if (tag !== IncrementOperationTag.delta) return false;
        this.delta = r.sint64();
        return true;
      case OperationKind.touch:
        if (tag !== TouchOperationTag.expiry) return false;
        readExpiry(r, this);
        return true;
      case OperationKind.none:
      case OperationKind.delete:
      case OperationKind.persist:
      case OperationKind.transaction:
      case OperationKind.scan:
      case OperationKind.clear:
      case OperationKind.call:
        return false;
    }
  }

  private readValue(r: WireReader): void {
    const count = r.byteCount();
    this.valueStart = r.position;
    this.valueEnd = r.position += count;
  }

  private clearKind(kind: OperationKind): void {
    this.kind = kind;
    this.valueStart = 0;
    this.valueEnd = 0;
    this.withMeta = false;
    this.ttlOnly = false;
    this.condition = 0;
    this.keepTtl = false;
    this.expiryKind = CacheExpiryKind.none;
    this.expiryMs = 0;
    this.expectedVersion = 0;
    this.delta = 0;
  }
}

/** The highest field number of each kind's message. A field up to it with another wire type is refused. */
const FIELD_MAX: Readonly<Partial<Record<OperationKind, number>>> = {
  [OperationKind.get]: GetOperationTag.fieldMax,
  [OperationKind.set]: SetOperationTag.fieldMax,
  [OperationKind.compareAndSet]: CompareAndSetOperationTag.fieldMax,
  [OperationKind.compareAndDelete]: CompareAndDeleteOperationTag.fieldMax,
  [OperationKind.increment]: IncrementOperationTag.fieldMax,
  [OperationKind.touch]: TouchOperationTag.fieldMax,
};
