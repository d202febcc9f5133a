/**
 * A hand-written writer and reader for a batch of operations. They handle `PipelineRequest`, `BatchWriteRequest` and
 * the operations in a `TransactionOperation`, which all have the same layout. Unlike generated code, they don't
 * allocate per operation.
 */
import {
  assert,
  EMPTY_BYTES,
  piecedLength,
  piecesOf,
  putPieced,
  type BufferPool,
  type Pieced,
} from '../base/index.js';
import {
  bytesFieldBytes,
  flagFieldBytes,
  integerFieldBytes,
  putBytesField,
  putFlagField,
  putIntegerField,
  putOptionalSint64Field,
  putUint32Field,
  putVarint,
  readMessage,
  optionalSint64FieldBytes,
  varintBytes,
  WireReader,
  WireType,
  WireWriter,
  writeMessage,
} from '../base/protobuf/index.js';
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

/** The size of the tag for field numbers of 16 and above. */
const LONG_TAG_BYTES = 2;
/** A shorter value is cheaper to copy than to keep as a piece. */
const PIECE_BYTES_MIN = 1024;

/** A node reads at most this many of a get's `further_keys`. */
export const FURTHER_KEYS_MAX = 127;
const NO_KEYS: readonly Uint8Array[] = [];

/** How a set or a compare-and-set treats its value. `compressed` means that the value is in that form already. */
export type ValueMode = 'usual' | 'staysPlain' | 'compressed';

/** For `piecesOf`, because a new writer's buffer would cost more than a small transaction. */
const idleWriters: PipelineRequestWriter[] = [];

/**
 * Writes a batch of operations. Keys and values are copied immediately. Lengths are computed up front, so bytes never
 * have to be moved.
 */
export class PipelineRequestWriter {
  private readonly w: WireWriter;
  private operations = 0;
  /** The position at which the current operation must end. */
  private operationEnd = 0;
  private sequence = 0;
  private lowestPending = 0;
  private shard = 0;
  private isResolve = false;
  private isIndependent = false;
  /** During `piecesOf`: the values that are left out of the message, and where they belong. */
  private gaps: { readonly at: number; readonly value: Pieced }[] | null = null;

  /** Returns the message with the operations that `write` adds, in pieces. Large values are pieces, and aren't copied. */
  static piecesOf(write: (writer: PipelineRequestWriter) => void): Uint8Array[] {
    const writer = idleWriters.pop() ?? new PipelineRequestWriter();
    writer.gaps = [];
    writer.begin({});
    write(writer);
    const { gaps } = writer;
    const rest = writer.w.detach(true);
    writer.gaps = null;
    idleWriters.push(writer);
    if (gaps.length === 0) return [rest];
    const pieces = gaps.flatMap(({ at, value }, i) => [
      rest.subarray(gaps[i - 1]?.at ?? 0, at),
      ...piecesOf(value),
    ]);
    return [...pieces, rest.subarray(gaps.at(-1)?.at ?? 0)];
  }

  /** With a `pool`, the caller gives each message back to it. */
  constructor(pool: BufferPool | null = null) {
    this.w = new WireWriter(undefined, pool);
  }

  /** The number of operations since `begin`. */
  get count(): number {
    return this.operations;
  }

  /** The size of the message so far. */
  get byteLength(): number {
    return this.w.length;
  }

  /** Resets the writer and writes the header. Missing header fields are zero. */
  begin(header: Readonly<Partial<RequestHeader>>): void {
    const w = this.w;
    w.discard();
    this.operations = 0;
    this.sequence = 0;
    this.lowestPending = 0;
    this.inShard(0, false);
    writeMessage(w, PipelineRequestTag.header >>> 3, REQUEST_HEADER, header, false);
  }

  /** Makes the next operation part of the header's session, with this sequence number. */
  inSession(sequence: number, lowestPending: number): void {
    this.sequence = sequence;
    this.lowestPending = lowestPending;
  }

