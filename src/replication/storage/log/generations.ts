/**
 * Generations are the LevelDB stores that hold the log's entries (docs/design/storage.md#the-log). Only
 * the current generation is written to, with ascending keys. Older generations are called closed. Their stores are
 * opened on demand for reading, and each is deleted as a whole.
 *
 * A run is a range of consecutive entries from one group and one term (run.ts). Its entries are stored in records
 * called packs. The log's other records, including the references to the runs, are in a separate LevelDB store called
 * the state store. A drain first writes runs from memory to the current generation, and then updates the state store
 * (drains.ts).
 *
 * Corrupt data is always reported as an error and never returned as an entry.
 */
import {
  assert,
  gather,
  must,
  type GroupId,
  type LogIndex,
  type MonoMs,
} from '../../../foundation/base/index.js';
import { packKey, runOfPackKey, StoredPack } from '../../codec/index.js';
import type {
  CancelTimer,
  Clock,
  Crc32,
  Done,
  Files,
  LogSizes,
  OpenOrderedStore,
  OrderedStore,
  StoreRange,
  StoreRecord,
  Timers,
} from '../../../foundation/ports/index.js';
import type { Entry } from '../../raft/index.js';
import { runSteps, type Step } from '../atomic-file.js';
import { isCorruption, StorageError } from '../errors.js';
import type { Run } from './run.js';

const DIRECTORY_NAME = /^entries-(\d+)$/;
/**
 * The bytes added to a LevelDB write batch per event loop turn. Checksumming and copying this much takes about half a
 * millisecond.
 */
const WRITTEN_BYTES_PER_TURN = 512 * 1024;
/**
 * A LevelDB batch is written once it has this size, which only large entries reach. It is one buffer, and growing a
 * larger one would block the event loop.
 */
const BATCH_BYTES = 6 * 1024 * 1024;
/** How much of a large entry is read, checksummed and copied at a time. */
const PIECES_PAGE_BYTES = 2 * 1024 * 1024;
const VERIFIED_PAGE_BYTES = 4 * 1024 * 1024;
/** A closed generation's store stays open for this long after a read, unless too many stores are open. */
const IDLE_MS = 2_000;
const OPEN_STORES_MAX = 16;
/**
 * How long to wait after a generation is closed before its runs may be relocated (copied to the current generation).
 * Under load, most runs are truncated within this time, so relocating them earlier is wasted work.
 */
export const RELOCATION_DELAY_MS = 60_000;

export interface GenerationsDeps {
  readonly logDirectory: string;
  readonly openStore: OpenOrderedStore;
  readonly files: Files;
  readonly crc32: Crc32;
  readonly clock: Clock;
  readonly timers: Timers;
  readonly logSizes: LogSizes;
}

export class Generation {
  /** The runs that are still in some group's log, and their size. */
  readonly runs = new Set<Run>();
  liveBytes = 0;
  /** The bytes and runs that were added while this was the current generation. */
  placedBytes = 0;
  placedRuns = 0;
  /** An entry couldn't be read, so this generation's runs aren't relocated. */
  isDamaged = false;
  /** Whether this generation has ever had a run. */
  wasHeld = false;

  constructor(
    readonly number: number,
    readonly store: LazyStore,
  ) {}
}

export class Generations {
  /** See `LogStore.partialWrites`. */
  partialWrites = 0;
  private readonly all = new Map<number, Generation>();
  /**
   * The generation that is being written to, or null until the first drain that has entries. A generation from before
   * the restart isn't reused, because it may contain packs that no run refers to.
   */
  private current: Generation | null = null;
  private lastClosed: { readonly generation: Generation; readonly atMs: MonoMs } | null = null;
  private lastNumber = 0;
  /** The generations up to this number are to be deleted, however full they are. */
  private lastRetired = 0;
  /** The generations that are being deleted, with the error if that has failed. */
  private readonly removals = new Map<Generation, Error | null>();
  private isClosed = false;
  private readonly openStores = new Set<LazyStore>();

  constructor(private readonly deps: GenerationsDeps) {}

  get count(): number {
    return this.all.size;
  }

  /** Finds the generations on disk. */
  load(done: Done): void {
    this.deps.files.list(this.deps.logDirectory, (error, names) => {
      for (const name of names) {
        const number = DIRECTORY_NAME.exec(name)?.[1];
        if (number !== undefined) this.generationOf(Number(number));
      }
      done(error);
    });
  }

