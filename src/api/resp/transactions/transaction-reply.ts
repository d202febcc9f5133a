/**
 * The reply to EXEC, which is an array of the queued commands' replies, built from the results of one or more shards.
 *
 * A transaction is sent in one or more parts. Within a part, either all commands take effect or none do. Normally there
 * is one part, however many shards the transaction uses. A listener in `fast` mode gives up atomicity across shards,
 * and sends one part per shard. If a shard fails, the reply is an error for the whole transaction. If another shard has
 * applied its part by then, the error reports that the outcome is unknown. But if a shard only rejects its part, for
 * example because of a limit, then that part's commands get the error, and the applied parts get their replies.
 */
import {
  assert,
  ByteReader,
  ByteWriter,
  copyBytes,
  reasonFromNumber,
  type ErrorReason,
} from '../../../base/index.js';
import {
  failureText,
  KvError,
  Outcome,
  outcomeOf,
  PART_REJECTIONS,
  PARTLY_APPLIED_TEXT,
  putErrorText,
  readErrorText,
  skipResult,
  Tag,
  worseFailure,
  writeArray,
  writeError,
  writeErrorBytes,
  writeNullArray,
  type RespVersion,
  type ResultEncoder,
} from '../../../kv/index.js';
import type { StreamTurns } from '../../stream-flow-control.js';
import type { CommandSpec } from '../command-context.js';
import type { MultiShardCommand } from '../multi-shard/multi-shard-command.js';

/** The offset after an array's tag and count. */
const RESULTS_AT = 5;
/** Marks a command whose reply is in `special`. */
const SPECIAL = -1;

export class TransactionReply implements MultiShardCommand {
  /** Set when the transaction is sent. */
  sequence = -1;
  keptBytes = 0;
  /** Called once, when it is known whether the shards ran their commands, and before the reply is written. */
  onDecided: ((hasRun: boolean) => void) | null = null;
  /**
   * Both arrays have one element per queued command. `parts` says which part of the transaction has the command's
   * result, and `commandIndexes` gives the command's index in `specs`. Both elements are SPECIAL unless the reply is exactly one
   * result from a shard.
   */
  private readonly parts: number[] = [];
  private readonly commandIndexes: number[] = [];
  /**
   * The steps that produce the replies marked as SPECIAL, by command index. The map is created on demand, because most
   * transactions have none.
   */
  private special: Map<number, TransactionStep> | null = null;

  private writes: readonly boolean[] = [];
  /** The number of results in each part. */
  private resultCounts: readonly number[] = [];
  private submitted = 0;
  private remaining = 0;
  private readonly results: ByteReader[] = [];
  /** Whether a part that writes was applied. */
  private hasWritten = false;
  private isAborted = false;
  private failure: ErrorReason | null = null;
  private detail = '';
  private rejection: number | null = null;
  /** The text that came with `KvError.other`. */
  private errorText = '';
  /** The elements that `encodeAhead` has encoded. */
  private ahead: ByteWriter | null = null;
  private encodedCount = 0;
  /** The protocol version for the next element, or null if it hasn't changed since EXEC. */
  private version: RespVersion | null = null;
  /** Hits and misses of the encoded elements. */
  private values = 0;
  private nulls = 0;

  constructor(private readonly specs: readonly CommandSpec[]) {}

  /** Number of queued commands. */
  get length(): number {
    return this.parts.length;
  }

  /** Adds a command whose reply is the next result of a part. */
  addResult(part: number, commandIndex: number): void {
    this.parts.push(part);
    this.commandIndexes.push(commandIndex);
  }

  /** Adds a command with any other kind of reply. Pass null if `setStep` will provide the step later. */
  addStep(step: TransactionStep | null): void {
    this.setStep(this.parts.length, step);
    this.addResult(SPECIAL, SPECIAL);
  }

  setStep(index: number, step: TransactionStep | null): void {
    if (step !== null) (this.special ??= new Map<number, TransactionStep>()).set(index, step);
  }