  /**
   * Sets the next operation's shard, or 0 for none. With `isResolve`, the operation isn't executed. It only asks for
   * the outcome of an earlier attempt. With `isIndependent`, a read isn't ordered with the stream's writes.
   */
  inShard(shard: number, isResolve: boolean, isIndependent = false): void {
    this.isIndependent = isIndependent;
    this.shard = shard;
    this.isResolve = isResolve;
  }

  get(
    id: number,
    key: Uint8Array,
    withMeta: boolean,
    ttlOnly = false,
    envelopeOnly = false,
    isUncounted = false,
    acceptsCompressed = false,
    furtherKeys = NO_KEYS,
  ): void {
    let bytes =
      flagFieldBytes(withMeta) +
      flagFieldBytes(ttlOnly) +
      flagFieldBytes(envelopeOnly) +
      flagFieldBytes(isUncounted) +
      flagFieldBytes(acceptsCompressed);
    for (const { length } of furtherKeys) bytes += 1 + varintBytes(length) + length;
    let at = this.open(id, key, OperationKind.get, bytes);
    at = putFlagField(this.w.buffer, at, GetOperationTag.withMeta, withMeta);
    at = putFlagField(this.w.buffer, at, GetOperationTag.ttlOnly, ttlOnly);
    at = putFlagField(this.w.buffer, at, GetOperationTag.envelopeOnly, envelopeOnly);
    at = putFlagField(this.w.buffer, at, GetOperationTag.uncounted, isUncounted);
    at = putFlagField(this.w.buffer, at, GetOperationTag.acceptsCompressed, acceptsCompressed);
    // Unlike a single field, an element of a list is written even if it is empty.
    for (const further of furtherKeys) {
      const target = this.w.buffer;
      at = putVarint(target, putVarint(target, at, GetOperationTag.furtherKeys), further.length);
      at = putPieced(target, at, further);
    }
    this.close(at);
  }

  /** `condition` is a `CacheSetCondition`. `expiryMs` is ignored if `expiryKind` is `none`. */
  set(
    id: number,
    key: Uint8Array,
    value: Pieced,
    expiryKind: CacheExpiryKind,
    expiryMs: number,
    condition: number,
    keepTtl: boolean,
    mode: ValueMode = 'usual',
  ): void {
    let at = this.open(
      id,
      key,
      mode === 'compressed' ? OperationTag.compressedSet >>> 3 : OperationKind.set,
      bytesFieldBytes(piecedLength(value)) +
        expiryFieldBytes(expiryKind, expiryMs) +
        integerFieldBytes(condition) +
        flagFieldBytes(keepTtl) +
        flagFieldBytes(mode === 'staysPlain'),
      this.gapFor(value),
    );
    const target = this.w.buffer;
    at = this.putValue(at, SetOperationTag.value, value);
    at = putExpiryField(target, at, SetOperationTag.expiry, expiryKind, expiryMs);
    at = putUint32Field(target, at, SetOperationTag.condition, condition);
    at = putFlagField(target, at, SetOperationTag.keepTtl, keepTtl);
    this.close(putFlagField(target, at, SetOperationTag.staysPlain, mode === 'staysPlain'));
  }

  delete(id: number, key: Uint8Array): void {
    this.close(this.open(id, key, OperationKind.delete, 0));
  }

  /** An `expectedVersion` of 0 means that the key must not exist. */
  compareAndSet(
    id: number,
    key: Uint8Array,
    expectedVersion: number,
    value: Pieced,
    expiryKind: CacheExpiryKind,
    expiryMs: number,
    keepTtl: boolean,
    mode: ValueMode = 'usual',
  ): void {
    let at = this.open(
      id,
      key,
      mode === 'compressed' ? OperationTag.compressedCompareAndSet >>> 3 : OperationKind.compareAndSet,
      integerFieldBytes(expectedVersion) +
        bytesFieldBytes(piecedLength(value)) +
        expiryFieldBytes(expiryKind, expiryMs) +
        flagFieldBytes(keepTtl) +
        flagFieldBytes(mode === 'staysPlain'),
      this.gapFor(value),
    );
    const target = this.w.buffer;
    at = putIntegerField(target, at, CompareAndSetOperationTag.expectedVersion, expectedVersion);
    at = this.putValue(at, CompareAndSetOperationTag.value, value);
    at = putExpiryField(target, at, CompareAndSetOperationTag.expiry, expiryKind, expiryMs);
    at = putFlagField(target, at, CompareAndSetOperationTag.keepTtl, keepTtl);
    this.close(putFlagField(target, at, CompareAndSetOperationTag.staysPlain, mode === 'staysPlain'));
  }

