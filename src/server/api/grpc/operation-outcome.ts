/** Decodes an operation's outcome from the state machine's result, and encodes it for the client. */
import {
  assert,
  BUFFERS,
  ByteReader,
  EMPTY_BYTES,
  ERROR_REASONS,
  readU32,
  retryAfterMs,
  reasonFromNumber,
  type ErrorReason,
  type NodeId,
} from '../../../foundation/base/index.js';
import {
  envelopeLengthOf,
  KEY_INFO,
  OperationKind,
  type PipelineResponseWriter,
} from '../../../foundation/cache-codec/index.js';
import type { ClusterDirectory } from '../../../foundation/topology/index.js';
import { KvError, readErrorText, Tag } from '../../../shard/protocol/index.js';
import type { CacheFailure } from '../../../foundation/ports/index.js';
import { invalid, ResultFlag, type Rejection } from './operation.js';

const ONLY_FOR_REDIS = { reason: 'INTERNAL', message: 'an error of resumable Redis connections' } as const;

/** Maps the state machine's errors to the errors that clients receive. */
export const KV_REJECTIONS: Readonly<Record<KvError, Rejection>> = {
  [KvError.notInteger]: { reason: 'NOT_A_NUMBER', message: 'the value is not a 64-bit integer' },
  [KvError.overflow]: { reason: 'OVERFLOW', message: 'the result would overflow a 64-bit integer' },
  [KvError.wrongType]: {
    reason: 'WRONG_TYPE',
    message: 'the key holds a different type of value, such as a list or a hash',
  },
  [KvError.malformed]: { reason: 'INVALID_ARGUMENT', message: 'the command is malformed' },
  [KvError.tooLarge]: {
    reason: 'TOO_LARGE',
    message: 'the value or the result is larger than this server allows',
  },
  [KvError.other]: { reason: 'INVALID_ARGUMENT', message: 'the command was rejected' },
  [KvError.stringTooLong]: {
    reason: 'TOO_LARGE',
    message: 'the value would be larger than this server allows',
  },
  [KvError.keyExists]: { reason: 'INVALID_ARGUMENT', message: 'the key already exists' },
  [KvError.notFloat]: { reason: 'NOT_A_NUMBER', message: 'the value is not a decimal number' },
  [KvError.infinite]: { reason: 'OVERFLOW', message: 'the result would be NaN or infinite' },
  [KvError.notServedYet]: {
    reason: 'UNSUPPORTED_VERSION',
    message: 'this command is not available until the cluster upgrade is finished (quorate upgrade finish)',
  },
  [KvError.noSuchKey]: { reason: 'INVALID_ARGUMENT', message: 'the key does not exist' },
  [KvError.outOfMemory]: { reason: 'OUT_OF_MEMORY', message: 'the shard is out of memory' },
  [KvError.shardFull]: {
    reason: 'SHARD_FULL',
    message: 'the shard has reached its size limit and must be split (see quorate doctor)',
  },
  [KvError.shareExceeded]: {
    reason: 'MEMORY_SHARE_EXCEEDED',
    message: "the request needs more than is left of its shard's share of the memory; retry in a few seconds",
  },
  [KvError.lowMemory]: {
    reason: 'LOW_MEMORY',
    message: "one of the shard's nodes is near its memory limit (see quorate doctor)",
  },
  [KvError.leasesFull]: {
    reason: 'OUT_OF_MEMORY',
    message:
      "locks and other leases take half of the shard's part of the cache; give their prefix a rule with --max-memory",
  },
  [KvError.resultsFull]: {
    reason: 'OUT_OF_MEMORY',
    message:
      'the results of idempotent calls have no more room in the cache; shorten their ttl, add memory, or give their prefix a rule with --max-memory and --evict never',
  },
  [KvError.prefixFull]: {
    reason: 'PREFIX_FULL',
    message: "the key's prefix has reached its memory limit (see quorate rules list)",
  },
  [KvError.readOnly]: {
    reason: 'READ_ONLY',
    message: 'the cluster is read-only; run quorate status to see why',
  },
  [KvError.tooMuchWork]: {
    reason: 'TOO_LARGE',
    message:
      'the request exceeded its work budget; split it into smaller requests, or raise work.stepsMax or work.stepsPerElement',
  },
  [KvError.tooMuchMemory]: {
    reason: 'TOO_LARGE',
    message:
      'the request exceeded its memory budget; split it into smaller requests, or raise work.memoryMax',
  },
  [KvError.luaValueTooLarge]: {
    reason: 'TOO_LARGE',
    message: 'a Lua string or table is too large; process the data in smaller parts',
  },
  [KvError.shardBusy]: {
    reason: 'OVERLOADED',
    message: 'the shard is busy with long scripts or transactions',
  },
  [KvError.valueTooLong]: { reason: 'TOO_LARGE', message: 'the values are too long for this command' },
  [KvError.scriptMissing]: { reason: 'UNAVAILABLE', message: 'the shard no longer has the script' },
  [KvError.skipped]: {
    reason: 'REJECTED',
    message: 'the request hit a bug in the server and was skipped by an operator',
  },
  [KvError.transactionTooLarge]: {
    reason: 'TOO_LARGE',
    message: "the transaction's results are larger than this server allows; nothing was applied",
  },
  [KvError.idleTimeNotMeasured]: {
    reason: 'INVALID_ARGUMENT',
    message: 'idle times are not available in a request that may write',
  },
  [KvError.frequencyNotCounted]: {
    reason: 'INVALID_ARGUMENT',
    message: 'the eviction policy does not track how often keys are used',
  },
  [KvError.sessionExpired]: {
    reason: 'SESSION_EXPIRED',
    message: 'the session has expired: open a new session',
  },
  [KvError.sessionsFull]: {
    reason: 'SESSIONS_FULL',
    message:
      'the user has too many sessions or unconfirmed results in this shard; nothing was applied, so retry later',
  },
  [KvError.repliesFull]: {
    reason: 'OVERLOADED',
    message:
      "the shard's memory for the results of retryable writes is full; nothing was applied, so retry later",
  },
  [KvError.popsFull]: {
    reason: 'OVERLOADED',
    message: "the shard's memory for unacknowledged pops is full; nothing was applied, so retry later",
  },
  [KvError.notApplied]: { reason: 'NOT_APPLIED', message: 'the write was not applied' },
  [KvError.fenced]: ONLY_FOR_REDIS,
  [KvError.connectionEnded]: {
    reason: 'SESSION_EXPIRED',
    message:
      "the blocking call's session has expired, or its keys have moved: send it again in a new session",
  },
  [KvError.notStored]: ONLY_FOR_REDIS,
  [KvError.notResent]: ONLY_FOR_REDIS,
  [KvError.watchLost]: ONLY_FOR_REDIS,
  [KvError.markersFull]: ONLY_FOR_REDIS,
  [KvError.severalShards]: {
    reason: 'INVALID_ARGUMENT',
    message: 'CROSSSLOT the keys have just moved to different shards; nothing was applied',
  },
  [KvError.othersWaiting]: { reason: 'NOT_APPLIED', message: 'the write was not applied' },
  [KvError.locked]: {
    reason: 'OVERLOADED',
    message: 'a key is locked by a cross-shard transaction; nothing was applied',
  },
  [KvError.tooLargeAcrossShards]: {
    reason: 'TOO_LARGE',
    message:
      'CROSSSLOT the keys are too many or too large for a cross-shard transaction; nothing was applied. See: quorate place --help',
  },
  [KvError.transactionsFull]: {
    reason: 'OVERLOADED',
    message: 'the shard has too many unfinished cross-shard transactions; nothing was applied',
  },
  [KvError.sequenceAcknowledged]: {
    reason: 'OUTCOME_UNKNOWN',
    message: "the write's sequence is below the session's lowest_pending, so its result is no longer stored",
  },
  [KvError.replyDropped]: {
    reason: 'INCOMPLETE',
    message: 'the write was already applied, but the shard could not store its result',
  },
};

