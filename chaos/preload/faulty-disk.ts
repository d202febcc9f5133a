/**
 * Injects disk faults into a server (docs/internals/testing.md#how-faults-are-injected). It makes the disk slow or full
 * as the harness requests, and records what would survive a power cut. It intercepts `node:fs` calls for files in the
 * data directory, and classic-level's batches. The faults are looked up on every write, because they change while the
 * server runs.
 */
import type nodeFs from 'node:fs';
import { existsSync, fstatSync, readSync } from 'node:fs';

import type { NodeFaults } from '../cluster/node-faults.js';
import { logsOfStore, sizeOf, type DurableNotes } from '../cluster/durable-notes.js';

type Fs = typeof nodeFs;
type Callback = (error: Error | null, ...results: unknown[]) => void;

/** The parts of classic-level that are used here. It has no types for its extension API. */
export interface Batch {
  _write(options: { readonly sync?: boolean }): Promise<void>;
}
export interface Level {
  readonly location: string;
  _chainedBatch(): Batch;
}

const ENOSPC = -28;
const HELD_POLL_MS = 20;

export class FaultyDisk {
  /** Bytes written since the space limit was set or the process started. */
  private usedBytes = 0;
  /** The last known sizes of LevelDB's logs. */
  private readonly logBytes = new Map<string, number>();
  /** Files in the data directory that are open for writing, by descriptor. `isSynced` means that `O_DSYNC` is set. */
  private readonly files = new Map<number, { readonly path: string; readonly isSynced: boolean }>();

  constructor(
    private readonly data: string,
    private readonly notes: DurableNotes,
    private readonly faults: () => NodeFaults,
  ) {}

  /** Replaces the functions of `fs` with wrappers that inject faults. */
  interceptFiles(fs: Fs): void {
    const { notes, files } = this;
    const { open, close, write, fdatasync, fsync, rename, unlink, statfs } = { ...fs };
    const synced = (sync: typeof fsync) => (file: number, done: Callback) => {
      const path = files.get(file)?.path;
      if (path === undefined) return sync(file, done);
      if (this.faults().holdsSyncs) return this.hold(done);
      const { size } = fstatSync(file); // data written during the sync may or may not be durable
      const { lastOverwrite } = notes;
      this.later(() =>
        sync(file, (error) => {
          if (!error) notes.note(path, size);
          if (!error) notes.settleOverwrites(path, lastOverwrite);
          done(error);
        }),
      );
    };
    const ours = {
      open: (path: string, flags: number, ...rest: unknown[]) => {
        const done = rest.pop() as Callback;
        const [mode] = rest as [number?];
        open(path, flags, mode, (error, file) => {
          if (!error && this.isOurs(path) && (flags & fs.constants.O_RDWR) !== 0) {
            files.set(file, { path, isSynced: (flags & fs.constants.O_DSYNC) !== 0 });
            notes.note(path, fstatSync(file).size);
          }
          done(error, file);
        });
      },
      close: (file: number, done: Callback) => {
        files.delete(file);
        close(file, done);
      },
      write: (file: number, bytes: Uint8Array, from: number, length: number, at: number, done: Callback) => {
        const opened = files.get(file);
        if (opened === undefined) return write(file, bytes, from, length, at, done);
        const { path, isSynced } = opened;
        this.later(() => {
          // In-place writes use space too, as on a copy-on-write file system.
          if (this.freeBytes() < length) return done(fullFile());
          this.use(length);
          const isHeld = isSynced && this.faults().holdsSyncs;
          if (isHeld || !isSynced) this.noteOverwrite(file, path, at, length);
          write(file, bytes, from, length, at, (error, count) => {
            if (error === null && isHeld) return this.hold(done);
            if (error === null && isSynced) notes.note(path, fstatSync(file).size);
            done(error, count);
          });
        });
      },
      fdatasync: synced(fdatasync),
      fsync: synced(fsync),
      rename: (from: string, to: string, done: Callback) =>
        rename(from, to, (error) => {
          if (!error) notes.rename(from, to);
          done(error);
        }),
      unlink: (path: string, done: Callback) =>
        unlink(path, (error) => {
          if (!error) notes.forget(path);
          done(error);
        }),
      statfs: (path: string, done: Callback) =>
        statfs(path, (error, facts) => {
          if (!error) facts.bavail = Math.min(facts.bavail, Math.floor(this.freeBytes() / facts.bsize));
          done(error, facts);
        }),
    };
    Object.assign(fs, ours);
  }

