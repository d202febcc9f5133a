/** The reply to EXEC: an array of the queued commands' replies, built from the transaction's result. */
import { assert, ByteReader, ByteWriter, copyBytes, EMPTY_BYTES } from '../../../../foundation/base/index.js';
import {
  ARRAY_HEAD_BYTES,
  keepResult,
  Outcome,
  SlicedEncoder,
  Tag,
  writeArray,
  writeNullArray,
  type RespVersion,
  type ResultEncoder,
} from '../../../../shard/protocol/index.js';
import type { StreamTurns } from '../../stream-flow-control.js';
import type { CommandSpec } from '../command-context.js';
import type { LongReply } from '../long-reply.js';
import type { MultiShardCommand } from '../scans/multi-shard-command.js';
import { ScanReply } from './scan-reply.js';

/** Marks a command whose reply is in `special`. */
const SPECIAL = -1;

export class TransactionReply implements MultiShardCommand, LongReply {
  readonly outcome = Outcome.ok;
  /** Set when the transaction is sent. */
  sequence = -1;
  keptBytes = 0;
  /** Called once, when it is known whether the shards ran their commands, and before the reply is written. */
  onDecided: ((hasRun: boolean) => void) | null = null;
  /** Whether any of the commands may write. */
  isWrite = false;
  /** Each queued command's index in `specs`, or SPECIAL unless its reply is exactly one result from a shard. */
  private readonly commandIndexes: number[] = [];
  /**
   * The steps that produce the replies marked as SPECIAL, by command index. The map is created on demand, because most
   * transactions have none.
   */
  private special: Map<number, TransactionStep> | null = null;

  private submitted = 0;
  /** The number of missing results. Without commands for shards, the transaction's result is a single `ok`. */
  private remaining = 1;
  /** The results of the commands that haven't been encoded yet. */
  private results = new ByteReader(EMPTY_BYTES);
  /** The error or failure of the whole transaction, or null. */
  private problem: Uint8Array | null = null;
  private isAborted = false;
  /** The elements that `encodeAhead` has encoded. */
  private ahead: ByteWriter | null = null;
  private encodedCount = 0;
  /** The protocol version for the next element, or null if it hasn't changed since EXEC. */
  private version: RespVersion | null = null;
  /** Hits and misses of the encoded elements. */
  private values = 0;
  private nulls = 0;
  /** Whether the results arrive in slices. */
  private hasLongResults = false;
  /** Whether this node has replied to any of the commands by itself. */
  private hasFinishedReplies = false;
  /** Whether the first slice has been written. */
  private hasBegun = false;
  /** Whether the head of the long results' array has yet to be read. */
  private awaitsHead = true;
  /** Encodes the current element of a long reply. */
  private sliced: SlicedEncoder | null = null;

  constructor(private readonly specs: readonly CommandSpec[]) {}

  /** Number of queued commands. */
  get length(): number {
    return this.commandIndexes.length;
  }

  /** Adds a command whose reply is the transaction's next result. */
  addResult(commandIndex: number): void {
    this.commandIndexes.push(commandIndex);
  }

  /** Adds a command with any other kind of reply. Pass null if `setStep` will provide the step later. */
  addStep(step: TransactionStep | null): void {
    this.setStep(this.length, step);
    this.addResult(SPECIAL);
  }

  setStep(index: number, step: TransactionStep | null): void {
    this.hasFinishedReplies ||= step instanceof FinishedReply;
    if (step !== null) (this.special ??= new Map<number, TransactionStep>()).set(index, step);
  }

  /**
   * Makes the reply wait for one more result. That result has no content, and only signals that the reply may be sent.
   */
  expectMore(): void {
    this.remaining++;
  }

  /** The number of the next part to be submitted. */
  nextPart(): number {
    return this.submitted++;
  }

  get isComplete(): boolean {
    return this.remaining === 0;
  }

  /** Call this before `takeResult` if its reader gets a long result in slices. */
  expectSlices(): void {
    this.hasLongResults = true;
  }

  takeResult(part: number, reader: ByteReader): boolean {
    assert(this.remaining > 0, `a result for part ${part} of a complete transaction`);
    this.remaining--;
    const tag = reader.buffer[reader.position];
    if (this.hasLongResults && part === 0) this.results = reader;
    else if (tag === Tag.failed || tag === Tag.error) this.problem = copyBytes(reader.view(reader.remaining));
    else if (tag === Tag.nil) this.isAborted = true;
    else if (tag === Tag.array) this.keep(reader);
    if (this.remaining > 0) return false;
    const { onDecided } = this;
    this.onDecided = null;
    onDecided?.(this.hasRun);
    return false;
  }

  /** Whether each command gets its own reply. */
  private get hasRun(): boolean {
    return this.problem === null && !this.isAborted;
  }

