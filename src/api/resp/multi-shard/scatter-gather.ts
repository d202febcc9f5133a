/**
 * Runs a command that is split across shards: either a whole-keyspace command such as DBSIZE, or a multi-key command on
 * a listener (port) that gives up atomicity across shards (`transactions=fast`). Each shard gets one part, which is
 * atomic by itself, and the results are joined into one reply.
 *
 * If a part fails, the command fails, and the reply reports the worst failure. If only some parts of a write were
 * applied, neither success nor "nothing was applied" would be true, so the reply is `OUTCOMEUNKNOWN`.
 */
import {
  assert,
  ByteReader,
  copyBytes,
  reasonFromNumber,
  type ByteWriter,
  type ErrorReason,
  type Slot,
} from '../../../base/index.js';
import type { CommandGateway } from '../../../gateway/index.js';
import {
  failureText,
  KvError,
  kvErrorText,
  Outcome,
  outcomeOf,
  PARTLY_APPLIED_TEXT,
  readErrorText,
  Tag,
  worseFailure,
  writeArray,
  writeError,
  writeErrorBytes,
  writeInt,
  writeSimple,
  type Arguments,
  type Join,
  type RespVersion,
  type ResultEncoder,
} from '../../../kv/index.js';
import { ACROSS_SHARDS } from '../../command-checks.js';
import type { MultiShardCommand } from './multi-shard-command.js';

export class ScatterGather implements MultiShardCommand {
  keptBytes = 0;
  /** The size of all values that were read, whether or not they were kept. */
  resultBytes = 0;
  private submitted = 0;
  /** The number of parts without a result. */
  private remaining: number;
  private sum = 0;
  /** Whether at least one part succeeded. */
  private applied = false;
  /** The worst failure of a part so far. */
  failure: ErrorReason | null = null;
  private detail = '';
  private rejection: number | null = null;
  /** The text that came with `KvError.other`. */
  private errorText = '';
  private readonly arrays: Uint8Array[] = [];

  constructor(
    readonly sequence: number,
    private readonly join: Join,
    private readonly isWrite: boolean,
    parts: number,
    private readonly partOfKey: Int32Array | null,
    /**
     * True in a transaction that writes, which may have deleted the values that were read. If a part of an MGET is
     * rejected, only its keys then get the error.
     */
    private readonly keepsValues = false,
  ) {
    assert(parts > 0, 'a command without parts');
    assert(
      (join === 'array') === (partOfKey !== null),
      `a key order must be given if and only if the join is array; the join is ${join}`,
    );
    this.remaining = parts;
  }

  /** The number of the next part to be submitted. */
  nextPart(): number {
    return this.submitted++;
  }

  get isComplete(): boolean {
    return this.remaining === 0;
  }

  /** Whether the only problem is that the values are too large to buffer for one reply. */
  get isTooLarge(): boolean {
    return this.failure === null && this.rejection === KvError.tooLarge;
  }

  /** Whether any part ended with an error, not counting a result that was too large. */
  get hasFailed(): boolean {
    return this.failure !== null || (this.rejection !== null && this.rejection !== KvError.tooLarge);
  }

  get rejectionText(): string {
    return this.rejection === null ? '' : this.errorText || kvErrorText(this.rejection, '');
  }

  takeResult(part: number, reader: ByteReader, bytesMax: number): boolean {
    assert(this.remaining > 0, `part ${part} of a complete command`);
    this.remaining--;
    const start = reader.position;
    const tag = reader.u8();
    if (tag === Tag.failed) this.takeFailure(reader);
    else if (tag === Tag.error) this.takeRejection(reader);
    else {
      this.applied = true;
      if (this.join === 'sum') {
        assert(tag === Tag.int, `tag ${tag} in a sum`);
        this.sum += Number(reader.safeI64());
      } else if (this.join === 'array') {
        assert(tag === Tag.array, `tag ${tag} in an array`);
        this.keep(part, reader.buffer, start, reader.end, bytesMax);
      }
    }
    return false;
  }

  encode(w: ByteWriter, version: RespVersion, name: string, encoder: ResultEncoder): Outcome {
    assert(this.remaining === 0, `${this.remaining} parts of ${name} are missing`);
    encoder.values = encoder.nulls = 0;
    if (this.failure !== null) return this.encodeFailure(w, encoder, this.failure);
    if (this.rejection !== null && !(this.keepsValues && this.arrays.length > 0)) {
      if (this.isWrite && this.applied) return this.encodePartly(w, encoder, this.rejectionText);
      writeErrorBytes(w, this.rejectionText);
      return Outcome.error;
    }
    if (this.join === 'sum') writeInt(w, this.sum);
    else if (this.join === 'ok') writeSimple(w, 'OK');
    else this.encodeArray(w, version, name, encoder);
    return Outcome.ok;
  }

  private keep(part: number, bytes: Uint8Array, start: number, end: number, bytesMax: number): void {
    this.resultBytes += end - start;
    if (this.keptBytes + end - start > bytesMax) this.rejection ??= KvError.tooLarge;
    if (this.keepsValues || (this.rejection === null && this.failure === null)) {
      this.arrays[part] = copyBytes(bytes, start, end);
      this.keptBytes += end - start;
    } else {
      this.arrays.length = 0; // the reply will be an error
      this.keptBytes = 0;
    }
  }

