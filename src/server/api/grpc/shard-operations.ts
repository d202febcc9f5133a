/**
 * The pipelined operations that involve more than one key: transactions, scans and clears. This file validates them,
 * encodes their commands, and converts their results into client messages.
 */
import { ACTIONS, KeyUse, type AuditEvent, visiblePlacements } from '../../access/index.js';
import {
  BUFFERS,
  ByteReader,
  ByteWriter,
  copyBytes,
  CLUSTER_VERSION_8,
  PieceKind,
  PlacementHint,
  SLOT_COUNT,
  slotOfKey,
  type Correlated,
  type MonoMs,
  type Slot,
} from '../../../foundation/base/index.js';
import { WireWriter } from '../../../foundation/base/protobuf/index.js';
import {
  CacheExpiryKind,
  MalformedMessage,
  OperationKind,
  PipelineRequestReader,
  PipelineResponseWriter,
  SCAN_OPERATION,
  SCAN_PAGE,
  TRANSACTION_COMPARISONS,
  VALUE_RANGE,
  type TransactionComparisons,
} from '../../../foundation/cache-codec/index.js';
import {
  allowSlices,
  allowStreams,
  appendCommand,
  beginCall,
  beginNestedCommands,
  beginTransaction,
  finishTransaction,
  HeaderFlag,
  KEY_BYTES_MAX,
  KvError,
  PATTERN_BYTES_MAX,
  markAsNoTouch,
  putDatabase,
  putValue,
  putWatchedKey,
  putWriter,
  skipHead,
  skipResult,
  Tag,
  TRANSACTION_COMMANDS_MAX,
} from '../../../shard/protocol/index.js';
import {
  commandNamed,
  encodeFlushOf,
  encodeLoadPiece,
  encodePopRanges,
  encodeReadRange,
  encodeScan,
  encodeStagePiece,
  readPageHead,
  readPopRanges,
  SCAN_COUNT_MAX,
  typeOfTagListing,
  withinPrefix,
} from '../../../shard/kv/index.js';
import { ACROSS_SHARDS } from '../../gateway/port.js';
import type { CallDeps } from './call-deps.js';
import type { OperationGuard } from './operation-guard.js';
import {
  KV_REJECTIONS,
  NO_SHARD,
  OperationOutcome,
  SEQUENCE_REUSED,
  UnexpectedResult,
} from './operation-outcome.js';
import {
  beginKeyCall,
  encodeOperation,
  hasHome,
  invalid,
  KEY_TOO_LARGE,
  readOf,
  ResultFlag,
  resultFlags,
  SESSION_ACROSS_SHARDS,
  type Rejection,
} from './operation.js';

const SCAN = commandNamed('scan');
const DUMP = commandNamed('dump');
const FLUSHDB = commandNamed('flushdb');
const SCAN_COUNT_DEFAULT = 1000;
const END_OF_HASHES = 2 ** 32;
const GLOB_CHARACTERS = [...'*?[]\\'].map((character) => character.charCodeAt(0));
const BACKSLASH = 0x5c;
const STAR = 0x2a;
/** Room for the numbers that follow a value in a step's results, so that the value isn't copied again for them. */
const STEP_MARGIN_BYTES = 256;

// All operations share these writers, which are empty between calls. A new one would cost more than a small transaction.
const stepWriter = new WireWriter(undefined, BUFFERS);
const resultWriters = { pooled: new PipelineResponseWriter(BUFFERS), owned: new PipelineResponseWriter() };

