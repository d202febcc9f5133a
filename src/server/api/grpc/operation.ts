/**
 * Validates the public API's operations, and encodes them as state machine commands. Anything that depends on a key's
 * value is left to the state machine.
 */
import type { ByteWriter, ErrorReason } from '../../../foundation/base/index.js';
import {
  hasCompressedShape,
  isValidCompressed,
  plainLengthAt,
} from '../../../foundation/base/compression/index.js';
import {
  CacheExpiryKind,
  CacheSetCondition,
  Consistency,
  ENVELOPE_BYTES_MAX,
  OperationKind,
  Order,
  SENT_COMPRESSED_BYTES_MAX,
  type PipelineRequestReader,
  type RequestHeader,
} from '../../../foundation/cache-codec/index.js';
import { readFlags } from '../../../replication/group/index.js';
import {
  beginCall,
  HeaderFlag,
  KEY_BYTES_MAX,
  putNumber,
  putValue,
  putWord,
  SEQUENCE_MAX,
  type CallTarget,
} from '../../../shard/protocol/index.js';
import { commandNamed, EXPIRY_MS_MAX } from '../../../shard/kv/index.js';
import type { SessionGrants } from '../../gateway/port.js';
import { type ClusterDirectory } from '../../../foundation/topology/index.js';
import { mayStayCompressed, putExpandedValue, withCompressedValues } from './compressed-values.js';

/** One operation. Its key and value are positions in the caller's bytes. `PipelineRequestReader` implements this. */
export interface OperationFields {
  readonly kind: OperationKind;
  readonly keyStart: number;
  readonly keyEnd: number;
  readonly valueStart: number;
  readonly valueEnd: number;
  readonly withMeta: boolean;
  readonly ttlOnly: boolean;
  readonly envelopeOnly: boolean;
  readonly acceptsCompressed: boolean;
  readonly isCompressed: boolean;
  readonly staysPlain: boolean;
  readonly condition: number;
  readonly keepTtl: boolean;
  readonly expiryKind: CacheExpiryKind;
  readonly expiryMs: number;
  readonly expectedVersion: number;
  readonly delta: number | bigint;
}

/** The part of an operation that permission and quota checks need. */
export type KeyOperation = Pick<OperationFields, 'kind' | 'keyStart' | 'keyEnd' | 'valueStart' | 'valueEnd'> &
  Partial<Pick<OperationFields, 'isCompressed'>>;

/** The plain length of the operation's value in `bytes`. A compressed value must have passed `encodeOperation`. */
export function valueLengthOf(op: KeyOperation, bytes: Uint8Array): number {
  return op.isCompressed === true ? plainLengthAt(bytes, op.valueStart) : op.valueEnd - op.valueStart;
}

/** What a node knows about compression. Only a Pipeline's own operations may use it. */
export interface Compression {
  /** Whether all nodes can return a value as it is stored. */
  readsStored(): boolean;
  mayCompressKey(bytes: Uint8Array, start: number, end: number): boolean;
}

/** A `get` of the key. */
export function readOf(key: Uint8Array): KeyOperation {
  return { kind: OperationKind.get, keyStart: 0, keyEnd: key.length, valueStart: 0, valueEnd: 0 };
}

/** Why an operation is rejected. */
export interface Rejection {
  readonly reason: ErrorReason;
  readonly message: string;
}

export function invalid(message: string): Rejection {
  return { reason: 'INVALID_ARGUMENT', message };
}

export const STOPPING: Rejection = { reason: 'UNAVAILABLE', message: 'the node is shutting down' };

/** The default staleness bound of a `stale` read. */
const STALENESS_MS_DEFAULT = 10_000;

