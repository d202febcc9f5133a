/**
 * Encodes operations of the public protocol as commands of the state machine, and refuses those that are not valid. What
 * depends on the key's value is decided by the state machine.
 */
import type { ByteWriter, ErrorReason } from '../../base/index.js';
import {
  CacheExpiryKind,
  CacheSetCondition,
  Consistency,
  isReadKind,
  OperationKind,
  type PipelineRequestReader,
  type RequestHeader,
} from '../../codec/cache/index.js';
import { readFlags } from '../../group/index.js';
import type { Command } from '../../kv/index.js';
import {
  beginCall,
  commandNamed,
  EXPIRY_MS_MAX,
  hasSession,
  HeaderFlag,
  KEY_BYTES_MAX,
  putNumber,
  putSessionFields,
  putValue,
  putWord,
  type SessionFieldsSlot,
} from '../../kv/index.js';
import { SESSION_LIFETIME_MS, type ClusterDirectory } from '../../gateway/index.js';

/** One operation. Its key and value are positions in bytes that the caller has; `PipelineRequestReader` has this form. */
export interface OperationFields {
  readonly kind: OperationKind;
  readonly keyStart: number;
  readonly keyEnd: number;
  readonly valueStart: number;
  readonly valueEnd: number;
  readonly withMeta: boolean;
  readonly ttlOnly: boolean;
  readonly condition: number;
  readonly keepTtl: boolean;
  readonly expiryKind: CacheExpiryKind;
  readonly expiryMs: number;
  readonly expectedVersion: number;
  readonly delta: number | bigint;
}

/** An operation as far as rights and quotas look at it. */
export type KeyOperation = Pick<OperationFields, 'kind' | 'keyStart' | 'keyEnd' | 'valueStart' | 'valueEnd'>;

/** A `get` of the key. */
export function readOf(key: Uint8Array): KeyOperation {
  return { kind: OperationKind.get, keyStart: 0, keyEnd: key.length, valueStart: 0, valueEnd: 0 };
}

/** Why an operation is not submitted. */
export interface Refusal {
  readonly reason: ErrorReason;
  readonly message: string;
}

export function invalid(message: string): Refusal {
  return { reason: 'INVALID_ARGUMENT', message };
}

/** The age of a read with `stale` consistency that gives no bound. */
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

const NO_KIND = invalid('the operation has no kind, or this server does not know it');
const ONLY_ON_STREAM = invalid(
  'transaction, scan, clear and call are served by Pipeline, and not inside a transaction',
);
export const KEY_TOO_LARGE: Refusal = {
  reason: 'TOO_LARGE',
  message: `a key has at most ${KEY_BYTES_MAX} bytes`,
};
export const RESULT_TOO_LARGE: Refusal = {
  reason: 'TOO_LARGE',
  message: 'the value does not fit into a message of limits.grpcMessageBytesMax',
};
const VALUE_TOO_LARGE: Refusal = {
  reason: 'TOO_LARGE',
  message: 'the value is larger than limits.valueBytesMax allows',
};
const BAD_EXPIRY = invalid(`an expiry is from 1 to ${EXPIRY_MS_MAX} ms`);
const TWO_EXPIRIES = invalid('keep_ttl and an expiry exclude each other');
const NO_EXPIRY = invalid('touch needs an expiry; use persist to remove the time to live');
const BAD_CONDITION = invalid('this server does not know the condition');
const NO_GRANT = invalid('session, session_granted_ms and session_lifetime_ms must be given together');
const NOT_GRANTED = invalid('no session is granted for so long: copy session_lifetime_ms from OpenSession');
const NO_SEQUENCE = invalid('a session needs a sequence, and a lowest_unanswered that is not above it');
const NO_SESSION = invalid('the operation has a sequence, and the header has no session');
const BAD_SEQUENCE = invalid('lowest_unanswered is above the sequence');
const SEQUENCE_IN_HEADER = invalid('the sequence belongs to each operation here, not to the header');
const BAD_CONSISTENCY = invalid('this server does not know the consistency');

/**
 * Why no operation under this header may run; null when they may. A client that sends only some fields of a session
 * wants its writes applied at most once, which needs all of them; and a consistency that this version does not know may
 * be stricter than those that it knows. To ignore either would break a promise. `hasSequences`: each operation has a
 * sequence of its own.
 */
export function refusalOfHeader(header: RequestHeader, hasSequences: boolean): Refusal | null {
  const { session, sequence, lowestUnanswered, sessionGrantedMs, sessionLifetimeMs } = header;
  const isInSession = session !== 0;
  if (isInSession !== (sessionGrantedMs !== 0) || isInSession !== (sessionLifetimeMs !== 0)) return NO_GRANT;
  if (sessionLifetimeMs > SESSION_LIFETIME_MS) return NOT_GRANTED;
  if (hasSequences) {
    if (sequence !== 0 || lowestUnanswered !== 0) return SEQUENCE_IN_HEADER;
  } else if (isInSession !== (sequence !== 0) || lowestUnanswered > sequence) return NO_SEQUENCE;
  switch (header.consistency) {
    case Consistency.linearizable:
    case Consistency.lease:
    case Consistency.stale:
    case Consistency.follower:
    case Consistency.quorum:
      return null;
    default:
      return BAD_CONSISTENCY;
  }
}

/** Only the shard that applied a write recognizes its repetition, and a transaction across shards has no such shard. */
export const SESSION_ACROSS_SHARDS: Refusal = {
  reason: 'SEVERAL_SHARDS',
  message: 'the keys are in several shards: send this write without a session',
};