/** Rejects a transaction without keys, which would bypass permissions and quotas because they are checked per key. */
const EMPTY_TRANSACTION = invalid('a transaction needs an operation or a comparison');
const EMPTY_SCAN = invalid(`a scan needs first_slot < end_slot <= ${SLOT_COUNT}, and cursor < end_cursor`);
const NO_TAG_LISTINGS = invalid('tag_listing needs cluster version 8');
const NO_READ = invalid('a transaction with is_read can contain only gets, and cannot have a writer');
const VERSIONS_ACROSS_SHARDS = invalid(
  'a cross-shard transaction cannot contain compare_and_set or compare_and_delete: use its comparisons instead',
);
const META_ACROSS_SHARDS = invalid(
  'a cross-shard transaction cannot contain a get that returns a version, unless it sets is_read: use a separate get, or ttl_only',
);
const VERSION_UNKNOWN: Rejection = {
  reason: 'INCOMPLETE',
  message: 'the transaction was applied, but its keys moved to different shards, so this version is unknown',
};
const NO_STAGING_KEY = invalid('every piece except the last needs a staging_key');
const TOO_MANY_STEPS: Rejection = {
  reason: 'TOO_LARGE',
  message: `a transaction can have at most ${TRANSACTION_COMMANDS_MAX} operations and ${TRANSACTION_COMMANDS_MAX} comparisons`,
};
const TRANSACTION_TOO_LARGE: Rejection = {
  reason: 'TOO_LARGE',
  message: 'the transaction is larger than limits.commandBytesMax allows',
};
const PREFIX_TOO_LARGE: Rejection = {
  reason: 'TOO_LARGE',
  message: `a scan's prefix must be shorter than ${PATTERN_BYTES_MAX} bytes; each of *?[]\\ counts twice`,
};

/** One operation within a transaction, reduced to the fields needed to decode its result. */
interface Step {
  readonly id: number;
  readonly kind: OperationKind;
  readonly flags: number;
}

/** One transaction, scan or clear, from its request to its result. */
export class ShardOperation {
  /** What the audit trail records once the operation has its result. */
  readonly audited: AuditEvent[] = [];
  /** A slot of the target shard, or `ACROSS_SHARDS`. */
  slot: Slot = 0;
  /**
   * True if the operation applies to all of its shard's keys. That is the case for a clear, and for an empty
   * transaction with a `writer` token. A read-only cluster still accepts writes from the holder of one token, such as
   * `quorate import`. The empty transaction only checks that the shard accepts its token (see cache.proto).
   */
  isOnAllKeys = false;
  /** True for a transaction whose results may be sent in parts (reply-parts.ts). */
  acceptsParts = false;
  /** True for a transaction without `is_read`. */
  isWrite = false;
  /** True for a transaction with a value that must not be compressed. */
  staysPlain = false;
  private database = 0;
  private hasHome = false;
  /** The transaction's routing key, followed by all keys that it uses. */
  private readonly keys: Uint8Array[] = [];
  /** True if this is a write whose results include versions. */
  private hasVersions = false;
  private readonly steps: Step[] = [];
  /** The number of steps whose results have been converted. */
  private convertedCount = 0;
  /** The start of the next step's results if a slice has ended inside them, and how many results are still missing. */
  private partialStep: ByteWriter | null = null;
  private missingCount = 0;
  private hidesVersions = false;
  /** True if each step is followed by a command that reads its key's expiration time. */
  private withExpiryTimes = false;
  /** True if each step reads a byte range from a value of any type. */
  private isRangeRead = false;
  /** True for a scan that lists unacknowledged pops instead of keys. */
  private listsPops = false;

  constructor(
    private readonly kind: OperationKind,
    private readonly deps: CallDeps,
    private readonly guard: OperationGuard,
    private readonly request: Correlated,
    /** If false, it is left to the shard to reject keys that belong to other shards. */
    private readonly checksShards: boolean,
  ) {}

  /**
   * Appends the command for the reader's current operation. Returns why it is rejected, or null if it may be submitted.
   */
  encode(w: ByteWriter, op: PipelineRequestReader, headerFlags: number, nowMs: MonoMs): Rejection | null {
    const body = op.bytes.subarray(op.valueStart, op.valueEnd);
    this.hasHome = hasHome(op);
    // An operation without keys identifies its shard with a dummy key.
    this.slot = slotOfKey(op.bytes, op.keyStart, op.keyEnd);
    const command = stepWriter;
    try {
      if (this.kind === OperationKind.scan) return this.encodeScan(w, body, nowMs);
      if (this.kind === OperationKind.clear) return this.encodeClear(w, op, headerFlags, nowMs);
      return this.encodeTransaction(
        w,
        command,
        body,
        op.bytes.subarray(op.keyStart, op.keyEnd),
        headerFlags,
        nowMs,
      );
    } catch (error) {
      if (!(error instanceof MalformedMessage)) throw error;
      return invalid(`malformed operation: ${error.message}`);
    } finally {
      command.discard();
    }
  }