  private takeRejection(reader: ByteReader): void {
    if (this.rejection !== null) return;
    this.rejection = reader.u8();
    if (this.rejection === KvError.other) this.errorText = readErrorText(reader);
  }

  private takeFailure(reader: ByteReader): void {
    const reason = reasonFromNumber(reader.u8());
    const worst = this.failure === null ? reason : worseFailure(this.failure, reason);
    if (worst !== this.failure) this.detail = reader.string16();
    this.failure = worst;
  }

  private encodeFailure(w: ByteWriter, encoder: ResultEncoder, failure: ErrorReason): Outcome {
    const text = failureText(failure, this.detail);
    if (this.isWrite && this.applied && outcomeOf(failure) === Outcome.failed) {
      return this.encodePartly(w, encoder, text);
    }
    encoder.reason = failure;
    writeError(w, text);
    return outcomeOf(failure);
  }

  private encodePartly(w: ByteWriter, encoder: ResultEncoder, why: string): Outcome {
    encoder.reason = 'OUTCOME_UNKNOWN';
    writeError(w, `${PARTLY_APPLIED_TEXT}: ${why.replace('; nothing was applied', '')}`);
    return Outcome.unknown;
  }

  private encodeArray(w: ByteWriter, version: RespVersion, name: string, encoder: ResultEncoder): void {
    writeArray(w, (this.partOfKey as Int32Array).length);
    this.encodeElements(w, version, name, encoder);
  }

  /** Appends an array's values without its header. */
  encodeElements(w: ByteWriter, version: RespVersion, name: string, encoder: ResultEncoder): void {
    encoder.values = encoder.nulls = 0;
    const readers = this.arrays.map((bytes) => new ByteReader(bytes, 5)); // skip the tag and count
    const order = this.partOfKey as Int32Array;
    for (let key = 0; key < order.length; key++) {
      const reader = readers[order[key] as number];
      if (reader === undefined) writeErrorBytes(w, this.rejectionText);
      else encoder.encodeOne(w, reader, version, name);
    }
  }
}

const KEYS_INITIAL = 64;
/** If a `KeySplitter`'s arrays have grown beyond this many keys, the next split replaces them. */
const KEYS_KEPT_MAX = 64 * 1024;

/**
 * Splits a command's keys by shard. Each shard gets one part, with its keys in the command's order. All connections
 * share one splitter, which holds the parts of the most recently split command in reusable arrays.
 */
export class KeySplitter {
  /** The number of keys in the command. */
  keyCount = 0;
  /** The number of parts, or 0 if the shard map is unknown. */
  partCount = 0;
  /** The part of each key. */
  private part = new Int32Array(KEYS_INITIAL);
  /** The next key in the same part, or -1 after the last one. */
  private next = new Int32Array(KEYS_INITIAL);
  private readonly partOfShard = new Map<number, number>();
  private slot: Slot[] = [];
  private head: number[] = [];
  private last: number[] = [];
  private count: number[] = [];

  /** The keys are the arguments `first`, `first + step` and so on. */
  split(gateway: CommandGateway, database: number, args: Arguments, first: number, step: number): void {
    this.reset(Math.floor((args.count - first) / step));
    const { placements } = gateway;
    for (let key = 0, at = first; key < this.keyCount; key++, at += step) {
      const slot = placements.slotOf(database, args.bytes, args.start(at), args.end(at));
      const shard = gateway.shardOf(slot);
      if (shard < 0) {
        this.partCount = 0;
        return;
      }
      this.add(key, shard, slot);
    }
  }

  /** Where to send the command if it isn't divided. */
  get wholeSlot(): Slot {
    return this.partCount === 1 ? this.slotOf(0) : ACROSS_SHARDS;
  }

  /** A slot of the part's shard. */
  slotOf(part: number): Slot {
    return this.slot[part] as Slot;
  }

  countOf(part: number): number {
    return this.count[part] as number;
  }

  /** Iterates over a part's keys, as indexes into the command's keys: `for (k = headOf(p); k >= 0; k = nextOf(k))`. */
  headOf(part: number): number {
    return this.head[part] as number;
  }

  nextOf(key: number): number {
    return this.next[key] as number;
  }

  /** Returns a copy of each key's part number, for putting the results in key order. */
  takePartOfKey(): Int32Array {
    return this.part.slice(0, this.keyCount);
  }

  private reset(keyCount: number): void {
    this.keyCount = keyCount;
    this.partCount = 0;
    this.partOfShard.clear();
    const capacity = this.part.length;
    if (keyCount <= capacity && capacity <= KEYS_KEPT_MAX) return;
    const wanted = Math.max(keyCount, KEYS_INITIAL);
    this.part = new Int32Array(wanted);
    this.next = new Int32Array(wanted);
  }

  private add(key: number, shard: number, slot: Slot): void {
    assert(key < this.part.length, 'more keys than were counted');
    let part = this.partOfShard.get(shard);
    if (part === undefined) {
      part = this.partCount++;
      this.partOfShard.set(shard, part);
      this.slot[part] = slot;
      this.head[part] = key;
      this.count[part] = 0;
    } else {
      this.next[this.last[part] as number] = key;
    }
    this.last[part] = key;
    this.next[key] = -1;
    this.count[part] = (this.count[part] as number) + 1;
    this.part[key] = part;
  }
}