  hold(run: Run): void {
    const generation = this.generationOf(run.generation);
    generation.runs.add(run);
    generation.wasHeld = true;
    generation.liveBytes += run.bytes;
  }

  release(run: Run): void {
    const generation = this.generationOf(run.generation);
    generation.runs.delete(run);
    generation.liveBytes -= run.bytes;
  }

  // ---- writing ---------------------------------------------------------------------------------------------------

  /**
   * Assigns a drain's runs to the current generation and numbers them. Starts a new generation if the current one is
   * full.
   */
  place(runs: readonly Run[]): void {
    if (runs.length === 0) return;
    if (this.current !== null && this.current.placedBytes >= this.deps.logSizes.generationBytes) {
      this.current.store.keepOpen(false);
      this.lastClosed = { generation: this.current, atMs: this.deps.clock.monoMs() };
      this.current = null;
    }
    const generation = (this.current ??= this.generationOf(this.lastNumber + 1));
    generation.store.keepOpen(true);
    for (const run of runs) {
      run.generation = generation.number;
      run.number = ++generation.placedRuns;
      generation.placedBytes += run.packedBytes;
    }
  }

  /** Writes and syncs runs that were placed together. Each LevelDB batch is filled over several turns. */
  write(runs: readonly Run[], done: Done): void {
    const [first] = runs;
    if (first === undefined) return done(null);
    const { crc32, timers, files, logDirectory } = this.deps;
    const { store: lazy } = this.generationOf(first.generation);
    // Capture the packs now. The runs may be trimmed during the write, but the records that this drain writes to the
    // state store still refer to all of the packs.
    const packs = runs.flatMap(({ packs, number, group }) =>
      must(packs, 'packs of a placed run').map((pack) => pack.records(number, group, crc32)),
    );
    let at = 0;
    const fillAndWrite = (store: OrderedStore, finished: Done): void => {
      const batch = store.batch();
      let batchBytes = 0;
      const written: Done = (error) => {
        if (error || at === packs.length) return finished(error);
        this.partialWrites++;
        fillAndWrite(store, finished);
      };
      const fill = (): void => {
        for (const before = batchBytes; at < packs.length && batchBytes < BATCH_BYTES;) {
          if (batchBytes - before >= WRITTEN_BYTES_PER_TURN) return timers.soon(fill);
          const next = (packs[at] as Generator<StoreRecord>).next();
          if (next.done) at++;
          else batch.put(next.value.key, next.value.value);
          batchBytes += next.done ? 0 : next.value.value.length;
        }
        // Every batch is synced, because LevelDB's sync covers only its current log file.
        store.write(batch, true, written);
      };
      fill();
    };
    const create: Step[] = [
      (next) => files.makeDirectory(lazy.path, next),
      (next) => files.syncDirectory(logDirectory, next),
    ];
    runSteps([...(first.number === 1 ? create : []), (next) => lazy.use(fillAndWrite, next)], done);
  }

  // ---- freeing space ---------------------------------------------------------------------------------------------

  /**
   * Returns the closed generations that have no runs. They can be deleted once the state store has durably recorded
   * that their runs are gone.
   */
  findUnused(): Generation[] {
    return [...this.all.values()].filter((each) => each !== this.current && each.runs.size === 0);
  }

  /**
   * Called at startup. Deletes the generations that the state store doesn't refer to. Each startup may create a new
   * generation, so startups that keep failing on a full disk would otherwise pile them up. Errors are ignored, because
   * the next startup tries again.
   */
  removeOrphans(done: Done): void {
    const orphans = [...this.all.values()].filter((each) => !each.wasHeld);
    runSteps(
      orphans.map((each) => (next) => this.remove(each, () => next(null))),
      done,
    );
  }

  remove(generation: Generation, done: Done): void {
    if (!this.all.delete(generation.number)) return done(null);
    const { store } = generation;
    this.removals.set(generation, null);
    runSteps(
      [(next) => store.close(next), (next) => this.deps.files.removeDirectory(store.path, next)],
      (error) => {
        if (error === null) this.removals.delete(generation);
        else this.removals.set(generation, error);
        done(error);
      },
    );
  }

  /** Lets the next drains relocate the newest generations too. The current one is closed if most of it isn't needed. */
  releaseNewest(): void {
    const { current } = this;
    this.lastClosed = null;
    if (current === null || 2 * current.liveBytes >= current.placedBytes) return;
    current.store.keepOpen(false);
    this.current = null;
  }

