/**
 * Corrupts a simulated machine's log: its journal, state and generations.
 *
 * The journal's last batches are spared until the watermark or a later batch shows that they were durable. Losing them
 * looks exactly like a crash before their fsync (see docs/internals/formats.md), so no node could detect it.
 */
import { crc32 } from '../../../src/adapters/hashes.js';
import {
  EMPTY_BYTES,
  equalBytes,
  readU32,
  type BatchNumber,
  type Prng,
} from '../../../src/foundation/base/index.js';
import {
  decodeJournalHeader,
  decodeWatermarkSlot,
  findJournalBatches,
  NODE_GROUP,
  RecordKind,
  RecordReader,
  WATERMARK_SLOT_BYTES,
  WATERMARK_SLOT_STRIDE,
} from '../../../src/replication/codec/index.js';
import type { SimDisk } from '../world/disk.js';
import type { StoreRecord } from '../../../src/foundation/ports/index.js';
import { decryptRecord } from '../../../src/replication/storage/encryption/encrypted-stores.js';
import { dataCipherOn } from '../../support/encryption.js';

const LOG = '/data/log';
const JOURNAL = `${LOG}/journal`;
export const STATE = `${LOG}/state`;
const WATERMARK = '/data/WATERMARK';
const BATCH_HEADER_BYTES = 32;
const JOURNAL_HEADER_BYTES = 21;

/** A batch, and where it is in the journal file. */
interface PlacedBatch {
  readonly number: BatchNumber;
  readonly durable: BatchNumber;
  readonly offset: number;
  readonly length: number;
}

/** Each method returns false if there was nothing to corrupt. */
export class LogDamage {
  private readonly reader = new RecordReader(crc32);

  constructor(
    private readonly disk: SimDisk,
    private readonly masterKeys: readonly number[] = [],
  ) {}

  /** The paths of all generations, oldest first. */
  get generations(): string[] {
    const names = this.disk.names(LOG).filter((name) => name.startsWith('entries-'));
    return names.map((name) => `${LOG}/${name}`);
  }

  // ---- flipped bits ----------------------------------------------------------------------------------------------

  flipJournalBatch(prng: Prng): boolean {
    const batches = this.undrainedBatches();
    if (batches.length === 0) return false;
    const { offset, length } = prng.pick(batches);
    return this.disk.corruptFile(JOURNAL, offset + prng.below(length));
  }

  flipJournalHeader(prng: Prng): boolean {
    return this.disk.corruptFile(JOURNAL, prng.below(JOURNAL_HEADER_BYTES));
  }

  /** Flips a bit in a state record. `owner` selects a group's record, one of the node's own records, or either. */
  flipStateRecord(prng: Prng, owner: 'group' | 'node' | 'any'): boolean {
    const keys = this.disk
      .storeKeys(STATE)
      .filter((key) => owner === 'any' || (readU32(key, 0) === NODE_GROUP) === (owner === 'node'));
    return keys.length > 0 && this.flipValue(STATE, prng.pick(keys));
  }

  /** Flips a bit in an entry of a run that the state refers to. */
  flipEntry(prng: Prng): boolean {
    const runs = this.runs();
    if (runs.length === 0) return false;
    const { path, number } = prng.pick(runs);
    const keys = this.disk.storeKeys(path).filter((key) => readU32(key, 0) === number);
    return keys.length > 0 && this.flipValue(path, prng.pick(keys));
  }

  /** Flips a bit in the state's LevelDB log file, which makes LevelDB silently drop some drains. */
  flipStateLog(prng: Prng): boolean {
    const length = this.droppableDrains();
    if (length === 0) return false;
    const from = prng.below(length);
    return this.disk.flipStoreBit(STATE, from, prng.between(1, length - from));
  }

  /** Flips a bit in the LevelDB log file of a generation that is still needed. */
  flipGenerationLog(prng: Prng): boolean {
    const runs = this.runs().filter(({ path }) => this.disk.storeLogLength(path) > 0);
    return runs.length > 0 && this.disk.flipStoreBit(prng.pick(runs).path);
  }

  flipWatermark(prng: Prng, slot: number): boolean {
    return this.disk.corruptFile(WATERMARK, slot * WATERMARK_SLOT_STRIDE + prng.below(WATERMARK_SLOT_BYTES));
  }

