/** The outcome of an operation: how it is read from the state machine's result, and how clients get it. */
import {
  assert,
  ByteReader,
  EMPTY_BYTES,
  ERROR_REASONS,
  reasonFromNumber,
  type ErrorReason,
  type NodeId,
} from '../../base/index.js';
import {
  encodeError,
  KEY_INFO,
  OperationKind,
  type PipelineResponseWriter,
} from '../../codec/cache/index.js';
import type { ClusterDirectory } from '../../gateway/index.js';
import { KvError, readErrorText, Tag } from '../../kv/index.js';
import type { CacheFailure } from '../../ports/index.js';
import { invalid, ResultFlag, type Refusal } from './operation.js';

/** Errors of the state machine as clients get them. */
export const KV_REFUSALS: Readonly<Record<KvError, Refusal>> = {
  [KvError.notInteger]: { reason: 'NOT_A_NUMBER', message: 'the value is not a 64-bit integer' },
  [KvError.overflow]: { reason: 'OVERFLOW', message: 'the number would not fit into 64 bits' },
  [KvError.wrongType]: {
    reason: 'WRONG_TYPE',
    message: 'the key holds another type of value, such as a list or a hash',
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
  [KvError.keyExists]: { reason: 'INVALID_ARGUMENT', message: 'the key exists' },
  [KvError.notFloat]: { reason: 'NOT_A_NUMBER', message: 'the value is not a decimal number' },
  [KvError.infinite]: { reason: 'OVERFLOW', message: 'the sum would not be finite' },
  [KvError.notServedYet]: {
    reason: 'UNSUPPORTED_VERSION',
    message: 'the cluster is being upgraded, and does not serve this command yet',
  },
  [KvError.noSuchKey]: { reason: 'INVALID_ARGUMENT', message: 'the key does not exist' },
  [KvError.outOfMemory]: { reason: 'OUT_OF_MEMORY', message: 'the memory of the shard is full' },
  [KvError.prefixFull]: {
    reason: 'PREFIX_FULL',
    message: 'the prefix of the key has reached its memory limit (see quorate rules list)',
  },
  [KvError.readOnly]: { reason: 'READ_ONLY', message: 'the cluster is read-only; quorate status says why' },
  [KvError.tooMuchWork]: { reason: 'TOO_LARGE', message: 'the request exceeded its work budget' },
  [KvError.tooMuchMemory]: { reason: 'TOO_LARGE', message: 'the request exceeded its memory budget' },
  [KvError.shardBusy]: {
    reason: 'OVERLOADED',
    message: 'the shard is busy with long scripts or transactions',
  },
  [KvError.valueTooLong]: { reason: 'TOO_LARGE', message: 'the values are too long for this command' },
  [KvError.scriptMissing]: { reason: 'UNAVAILABLE', message: 'the shard no longer has the script' },
  [KvError.skipped]: {
    reason: 'REFUSED',
    message: 'the request hit a bug in the server and was skipped by an operator',
  },
  [KvError.transactionTooLarge]: {
    reason: 'TOO_LARGE',
    message: 'the results of the transaction are longer than this server allows; its writes were applied',
  },
  [KvError.idleTimeNotMeasured]: {
    reason: 'INVALID_ARGUMENT',
    message: 'nobody measures when a key was used last',
  },
  [KvError.frequencyNotCounted]: {
    reason: 'INVALID_ARGUMENT',
    message: 'the eviction policy does not count how often keys are used',
  },
  [KvError.sessionExpired]: {
    reason: 'SESSION_EXPIRED',
    message: 'the session has ended: ask for another one',
  },
  [KvError.sessionsFull]: {
    reason: 'SESSIONS_FULL',
    message: 'the shard has no room for more writes in sessions now: send the write without one, or later',
  },
  // Not SESSIONS_FULL, after which the SDK would send the write without a session.
  [KvError.repliesFull]: {
    reason: 'OVERLOADED',
    message: 'the shard has no room to keep the reply; try again',
  },
  [KvError.notApplied]: { reason: 'NOT_APPLIED', message: 'the write was not applied' },
  [KvError.severalShards]: {
    reason: 'INVALID_ARGUMENT',
    message: 'CROSSSLOT the keys have just moved to different shards; nothing was applied',
  },
  [KvError.locked]: {
    reason: 'OVERLOADED',
    message: 'a key is locked by a transaction across shards; nothing was applied',
  },
  [KvError.tooLargeAcrossShards]: {
    reason: 'TOO_LARGE',
    message:
      'CROSSSLOT the keys are in several shards, and are too many or too large for that; nothing was applied',
  },
  [KvError.sequenceAnswered]: {
    reason: 'OUTCOME_UNKNOWN',
    message: 'the session has said that it needs no answer to this write',
  },
  [KvError.replyNotKept]: {
    reason: 'OUTCOME_UNKNOWN',
    message: 'the write was applied before, and there was no room to keep its result',
  },
};

/** The reasons for which the state machine rejects a command itself. Retrying doesn't help, and the cluster is healthy. */
export const COMMAND_ERRORS: ReadonlySet<ErrorReason> = new Set<ErrorReason>([
  'NOT_A_NUMBER',
  'OVERFLOW',
  'WRONG_TYPE',
  'TOO_LARGE',
  'INVALID_ARGUMENT',
]);

export const SEQUENCE_REUSED: Refusal = {
  reason: 'INVALID_ARGUMENT',
  message: 'the sequence was used for another kind of write in this session: give each write its own',
};

/** The time to live that the state machine gives for an absent key. For a key without an expiry it gives -1. */
const TTL_OF_ABSENT = -2;

/** The result is not that of this kind of operation. */
export class UnexpectedResult extends Error {}

/**
 * Reads the result of an operation from the bytes that the state machine made (kv/encoding/result.ts). One object serves all
 * calls of a server: it holds the outcome that was read last, and the value as a position in the result's bytes.
 */
export class OperationOutcome {
  /** Null when the operation succeeded. Then the fields below are valid, except `message` and `suggestedLeader`. */
  failure: ErrorReason | null = null;
  message = '';
  /** After a failure the node to try instead; 0 when it is not known. */
  suggestedLeader: NodeId = 0;
  found = false;
  applied = false;
  /** The value is `bytes[valueStart, valueEnd)`, valid as long as the result's bytes; null without a value. */
  bytes: Uint8Array | null = null;
  valueStart = 0;
  valueEnd = 0;
  version = 0;
  /** The number after an increment: a bigint where a number would not be exact. */
  number: number | bigint = 0;
  ttlMs = 0;

  private readonly reader = new ByteReader(EMPTY_BYTES);

  /** Reads the result `bytes[start, end)` of an operation of this kind. `flags`: `resultFlags` of the operation. */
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
      const refusal = error === KvError.other ? invalid(readErrorText(reader)) : KV_REFUSALS[error];
      this.refuse(refusal ?? { reason: 'INTERNAL', message: 'refused for an unknown reason' });
    } else {
      try {
        this.readAnswer(kind, flags, tag, reader);
      } catch (error) {
        // A session answers a write with the first result under its sequence, and the client chooses the sequence.
        if (!(error instanceof UnexpectedResult) || kind === OperationKind.get) throw error;
        this.refuse(SEQUENCE_REUSED);
        return;
      }
    }
    if (reader.remaining !== 0)
      assert(false, `a result of kind ${kind} has ${reader.remaining} bytes left over`);
  }

  /** Sets the outcome of an operation that was not submitted, or whose result can't be sent. */
  refuse({ reason, message }: Refusal): void {
    this.clear();
    this.failure = reason;
    this.message = message;
  }

  /** Sets the outcome of an operation on a whole shard. `body` is the message that is its result. */
  succeed(applied: boolean, body: Uint8Array | null): void {
    this.clear();
    this.applied = applied;
    this.bytes = body;
    this.valueEnd = body?.length ?? 0;
  }

  private clear(): void {
    this.failure = null;
    this.message = '';
    this.suggestedLeader = 0;
    this.found = false;
    this.applied = false;
    this.bytes = null;
    this.valueStart = this.valueEnd = 0;
    this.version = 0;
    this.number = 0;
    this.ttlMs = 0;
  }

  private readAnswer(kind: OperationKind, flags: number, tag: number, reader: ByteReader): void {
    const isNested = (flags & ResultFlag.nested) !== 0;
    switch (kind) {
      case OperationKind.get:
        if ((flags & ResultFlag.ttlOnly) !== 0) {
          if ((flags & ResultFlag.withMeta) !== 0) return this.readKeyInfo(tag, reader);
          return this.readTtl(expectSafeInt(tag, reader, TTL_OF_ABSENT));
        }
        if (tag === Tag.nil) return;
        if ((flags & ResultFlag.withMeta) !== 0) {
          expectPair(tag, reader, 3);
          this.readValue(reader.u8(), reader);
          this.version = this.readNumber(reader);
          this.readTtl(expectSafeInt(reader.u8(), reader, TTL_OF_ABSENT));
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
        // Whether the key was there when the versions were compared.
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

  /** Clients get 0 for an absent key, and for one without an expiry. */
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

/** Begins a result with its version. Returns the tag of the result. */
function enterPair(tag: number, reader: ByteReader): number {
  expectPair(tag, reader, 2);
  return reader.u8();
}

function expectOkOrNil(tag: number): number {
  if (tag !== Tag.ok && tag !== Tag.nil)
    throw new UnexpectedResult(`tag ${tag} where ok or nil was expected`);
  return tag;
}

/** Reads the integer behind its tag. */
function expectInt(tag: number, reader: ByteReader): number | bigint {
  if (tag !== Tag.int) throw new UnexpectedResult(`tag ${tag} where an int was expected`);
  return reader.safeI64();
}

/** With a sequence that is used again, any number that the client has counted to can stand in this place. */
function expectSafeInt(tag: number, reader: ByteReader, min: number): number {
  const value = Number(expectInt(tag, reader));
  if (!Number.isSafeInteger(value) || value < min) throw new UnexpectedResult(`${value} is out of range`);
  return value;
}

/** Where waiting helps, but the usual time would be too short. */
const RETRY_AFTER: Readonly<Partial<Record<ErrorReason, number>>> = {
  OUT_OF_MEMORY: 200,
  PREFIX_FULL: 200,
  DISK_FULL: 1000,
  RESTORING: 1000,
  NOT_INITIALISED: 500,
  SHARD_LEADER_UNKNOWN: 100,
};
const RETRY_AFTER_MS = 50;

/** How long a client should wait before it tries again; 0 when waiting does not help. */
function retryAfterMs(reason: ErrorReason): number {
  if (ERROR_REASONS[reason].retry !== 'backoff') return 0;
  return RETRY_AFTER[reason] ?? RETRY_AFTER_MS;
}

/** Stands for the shard of an operation that was not submitted, or for which the shard map was not known. */
export const NO_SHARD = -1;

/**
 * Encodes outcomes and failures for clients. A failure says why, which node leads the shard, and how
 * long to wait before the next attempt; it is the same in the result of an operation and in the status of a call.
 */
export class OutcomeEncoder {
  /** `directory` is null while the node is not a member of a cluster. */
  constructor(private readonly directory: ClusterDirectory | null) {}

  /** Adds the result of operation `id` to a response. `shard` may be `NO_SHARD`. */
  writeOutcome(w: PipelineResponseWriter, id: number, outcome: OperationOutcome, shard: number): void {
    const { found, applied, bytes, valueStart, valueEnd, version, number, ttlMs, failure } = outcome;
    if (failure === null) {
      return w.result(id, found, applied, bytes, valueStart, valueEnd, version, number, ttlMs);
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
    const details = encodeError({
      reason: ERROR_REASONS[code].number,
      message,
      shard: Math.max(0, shard),
      leaderNode,
      leaderAddress: this.addressOf(leaderNode),
      mapVersion: this.mapVersion,
      retryAfterMs: retryAfterMs(code),
    });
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
