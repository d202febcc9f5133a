/**
 * Opens a node's log. It is safe to crash after any of these steps:
 *
 *   1. Read FORMAT, and reject an unsupported format before touching anything.
 *   2. Open and read the state store, a LevelDB database whose lock keeps other processes out. Repair it if it is
 *      corrupt.
 *   3. Write FORMAT if it doesn't exist.
 *   4. Read the journal (the write-ahead file) and the watermark (the number of the last fsynced batch).
 *      Replay the journal, and verify the entries after the checkpoints (recovery.ts).
 *   5. Write the first batch straight to the state store (a *drain*). The batch has the journal's contents, any log
 *      truncations, and a mark for each replica that may have lost data (a *suspect* replica). It is durable before any
 *      replica starts. After a crash in this step, the next startup finds the same suspect replicas, either from the
 *      marks or by detecting the same corruption again.
 *   6. Create the journal and watermark files if necessary. Creating them earlier would hide that they were missing.
 */
import { KNOWN_VERSIONS, type MetricsRegistry, type VersionRange } from '../../base/index.js';
import type {
  Clock,
  Crc32,
  Done,
  Entropy,
  Files,
  Logger,
  LogSizes,
  OpenOrderedStore,
  RepairOrderedStore,
  Timers,
} from '../../ports/index.js';
import type { LogStore } from '../api.js';
import { runSteps, type Step } from '../atomic-file.js';
import { isCorruption } from '../errors.js';
import { checkFormat, writeFormat } from '../format-file.js';
import { Generations } from './generations.js';
import { Journal, readJournal, type JournalFound } from './journal.js';
import { NodeLogStore } from './log-store.js';
import { LogRecovery, type Recovery } from './recovery.js';
import { RunTable } from './run-table.js';
import { StateStore, type StateFound } from './state-store.js';
import { readWatermark, Watermark, type WatermarkFound } from './watermark.js';

export interface LogStoreDeps {
  /** The data directory, which contains FORMAT, WATERMARK and `log/`. */
  readonly directory: string;
  readonly openStore: OpenOrderedStore;
  readonly repairStore?: RepairOrderedStore | undefined;
  readonly logSizes: LogSizes;
  readonly files: Files;
  readonly crc32: Crc32;
  readonly entropy: Entropy;
  readonly clock: Clock;
  readonly timers: Timers;
  readonly logger: Logger;
  readonly metrics: MetricsRegistry;
  /**
   * Setting this to false is unsafe. Client writes then aren't fsynced, and a power loss can lose acknowledged writes.
   */
  readonly sync: boolean;
  /** The cluster versions that this build supports. Only tests set this. */
  readonly versions?: VersionRange;
}

export function openLogStore(
  deps: LogStoreDeps,
  done: (error: Error | null, store: LogStore | null) => void,
): void {
  new Opening(deps).run(done);
}

class Opening {
  private readonly deps: LogStoreDeps & { readonly logDirectory: string };
  private readonly generations: Generations;
  /**
   * The steps that close what has been opened so far. They must not capture `this`, which would keep the journal's
   * contents in memory.
   */
  private readonly closers: Step[] = [];
  // These fields are set by the steps in `run`.
  private hasFormat = false;
  private state!: StateStore;
  private stateFound!: StateFound;
  private journalFound!: JournalFound;
  private watermarkFound!: WatermarkFound;
  private bootId = '';
  private runs!: RunTable;
  private recovery!: Recovery;
  private journal!: Journal;
  private log!: NodeLogStore;

  constructor(deps: LogStoreDeps) {
    this.deps = { ...deps, logDirectory: `${deps.directory}/log` };
    this.generations = new Generations(this.deps);
  }

