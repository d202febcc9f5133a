/**
 * Reads a batch of operations without copying: a `PipelineRequest`, or a `BatchWriteRequest`, which has the same
 * layout. The fields of the reader are those of the present operation, so nothing is allocated for each.
 *
 * `reset` goes over the outer fields once. So the header is known before the first operation, wherever it is in the
 * message, and a truncated message is refused as a whole. A malformed operation is found by the call of `next` that
 * reaches it.
 */
import { EMPTY_BYTES } from '../../base/index.js';
import { readExpiry, type ExpirySlots } from './expiry.js';
import {
  CAD_EXPECTED,
  CAS_EXPECTED,
  CAS_EXPIRY,
  CAS_KEEP_TTL,
  CAS_VALUE,
  GET_TTL_ONLY,
  GET_WITH_META,
  INCREMENT_DELTA,
  OPERATION_FIELD_MAX,
  OPERATION_ID,
  OPERATION_KEY,
  OPERATION_LOWEST_UNANSWERED,
  OPERATION_SEQUENCE,
  REQUEST_FIELD_MAX,
  REQUEST_HEADER_TAG,
  REQUEST_OPERATION,
  SET_CONDITION,
  SET_EXPIRY,
  SET_KEEP_TTL,
  SET_VALUE,
  TOUCH_EXPIRY,
} from './fields.js';
import { REQUEST_HEADER, type RequestHeader } from './messages.js';
import { CacheExpiryKind, isShardKind, OperationKind } from './numbers.js';
import { WireReader, WireType } from '../../base/protobuf/index.js';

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
  /** The value; of a transaction, a scan or a clear, the message of its kind (shard-messages.ts). */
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

  private readonly r = new WireReader();

  /** Begins a message, which must not change while it is read. Throws `MalformedMessage`. */
  reset(message: Uint8Array): this {
    const r = this.r.reset(message);
    this.bytes = message;
    this.count = 0;
    REQUEST_HEADER.clear(this.header);
    while (!r.atEnd) {
      const tag = r.tag();
      if (tag === REQUEST_OPERATION) {
        this.count++;
        r.skip(tag);
      } else if (tag === REQUEST_HEADER_TAG) {
        const outerEnd = r.enter();
        REQUEST_HEADER.readInto(this.header, r);
        r.leave(outerEnd);
      } else r.skipUnknown(tag, REQUEST_FIELD_MAX);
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
      if (tag === REQUEST_OPERATION) {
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
    this.clearKind(OperationKind.none);
    const outerEnd = r.enter();
    while (!r.atEnd) {
      const tag = r.tag();
      if (tag === OPERATION_ID) this.id = r.uint32();
      else if (tag === OPERATION_KEY) {
        const count = r.byteCount();
        this.keyStart = r.position;
        this.keyEnd = r.position += count;
      } else if (tag === OPERATION_SEQUENCE) this.sequence = r.uint64();
      else if (tag === OPERATION_LOWEST_UNANSWERED) this.lowestUnanswered = r.uint64();
      else {
        const field = tag >>> 3;
        const isKind = (field >= OperationKind.get && field <= OperationKind.persist) || isShardKind(field);
        if (!isKind || (tag & 7) !== WireType.bytes) r.skipUnknown(tag, OPERATION_FIELD_MAX);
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
      if (!this.readKindField(r, kind, tag)) r.skipUnknown(tag, FIELD_MAX[kind]);
    }
    r.leave(outerEnd);
  }

  /** Returns false when this kind has no field with that tag. */
  private readKindField(r: WireReader, kind: OperationKind, tag: number): boolean {
    switch (kind) {
      case OperationKind.get:
        if (tag === GET_WITH_META) this.withMeta = r.bool();
        else if (tag === GET_TTL_ONLY) this.ttlOnly = r.bool();
        else return false;
        return true;
      case OperationKind.set:
        if (tag === SET_VALUE) this.readValue(r);
        else if (tag === SET_EXPIRY) readExpiry(r, this);
        else if (tag === SET_CONDITION) this.condition = r.uint32();
        else if (tag === SET_KEEP_TTL) this.keepTtl = r.bool();
        else return false;
        return true;
      case OperationKind.compareAndSet:
        if (tag === CAS_EXPECTED) this.expectedVersion = r.uint64();
        else if (tag === CAS_VALUE) this.readValue(r);
        else if (tag === CAS_EXPIRY) readExpiry(r, this);
        else if (tag === CAS_KEEP_TTL) this.keepTtl = r.bool();
        else return false;
        return true;
      case OperationKind.compareAndDelete:
        if (tag !== CAD_EXPECTED) return false;
        this.expectedVersion = r.uint64();
        return true;
      case OperationKind.increment:
        if (tag !== INCREMENT_DELTA) return false;
        this.delta = r.sint64();
        return true;
      case OperationKind.touch:
        if (tag !== TOUCH_EXPIRY) return false;
        readExpiry(r, this);
        return true;
      case OperationKind.none:
      case OperationKind.delete:
      case OperationKind.persist:
      case OperationKind.transaction:
      case OperationKind.scan:
      case OperationKind.clear:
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
const FIELD_MAX: Readonly<Record<OperationKind, number>> = {
  [OperationKind.none]: 0,
  [OperationKind.get]: 2,
  [OperationKind.set]: 4,
  [OperationKind.delete]: 0,
  [OperationKind.compareAndSet]: 4,
  [OperationKind.compareAndDelete]: 1,
  [OperationKind.increment]: 1,
  [OperationKind.touch]: 1,
  [OperationKind.persist]: 0,
  [OperationKind.transaction]: 0,
  [OperationKind.scan]: 0,
  [OperationKind.clear]: 0,
};