  /** A client compares a page's digest with that of its own map, which lacks the placements of other users' keys. */
  private digestForUser(digest: number): number {
    const { placements } = this.deps.directory.map();
    if (digest !== placements.digest) return digest;
    return visiblePlacements(placements, this.guard.login.principal.permissions).digest;
  }

  /** Decodes the result `bytes[start, end)` into `deps.outcome`. */
  readResult(bytes: Uint8Array, start: number, end: number): void {
    const { outcome } = this.deps;
    const reader = new ByteReader(bytes, start, end);
    const tag = reader.u8();
    const isTransaction = this.kind === OperationKind.transaction;
    // `replyDropped` means that the transaction ran, but the shard didn't store its reply.
    if (isTransaction && tag === Tag.error && bytes[reader.position] === KvError.replyDropped) {
      return outcome.succeed(true, null);
    }
    if (tag === Tag.failed || tag === Tag.error) return outcome.read(this.kind, 0, bytes, start, end);
    try {
      if (this.listsPops) outcome.succeed(false, SCAN_PAGE.encode({ pops: readPopRanges(reader) }));
      else if (this.kind === OperationKind.scan)
        outcome.succeed(
          false,
          pageOf(reader, this.deps.clusterWallMs(), (digest) => this.digestForUser(digest)),
        );
      else if (!isTransaction && tag === Tag.ok) outcome.succeed(true, null);
      else if (isTransaction && tag === Tag.nil) outcome.succeed(false, null);
      else if (isTransaction && tag === Tag.array) {
        this.beginResults(reader);
        outcome.succeed(true, this.nextResults(reader, Infinity, 'pooled'));
      } else outcome.reject(SEQUENCE_REUSED);
    } catch (error) {
      if (!(error instanceof UnexpectedResult)) throw error;
      outcome.reject(SEQUENCE_REUSED);
    }
  }

  private encodeScan(w: ByteWriter, body: Uint8Array, nowMs: MonoMs): Rejection | null {
    const {
      prefix,
      cursor,
      count,
      database,
      firstSlot,
      endSlot,
      endCursor,
      listsPops,
      tagListing,
      ...range
    } = SCAN_OPERATION.decode(body);
    this.listsPops = listsPops;
    const lastSlot = (endSlot || SLOT_COUNT) - 1;
    const endHash = endCursor || END_OF_HASHES;
    if (firstSlot > lastSlot || lastSlot >= SLOT_COUNT || cursor >= endHash) return EMPTY_SCAN;
    if (tagListing && this.deps.clusterVersion() < CLUSTER_VERSION_8) return NO_TAG_LISTINGS;
    this.slot = firstSlot;
    const rejection = this.guard.checkDatabase(this.request, database);
    if (rejection !== null) return rejection;
    if (prefix.length >= PATTERN_BYTES_MAX) return PREFIX_TOO_LARGE;
    const escaped = [...prefix].flatMap((byte) =>
      GLOB_CHARACTERS.includes(byte) ? [BACKSLASH, byte] : [byte],
    );
    if (escaped.length >= PATTERN_BYTES_MAX) return PREFIX_TOO_LARGE;
    const pattern = prefix.length === 0 ? null : Uint8Array.of(...escaped, STAR);
    // The bound that follows a key is one byte longer than the key.
    if (Math.max(range.start.length, range.end.length) > KEY_BYTES_MAX + 1) return KEY_TOO_LARGE;
    const hasRange = range.start.length + range.end.length + range.sortedCount > 0;
    const start = w.length;
    if (listsPops) encodePopRanges(w, prefix);
    else
      encodeScan(
        w,
        cursor,
        Math.min(count || SCAN_COUNT_DEFAULT, SCAN_COUNT_MAX),
        pattern,
        typeOfTagListing(tagListing),
        {
          firstSlot,
          lastSlot,
          endHash,
          hashStep: 1,
          // Permissions are checked for the prefix, so the range must not extend beyond it.
          range: hasRange ? { ...range, ...withinPrefix(range, prefix) } : undefined,
        },
      );
    putDatabase(w.buffer, start, database);
    this.audit(this.guard.samplePrefix(this.request, SCAN, prefix));
    return this.guard.admitPrefix(this.request, SCAN, KeyUse.read, prefix, nowMs);
  }