  /**
   * Starts waiting for the parts' results. `writes` indicates which parts may write. Without any parts, it waits for a
   * single `ok` result.
   */
  expect(writes: readonly boolean[], resultCounts: readonly number[]): void {
    this.writes = writes;
    this.resultCounts = resultCounts;
    this.remaining = Math.max(1, writes.length);
  }

  /**
   * Makes the reply wait for one more result. That result has no content, and only signals that the reply may be sent.
   */
  expectMore(): void {
    this.remaining++;
  }

  /** Whether any part may write. */
  get isWrite(): boolean {
    return this.writes.includes(true);
  }

  /** The number of the next part to be submitted. */
  nextPart(): number {
    return this.submitted++;
  }

  get isComplete(): boolean {
    return this.remaining === 0;
  }

  takeResult(part: number, reader: ByteReader, bytesMax: number): boolean {
    assert(this.remaining > 0, `a result for part ${part} of a complete transaction`);
    this.remaining--;
    const start = reader.position;
    const tag = reader.u8();
    if (tag === Tag.failed) this.takeFailure(part, reader);
    else if (tag === Tag.error) this.takeRejection(part, reader, start);
    else if (tag === Tag.nil) this.isAborted = true;
    else if (tag === Tag.array) this.keep(part, reader, start, bytesMax);
    if (this.remaining > 0) return false;
    const { onDecided } = this;
    this.onDecided = null;
    onDecided?.(this.hasRun);
    return false;
  }

  /** Whether each command gets its own reply. */
  private get hasRun(): boolean {
    return this.failure === null && (this.rejection === null || this.hasWritten) && !this.isAborted;
  }

  /** Keeps a part's result. The last result needs no copy if the reply is written immediately. */
  private keep(part: number, reader: ByteReader, start: number, bytesMax: number): void {
    const size = reader.end - start;
    this.hasWritten ||= this.writes[part] as boolean;
    if (this.keptBytes + size > bytesMax) {
      this.rejection ??= KvError.transactionTooLarge;
      this.results.length = this.keptBytes = 0;
    } else if (this.remaining === 0 && this.onDecided === null) {
      this.results[part] = new ByteReader(reader.buffer, start + RESULTS_AT, reader.end);
    } else {
      this.results[part] = new ByteReader(copyBytes(reader.buffer, start, reader.end), RESULTS_AT);
      this.keptBytes += size;
    }
  }

  private takeRejection(part: number, reader: ByteReader, start: number): void {
    // In case another part is applied, give each of this part's commands the error as its result.
    const errors = new ByteWriter();
    for (let left = this.resultCounts[part] ?? 0; left > 0; left--)
      errors.bytes(reader.buffer, start, reader.end);
    this.results[part] = new ByteReader(errors.view());
    if (this.rejection !== null) return;
    this.rejection = reader.u8();
    if (this.rejection === KvError.other) this.errorText = readErrorText(reader);
  }

  private takeFailure(part: number, reader: ByteReader): void {
    const reason = reasonFromNumber(reader.u8());
    if (this.writes.length > 1 && this.isWrite && PART_REJECTIONS.includes(reason)) {
      const error = new ByteWriter();
      putErrorText(error, failureText(reason, ''));
      return this.takeRejection(part, new ByteReader(error.view(), 1), 0);
    }
    const worst = this.failure === null ? reason : worseFailure(this.failure, reason);
    if (worst !== this.failure) this.detail = reader.string16();
    this.failure = worst;
  }

  encode(w: ByteWriter, version: RespVersion, name: string, encoder: ResultEncoder): Outcome {
    assert(this.remaining === 0, `${this.remaining} parts of ${name} are missing`);
    encoder.values = encoder.nulls = 0;
    if (this.failure !== null) return this.encodeFailure(w, encoder, this.failure);
    if (this.rejection !== null && !this.hasWritten) return this.encodeRejection(w, encoder, this.rejection);
    if (this.isAborted) {
      writeNullArray(w, version);
      return Outcome.ok;
    }
    writeArray(w, this.length);
    if (this.ahead !== null) w.bytes(this.ahead.buffer, 0, this.ahead.length);
    while (this.encodedCount < this.length) this.encodeNext(w, version, encoder);
    encoder.values = this.values;
    encoder.nulls = this.nulls;
    return Outcome.ok;
  }