  /** Closes the current generation. The following drains relocate all runs, and delete all existing generations. */
  retireAll(): void {
    this.current?.store.keepOpen(false);
    this.current = null;
    this.lastRetired = this.lastNumber;
    for (const [generation, error] of this.removals) {
      if (error === null) continue;
      this.removals.delete(generation);
      this.all.set(generation.number, generation);
    }
  }

  private get retired(): Generation[] {
    return [...this.all.values(), ...this.removals.keys()].filter((each) => each.number <= this.lastRetired);
  }

  get hasRetired(): boolean {
    return this.retired.length > 0;
  }

  /** Why a retired generation can't be deleted, or null. */
  get retirementFailure(): Error | null {
    const damaged = this.retired.find((each) => each.isDamaged && each.runs.size > 0);
    if (damaged) return new StorageError('CORRUPT_ENTRY', `${damaged.store.path} has a corrupt entry`);
    return [...this.removals.values()].find((error) => error !== null) ?? null;
  }

  /**
   * Returns the generation whose runs should be relocated: the emptiest closed generation, if the closed generations
   * are more than twice as large as all live entries. The entries of newer generations count too, because a busy log's
   * oldest generation is often almost empty, just before the next checkpoint frees it. A recently closed generation is
   * spared (`RELOCATION_DELAY_MS`). If there is nothing to relocate, returns null, or `later` if a recently closed
   * generation still has to be considered. Retired generations come first.
   */
  findSparse(): Generation | 'later' | null {
    const retired = this.retired.find((each) => each.runs.size > 0 && !each.isDamaged);
    if (retired) return retired;
    const { lastClosed } = this;
    const isRecent = lastClosed !== null && this.deps.clock.monoMs() < lastClosed.atMs + RELOCATION_DELAY_MS;
    const recent = isRecent && lastClosed.generation.runs.size > 0 ? lastClosed.generation : null;
    const closed = [...this.all.values()].filter(
      (each) => each !== this.current && each !== recent && each.runs.size > 0 && !each.isDamaged,
    );
    const liveBytes = this.all.values().reduce((sum, each) => sum + each.liveBytes, 0);
    if (2 * liveBytes >= closed.length * this.deps.logSizes.generationBytes) return recent && 'later';
    return closed.reduce((a, b) => (b.liveBytes < a.liveBytes ? b : a));
  }

  // ---- reading ---------------------------------------------------------------------------------------------------

  /**
   * Reads a run's entries in [lo, hi) from memory or from its generation, up to about `bytesMax` bytes but at least one
   * entry. Corruption is reported as a `StorageError`.
   */
  read(
    run: Run,
    lo: LogIndex,
    hi: LogIndex,
    bytesMax: number,
    done: (error: Error | null, entries: Entry[] | null) => void,
  ): void {
    const { group, term, number, packs } = run;
    const end = Math.min(hi, run.endIndex);
    assert(run.firstIndex <= lo && lo < end, `group ${group}: read of [${lo}, ${hi}) is outside its run`);
    // Fail here, because a read would reopen the store.
    if (this.isClosed) return this.deps.timers.soon(() => done(new Error('the log is closed'), null));
    const found = new FoundEntries(lo, end, bytesMax);
    if (packs !== null) {
      for (const pack of packs) if (pack.endIndex > lo && !found.isComplete) found.add(pack.entries());
      return this.deps.timers.soon(() => done(null, found.entries));
    }
    const pageBytes = Math.min(bytesMax, run.bytesBetween(lo, end));
    const scan = (store: OrderedStore, scanned: Done): void =>
      scanPacks(
        store,
        { gte: packKey(number, group, lo), lt: packKey(number, group + 1, 0), bytesMax: pageBytes },
        this.deps.crc32,
        (error, page) => {
          for (const pack of page) {
            if (
              found.isComplete ||
              !pack.verify(group, term, this.deps.crc32) ||
              pack.firstIndex > found.next
            )
              break;
            found.add(pack.entries());
          }
          scanned(error);
        },
      );
    // Return the entries before a corrupt pack. The next read then fails.
    this.generationOf(run.generation).store.use(scan, (error) => {
      if (error && !isCorruption(error)) return done(error, null);
      if (found.entries.length > 0) return done(null, found.entries);
      const what = `group ${group}: log entry ${lo} is missing or corrupt`;
      done(new StorageError('CORRUPT_ENTRY', what, { cause: error }), null);
    });
  }