  private encodeClear(
    w: ByteWriter,
    op: PipelineRequestReader,
    headerFlags: number,
    nowMs: MonoMs,
  ): Rejection | null {
    const allKeys = new Uint8Array(0);
    this.isOnAllKeys = true;
    const map = this.deps.directory.map();
    const named = map.shard(op.shard);
    // The client and this node may both have an outdated shard map, so have the shard check that it owns exactly the
    // keys that this node's map assigns to it.
    if (named !== null) encodeFlushOf(w, { ...named, placements: map.placements }, headerFlags);
    else beginCall(w, FLUSHDB, headerFlags);
    this.audit(this.guard.eventOf(this.request, FLUSHDB, allKeys));
    return this.guard.admitPrefix(this.request, FLUSHDB, KeyUse.write, allKeys, nowMs);
  }

  /** Each step is encoded in `command` first. */
  private encodeTransaction(
    w: ByteWriter,
    command: ByteWriter,
    body: Uint8Array,
    routedBy: Uint8Array,
    headerFlags: number,
    nowMs: MonoMs,
  ): Rejection | null {
    const { guard, deps } = this;
    const fields = TRANSACTION_COMPARISONS.decode(body);
    const { comparisons, database, writer, isRead, withExpiryTimes, clusterId } = fields;
    const { rangeLength, isAppend, renameFrom, pieceKinds, stagingKey } = fields;
    if (clusterId !== '' && clusterId !== deps.directory.clusterId()) {
      const message = `the node now belongs to cluster ${deps.directory.clusterId()}, but the request was for a different cluster`;
      return { reason: 'WRONG_CLUSTER', message };
    }
    this.withExpiryTimes = isRead && withExpiryTimes;
    this.isRangeRead = this.withExpiryTimes && rangeLength > 0;
    const isPrivileged = writer !== 0 || isAppend || renameFrom.length > 0 || pieceKinds.length > 0;
    const step = new PipelineRequestReader().reset(body);
    if (comparisons.length + step.count === 0 && writer === 0) return EMPTY_TRANSACTION;
    if (Math.max(comparisons.length, step.count) > TRANSACTION_COMMANDS_MAX) return TOO_MANY_STEPS;
    this.database = database;
    this.keys.push(copyBytes(routedBy));
    this.isOnAllKeys = comparisons.length + step.count === 0;
    if (!this.isOnAllKeys) this.slot = deps.gateway.placements.slotOf(database, routedBy);
    const denial =
      this.guard.checkDatabase(this.request, database) ??
      (isPrivileged ? (guard.ended ?? guard.checkAction(this.request, ACTIONS.changeSettings)) : null) ??
      (renameFrom.length > 0 ? this.checkRenamed(renameFrom, nowMs) : null) ??
      (stagingKey.length > 0 ? this.checkRenamed(stagingKey, nowMs) : null);
    if (denial !== null) return denial;

    const start = w.length;
    beginTransaction(
      w,
      comparisons.length + (writer === 0 ? 0 : 1),
      headerFlags | (fields.isBatch ? HeaderFlag.batch : 0),
    );
    if (writer !== 0) putWriter(w, writer);
    for (const { key, version } of comparisons) {
      if (key.length > KEY_BYTES_MAX) return KEY_TOO_LARGE;
      this.keys.push(copyBytes(key));
      const rejection = guard.admit(this.request, readOf(key), key, nowMs);
      if (rejection !== null) return rejection;
      putWatchedKey(w, database, version, key);
    }
    const commandsAt = beginNestedCommands(w);
    const addCommand = (): void => {
      putDatabase(command.buffer, 0, database);
      appendCommand(w, command.buffer, 0, command.length);
      command.reset();
    };
    const begin = (name: string): void => beginKeyCall(command, commandNamed(name), 0, step, body);
    while (step.next()) {
      const { keyStart, keyEnd } = step;
      let { kind } = step;
      let flags = resultFlags(step);
      this.keys.push(copyBytes(body, keyStart, keyEnd));
      this.staysPlain ||= step.staysPlain;
      this.hasVersions ||= !isRead && (step.withMeta || step.envelopeOnly || comparesVersion(kind));
      const pieceKind =
        kind === OperationKind.set ? (pieceKinds[this.steps.length] ?? PieceKind.none) : PieceKind.none;
      const valueBytesMax = pieceKind === PieceKind.none ? deps.limits.valueBytesMax : Infinity;
      const rejection =
        encodeOperation(command, step, body, body, valueBytesMax, 'nested') ??
        guard.admit(this.request, step, body, nowMs);
      if (rejection !== null) return rejection;
      if (kind === OperationKind.get && this.isRangeRead) {
        const dumped = { bytes: body, count: 2, start: () => keyStart, end: () => keyEnd };
        const denied = guard.checkCommand(this.request, DUMP, dumped);
        if (denied !== null) return denied;
        command.reset();
        encodeReadRange(command, body.subarray(keyStart, keyEnd), fields);
        flags = 0;
      } else if (pieceKind !== PieceKind.none) {
        if (stagingKey.length === 0 && pieceKind !== PieceKind.last) return NO_STAGING_KEY;
        command.reset();
        encodePiece(command, step, pieceKind === PieceKind.last, fields);
        // Decode the result like an increment's, because it is a number.
        kind = OperationKind.increment;
      } else if (kind === OperationKind.set && (isAppend || renameFrom.length > 0)) {
        command.reset();
        if (isAppend) {
          begin('append');
          putValue(command, body, step.valueStart, step.valueEnd);
          // Decode the result like an increment's, because it is a number.
          kind = OperationKind.increment;
        } else {
          beginCall(command, commandNamed('rename'));
          putValue(command, renameFrom);
          putValue(command, body, keyStart, keyEnd);
        }
      }
      // An export or a copy reads every key, which would make the hot keys look like the others.
      if (this.withExpiryTimes) markAsNoTouch(command.buffer);
      addCommand();
      if (this.withExpiryTimes) {
        begin('pexpiretime');
        addCommand();
      }
      this.steps.push({ id: step.id, kind, flags: flags | ResultFlag.nested });
      this.audit(guard.sample(this.request, step, body));
    }
    if (isRead && (writer !== 0 || this.steps.some(({ kind }) => kind !== OperationKind.get))) return NO_READ;
    const otherKey = this.checksShards ? this.findKeyOfOtherShard() : undefined;
    if (otherKey !== undefined) {
      const isForCopy = isPrivileged || fields.isBatch || stagingKey.length > 0 || this.isRangeRead;
      if (isForCopy) {
        const hint = new PlacementHint().add(database, routedBy).add(database, otherKey).text();
        return invalid(
          `the keys must be in one shard if a transaction sets is_batch or a bulk copy field, such as writer or range_length. ${hint}`,
        );
      }
      if (this.steps.some(({ kind }) => comparesVersion(kind))) return VERSIONS_ACROSS_SHARDS;
      if (this.hasVersions) return META_ACROSS_SHARDS;
      if (headerFlags !== 0 && !this.hasHome) return SESSION_ACROSS_SHARDS;
      this.slot = ACROSS_SHARDS;
    }
    finishTransaction(w, start, commandsAt, this.commandCount, isRead);
    this.isWrite = !isRead;
    this.acceptsParts = fields.acceptsParts;
    if (this.acceptsParts) allowSlices(w.buffer, start);
    if (this.acceptsParts && isRead) allowStreams(w.buffer.subarray(start));
    return w.length > deps.limits.commandBytesMax ? TRANSACTION_TOO_LARGE : null;
  }

