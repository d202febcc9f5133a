/**
 * Opens a node's log. The process may crash after any of these steps:
 *
 *   1 FORMAT is read: another format is refused before anything is touched
 *   2 the state's store is opened (its lock keeps a second process out)
 *   3 FORMAT is written if there is none
 *   4 state, watermark and journal are read, the journal is replayed, and the entries after the checkpoints are verified (recovery.ts)
 *   5 the first batch is written, as a drain: what the journal had, suspect replicas, and cuts. It is durable before anything
 *     acts on it. After a crash the suspects are found again, by these records or by the same damage
 *   6 the journal and watermark files are created if necessary. Not earlier, since that would hide that they were missing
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
  Timers,
} from '../../ports/index.js';
import type { LogStore } from '../api.js';
import { runSteps, type Step } from '../atomic-file.js';
import { checkFormat, writeFormat } from '../format-file.js';
import { Generations } from './generations.js';
import { Journal, readJournal, type JournalFound } from './journal.js';
import { NodeLogStore } from './log-store.js';
import { readBootId } from './power-loss.js';
import { LogRecovery, type Recovery } from './recovery.js';
import { RunTable } from './run-table.js';
import { StateStore, type StateFound } from './state-store.js';
import { readWatermark, Watermark, type WatermarkFound } from './watermark.js';

export interface LogStoreDeps {
  /** The data folder, with FORMAT, WATERMARK and `log/`. */
  readonly folder: string;
  readonly openStore: OpenOrderedStore;
  readonly logSizes: LogSizes;
  readonly files: Files;
  readonly crc32: Crc32;
  readonly entropy: Entropy;
  readonly clock: Clock;
  readonly timers: Timers;
  readonly logger: Logger;
  readonly metrics: MetricsRegistry;
  /** False is unsafe: clients' writes are not fsynced, and a loss of power loses acknowledged ones. */
  readonly sync: boolean;
  /** Cluster versions that this build knows. Only tests set it. */
  readonly versions?: VersionRange;
}

export function openLogStore(
  deps: LogStoreDeps,
  done: (error: Error | null, store: LogStore | null) => void,
): void {
  new Opening(deps).run(done);
}

class Opening {
  private readonly deps: LogStoreDeps & { readonly logFolder: string };
  private readonly generations: Generations;
  /** What was opened so far. No closure may refer to this object, which has the content of the journal. */
  private readonly closers: Step[] = [];
  // The steps set these.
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
    this.deps = { ...deps, logFolder: `${deps.folder}/log` };
    this.generations = new Generations(this.deps);
  }

  run(done: (error: Error | null, store: LogStore | null) => void): void {
    const { deps } = this;
    const { files, folder, logFolder, versions = KNOWN_VERSIONS } = deps;
    const slash = folder.lastIndexOf('/');
    const parent = slash < 0 ? '.' : slash === 0 ? '/' : folder.slice(0, slash);
    // The name of a new folder must be durable, too, or a loss of power may lose the folder.
    const makeFolders: Step[] = [
      (next) => files.makeFolder(`${logFolder}/state`, next),
      (next) => files.syncFolder(logFolder, next),
      (next) => files.syncFolder(folder, next),
      (next) => files.syncFolder(parent, next),
    ];
    const steps: Step[] = [
      (next) =>
        checkFormat(
          files,
          folder,
          versions,
          keeping((present) => (this.hasFormat = present), next),
        ),
      (next) => runSteps(this.hasFormat ? [] : makeFolders, next),
      (next) => this.openState(next),
      (next) => (this.hasFormat ? next(null) : writeFormat(files, folder, versions.min, next)),
      (next) => this.state.load(keeping((found) => (this.stateFound = found), next)),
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
      // They may have been removed from a folder that has a FORMAT.
      (next) => runSteps(this.hasFormat && this.stateFound.isEmpty ? makeFolders : [], next),
      (next) => this.startLog(next),
      (next) => this.journal.open(next),
      (next) => this.openWatermark(next),
    ];
    runSteps(steps, (error) =>
      error ? closeAll(this.closers, () => done(error, null)) : done(null, this.log),
    );
  }

  private openState(done: Done): void {
    this.deps.openStore(`${this.deps.logFolder}/state`, (error, store) => {
      if (store !== null) {
        this.state = new StateStore(store, this.deps.crc32);
        this.closers.push(store.close.bind(store), this.generations.close.bind(this.generations));
      }
      done(error);
    });
  }

  private recover(done: Done): void {
    const { crc32, logSizes, logger, sync, files } = this.deps;
    const found = { state: this.stateFound, journal: this.journalFound, watermark: this.watermarkFound };
    this.runs = new RunTable(this.state, this.generations, crc32, logSizes.journalBytes / 2);
    const recovery = new LogRecovery(found, this.state, this.runs, crc32);
    const { refusal } = recovery;
    if (refusal !== null) return done(refusal);
    const finish = (bootId: string): void =>
      this.generations.verify(recovery.firstIndexToVerify, (error, damaged) => {
        if (error) return done(error);
        this.bootId = bootId;
        this.recovery = recovery.finish(damaged, bootId);
        report(logger, this.recovery);
        done(null);
      });
    if (sync && !recovery.hasUnsynced) finish('');
    else readBootId(files, finish);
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

/** A callback that keeps its value, and passes its error on. */
function keeping<T>(keep: (value: T) => unknown, done: Done): (error: Error | null, value: T) => void {
  return (error, value) => {
    keep(value);
    done(error);
  };
}

/** Runs all steps from the last to the first, whatever fails, and passes on the first error. */
function closeAll(closers: readonly Step[], done: Done, firstError: Error | null = null): void {
  const last = closers.at(-1);
  if (last === undefined) done(firstError);
  else last((error) => closeAll(closers.slice(0, -1), done, firstError ?? error));
}

function report(logger: Logger, recovery: Recovery): void {
  if (recovery.damagedRecords > 0) logger.error('damaged log records', { count: recovery.damagedRecords });
  for (const { group, replica, suspect } of recovery.node.groups) {
    if (suspect !== null) logger.error('replica is suspect', { group, replica, reason: suspect });
  }
}
