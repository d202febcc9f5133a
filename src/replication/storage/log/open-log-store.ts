/**
 * Opens a node's log. It is safe to crash after any of these steps:
 *
 *   1. Read FORMAT and KEYS, and reject an unsupported format or a wrong key before touching anything.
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
 *
 * With a new encryption key, the key is stored before step 5, which then rewrites every record, and the journal is
 * zeroed after step 6 (docs/design/security.md#encryption-at-rest).
 */
import {
  CLUSTER_VERSION_8,
  KNOWN_VERSIONS,
  type MetricsRegistry,
  type VersionRange,
} from '../../../foundation/base/index.js';
import type {
  Clock,
  Crc32,
  Done,
  Encryption,
  Entropy,
  Files,
  Logger,
  LogSizes,
  OpenOrderedStore,
  OrderedStore,
  RepairOrderedStore,
  Timers,
} from '../../../foundation/ports/index.js';
import type { LogStore } from '../api.js';
import { runSteps, type Step } from '../atomic-file.js';
import { encryptStore } from '../encryption/encrypted-stores.js';
import { readKeyring, type Keyring } from '../encryption/keyring.js';
import { isCorruption } from '../errors.js';
import { checkFormat, writeFormat, type Format } from '../format-file.js';
import { Generations } from './generations.js';
import { Journal, readJournal, type JournalFound } from './journal.js';
import { NodeLogStore, type FormatVersion } from './log-store.js';
import { LogRecovery, type Recovery } from './recovery.js';
import { RunTable } from './run-table.js';
import { StateStore, type StateFound } from './state-store.js';
import { StoreWithValueFile, type ValueFileDeps } from './value-file.js';
import { readWatermark, Watermark, type WatermarkFound } from './watermark.js';