  private get commandCount(): number {
    return this.steps.length * this.commandsPerStep;
  }

  private get commandsPerStep(): number {
    return this.withExpiryTimes ? 2 : 1;
  }

  /** Renaming a key reads it and deletes it. */
  private checkRenamed(key: Uint8Array, nowMs: MonoMs): Rejection | null {
    const { guard, request } = this;
    if (key.length > KEY_BYTES_MAX) return KEY_TOO_LARGE;
    this.keys.push(copyBytes(key));
    const deletion = { ...readOf(key), kind: OperationKind.delete };
    const rejection =
      guard.admit(request, readOf(key), key, nowMs) ?? guard.admit(request, deletion, key, nowMs);
    if (rejection === null) this.audit(guard.sample(request, deletion, key));
    return rejection;
  }

  /** Whether a long result can be this operation's. See `CommandCall.mayHaveResult`. */
  mayHaveResult(tag: number): boolean {
    return tag === Tag.array || tag === Tag.stream;
  }

  get hasMoreResults(): boolean {
    return this.convertedCount < this.steps.length;
  }

  /**
   * Reads the head of the transaction's result array, starting after its tag.
   * @throws UnexpectedResult
   */
  beginResults(reader: ByteReader): void {
    if (reader.u32() !== this.commandCount) throw new UnexpectedResult('unexpected number of results');
    // A slot migration may have separated the keys since the transaction was submitted. Its results may then come from a
    // trial run, whose versions aren't the keys' real ones.
    this.hidesVersions = this.hasVersions && this.spansShards();
  }