  /** Intercepts the write batches of every LevelDB database. */
  interceptStores(prototype: Level): void {
    const writeBatch = this.writeBatch.bind(this);
    const make = prototype._chainedBatch;
    prototype._chainedBatch = function (this: Level): Batch {
      const batch = make.call(this);
      const write = batch._write.bind(batch);
      batch._write = ({ sync = false }) =>
        writeBatch(this.location, (isSynced) => write({ sync: isSynced }), sync);
      return batch;
    };
  }

  private noteOverwrite(file: number, path: string, at: number, length: number): void {
    const bytes = Math.min(length, fstatSync(file).size - at);
    if (bytes <= 0) return;
    const old = new Uint8Array(bytes);
    readSync(file, old, 0, bytes, at);
    this.notes.noteOverwrite(path, at, old);
  }

  private async writeBatch(
    store: string,
    write: (isSynced: boolean) => Promise<void>,
    isSynced: boolean,
  ): Promise<void> {
    await new Promise<void>((resolve) => this.later(resolve));
    if (this.freeBytes() <= 0) throw fullStore(logsOfStore(store).at(-1) ?? store);
    const isHeld = isSynced && this.faults().holdsSyncs;
    await write(isSynced && !isHeld);
    if (isHeld) await new Promise<never>((_, reject) => this.hold(reject));
    this.noteBatch(store, isSynced);
  }

  /**
   * Records the size of a LevelDB database's newest log after a batch. A database has one batch in flight at a time (S1
   * in docs/design/guarantees.md), and appends it to that log.
   */
  private noteBatch(store: string, isSynced: boolean): void {
    const log = logsOfStore(store).at(-1);
    if (log === undefined) return;
    if (!this.logBytes.has(log)) this.forgetRemovedLogs();
    const bytes = sizeOf(log);
    this.use(bytes - (this.logBytes.get(log) ?? 0));
    this.logBytes.set(log, bytes);
    if (isSynced) this.notes.note(log, bytes);
  }

  private forgetRemovedLogs(): void {
    for (const log of this.logBytes.keys()) {
      if (existsSync(log)) continue;
      this.logBytes.delete(log);
      this.notes.forget(log);
    }
  }

  private freeBytes(): number {
    const { freeBytes } = this.faults();
    return freeBytes === null ? Infinity : Math.max(0, freeBytes - this.usedBytes);
  }

  private use(bytes: number): void {
    this.usedBytes = this.faults().freeBytes === null ? 0 : this.usedBytes + bytes;
  }

  private later(run: () => void): void {
    const { slowMs } = this.faults();
    if (slowMs === 0) run();
    else setTimeout(run, slowMs);
  }

  /** Hangs until the power cut. If the power cut never comes, the write fails so that it isn't considered durable. */
  private hold(failed: (error: Error) => void): void {
    if (this.faults().holdsSyncs) setTimeout(() => this.hold(failed), HELD_POLL_MS);
    else failed(Object.assign(new Error('EIO: the fsync never completed'), { code: 'EIO' }));
  }

  private isOurs(path: string): boolean {
    return path.startsWith(`${this.data}/`);
  }
}

/** The error that node:fs returns for a full disk. */
function fullFile(): Error {
  const words = 'ENOSPC: no space left on device, write';
  return Object.assign(new Error(words), { errno: ENOSPC, code: 'ENOSPC', syscall: 'write' });
}

/** The error that classic-level returns for a full disk: LevelDB's message with the file name. */
function fullStore(log: string): Error {
  return Object.assign(new Error(`IO error: ${log}: No space left on device`), { code: 'LEVEL_IO_ERROR' });
}