/** The reasons that indicate a problem with the command itself. The cluster is healthy, and retrying doesn't help. */
export const COMMAND_ERRORS: ReadonlySet<ErrorReason> = new Set<ErrorReason>([
  'NOT_A_NUMBER',
  'OVERFLOW',
  'WRONG_TYPE',
  'TOO_LARGE',
  'INVALID_ARGUMENT',
]);

export const SEQUENCE_REUSED: Rejection = {
  reason: 'INVALID_ARGUMENT',
  message:
    'this sequence was already used for a different kind of write in this session: use a new sequence for each write',
};

/** The TTL that the state machine returns for a missing key. For a key that never expires, it returns -1. */
const TTL_OF_ABSENT = -2;

/** Thrown if a result doesn't match the kind of operation. */
export class UnexpectedResult extends Error {}

/**
 * Decodes an operation's outcome from the state machine's result (shard/protocol/result.ts). All of a server's calls
 * share one instance, which holds the most recently decoded outcome. A key's value isn't copied: the outcome points
 * into the result's bytes.
 */
export class OperationOutcome {
  /**
   * Why the operation failed, or null if it succeeded. `message` and `suggestedLeader` apply to a failure, and all
   * other fields apply to a success.
   */
  failure: ErrorReason | null = null;
  message = '';
  /** After a failure, the node to try instead, or 0 if unknown. */
  suggestedLeader: NodeId = 0;
  found = false;
  applied = false;
  /**
   * The buffer that holds the value, or null if there is no value. The value is `bytes[valueStart, valueEnd)`, and
   * stays valid as long as the result's bytes do.
   */
  bytes: Uint8Array | null = null;
  valueStart = 0;
  valueEnd = 0;
  /** For a value that is passed on compressed, its plain length. Otherwise 0. */
  plainLength = 0;
  version = 0;
  /** The result of an increment. It is a bigint if it isn't a safe integer. */
  number: number | bigint = 0;
  ttlMs = 0;