const GET = commandNamed('get');
const GET_WITH_META = commandNamed('get-with-meta');
const KEY_INFO = commandNamed('key-info');
const PTTL = commandNamed('pttl');
const SET = commandNamed('set');
const COMPARE_AND_SET = commandNamed('compare-and-set');
const COMPARE_AND_DELETE = commandNamed('compare-and-delete');
const DEL = commandNamed('del');
const INCRBY = commandNamed('incrby');
const PEXPIRE = commandNamed('pexpire');
const PEXPIREAT = commandNamed('pexpireat');
const PERSIST = commandNamed('persist');
/** SET's option for each `CacheSetCondition`. */
const CONDITIONS: Readonly<Record<number, string>> = {
  [CacheSetCondition.none]: '',
  [CacheSetCondition.ifAbsent]: 'nx',
  [CacheSetCondition.ifPresent]: 'xx',
};

const NO_KIND = invalid("the operation's kind is missing or not supported by this server");
const ONLY_ON_STREAM = invalid(
  'transaction, scan, clear and call are supported only in Pipeline, and cannot be nested in a transaction',
);
export const KEY_TOO_LARGE: Rejection = {
  reason: 'TOO_LARGE',
  message: `a key can be at most ${KEY_BYTES_MAX} bytes long`,
};
const VALUE_TOO_LARGE: Rejection = {
  reason: 'TOO_LARGE',
  message: 'the value is larger than limits.valueBytesMax allows',
};
const COMPRESSED_ELSEWHERE = invalid(
  'a compressed value is supported only in Pipeline, and not in a transaction',
);
const BAD_COMPRESSED = invalid(
  `the compressed value is malformed, or holds more than ${SENT_COMPRESSED_BYTES_MAX} bytes`,
);
const BAD_EXPIRY = invalid(`the expiry must be from 1 to ${EXPIRY_MS_MAX} ms`);
const TWO_EXPIRIES = invalid('keep_ttl cannot be combined with an expiry');
const NO_EXPIRY = invalid('touch needs an expiry; use persist to remove the TTL');
const BAD_CONDITION = invalid('unknown set condition');
const NO_GRANT = invalid('session and session_granted_ms must be given together');
const NOT_GRANTED = invalid('session_granted_ms is too large: copy it from the OpenSession response');
const NO_SEQUENCE = invalid('a write in a session needs a sequence, and lowest_pending must not exceed it');
export const BAD_SEQUENCE = invalid('a sequence must be below 2^48, and lowest_pending must not exceed it');
const BAD_ORDER = invalid('unknown order');
const SEQUENCE_IN_HEADER = invalid(
  'in a batch or a Pipeline, set the sequence in each operation instead of the header',
);
const BAD_CONSISTENCY = invalid('unknown consistency level');

/**
 * Validates a request header. Returns why its operations are rejected, or null if they may run.
 *
 * Ignoring an invalid header would break a guarantee. A client that sends only some of the session fields expects its
 * writes to be applied at most once, but that requires all of the fields. And an unknown consistency level may be
 * stricter than any level that this node supports.
 *
 * @param hasSequences True if each operation has its own sequence.
 */
export function rejectionOfHeader(
  header: RequestHeader,
  hasSequences: boolean,
  grants: SessionGrants,
): Rejection | null {
  const { session, sequence, lowestPending, sessionGrantedMs } = header;
  const isInSession = session !== 0;
  if (isInSession !== (sessionGrantedMs !== 0)) return NO_GRANT;
  if (isInSession && !grants.clock.allows(sessionGrantedMs)) return NOT_GRANTED;
  if (hasSequences) {
    if (sequence !== 0 || lowestPending !== 0) return SEQUENCE_IN_HEADER;
  } else if (isInSession !== (sequence !== 0) || lowestPending > sequence) return NO_SEQUENCE;
  if (sequence > SEQUENCE_MAX) return BAD_SEQUENCE;
  if (header.order < 0 || header.order > Order.none) return BAD_ORDER;
  switch (header.consistency) {
    case Consistency.linearizable:
    case Consistency.stale:
    case Consistency.quorum:
      return null;
    default:
      return BAD_CONSISTENCY;
  }
}

