/**
 * Modifies the runs of all groups. A run is a range of consecutive log entries from one group and one term (run.ts).
 * Its entries start in memory, in records called packs. A drain (drains.ts) later writes the packs to a generation,
 * which is one of the log's LevelDB stores.
 *
 * This class keeps each run's record in the state store (state-store.ts) up to date, along with each generation's list
 * of runs and their total size.
 */
import { ByteWriter, type GroupId, type LogIndex, type Term } from '../../../foundation/base/index.js';
import {
  EntryPack,
  PACK_BYTES,
  PACKED_ENTRY_OVERHEAD_BYTES,
  RecordKind,
  RecordWriter,
  type RunFields,
} from '../../codec/index.js';
import type { Crc32 } from '../../../foundation/ports/index.js';
import type { Entry } from '../../raft/index.js';
import type { Generations } from './generations.js';
import { Run } from './run.js';
import type { StateStore } from './state-store.js';

export class RunTable {
  /** Runs that are only in memory. */
  private unplaced: Run[] = [];
  /** Pack buffers are reused so that they don't trigger full garbage collections. */
  private readonly spareBuffers: ByteWriter[] = [];
  private spareBytes = 0;
  private readonly records: RecordWriter;

  constructor(
    private readonly state: StateStore,
    private readonly generations: Generations,
    crc32: Crc32,
    private readonly spareBytesMax: number,
  ) {
    this.records = new RecordWriter(crc32);
  }

  /** Loads a run that recovery found in the state store. */
  load(group: GroupId, firstIndex: LogIndex, fields: RunFields): Run {
    const run = Object.assign(new Run(group, firstIndex, fields.term), fields);
    this.generations.hold(run);
    return run;
  }

  begin(group: GroupId, firstIndex: LogIndex, term: Term): Run {
    const run = new Run(group, firstIndex, term);
    run.packs = [];
    run.isOpen = true;
    this.unplaced.push(run);
    return run;
  }

  append(run: Run, entry: Entry): void {
    this.pack(run.packs as EntryPack[], entry);
    run.count++;
    run.bytes += PACKED_ENTRY_OVERHEAD_BYTES + entry.data.length;
  }

  /** Adds the next entry to a list of packs. */
  pack(packs: EntryPack[], entry: Entry): void {
    let pack = packs.at(-1);
    if (pack === undefined || !pack.hasRoomFor(entry))
      packs.push((pack = new EntryPack(entry.index, entry.term, this.takeBuffer(entry))));
    pack.add(entry);
  }

  /** Keeps only the entries in [firstIndex, endIndex). */
  trim(run: Run, firstIndex: LogIndex, endIndex: LogIndex): void {
    this.forget(run);
    run.isOpen &&= endIndex === run.endIndex;
    run.bytes = run.bytesBetween(firstIndex, endIndex);
    run.firstIndex = firstIndex;
    run.count = endIndex - firstIndex;
    this.record(run);
  }

  drop(run: Run): void {
    this.forget(run);
    run.count = 0;
    run.isOpen = false;
  }

  /**
   * Moves a run from its old generation back into memory. `packs` contains the run's entries, which the next drain
   * writes to the current generation.
   */
  relocate(run: Run, packs: EntryPack[]): void {
    this.forget(run);
    run.generation = 0;
    run.packs = packs;
    // Use the exact size. After trimming, `bytes` is only an estimate. Runs are relocated out of mostly empty
    // generations. If `bytes` were too low, the new generation would look mostly empty too, and the run would be
    // relocated again.
    run.bytes = run.packedBytes;
    this.unplaced.push(run);
  }

  /** Assigns all memory-only runs to the current generation for a drain. Returns them in the order of assignment. */
  placeAll(): Run[] {
    for (const run of this.unplaced) if (run.count === 0) this.freePacks(run);
    const runs = this.unplaced.filter((run) => run.count > 0);
    this.unplaced = [];
    for (const run of runs) {
      const packs = run.packs as EntryPack[];
      const isInRun = (pack: EntryPack): boolean =>
        pack.endIndex > run.firstIndex && pack.firstIndex < run.endIndex;
      for (const pack of packs) if (!isInRun(pack)) this.free(pack);
      run.packs = packs.filter(isInRun);
    }
    this.generations.place(runs);
    for (const run of runs) {
      run.isOpen = false;
      this.record(run);
    }
    return runs;
  }

  /** Frees a run's packs once its entries are in its generation or are no longer needed. */
  freePacks(run: Run): void {
    for (const pack of run.packs ?? []) this.free(pack);
    run.packs = null;
  }

  /** Frees the packs that no drain has taken, because the log is closed. The journal has their entries. */
  freeUnplaced(): void {
    for (const run of this.unplaced.splice(0)) this.freePacks(run);
  }

  private free(pack: EntryPack): void {
    pack.release();
    const { w } = pack;
    if (w.buffer.length < PACK_BYTES / 64 || this.spareBytes > this.spareBytesMax) return;
    this.spareBuffers.push(w);
    this.spareBytes += w.buffer.length;
  }

  private takeBuffer({ data }: Entry): ByteWriter {
    // A large entry's data isn't copied into its pack. The pack then holds only a header, and needs no spare buffer.
    const spare = data.length < PACK_BYTES ? this.spareBuffers.pop() : undefined;
    this.spareBytes -= spare?.buffer.length ?? 0;
    return spare ?? new ByteWriter(64);
  }

  private record(run: Run): void {
    if (run.generation === 0) return;
    const { records } = this;
    records.run(run.group, run.firstIndex, run);
    this.state.put(records.key, records.value);
    this.generations.hold(run);
  }

  private forget(run: Run): void {
    if (run.generation === 0) return;
    this.records.keyOf(run.group, RecordKind.run, run.firstIndex);
    this.state.delete(this.records.key);
    this.generations.release(run);
  }
}