  private readonly reader = new ByteReader(EMPTY_BYTES);
  private ownedBody: Uint8Array | null = null;

  /** Quotas count these bytes too, so that they don't depend on compression. */
  get savedBytes(): number {
    return this.plainLength === 0 ? 0 : this.plainLength - (this.valueEnd - this.valueStart);
  }

  /** Decodes the result `bytes[start, end)` of an operation of this kind. `flags` come from `resultFlags`. */
  read(kind: OperationKind, flags: number, bytes: Uint8Array, start: number, end: number): void {
    this.clear();
    const reader = this.reader.reset(bytes, start, end);
    const tag = reader.u8();
    if (tag === Tag.failed) {
      this.failure = reasonFromNumber(reader.u8());
      this.message = reader.string16();
      this.suggestedLeader = reader.u32();
    } else if (tag === Tag.error) {
      const error = reader.u8() as KvError;
      const rejection = error === KvError.other ? invalid(readErrorText(reader)) : KV_REJECTIONS[error];
      this.reject(rejection ?? { reason: 'INTERNAL', message: 'the shard returned an unknown error' });
    } else {
      try {
        this.readReply(kind, flags, tag, reader);
      } catch (error) {
        // A client that reuses a sequence number gets the result of the first write with that number, which may have
        // been a different kind of write.
        if (!(error instanceof UnexpectedResult) || kind === OperationKind.get) throw error;
        this.reject(SEQUENCE_REUSED);
        return;
      }
    }
    if (reader.remaining !== 0)
      assert(false, `a result of kind ${kind} has ${reader.remaining} bytes left over`);
  }

  /** Sets the outcome of an operation that was not submitted, or whose result can't be sent. */
  reject({ reason, message }: Rejection): void {
    this.clear();
    this.failure = reason;
    this.message = message;
  }

  /**
   * Sets the outcome of a transaction, scan, clear or generic call. `body` is its encoded result message. If that is
   * pooled, the outcome owns it until `release` or the next outcome.
   */
  succeed(applied: boolean, body: Uint8Array | null): void {
    this.clear();
    this.applied = applied;
    this.bytes = this.ownedBody = body;
    this.valueEnd = body?.length ?? 0;
  }