  /**
   * Call this after all commands have run. Encodes as many elements as the connection's work limit for this event loop
   * turn allows, and returns whether all are done.
   */
  encodeAhead(version: RespVersion, encoder: ResultEncoder, turns: StreamTurns): boolean {
    while (this.hasRun && this.encodedCount < this.length) {
      if (turns.isWorkDone) return false;
      const w = (this.ahead ??= new ByteWriter());
      const start = w.length;
      this.encodeNext(w, version, encoder);
      turns.addStep(w.length - start);
    }
    return true;
  }

  private encodeFailure(w: ByteWriter, encoder: ResultEncoder, failure: ErrorReason): Outcome {
    const text = failureText(failure, this.detail);
    if (this.hasWritten && outcomeOf(failure) === Outcome.failed) return encodePartly(w, encoder, text);
    encoder.reason = failure;
    writeError(w, text);
    return outcomeOf(failure);
  }

  private encodeRejection(w: ByteWriter, encoder: ResultEncoder, rejection: number): Outcome {
    if (this.errorText === '') return encoder.encodeError(w, rejection, 'exec');
    writeErrorBytes(w, this.errorText);
    return Outcome.error;
  }

  private encodeNext(w: ByteWriter, firstVersion: RespVersion, encoder: ResultEncoder): void {
    const index = this.encodedCount++;
    const part = this.parts[index] as number;
    const version = this.version ?? firstVersion;
    encoder.values = encoder.nulls = 0;
    if (part === SPECIAL) {
      const step = this.special?.get(index);
      assert(step, `command ${index} of a transaction has no reply`);
      step.write(w, version, this.results, encoder);
      if (step instanceof FinishedReply) this.version = step.versionAfter;
    } else {
      const { name, cache } = this.specs[this.commandIndexes[index] as number] as CommandSpec;
      encoder.encodeOne(w, this.results[part] as ByteReader, version, name);
      // Only reads count as hits and misses.
      if (cache !== 'get') return;
    }
    this.values += encoder.values;
    this.nulls += encoder.nulls;
  }
}

function encodePartly(w: ByteWriter, encoder: ResultEncoder, why: string): Outcome {
  encoder.reason = 'OUTCOME_UNKNOWN';
  writeError(w, `${PARTLY_APPLIED_TEXT}: ${why.replace('; nothing was applied', '')}`);
  return Outcome.unknown;
}

// Most queued commands reply with exactly one result from a shard, and those results are simply encoded in order. Every
// other command has a step, which produces its reply.

export interface TransactionStep {
  /** Appends the reply. `results` has one reader per part of the transaction, positioned at its next result. */
  write(w: ByteWriter, version: RespVersion, results: readonly ByteReader[], encoder: ResultEncoder): void;
}

/** The reply of a command that needed no shard, or was rejected before it was sent to one. */
export class FinishedReply implements TransactionStep {
  constructor(
    readonly bytes: Uint8Array,
    /** The protocol version for later replies, which HELLO may have changed. */
    readonly versionAfter: RespVersion,
  ) {}

  write(w: ByteWriter): void {
    w.bytes(this.bytes);
  }
}

/** The reply of a scan, or of a command with results from multiple shards. */
export class JoinedReply implements TransactionStep {
  /** For each of the command's results, the part of the transaction that has it. */
  readonly partOfResult: number[] = [];

  constructor(
    private readonly command: MultiShardCommand,
    private readonly spec: CommandSpec,
  ) {}

  write(w: ByteWriter, version: RespVersion, results: readonly ByteReader[], encoder: ResultEncoder): void {
    const { command, spec } = this;
    let needsMore = false;
    this.partOfResult.forEach((part, index) => {
      const reader = results[part] as ByteReader;
      const start = reader.position;
      skipResult(reader);
      const result = new ByteReader(reader.buffer, start, reader.position);
      needsMore = command.takeResult(index, result, Infinity) || needsMore;
    });
    if (needsMore) {
      writeError(w, `ERR '${spec.name}' has too much to read inside a transaction; run it outside of MULTI`);
    } else {
      command.encode(w, version, spec.name, encoder);
    }
  }
}