  run(done: (error: Error | null, store: LogStore | null) => void): void {
    const { deps } = this;
    const { files, directory, logDirectory, versions = KNOWN_VERSIONS } = deps;
    const slash = directory.lastIndexOf('/');
    const parent = slash < 0 ? '.' : slash === 0 ? '/' : directory.slice(0, slash);
    // A new directory's entry must be durable too, or a power loss could remove the directory.
    const makeDirectories: Step[] = [
      (next) => files.makeDirectory(`${logDirectory}/state`, next),
      (next) => files.syncDirectory(logDirectory, next),
      (next) => files.syncDirectory(directory, next),
      (next) => files.syncDirectory(parent, next),
    ];
    const steps: Step[] = [
      (next) =>
        checkFormat(
          files,
          directory,
          versions,
          keeping((present) => (this.hasFormat = present), next),
        ),
      (next) => runSteps(this.hasFormat ? [] : makeDirectories, next),
      (next) => this.openState((error) => (error ? this.repairState(error, next) : next(null))),
      (next) => (this.hasFormat ? next(null) : writeFormat(files, directory, versions.min, next)),
      (next) =>
        readWatermark(
          deps,
          keeping((found) => (this.watermarkFound = found), next),
        ),
      (next) =>
        readJournal(
          deps,
          this.stateFound.drained,
          keeping((found) => (this.journalFound = found), next),
        ),
      (next) => this.generations.load(next),
      (next) => this.recover(next),
      (next) => this.generations.removeOrphans(next),
      // The subdirectories may have been removed even though FORMAT exists.
      (next) => runSteps(this.hasFormat && this.stateFound.isEmpty ? makeDirectories : [], next),
      (next) => this.startLog(next),
      (next) => this.journal.open(next),
      (next) => this.openWatermark(next),
    ];
    runSteps(steps, (error) =>
      error ? closeAll(this.closers, () => done(error, null)) : done(null, this.log),
    );
  }

  private openState(done: Done): void {
    this.deps.openStore(`${this.deps.logDirectory}/state`, (error, store) => {
      if (store === null) return done(error);
      this.state = new StateStore(store, this.deps.crc32);
      this.state.load((loadError, found) => {
        if (loadError) return store.close(() => done(loadError));
        this.stateFound = found;
        this.closers.push(store.close.bind(store), this.generations.close.bind(this.generations));
        done(null);
      });
    });
  }

  /** Recovery finds out whether the repair lost any records, just as it does for records that LevelDB dropped. */
  private repairState(error: Error, done: Done): void {
    const { repairStore, logDirectory, logger } = this.deps;
    if (!isCorruption(error) || repairStore === undefined) return done(error);
    logger.error("the log's state store is corrupt; repairing it", { error: error.message });
    runSteps([(next) => repairStore(`${logDirectory}/state`, next), (next) => this.openState(next)], done);
  }

  private recover(done: Done): void {
    const { crc32, logSizes, logger, sync, files } = this.deps;
    const found = { state: this.stateFound, journal: this.journalFound, watermark: this.watermarkFound };
    this.runs = new RunTable(this.state, this.generations, crc32, logSizes.journalBytes / 2);
    const recovery = new LogRecovery(found, this.state, this.runs, crc32);
    const { rejection } = recovery;
    if (rejection !== null) return done(rejection);
    const finish = (bootId: string): void =>
      this.generations.verify(recovery.firstIndexToVerify, (error, damaged) => {
        if (error) return done(error);
        this.bootId = bootId;
        this.recovery = recovery.finish(damaged, bootId);
        report(logger, this.recovery);
        done(null);
      });
    if (sync && !recovery.hasUnsynced) finish('');
    else files.readBootId(finish);
  }

  private startLog(done: Done): void {
    const { deps, state, generations, runs, recovery, bootId, closers } = this;
    const journal = (this.journal = new Journal(deps, this.journalFound.header));
    const close = closeAll.bind(null, closers);
    this.log = new NodeLogStore({ ...deps, journal, state, generations, runs, bootId, close }, recovery);
    closers.push(journal.close.bind(journal), this.log.stopWriting.bind(this.log));
    this.log.start(done);
  }

  private openWatermark(done: Done): void {
    const opening = this.recovery.lastBatch + 1;
    Watermark.open(this.deps, this.watermarkFound, opening, (error, watermark) => {
      if (watermark === null) return done(error);
      this.log.attachWatermark(watermark);
      watermark.advance(opening);
      done(null);
    });
  }
}

/** Returns a callback that stores its value with `keep` and passes its error to `done`. */
function keeping<T>(keep: (value: T) => unknown, done: Done): (error: Error | null, value: T) => void {
  return (error, value) => {
    keep(value);
    done(error);
  };
}

/** Runs all closers in reverse order, even if some fail, and reports the first error. */
function closeAll(closers: readonly Step[], done: Done, firstError: Error | null = null): void {
  const last = closers.at(-1);
  if (last === undefined) done(firstError);
  else last((error) => closeAll(closers.slice(0, -1), done, firstError ?? error));
}

function report(logger: Logger, recovery: Recovery): void {
  if (recovery.corruptRecords > 0) logger.error('corrupt log records', { count: recovery.corruptRecords });
  for (const { group, replica, suspect } of recovery.node.groups) {
    if (suspect !== null) logger.error('replica is suspect', { group, replica, reason: suspect });
  }
}