  compareAndDelete(id: number, key: Uint8Array, expectedVersion: number): void {
    const at = this.open(id, key, OperationKind.compareAndDelete, integerFieldBytes(expectedVersion));
    this.close(
      putIntegerField(this.w.buffer, at, CompareAndDeleteOperationTag.expectedVersion, expectedVersion),
    );
  }

  /** `delta` is a safe integer, or a bigint in the signed 64-bit range. */
  increment(id: number, key: Uint8Array, delta: number | bigint): void {
    const at = this.open(id, key, OperationKind.increment, optionalSint64FieldBytes(delta));
    this.close(putOptionalSint64Field(this.w.buffer, at, IncrementOperationTag.delta, delta));
  }

  touch(id: number, key: Uint8Array, expiryKind: CacheExpiryKind, expiryMs: number): void {
    const at = this.open(id, key, OperationKind.touch, expiryFieldBytes(expiryKind, expiryMs));
    this.close(putExpiryField(this.w.buffer, at, TouchOperationTag.expiry, expiryKind, expiryMs));
  }

  persist(id: number, key: Uint8Array): void {
    this.close(this.open(id, key, OperationKind.persist, 0));
  }

  /** Adds a transaction, scan, clear or call for the shard that owns `key`. `body` is its encoded message. */
  ofShard(id: number, key: Uint8Array, kind: OperationKind, body: Pieced): void {
    const at = this.open(id, key, kind, piecedLength(body));
    this.close(putPieced(this.w.buffer, at, body));
  }

  /** Returns the encoded message, which the caller then owns. Call `begin` before using the writer again. */
  finish(): Uint8Array {
    this.operations = 0;
    return this.w.detach();
  }

  /** How many of the value's bytes are left out of the message. */
  private gapFor(value: Pieced): number {
    const length = this.gaps === null ? 0 : piecedLength(value);
    return length >= PIECE_BYTES_MIN ? length : 0;
  }

  private putValue(at: number, tag: number, value: Pieced): number {
    const target = this.w.buffer;
    const length = piecedLength(value);
    if (length === 0) return at;
    at = putVarint(target, putVarint(target, at, tag), length);
    if (this.gapFor(value) === 0) return putPieced(target, at, value);
    this.gaps?.push({ at, value });
    return at;
  }

  /**
   * Reserves space for an operation whose oneof message has `kindBytes` bytes, and writes the fields before that
   * message. Returns the position at which the caller must write the message. The caller then calls `close` with the
   * message's end position. If an assertion fails in between, the operation isn't added.
   */
  private open(id: number, key: Uint8Array, kindField: number, kindBytes: number, gapBytes = 0): number {
    const w = this.w;
    const kindTag = kindField * 8 + WireType.bytes;
    const bytes =
      integerFieldBytes(id) +
      bytesFieldBytes(key.length) +
      varintBytes(kindTag) +
      varintBytes(kindBytes) +
      kindBytes +
      integerFieldBytes(this.sequence) +
      integerFieldBytes(this.lowestPending) +
      (this.shard === 0 ? 0 : LONG_TAG_BYTES + varintBytes(this.shard)) +
      (this.isResolve ? LONG_TAG_BYTES + 1 : 0) +
      (this.isIndependent ? LONG_TAG_BYTES + 1 : 0);
    w.reserve(1 + varintBytes(bytes) + bytes - gapBytes);
    const target = w.buffer;
    let at = w.length;
    target[at++] = PipelineRequestTag.operations;
    at = putVarint(target, at, bytes);
    this.operationEnd = at + bytes - gapBytes;
    at = putUint32Field(target, at, OperationTag.id, id);
    at = putBytesField(target, at, OperationTag.key, key, 0, key.length);
    return putVarint(target, putVarint(target, at, kindTag), kindBytes);
  }