/** A cross-shard write would hold back the writes after it for two commits, so its client has to send it apart from them. */
export const SESSION_ACROSS_SHARDS: Rejection = {
  reason: 'SEVERAL_SHARDS',
  message:
    'the keys are in several shards: send this write on a Pipeline with ORDER_NONE and a shard, or without a session',
};

/** Whether the operation may be a cross-shard write in a session. */
export function hasHome({ header, shard }: PipelineRequestReader): boolean {
  return header.order === Order.none && shard !== 0;
}

/** Rejects a request that is meant for a different cluster. */
export function clusterRejection(wanted: string, directory: ClusterDirectory): Rejection | null {
  if (wanted === '') return null;
  const own = directory.clusterId();
  if (own === wanted) return null;
  if (own === '') return { reason: 'NOT_INITIALIZED', message: 'the node has not joined a cluster yet' };
  return {
    reason: 'WRONG_CLUSTER',
    message: `the node now belongs to cluster ${own}, but the request was for a different cluster`,
  };
}

/** Returns the gateway flags for the request's reads. The header must have passed `rejectionOfHeader`. */
export function readFlagsOf({ consistency, maxStalenessMs }: RequestHeader): number {
  const isStale = consistency === Consistency.stale;
  return readFlags(consistency as Consistency, isStale ? maxStalenessMs || STALENESS_MS_DEFAULT : 0);
}

/** The properties of an operation that `OperationOutcome.read` needs. */
export const ResultFlag = { withMeta: 1, expectsAbsent: 2, ttlOnly: 4, nested: 8, envelopeOnly: 16 } as const;

export function resultFlags(op: OperationFields): number {
  if (op.ttlOnly) return ResultFlag.ttlOnly | (op.withMeta ? ResultFlag.withMeta : 0);
  if (op.envelopeOnly) return ResultFlag.envelopeOnly | ResultFlag.withMeta;
  return (op.withMeta ? ResultFlag.withMeta : 0) | (op.expectedVersion === 0 ? ResultFlag.expectsAbsent : 0);
}