  /**
   * Like `read`, for a group's consecutive runs, which are read concurrently. Only the first run's error is reported. If
   * a later run fails, the result ends there, and the next read reports the error.
   *
   * Every drain ends a run, so a group with few writes has many short runs, and each scan takes several turns. With one
   * scan at a time, a busy node would replay such a log, or send it to a follower, only a few entries at a time.
   */
  readRuns(
    runs: readonly Run[],
    lo: LogIndex,
    hi: LogIndex,
    bytesMax: number,
    done: (error: Error | null, entries: Entry[] | null) => void,
  ): void {
    gather<Run, Error | Entry[]>(
      runs,
      (run, reply) =>
        this.read(run, Math.max(lo, run.firstIndex), hi, bytesMax, (error, entries) =>
          reply(error ?? must(entries, 'entries of a successful read')),
        ),
      (results) => {
        const found = new FoundEntries(lo, hi, bytesMax);
        for (const result of results) {
          if (Array.isArray(result)) found.add(result);
          else if (found.next === lo) return done(result, null);
        }
        done(null, found.entries);
      },
    );
  }

  /**
   * Verifies each group's entries from `firstIndexOf` onward. `done` receives each run that has a missing or corrupt
   * entry, with the index of the first such entry.
   */
  verify(
    firstIndexOf: (group: GroupId) => LogIndex,
    done: (error: Error | null, damaged: ReadonlyMap<Run, LogIndex>) => void,
  ): void {
    const damaged = new Map<Run, LogIndex>();
    const steps = [...this.all.values()].map(({ runs: all, store }): Step => (next) => {
      const runs = [...all].filter((run) => run.endIndex > firstIndexOf(run.group));
      if (runs.length === 0) return next(null);
      for (const run of runs) damaged.set(run, Math.max(run.firstIndex, firstIndexOf(run.group)));
      store.use(
        (opened, scanned) => this.verifyRuns(opened, runs, damaged, scanned),
        (error) => next(error && isCorruption(error) ? null : error),
      );
    });
    runSteps(steps, (error) => done(error, damaged));
  }

  /** Advances each run's index in `unverified` past its intact packs, and removes the run once it is fully verified. */
  private verifyRuns(store: OrderedStore, runs: Run[], unverified: Map<Run, LogIndex>, done: Done): void {
    runs.sort((a, b) => a.number - b.number);
    const byNumber = new Map(runs.map((run) => [run.number, run]));
    // Each scan starts at the first unverified entry, and stops at the first gap in the run numbers of `runs`.
    const verifyFrom = (position: number): void => {
      while (position < runs.length && !unverified.has(runs[position] as Run)) position++;
      const first = runs[position];
      if (first === undefined) return done(null);
      const from = unverified.get(first) as LogIndex;
      let endNumber = first.number + 1;
      while (byNumber.has(endNumber)) endNumber++;
      const [gte, lt] = [packKey(first.number, first.group, from), packKey(endNumber, 0, 0)];
      scanPacks(store, { gte, lt, bytesMax: VERIFIED_PAGE_BYTES }, this.deps.crc32, (error, page) => {
        if (error) return done(error);
        for (const pack of page) {
          const run = byNumber.get(runOfPackKey(pack.key));
          const next = run && unverified.get(run);
          if (run === undefined || next === undefined || !pack.verify(run.group, run.term, this.deps.crc32))
            continue;
          if (pack.firstIndex > next || pack.endIndex <= next) continue;
          if (pack.endIndex >= run.endIndex) unverified.delete(run);
          else unverified.set(run, pack.endIndex);
        }
        verifyFrom(unverified.get(first) === from ? position + 1 : position);
      });
    };
    verifyFrom(0);
  }

  /** Closes all stores after the reads in flight have completed. */
  close(done: Done): void {
    this.isClosed = true;
    runSteps(
      [...this.all.values()].map(
        ({ store }): Step =>
          (next) =>
            store.close(next),
      ),
      done,
    );
  }

  /**
   * If a generation's directory is missing, it is opened as an empty store, and its entries are reported as missing.
   */
  private generationOf(number: number): Generation {
    let generation = this.all.get(number);
    if (generation === undefined) {
      const path = `${this.deps.logDirectory}/entries-${String(number).padStart(6, '0')}`;
      generation = new Generation(number, new LazyStore(this.deps, path, this.openStores));
      this.all.set(number, generation);
      this.lastNumber = Math.max(this.lastNumber, number);
    }
    return generation;
  }
}