  /**
   * Converts about `bytesEnough` bytes of a slice of the result array to a `TransactionResult`, which may be empty.
   * @throws UnexpectedResult
   */
  nextResults(slice: ByteReader, bytesEnough: number, buffer: 'pooled' | 'owned' = 'owned'): Uint8Array {
    const results = resultWriters[buffer];
    try {
      this.putResults(results, slice, bytesEnough);
      return results.finish(0);
    } finally {
      results.begin();
    }
  }

  private putResults(results: PipelineResponseWriter, slice: ByteReader, bytesEnough: number): void {
    const outcome = new OperationOutcome();
    for (const end = slice.position + bytesEnough; this.hasMoreResults && slice.position < end;) {
      const reader = this.readerOfStep(slice);
      if (reader === null) break;
      const { id, kind, flags } = this.steps[this.convertedCount++] as Step;
      const start = reader.position;
      skipResult(reader);
      if (this.isRangeRead && reader.buffer[start] === Tag.array)
        readRange(new ByteReader(reader.buffer, start, reader.position), outcome);
      else outcome.read(kind, flags, reader.buffer, start, reader.position);
      if (this.withExpiryTimes) {
        const result = new ByteReader(reader.buffer, reader.position, reader.end);
        skipResult(reader);
        if (result.u8() === Tag.int)
          outcome.ttlMs = Math.min(Math.max(0, Number(result.i64())), Number.MAX_SAFE_INTEGER);
        else if (outcome.failure === null) outcome.reject(KV_REJECTIONS[KvError.tooLarge]);
      }
      if (this.hidesVersions && outcome.version !== 0) outcome.reject(VERSION_UNKNOWN);
      this.deps.encoder.writeOutcome(results, id, outcome, NO_SHARD);
    }
  }