export interface LogStoreDeps {
  /** The data directory, which contains FORMAT, WATERMARK and `log/`. */
  readonly directory: string;
  readonly openStore: OpenOrderedStore;
  readonly repairStore?: RepairOrderedStore | undefined;
  readonly logSizes: LogSizes;
  readonly files: Files;
  readonly encryption?: Encryption | undefined;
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
  /**
   * The steps that close what has been opened so far. They must not capture `this`, which would keep the journal's
   * contents in memory.
   */
  private readonly closers: Step[] = [];
  // These fields are set by the steps in `run`.
  private format: Format | null = null;
  private readonly formatVersion: FormatVersion = { clusterVersion: 0 };
  private keyring: Keyring | null = null;
  private generations!: Generations;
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
    const removeOldState: Step[] = [
      (next) => this.wipeJournal(next),
      (next) => this.state.compact(next),
      (next) => files.removeDirectory(`${logDirectory}/state.damaged`, next),
    ];
    const steps: Step[] = [
      (next) =>
        checkFormat(
          files,
          directory,
          versions,
          keeping((found) => (this.format = found), next),
        ),
      (next) => this.readKeys(next),
      (next) => runSteps(this.format ? [] : makeDirectories, next),
      (next) => this.openState((error) => (error ? this.repairState(error, next) : next(null))),
      (next) => (this.format ? next(null) : this.writeFormat(false, next)),
      (next) =>
        readWatermark(
          deps,
          keeping((found) => (this.watermarkFound = found), next),
        ),
      (next) =>
        readJournal(
          deps,
          this.stateFound.drained,
          this.keyring?.data ?? null,
          keeping((found) => (this.journalFound = found), next),
        ),
      (next) => this.generations.load(next),
      (next) => this.recover(next),
      (next) => this.generations.removeOrphans(next),
      // The subdirectories may have been removed even though FORMAT exists.
      (next) => runSteps(this.format && this.stateFound.isEmpty ? makeDirectories : [], next),
      (next) => this.storeKeys(next),
      (next) => this.startLog(next),
      (next) => this.journal.open(next),
      (next) => this.openWatermark(next),
      (next) => runSteps(this.keyring?.isChanging ? removeOldState : [], next),
    ];
    runSteps(steps, (error) =>
      error ? closeAll(this.closers, () => done(error, null)) : done(null, this.log),
    );
  }

  private writeFormat(isEncrypted: boolean, done: Done): void {
    const { files, directory, versions = KNOWN_VERSIONS } = this.deps;
    writeFormat(files, directory, { clusterVersion: versions.min, ...this.format, isEncrypted }, done);
  }

  private readKeys(done: Done): void {
    const keep = keeping((keyring: Keyring | null) => (this.keyring = keyring), done);
    readKeyring(this.deps, this.format, this.keyring?.keyWrapper ?? null, keep);
  }

  private storeKeys(done: Done): void {
    const { keyring } = this;
    if (keyring === null) return done(null);
    this.closers.push(keyring.close.bind(keyring));
    keyring.store((error) =>
      error || this.format?.isEncrypted ? done(error) : this.writeFormat(true, done),
    );
  }

  private openState(done: Done): void {
    const path = `${this.deps.logDirectory}/state`;
    this.deps.openStore(path, (openError, store) => {
      if (store === null) return done(openError);
      // The process that held the lock until now may have changed the keys.
      runSteps([(next) => this.readKeys(next), (next) => this.loadState(store, path, next)], (error) => {
        if (error) return store.close(() => done(error));
        const { openStore, files, logSizes } = this.deps;
        const valueBytesMin = valueFileBytesMinOf(logSizes, this.formatVersion);
        this.generations = new Generations({
          ...this.deps,
          openStore: encrypting(
            withValueFiles(openStore, { files, sectorBytes: logSizes.sectorBytes, valueBytesMin }),
            this.keyring,
          ),
        });
        this.closers.push(store.close.bind(store), this.generations.close.bind(this.generations));
        done(null);
      });
    });
  }

  private loadState(store: OrderedStore, path: string, done: Done): void {
    const { keyring } = this;
    this.state = new StateStore(keyring ? encryptStore(store, path, keyring.data) : store, this.deps.crc32);
    this.state.load((error, found) => {
      this.stateFound = found;
      if (keyring?.isChanging)
        for (const { key, value } of found.records.values()) this.state.put(key, value);
      done(error);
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
    const { deps, state, generations, runs, recovery, bootId, closers, keyring } = this;
    const journal = (this.journal = new Journal(deps, this.journalFound.header, keyring?.data ?? null));
    const { formatVersion } = this;
    formatVersion.clusterVersion = this.format?.clusterVersion ?? (deps.versions ?? KNOWN_VERSIONS).min;
    const close = closeAll.bind(null, closers);
    this.log = new NodeLogStore(
      { ...deps, journal, state, generations, runs, bootId, keyring, formatVersion, close },
      recovery,
    );
    closers.push(journal.close.bind(journal), this.log.stopWriting.bind(this.log));
    this.log.start(done);
  }

  /** The journal is overwritten in place, because a full disk has no space for a second one. */
  private wipeJournal(done: Done): void {
    const { journal, log } = this;
    if (this.journalFound.header === null) return done(null);
    journal.isSuspended = true;
    runSteps([(next) => log.syncWatermark(next), (next) => journal.wipe(next)], (error) => {
      journal.isSuspended = false;
      done(error);
    });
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

/** Release 0.1.0 can't read value files, so they are written only once FORMAT keeps it out. */
function valueFileBytesMinOf(
  { valueFileBytesMin = Infinity }: LogSizes,
  format: FormatVersion,
): () => number {
  return () => (format.clusterVersion >= CLUSTER_VERSION_8 ? valueFileBytesMin : Infinity);
}

function withValueFiles(open: OpenOrderedStore, deps: ValueFileDeps): OpenOrderedStore {
  return (path, done) =>
    open(path, (error, store) => done(error, store && new StoreWithValueFile(store, path, deps)));
}

function encrypting(open: OpenOrderedStore, keyring: Keyring | null): OpenOrderedStore {
  if (keyring === null) return open;
  return (path, done) =>
    open(path, (error, store) => done(error, store && encryptStore(store, path, keyring.data)));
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