const SESSION_OF_OTHER_ROUTING: Refusal = {
  reason: 'SESSION_EXPIRED',
  message:
    'keys have moved to another shard since the session was granted, or the header lacks its session_routing_version: ask for another session',
};

/**
 * For writes in a session that don't name their shard. Only the shard that applied a write recognizes its repetition, so all
 * attempts must be routed alike.
 */
export function refusalOfRouting(header: RequestHeader, directory: ClusterDirectory): Refusal | null {
  return header.sessionRoutingVersion === directory.map().routingVersion ? null : SESSION_OF_OTHER_ROUTING;
}

/** Refuses a request that names another cluster than this node's. */
export function refusalOfCluster(wanted: string, directory: ClusterDirectory): Refusal | null {
  if (wanted === '') return null;
  const own = directory.clusterId();
  if (own === wanted) return null;
  if (own === '') return { reason: 'NOT_INITIALISED', message: 'the node is in no cluster yet' };
  return {
    reason: 'WRONG_CLUSTER',
    message: `the node belongs to cluster ${own} now, and the request was for another one`,
  };
}

/** The flags of the request's reads, for the gateway. The header was accepted by `refusalOfHeader`. */
export function readFlagsOf({ consistency, maxStalenessMs }: RequestHeader): number {
  const isStale = consistency === Consistency.stale;
  return readFlags(consistency as Consistency, isStale ? maxStalenessMs || STALENESS_MS_DEFAULT : 0);
}

/** What `OperationOutcome.read` needs to know of the operation. */
export const ResultFlag = { withMeta: 1, expectsAbsent: 2, ttlOnly: 4, nested: 8 } as const;

export function resultFlags(op: OperationFields): number {
  if (op.ttlOnly) return ResultFlag.ttlOnly | (op.withMeta ? ResultFlag.withMeta : 0);
  return (op.withMeta ? ResultFlag.withMeta : 0) | (op.expectedVersion === 0 ? ResultFlag.expectsAbsent : 0);
}

/** Appends the command of the operation. Returns a refusal, and writes nothing, when the operation is not valid. */
export function encodeOperation(
  w: ByteWriter,
  op: OperationFields,
  keySource: Uint8Array,
  valueSource: Uint8Array,
  valueBytesMax: number,
  /**
   * `inSession`, for writes, leaves room for the session's fields, which the caller puts in. A `nested` command is part of a
   * transaction, and has no version in its result.
   */
  form: 'plain' | 'inSession' | 'nested',
): Refusal | null {
  const { keyStart, keyEnd } = op;
  const flags = form === 'inSession' ? HeaderFlag.session : 0;
  const versioned = form === 'nested' ? 0 : flags | HeaderFlag.withVersion;
  if (keyEnd - keyStart > KEY_BYTES_MAX) return KEY_TOO_LARGE;
  switch (op.kind) {
    case OperationKind.get:
      if (op.ttlOnly) beginKeyCall(w, op.withMeta ? KEY_INFO : PTTL, 0, op, keySource);
      else beginKeyCall(w, op.withMeta ? GET_WITH_META : GET, 0, op, keySource);
      return null;
    case OperationKind.set:
    case OperationKind.compareAndSet: {
      const isSet = op.kind === OperationKind.set;
      const refusal = refuseWrite(op, valueBytesMax);
      if (refusal !== null) return refusal;
      const condition = isSet ? CONDITIONS[op.condition] : '';
      if (condition === undefined) return BAD_CONDITION;
      beginKeyCall(w, isSet ? SET : COMPARE_AND_SET, isSet ? versioned : flags, op, keySource);
      putValue(w, valueSource, op.valueStart, op.valueEnd);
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

/**
 * Writes the command of the operation that the reader holds to the empty scratch buffer, with its place in the header's
 * session. `encodeOwn` encodes an operation that `encodeOperation` doesn't know.
 */
export function encodeWithSession(
  scratch: ByteWriter,
  reader: PipelineRequestReader,
  valueBytesMax: number,
  sessionFields: SessionFieldsSlot,
  encodeOwn: ((headerFlags: number) => Refusal | null) | null = null,
): Refusal | null {
  const { header, bytes, sequence, lowestUnanswered } = reader;
  const inSession = sequence !== 0 && !isReadKind(reader.kind);
  if (inSession && header.session === 0) return NO_SESSION;
  if (lowestUnanswered > sequence) return BAD_SEQUENCE;
  const refusal =
    encodeOwn === null
      ? encodeOperation(scratch, reader, bytes, bytes, valueBytesMax, inSession ? 'inSession' : 'plain')
      : encodeOwn(inSession ? HeaderFlag.session : 0);
  // A generic call leaves no room for the session if its command is a read, and is empty if it won't be submitted.
  if (refusal !== null || !inSession || scratch.length === 0 || !hasSession(scratch.buffer, 0))
    return refusal;
  sessionFields.session = header.session;
  sessionFields.grantedMs = header.sessionGrantedMs;
  sessionFields.lifetimeMs = header.sessionLifetimeMs;
  sessionFields.sequence = sequence;
  sessionFields.lowestUnanswered = lowestUnanswered;
  putSessionFields(scratch, 0, sessionFields);
  return null;
}

/** Starts a call whose first argument is the operation's key. */
export function beginKeyCall(
  w: ByteWriter,
  command: Command,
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

function refuseWrite(op: OperationFields, valueBytesMax: number): Refusal | null {
  if (op.valueEnd - op.valueStart > valueBytesMax) return VALUE_TOO_LARGE;
  if (!isExpiry(op)) return BAD_EXPIRY;
  if (op.keepTtl && op.expiryKind !== CacheExpiryKind.none) return TWO_EXPIRIES;
  return null;
}