  /** Returns a reader that is at the next step's results. If they are incomplete, uses up the slice and returns null. */
  private readerOfStep(slice: ByteReader): ByteReader | null {
    if (slice.remaining === 0) return null;
    const start = slice.position;
    this.missingCount ||= this.commandsPerStep;
    while (this.missingCount > 0 && slice.remaining > 0) this.missingCount += skipHead(slice) - 1;
    if (this.missingCount === 0 && this.partialStep === null) {
      slice.position = start;
      return slice;
    }
    const w = (this.partialStep ??= new ByteWriter(0));
    const bytes = slice.position - start;
    if (w.length + bytes > w.buffer.length) w.reserve(bytes + STEP_MARGIN_BYTES);
    w.bytes(slice.buffer, start, slice.position);
    if (this.missingCount > 0) return null;
    this.partialStep = null;
    return new ByteReader(w.view());
  }

  /** Whether the keys are in several shards of this node's map, even if `checksShards` is false. */
  spansShards(): boolean {
    return this.keys.length > 0 && this.findKeyOfOtherShard() !== undefined;
  }

  private findKeyOfOtherShard(): Uint8Array | undefined {
    const { gateway } = this.deps;
    const slotOf = (key: Uint8Array): Slot => gateway.placements.slotOf(this.database, key);
    const first = slotOf(this.keys[0] as Uint8Array);
    return this.keys.find((key) => gateway.commonSlot(first, slotOf(key)) === ACROSS_SHARDS);
  }

  private audit(event: AuditEvent | null): void {
    if (event !== null) this.audited.push(event);
  }
}

function comparesVersion(kind: OperationKind): boolean {
  return kind === OperationKind.compareAndSet || kind === OperationKind.compareAndDelete;
}

/** Encodes a set whose value is a piece of a collection. */
function encodePiece(
  w: ByteWriter,
  { bytes, keyStart, keyEnd, valueStart, valueEnd, expiryKind, expiryMs }: PipelineRequestReader,
  isLast: boolean,
  { stagingKey, stagingVersion }: TransactionComparisons,
): void {
  const piece = bytes.subarray(valueStart, valueEnd);
  const staging = { key: stagingKey, version: stagingVersion };
  if (!isLast) return encodeStagePiece(w, staging, piece);
  encodeLoadPiece(w, bytes.subarray(keyStart, keyEnd), piece, {
    expiryMs: expiryKind === CacheExpiryKind.none ? 0 : expiryMs,
    isTtl: expiryKind === CacheExpiryKind.ttl,
    ifAbsent: false,
    staging: stagingKey.length === 0 ? null : staging,
  });
}

/** Decodes the result of `encodeReadRange` for a key that exists. */
function readRange(reader: ByteReader, outcome: OperationOutcome): void {
  const nextNumber = (): number => (reader.skip(1), Number(reader.i64()));
  reader.skip(5); // the array's tag and count
  const [version, length, size, nextElementIndex] = [nextNumber(), nextNumber(), nextNumber(), nextNumber()];
  reader.skip(1);
  const content = reader.view(reader.u32());
  outcome.succeed(
    false,
    VALUE_RANGE.encode({ content, isCollection: size >= 0, size: Math.max(0, size), nextElementIndex }),
  );
  outcome.found = true;
  outcome.version = version;
  outcome.number = length;
}

/** Converts a `scan` result, starting after its first tag, to a `ScanPage`. */
function pageOf(reader: ByteReader, nowMs: number, digestFor: (digest: number) => number): Uint8Array {
  reader.position--;
  const { nextHash, lastSlot, placementsDigest, keyCount } = readPageHead(reader);
  const nextBytes = (): Uint8Array => (reader.skip(1), reader.view(reader.u32()));
  const keys = Array.from({ length: keyCount }, nextBytes);
  const isLast = nextHash === END_OF_HASHES;
  return SCAN_PAGE.encode({
    keys,
    cursor: isLast ? 0 : nextHash,
    isLast,
    nowMs: Math.floor(nowMs),
    endSlot: lastSlot + 1,
    placementsDigest: digestFor(placementsDigest),
    ...(reader.remaining > 0 && { isSorted: true, nextBound: nextBytes() }),
  });
}
