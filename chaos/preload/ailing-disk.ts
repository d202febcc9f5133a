/**
 * The disk that a server sees (docs/decisions/0020-hurting-a-shipped-server.md): as slow and as full as the harness says,
 * and with notes of what a power cut would leave. Stands before `node:fs` for files that are opened below the data
 * directory, and before the batches of classic-level. What ails is asked for at every write: it changes while the server
 * runs.
 */
import type nodeFs from 'node:fs';
import { existsSync, statSync } from 'node:fs';

import type { Ailments } from '../cluster/ailments.js';
import { storeLogs, type DurableNotes } from '../cluster/durable-notes.js';

type Fs = typeof nodeFs;
type Callback = (error: Error | null, ...results: unknown[]) => void;

/** What is used here of classic-level, which has no types for those who extend it. */
export interface Batch {
  _write(options: { readonly sync?: boolean }): Promise<void>;
}
export interface Level {
  _chainedBatch(): Batch;
}

const ENOSPC = -28;
const HELD_LOOK_MS = 20;
/** As the system does with what nobody fsyncs. */
const WRITE_BACK_MS = 1_000;

export class AilingDisk {
  /** Since the room is limited, or this process began. */
  private usedBytes = 0;
  /** LevelDB's log of the day. */
  private storeLog = { path: '', bytes: 0 };
  /** How long that log was a while ago: by now it is durable so far, fsynced or not. */
  private writtenBack = { path: '', bytes: 0, atMs: 0 };
  /** Files below the data directory that are open for writing, by descriptor. */
  private readonly files = new Map<number, string>();

  constructor(
    private readonly data: string,
    private readonly notes: DurableNotes,
    private readonly ailments: () => Ailments,
  ) {}

  /** From now on this object's functions are ours. */
  hurtFiles(fs: Fs): void {
    const { notes, files } = this;
    const { open, close, write, fdatasync, fsync, rename, unlink, statfs, fstatSync } = { ...fs };
    const synced = (sync: typeof fsync) => (file: number, done: Callback) => {
      const path = files.get(file);
      if (path === undefined) return sync(file, done);
      if (this.ailments().holdsSyncs) return this.hold(done);
      const { size } = fstatSync(file); // what is written meanwhile may be safe, or not
      this.later(() =>
        sync(file, (error) => {
          if (!error) notes.note(path, size);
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
            files.set(file, path);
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
        const go = (): void => write(file, bytes, from, length, at, done);
        if (!files.has(file)) return go();
        this.later(() => {
          if (this.roomBytes() < length) return done(fullFile());
          this.use(length);
          go();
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
          if (!error) facts.bavail = Math.min(facts.bavail, Math.floor(this.roomBytes() / facts.bsize));
          done(error, facts);
        }),
    };
    Object.assign(fs, ours);
  }

  /** From now on the batches of every store are ours. */
  hurtStores(prototype: Level): void {
    const writeBatch = this.writeBatch.bind(this);
    const make = prototype._chainedBatch;
    prototype._chainedBatch = function (this: Level): Batch {
      const batch = make.call(this);
      const write = batch._write.bind(batch);
      batch._write = ({ sync = false }) => writeBatch((isSynced) => write({ sync: isSynced }), sync);
      return batch;
    };
  }

  private async writeBatch(write: (isSynced: boolean) => Promise<void>, isSynced: boolean): Promise<void> {
    await new Promise<void>((resolve) => this.later(resolve));
    if (this.roomBytes() <= 0) throw fullStore(storeLogs(this.data).at(-1) ?? this.data);
    const isHeld = isSynced && this.ailments().holdsSyncs;
    await write(isSynced && !isHeld);
    if (isHeld) await new Promise<never>((_, reject) => this.hold(reject));
    this.noteStore(isSynced);
  }

  /** One batch is in flight at a time (S1), and each makes one log longer: when that isn't the one we know, LevelDB began another. */
  private noteStore(isSynced: boolean): void {
    let [{ path, bytes }, size] = [this.storeLog, sizeOf(this.storeLog.path)];
    if (size <= bytes) {
      path = storeLogs(this.data).at(-1) ?? '';
      bytes = 0;
      size = sizeOf(path);
    }
    this.use(size - bytes);
    this.storeLog = { path, bytes: size };
    if (isSynced) this.notes.note(path, size);
    else this.writeBack();
    const isDue = isSynced || performance.now() - this.writtenBack.atMs >= WRITE_BACK_MS;
    if (isDue) this.writtenBack = { path, bytes: size, atMs: performance.now() };
  }

  /** What stood there when we looked last, a while ago. */
  private writeBack(): void {
    const { path, bytes, atMs } = this.writtenBack;
    if (performance.now() - atMs >= WRITE_BACK_MS && existsSync(path)) this.notes.note(path, bytes);
  }

  private roomBytes(): number {
    const { roomBytes } = this.ailments();
    return roomBytes === null ? Infinity : Math.max(0, roomBytes - this.usedBytes);
  }

  private use(bytes: number): void {
    this.usedBytes = this.ailments().roomBytes === null ? 0 : this.usedBytes + bytes;
  }

  private later(run: () => void): void {
    const { slowMs } = this.ailments();
    if (slowMs === 0) run();
    else setTimeout(run, slowMs);
  }

  /** Until there is a power cut. If there is none after all, nobody may take it for durable. */
  private hold(failed: (error: Error) => void): void {
    if (this.ailments().holdsSyncs) setTimeout(() => this.hold(failed), HELD_LOOK_MS);
    else failed(Object.assign(new Error('EIO: the fsync never came about'), { code: 'EIO' }));
  }

  private isOurs(path: string): boolean {
    return path.startsWith(`${this.data}/`);
  }
}

function sizeOf(path: string): number {
  return statSync(path, { throwIfNoEntry: false })?.size ?? 0;
}

/** As node:fs says it. */
function fullFile(): Error {
  const words = 'ENOSPC: no space left on device, write';
  return Object.assign(new Error(words), { errno: ENOSPC, code: 'ENOSPC', syscall: 'write' });
}

/** As classic-level says it: LevelDB's words, with the file's name. */
function fullStore(log: string): Error {
  return Object.assign(new Error(`IO error: ${log}: No space left on device`), { code: 'LEVEL_IO_ERROR' });
}