  /** Call this once the outcome has been encoded. */
  release(): void {
    if (this.ownedBody !== null) BUFFERS.give(this.ownedBody);
    this.bytes = this.ownedBody = null;
  }

  private clear(): void {
    this.release();
    this.failure = null;
    this.message = '';
    this.suggestedLeader = 0;
    this.found = false;
    this.applied = false;
    this.valueStart = this.valueEnd = this.plainLength = 0;
    this.version = 0;
    this.number = 0;
    this.ttlMs = 0;
  }

  private readReply(kind: OperationKind, flags: number, tag: number, reader: ByteReader): void {
    const isNested = (flags & ResultFlag.nested) !== 0;
    switch (kind) {
      case OperationKind.get:
        if ((flags & ResultFlag.ttlOnly) !== 0) {
          if ((flags & ResultFlag.withMeta) !== 0) return this.readKeyInfo(tag, reader);
          return this.readTtl(expectSafeInt(tag, reader, TTL_OF_ABSENT));
        }
        if (tag === Tag.nil) return;
        if ((flags & ResultFlag.withMeta) !== 0) {
          const isCompressed = tag === Tag.array && readU32(reader.buffer, reader.position) === 4;
          expectPair(tag, reader, isCompressed ? 4 : 3);
          this.readValue(reader.u8(), reader);
          if ((flags & ResultFlag.envelopeOnly) !== 0)
            this.valueEnd =
              this.valueStart + envelopeLengthOf(reader.buffer.subarray(this.valueStart, this.valueEnd));
          this.version = this.readNumber(reader);
          this.readTtl(expectSafeInt(reader.u8(), reader, TTL_OF_ABSENT));
          if (isCompressed) this.plainLength = this.readNumber(reader);
        } else this.readValue(tag, reader);
        this.found = true;
        return;
      case OperationKind.set:
        this.applied = expectOkOrNil(isNested ? tag : enterPair(tag, reader)) === Tag.ok;
        if (!isNested) this.version = this.readNumber(reader);
        return;
      case OperationKind.compareAndSet:
      case OperationKind.compareAndDelete:
        expectPair(tag, reader, 2);
        this.applied = this.readNumber(reader) === 1;
        this.version = this.readNumber(reader);
        // Whether the key existed when the versions were compared.
        this.found = this.applied ? (flags & ResultFlag.expectsAbsent) === 0 : this.version !== 0;
        return;
      case OperationKind.delete:
      case OperationKind.touch:
        this.found = this.applied = expectInt(tag, reader) === 1;
        return;
      case OperationKind.increment:
        this.number = expectInt(isNested ? tag : enterPair(tag, reader), reader);
        if (!isNested) this.version = this.readNumber(reader);
        this.applied = true;
        return;
      case OperationKind.persist:
        this.applied = expectInt(isNested ? tag : enterPair(tag, reader), reader) === 1;
        if (!isNested) this.version = this.readNumber(reader);
        this.found = this.applied || this.version !== 0;
        return;
      case OperationKind.transaction:
      case OperationKind.scan:
      case OperationKind.clear:
      case OperationKind.call:
      case OperationKind.none:
        assert(false, `the result of kind ${kind} is not read here`);
    }
  }

  private readKeyInfo(tag: number, reader: ByteReader): void {
    if (tag === Tag.nil) return;
    expectPair(tag, reader, 5);
    reader.skip(1); // the tag of the type's name
    const type = reader.utf8(reader.u32());
    this.bytes = KEY_INFO.encode({ type, bytes: this.readNumber(reader), elements: this.readNumber(reader) });
    this.valueEnd = this.bytes.length;
    this.version = this.readNumber(reader);
    this.readTtl(expectSafeInt(reader.u8(), reader, TTL_OF_ABSENT));
  }

  /** Clients get 0 both for a missing key and for a key that never expires. */
  private readTtl(ttlMs: number): void {
    this.found = ttlMs !== TTL_OF_ABSENT;
    this.ttlMs = ttlMs < 0 ? 0 : Math.max(1, ttlMs);
  }