/** Appends the operation's command. If the operation is invalid, writes nothing and returns the reason. */
export function encodeOperation(
  w: ByteWriter,
  op: OperationFields,
  keySource: Uint8Array,
  valueSource: Uint8Array,
  valueBytesMax: number,
  /**
   * For a write, `inSession` reserves space for the session fields, which the caller fills in. A `nested` command is
   * part of a transaction, and its result has no version.
   */
  form: 'plain' | 'inSession' | 'nested',
  compression: Compression | null = null,
): Rejection | null {
  const { keyStart, keyEnd } = op;
  const flags = form === 'inSession' ? HeaderFlag.session : 0;
  const versioned = form === 'nested' ? 0 : flags | HeaderFlag.withVersion;
  if (keyEnd - keyStart > KEY_BYTES_MAX) return KEY_TOO_LARGE;
  switch (op.kind) {
    case OperationKind.get:
      if (op.ttlOnly) beginKeyCall(w, op.withMeta ? KEY_INFO : PTTL, 0, op, keySource);
      else if (op.envelopeOnly) {
        // The SDK's `has` and `ttl` only inspect the key, like EXISTS and TTL.
        beginKeyCall(w, GET_WITH_META, HeaderFlag.noTouch, op, keySource);
        putNumber(w, ENVELOPE_BYTES_MAX);
      } else {
        beginKeyCall(w, op.withMeta ? GET_WITH_META : GET, 0, op, keySource);
        if (op.withMeta && op.acceptsCompressed && compression?.readsStored() === true) putWord(w, 'stored');
      }
      return null;
    case OperationKind.set:
    case OperationKind.compareAndSet: {
      const isSet = op.kind === OperationKind.set;
      if (op.isCompressed && compression === null) return COMPRESSED_ELSEWHERE;
      const rejection = rejectWrite(op, valueSource, valueBytesMax);
      if (rejection !== null) return rejection;
      const condition = isSet ? CONDITIONS[op.condition] : '';
      if (condition === undefined) return BAD_CONDITION;
      const staysCompressed =
        op.isCompressed &&
        !op.staysPlain &&
        compression?.mayCompressKey(keySource, keyStart, keyEnd) === true &&
        mayStayCompressed(valueSource, op.valueStart, op.valueEnd);
      const command = isSet ? SET : COMPARE_AND_SET;
      beginKeyCall(
        w,
        staysCompressed ? withCompressedValues(command) : command,
        isSet ? versioned : flags,
        op,
        keySource,
      );
      if (op.isCompressed && !staysCompressed) putExpandedValue(w, valueSource, op.valueStart);
      else putValue(w, valueSource, op.valueStart, op.valueEnd);
      if (!isSet) putNumber(w, op.expectedVersion);
      if (condition !== '') putWord(w, condition);
      if (op.keepTtl) putWord(w, 'keepttl');
      if (op.expiryKind === CacheExpiryKind.none) return null;
      putWord(w, op.expiryKind === CacheExpiryKind.at ? 'pxat' : 'px');
      putNumber(w, op.expiryMs);
      return null;
    }
    case OperationKind.compareAndDelete:
      beginKeyCall(w, COMPARE_AND_DELETE, flags, op, keySource);
      putNumber(w, op.expectedVersion);
      return null;
    case OperationKind.delete:
      beginKeyCall(w, DEL, flags, op, keySource);
      return null;
    case OperationKind.increment:
      beginKeyCall(w, INCRBY, versioned, op, keySource);
      putNumber(w, op.delta);
      return null;
    case OperationKind.touch:
      if (op.expiryKind === CacheExpiryKind.none) return NO_EXPIRY;
      if (!isExpiry(op)) return BAD_EXPIRY;
      beginKeyCall(w, op.expiryKind === CacheExpiryKind.at ? PEXPIREAT : PEXPIRE, flags, op, keySource);
      putNumber(w, op.expiryMs);
      return null;
    case OperationKind.persist:
      beginKeyCall(w, PERSIST, versioned, op, keySource);
      return null;
    case OperationKind.transaction:
    case OperationKind.scan:
    case OperationKind.clear:
    case OperationKind.call:
      return ONLY_ON_STREAM;
    case OperationKind.none:
      return NO_KIND;
  }
}

/** Starts a call whose first argument is the operation's key. */
export function beginKeyCall(
  w: ByteWriter,
  command: CallTarget,
  headerFlags: number,
  { keyStart, keyEnd }: KeyOperation,
  keySource: Uint8Array,
): void {
  beginCall(w, command, headerFlags);
  putValue(w, keySource, keyStart, keyEnd);
}

function isExpiry(op: OperationFields): boolean {
  return op.expiryKind === CacheExpiryKind.none || (op.expiryMs >= 1 && op.expiryMs <= EXPIRY_MS_MAX);
}

function isAcceptedCompressed(bytes: Uint8Array, start: number, end: number): boolean {
  return (
    hasCompressedShape(bytes, start, end) &&
    plainLengthAt(bytes, start) <= SENT_COMPRESSED_BYTES_MAX &&
    isValidCompressed(bytes, start, end)
  );
}

function rejectWrite(op: OperationFields, valueSource: Uint8Array, valueBytesMax: number): Rejection | null {
  if (op.isCompressed && !isAcceptedCompressed(valueSource, op.valueStart, op.valueEnd))
    return BAD_COMPRESSED;
  if (valueLengthOf(op, valueSource) > valueBytesMax) return VALUE_TOO_LARGE;
  if (!isExpiry(op)) return BAD_EXPIRY;
  if (op.keepTtl && op.expiryKind !== CacheExpiryKind.none) return TWO_EXPIRIES;
  return null;
}