  private close(kindEnd: number): void {
    let at = putIntegerField(this.w.buffer, kindEnd, OperationTag.sequence, this.sequence);
    at = putIntegerField(this.w.buffer, at, OperationTag.lowestPending, this.lowestPending);
    if (this.shard !== 0)
      at = putVarint(this.w.buffer, putVarint(this.w.buffer, at, OperationTag.shard), this.shard);
    if (this.isResolve) at = putVarint(this.w.buffer, putVarint(this.w.buffer, at, OperationTag.resolve), 1);
    if (this.isIndependent)
      at = putVarint(this.w.buffer, putVarint(this.w.buffer, at, OperationTag.independent), 1);
    this.inShard(0, false);
    this.sequence = 0;
    this.lowestPending = 0;
    if (at !== this.operationEnd) assert(false, `operation ends at ${at}, not ${this.operationEnd}`);
    this.w.length = at;
    this.operations++;
  }
}

/**
 * A zero-copy reader. Its fields describe the current operation.
 *
 * `reset` scans the top-level fields once. The header is therefore known before the first operation, wherever it
 * appears in the message, and a truncated message is rejected as a whole. A malformed operation is only detected when
 * `next` reaches it.
 */
export class PipelineRequestReader implements ExpirySlots {
  /** The message's header. The next `reset` reuses this object. */
  readonly header: RequestHeader = REQUEST_HEADER.create();
  /** The message. The offsets below refer to it. */
  bytes: Uint8Array = EMPTY_BYTES;
  /** The number of operations in the message. */
  count = 0;

  // The current operation. Fields that don't apply to its kind are zero.
  id = 0;
  kind: OperationKind = OperationKind.none;
  keyStart = 0;
  keyEnd = 0;
  /** The value or, for a transaction, scan, clear or call, its encoded message. */
  valueStart = 0;
  valueEnd = 0;
  withMeta = false;
  ttlOnly = false;
  envelopeOnly = false;
  isUncounted = false;
  acceptsCompressed = false;
  /** The number of a get's further keys, up to `FURTHER_KEYS_MAX`, and the start and end of each. */
  furtherCount = 0;
  readonly furtherBounds: number[] = [];
  /** Whether the value of a set or a compare-and-set is in the compressed form. */
  isCompressed = false;
  staysPlain = false;
  /** A `CacheSetCondition`, or an unknown number from a newer client. */
  condition = 0;
  keepTtl = false;
  expiryKind: CacheExpiryKind = CacheExpiryKind.none;
  expiryMs = 0;
  expectedVersion = 0;
  /** A number if it is a safe integer, otherwise a bigint. */
  delta: number | bigint = 0;
  sequence = 0;
  lowestPending = 0;
  shard = 0;
  isResolve = false;
  isIndependent = false;

  private readonly r = new WireReader();