  // ---- lost batches ----------------------------------------------------------------------------------------------

  /**
   * The journal loses `count` batches starting at `from`, and the state loses the drains since the node started. The
   * drain that opened the log is lost only if `from` is 1, which is its number in the node's first run.
   */
  loseBatches(from: BatchNumber, count: number): void {
    const first = from > 1 ? 1 : 0;
    const drains = this.droppableDrains() - first;
    if (drains > 0) this.disk.flipStoreBit(STATE, first, drains);
    const batches = this.batchesAfter(from - 1).filter(({ number }) => number < from + count);
    const [drained, watermark] = [this.drained(), this.watermark()];
    // If the node will detect a missing batch anyway, the batches after the watermark can be erased too.
    const isNoticed = watermark > drained && batches.some(({ number }) => number === watermark);
    for (const batch of batches) if (isNoticed || batch.number <= watermark) this.erase(batch);
  }

  /** Ensures that the next start detects missing changes that could have belonged to any group. */
  loseSomeBatch(prng: Prng): boolean {
    return this.flipJournalBatch(prng) || this.flipDrainMark();
  }

  private flipDrainMark(): boolean {
    return this.disk.flipStoredValue(STATE, isDrainMark);
  }

  // ---- what is on the disk ---------------------------------------------------------------------------------------

  /** The batches that are only in the journal, except for the last ones, which aren't known to be durable. */
  private undrainedBatches(): PlacedBatch[] {
    const batches = this.batchesAfter(this.drained());
    const lastDurable = Math.max(this.watermark(), batches.at(-1)?.durable ?? 0);
    return batches.filter(({ number }) => number <= lastDurable);
  }

  /**
   * How many drains can be dropped. The last drain is spared if it replaced a journal write and the watermark doesn't
   * cover it yet.
   */
  private droppableDrains(): number {
    const length = this.disk.storeLogLength(STATE);
    return this.drained() <= this.watermark() ? length : Math.max(0, length - 1);
  }

  private batchesAfter(after: BatchNumber): PlacedBatch[] {
    const file = this.disk.fileBytes(JOURNAL) ?? EMPTY_BYTES;
    const header = decodeJournalHeader(file, crc32);
    if (header === null) return [];
    return findJournalBatches(file, header, after, crc32).map(({ number, durable, changes }) => ({
      number,
      durable,
      offset: changes.byteOffset - file.byteOffset - BATCH_HEADER_BYTES,
      length: BATCH_HEADER_BYTES + changes.length,
    }));
  }

  private stateRecords(): StoreRecord[] {
    const cipher = dataCipherOn(this.disk, this.masterKeys);
    return this.disk
      .storeRecords(STATE)
      .map((record) => (cipher ? decryptRecord(cipher, STATE, record) : record));
  }

  private drained(): BatchNumber {
    const mark = this.stateRecords().find(({ key }) => isDrainMark(key));
    return (mark && this.reader.drainMark(mark.key, mark.value))?.batch ?? 0;
  }

  private watermark(): BatchNumber {
    const file = this.disk.fileBytes(WATERMARK) ?? EMPTY_BYTES;
    return Math.max(...[0, WATERMARK_SLOT_STRIDE].map((at) => decodeWatermarkSlot(file, at, crc32) ?? 0));
  }

  private runs(): { readonly path: string; readonly number: number }[] {
    return this.stateRecords().flatMap(({ key, value }) => {
      const run = key[4] === RecordKind.run ? this.reader.run(key, value) : null;
      if (run === null) return [];
      return [{ path: `${LOG}/entries-${String(run.generation).padStart(6, '0')}`, number: run.number }];
    });
  }

  private flipValue(path: string, chosen: Uint8Array): boolean {
    return this.disk.flipStoredValue(path, (key) => equalBytes(key, chosen));
  }

  private erase({ offset, length }: PlacedBatch): void {
    this.disk.overwriteFile(JOURNAL, offset, new Uint8Array(length));
  }
}

function isDrainMark(key: Uint8Array): boolean {
  return readU32(key, 0) === NODE_GROUP && key[4] === RecordKind.drainMark;
}