  private readValue(tag: number, reader: ByteReader): void {
    if (tag !== Tag.bytes) throw new UnexpectedResult(`tag ${tag} where a value was expected`);
    const count = reader.u32();
    this.valueStart = reader.position;
    reader.skip(count);
    this.valueEnd = reader.position;
    this.bytes = reader.buffer;
  }

  /** Reads a version or a flag. */
  private readNumber(reader: ByteReader): number {
    return expectSafeInt(reader.u8(), reader, 0);
  }
}

function expectPair(tag: number, reader: ByteReader, count: number): void {
  const found = tag === Tag.array ? reader.u32() : -1;
  if (found !== count)
    throw new UnexpectedResult(`tag ${tag} with ${found} parts where ${count} were expected`);
}

/** Reads the header of a (result, version) pair, and returns the result's tag. */
function enterPair(tag: number, reader: ByteReader): number {
  expectPair(tag, reader, 2);
  return reader.u8();
}

function expectOkOrNil(tag: number): number {
  if (tag !== Tag.ok && tag !== Tag.nil)
    throw new UnexpectedResult(`tag ${tag} where ok or nil was expected`);
  return tag;
}

/** Reads the integer that follows the tag. */
function expectInt(tag: number, reader: ByteReader): number | bigint {
  if (tag !== Tag.int) throw new UnexpectedResult(`tag ${tag} where an int was expected`);
  return reader.safeI64();
}

/**
 * Reads an integer, and checks its range. The check is needed because a client may reuse the sequence number of an
 * earlier increment. The shard then returns that increment's result, which can be any number.
 */
function expectSafeInt(tag: number, reader: ByteReader, min: number): number {
  const value = Number(expectInt(tag, reader));
  if (!Number.isSafeInteger(value) || value < min) throw new UnexpectedResult(`${value} is out of range`);
  return value;
}

/**
 * Used in place of a shard ID for an operation that wasn't submitted, that spans multiple shards, or that arrived
 * before the shard map was known.
 */
export const NO_SHARD = -1;

/**
 * Encodes outcomes and failures for clients. A failure includes the reason, the shard's leader and how long to wait
 * before retrying. It has the same form in an operation's result and in a call's status.
 */
export class OutcomeEncoder {
  /** `directory` is null while the node is not a member of a cluster. */
  constructor(private readonly directory: ClusterDirectory | null) {}

  /** Adds the result of operation `id` to a response. `shard` may be `NO_SHARD`. */
  writeOutcome(
    w: PipelineResponseWriter,
    id: number,
    outcome: OperationOutcome,
    shard: number,
    furtherKey = 0,
  ): void {
    const { found, applied, bytes, valueStart, valueEnd, version, number, ttlMs, failure } = outcome;
    if (failure === null) {
      return w.result(
        id,
        found,
        applied,
        bytes,
        valueStart,
        valueEnd,
        version,
        number,
        ttlMs,
        outcome.plainLength > 0,
        furtherKey,
      );
    }
    const leader = this.leaderOf(shard, outcome.suggestedLeader);
    w.error(
      id,
      ERROR_REASONS[failure].number,
      outcome.message,
      Math.max(0, shard),
      leader,
      this.addressOf(leader),
      this.mapVersion,
      retryAfterMs(failure),
    );
  }

  /** The status of a call that failed as a whole. */
  callFailure(
    code: ErrorReason,
    message: string,
    shard = NO_SHARD,
    suggestedLeader: NodeId = 0,
  ): CacheFailure {
    const leaderNode = this.leaderOf(shard, suggestedLeader);
    const details = {
      shard: Math.max(0, shard),
      leaderNode,
      leaderAddress: this.addressOf(leaderNode),
      mapVersion: this.mapVersion,
    };
    return { code, message, details };
  }

  private get mapVersion(): number {
    return this.directory?.map().version ?? 0;
  }

  private leaderOf(shard: number, suggested: NodeId): NodeId {
    if (suggested !== 0 || shard < 0) return suggested;
    return this.directory?.leaderOf(shard) ?? 0;
  }

  private addressOf(node: NodeId): string {
    if (node === 0) return '';
    return this.directory?.map().node(node)?.addresses.grpc ?? '';
  }
}