  /** Starts reading a message, which must not be modified in the meantime. Throws `MalformedMessage`. */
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
   * Advances to the next operation, or returns false at the end. Throws `MalformedMessage`, after which the rest of the
   * message can't be read.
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
    this.lowestPending = 0;
    this.shard = 0;
    this.isResolve = false;
    this.isIndependent = false;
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
      else if (tag === OperationTag.lowestPending) this.lowestPending = r.uint64();
      else if (tag === OperationTag.shard) this.shard = r.uint32();
      else if (tag === OperationTag.resolve) this.isResolve = r.bool();
      else if (tag === OperationTag.independent) this.isIndependent = r.bool();
      else if (tag === OperationTag.compressedSet) this.readKind(r, OperationKind.set, true);
      else if (tag === OperationTag.compressedCompareAndSet)
        this.readKind(r, OperationKind.compareAndSet, true);
      else {
        const field = tag >>> 3;
        const isKind = (field >= OperationKind.get && field <= OperationKind.persist) || isShardKind(field);
        if (!isKind || (tag & 7) !== WireType.bytes) r.skipUnknown(tag, OperationTag.fieldMax);
        else this.readKind(r, field as OperationKind);
      }
    }
    r.leave(outerEnd);
  }

  /**
   * Reads the operation's oneof. If it is set more than once, the last kind wins. If the same single-key kind occurs
   * twice, its fields are merged.
   */
  private readKind(r: WireReader, kind: OperationKind, isCompressed = false): void {
    if (kind !== this.kind || isCompressed !== this.isCompressed) this.clearKind(kind);
    this.isCompressed = isCompressed;
    if (isShardKind(kind)) return this.readValue(r);
    const outerEnd = r.enter();
    while (!r.atEnd) {
      const tag = r.tag();
      if (!this.readKindField(r, kind, tag)) r.skipUnknown(tag, FIELD_MAX[kind] ?? 0);
    }
    r.leave(outerEnd);
  }

  /** Returns false if this kind has no field with that tag. */
  private readKindField(r: WireReader, kind: OperationKind, tag: number): boolean {
    switch (kind) {
      case OperationKind.get:
        if (tag === GetOperationTag.withMeta) this.withMeta = r.bool();
        else if (tag === GetOperationTag.ttlOnly) this.ttlOnly = r.bool();
        else if (tag === GetOperationTag.envelopeOnly) this.envelopeOnly = r.bool();
        else if (tag === GetOperationTag.uncounted) this.isUncounted = r.bool();
        else if (tag === GetOperationTag.acceptsCompressed) this.acceptsCompressed = r.bool();
        else if (tag === GetOperationTag.furtherKeys) this.readFurtherKey(r);
        else return false;
        return true;
      case OperationKind.set:
        if (tag === SetOperationTag.value) this.readValue(r);
        else if (tag === SetOperationTag.expiry) readExpiry(r, this);
        else if (tag === SetOperationTag.condition) this.condition = r.uint32();
        else if (tag === SetOperationTag.keepTtl) this.keepTtl = r.bool();
        else if (tag === SetOperationTag.staysPlain) this.staysPlain = r.bool();
        else return false;
        return true;
      case OperationKind.compareAndSet:
        if (tag === CompareAndSetOperationTag.expectedVersion) this.expectedVersion = r.uint64();
        else if (tag === CompareAndSetOperationTag.value) this.readValue(r);
        else if (tag === CompareAndSetOperationTag.expiry) readExpiry(r, this);
        else if (tag === CompareAndSetOperationTag.keepTtl) this.keepTtl = r.bool();
        else if (tag === CompareAndSetOperationTag.staysPlain) this.staysPlain = r.bool();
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

  private readFurtherKey(r: WireReader): void {
    const count = r.byteCount();
    r.position += count;
    if (this.furtherCount === FURTHER_KEYS_MAX) return;
    this.furtherBounds[2 * this.furtherCount] = r.position - count;
    this.furtherBounds[2 * this.furtherCount++ + 1] = r.position;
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
    this.envelopeOnly = false;
    this.isUncounted = false;
    this.furtherCount = 0;
    this.acceptsCompressed = this.isCompressed = this.staysPlain = false;
    this.condition = 0;
    this.keepTtl = false;
    this.expiryKind = CacheExpiryKind.none;
    this.expiryMs = 0;
    this.expectedVersion = 0;
    this.delta = kind === OperationKind.increment ? DEFAULT_DELTA : 0;
  }
}

/** What an increment adds if its `delta` is unset. */
export const DEFAULT_DELTA = 1;

/** The highest field number in each kind's message. A known field number with the wrong wire type is rejected. */
const FIELD_MAX: Readonly<Partial<Record<OperationKind, number>>> = {
  [OperationKind.get]: GetOperationTag.fieldMax,
  [OperationKind.set]: SetOperationTag.fieldMax,
  [OperationKind.compareAndSet]: CompareAndSetOperationTag.fieldMax,
  [OperationKind.compareAndDelete]: CompareAndDeleteOperationTag.fieldMax,
  [OperationKind.increment]: IncrementOperationTag.fieldMax,
  [OperationKind.touch]: TouchOperationTag.fieldMax,
};