/** Collects the consecutive entries that a read requested. */
class FoundEntries {
  readonly entries: Entry[] = [];

  constructor(
    public next: LogIndex,
    private readonly end: LogIndex,
    private bytesLeft: number,
  ) {}

  get isComplete(): boolean {
    return this.next === this.end || (this.bytesLeft <= 0 && this.entries.length > 0);
  }

  add(entries: readonly Entry[]): void {
    for (const entry of entries) {
      if (entry.index !== this.next || this.isComplete) continue;
      this.entries.push(entry);
      this.bytesLeft -= entry.data.length;
      this.next++;
    }
  }
}

/** Reads about `bytesMax` bytes of whole packs. A large pack is stored in pieces, and all of them are read. */
function scanPacks(
  store: OrderedStore,
  range: Required<Pick<StoreRange, 'gte' | 'lt' | 'bytesMax'>>,
  crc32: Crc32,
  done: (error: Error | null, packs: StoredPack[]) => void,
): void {
  const packs: StoredPack[] = [];
  const onRecords = (error: Error | null, records: StoreRecord[]): void => {
    for (const record of records)
      if (!packs.at(-1)?.join(record)) packs.push(new StoredPack(record.key, record.value));
    const last = packs.at(-1);
    if (error || records.length === 0 || !last?.lacksPieces) return done(error, packs);
    last.absorb(crc32);
    const gte = Uint8Array.of(...(records.at(-1) as StoreRecord).key, 0);
    store.scan(
      { gte, lt: Uint8Array.of(...last.key, 0xff, 0xff, 0), bytesMax: PIECES_PAGE_BYTES },
      onRecords,
    );
  };
  store.scan(range, onRecords);
}

/**
 * A store that is open only while in use. An open store holds file descriptors and the memory for its latest writes.
 */
class LazyStore {
  private store: OrderedStore | null = null;
  /** Whether the store is being opened or closed. */
  private isChanging = false;
  private isKeptOpen = false;
  private users = 0;
  private waiting: ((error: Error | null) => void)[] = [];
  private onClosed: Done[] = [];
  private cancelIdle: CancelTimer | null = null;

  constructor(
    private readonly deps: GenerationsDeps,
    readonly path: string,
    private readonly openStores: Set<LazyStore>,
  ) {}

  keepOpen(isKeptOpen: boolean): void {
    this.isKeptOpen = isKeptOpen;
    this.proceed();
  }

  /** Runs `work` with the open store. `done` receives any error from `work` or from opening the store. */
  use(work: (store: OrderedStore, done: Done) => void, done: Done): void {
    this.waiting.push((openError) => {
      if (openError) return done(openError);
      this.users++;
      work(this.store as OrderedStore, (error) => {
        this.users--;
        this.proceed();
        done(error);
      });
    });
    this.proceed();
  }

  /** Closes the store once it is not in use. */
  close(done: Done): void {
    this.onClosed.push(done);
    this.proceed();
  }

  private proceed(): void {
    this.cancelIdle?.();
    this.cancelIdle = null;
    if (this.isChanging) return;
    if (this.waiting.length > 0) return this.store === null ? this.openNow() : this.runWaiting(null);
    if (this.users > 0) return;
    if (this.store === null) for (const done of this.onClosed.splice(0)) done(null);
    else if (this.onClosed.length > 0) this.closeNow();
    else if (!this.isKeptOpen) {
      const idleMs = this.openStores.size > OPEN_STORES_MAX ? 0 : IDLE_MS;
      this.cancelIdle = this.deps.timers.after(idleMs, () => this.closeNow());
    }
  }

  private runWaiting(openError: Error | null): void {
    for (const run of this.waiting.splice(0)) run(openError);
  }

  private openNow(): void {
    this.isChanging = true;
    this.deps.openStore(this.path, (error, store) => {
      this.isChanging = false;
      this.store = store;
      if (store !== null) this.openStores.add(this);
      this.runWaiting(error);
      this.proceed();
    });
  }

  /**
   * Closes the store and ignores errors. All writes were synced, so an error here loses no data. If the problem
   * persists, the next open fails.
   */
  private closeNow(): void {
    this.isChanging = true;
    (this.store as OrderedStore).close(() => {
      this.isChanging = false;
      this.store = null;
      this.openStores.delete(this);
      this.proceed();
    });
  }
}