  /** Keeps the commands' results. They need no copy if the reply is written immediately. */
  private keep({ buffer, position, end }: ByteReader): void {
    if (this.remaining === 0 && this.onDecided === null)
      this.results = new ByteReader(buffer, position + ARRAY_HEAD_BYTES, end);
    else {
      this.results = new ByteReader(keepResult(buffer, position, end), ARRAY_HEAD_BYTES);
      this.keptBytes = end - position;
    }
  }

  encode(w: ByteWriter, version: RespVersion, name: string, encoder: ResultEncoder): Outcome {
    assert(this.remaining === 0, `${this.remaining} results of ${name} are missing`);
    const { problem } = this;
    if (problem !== null) return encoder.encode(w, problem, 0, problem.length, version, name);
    encoder.values = encoder.nulls = 0;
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
    while (this.hasRun && !this.hasLongResults && this.encodedCount < this.length) {
      if (turns.isWorkDone) return false;
      const w = (this.ahead ??= new ByteWriter());
      const start = w.length;
      this.encodeNext(w, version, encoder);
      turns.addStep(w.length - start);
    }
    return true;
  }

  longReply(version: RespVersion): LongReply | null {
    this.version ??= version;
    return this.hasLongResults ? this : null;
  }

  get heldBytes(): number {
    return this.currentScan?.heldBytes ?? 0;
  }

  get isWritten(): boolean {
    return this.encodedCount === this.length;
  }

  private get currentScan(): ScanReply | null {
    const step = this.special?.get(this.encodedCount);
    return step instanceof ScanReply ? step : null;
  }

  get needsResult(): boolean {
    // Commands such as PUBLISH have taken effect, so it is too late for an error that says that nothing was applied.
    if (!this.hasBegun && this.hasFinishedReplies) return false;
    return this.commandIndexes[this.encodedCount] !== SPECIAL || this.currentScan?.needsResults === true;
  }

  writeSlice(w: ByteWriter, bytesEnough: number, encoder: ResultEncoder): void {
    const endBytes = w.length + bytesEnough;
    const version = this.version as RespVersion;
    if (!this.hasBegun) writeArray(w, this.length);
    this.hasBegun = true;
    if (this.awaitsHead && this.results.remaining > 0) {
      this.awaitsHead = false;
      this.results.skip(ARRAY_HEAD_BYTES);
    }
    do {
      const scan = this.currentScan;
      if (scan !== null) {
        // After a write, it is too late for a limit.
        scan.read(this.results, Math.max(1, endBytes - w.length), !this.isWrite);
        if (scan.needsResults || !scan.writeSlice(w, endBytes, this.version ?? version, encoder)) break;
        this.special?.delete(this.encodedCount++);
        continue;
      }
      const spec = this.specs[this.commandIndexes[this.encodedCount] as number];
      if (spec === undefined) {
        this.encodeNext(w, version, encoder);
        continue;
      }
      encoder.values = encoder.nulls = 0;
      this.sliced ??= new SlicedEncoder(this.version ?? version, spec.name);
      this.sliced.encode(w, Math.max(endBytes, w.length + 1), this.results, encoder);
      if (spec.cache === 'get') this.countReads(encoder);
      if (!this.sliced.isDone) break;
      this.sliced = null;
      this.encodedCount++;
    } while (w.length < endBytes && this.encodedCount < this.length);
    encoder.values = this.values;
    encoder.nulls = this.nulls;
  }

  private encodeNext(w: ByteWriter, firstVersion: RespVersion, encoder: ResultEncoder): void {
    const index = this.encodedCount++;
    const commandIndex = this.commandIndexes[index] as number;
    const version = this.version ?? firstVersion;
    encoder.values = encoder.nulls = 0;
    if (commandIndex === SPECIAL) {
      const step = this.special?.get(index);
      assert(step, `command ${index} of a transaction has no reply`);
      step.write(w, version, this.results, encoder);
      if (step instanceof FinishedReply) this.version = step.versionAfter;
    } else {
      const { name, cache } = this.specs[commandIndex] as CommandSpec;
      encoder.encodeOne(w, this.results, version, name);
      // Only reads count as hits and misses.
      if (cache !== 'get') return;
    }
    this.countReads(encoder);
  }

  private countReads(encoder: ResultEncoder): void {
    this.values += encoder.values;
    this.nulls += encoder.nulls;
  }
}

// Most queued commands reply with exactly one result from a shard, and those results are simply encoded in order. Every
// other command has a step, which produces its reply.

export interface TransactionStep {
  /** Appends the reply. `results` is positioned at the transaction's next result. */
  write(w: ByteWriter, version: RespVersion, results: ByteReader, encoder: ResultEncoder): void;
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
