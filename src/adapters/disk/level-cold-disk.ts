/**
 * The `ColdDisk` port over classic-level (LevelDB). It is a database of its own, apart from the log: it is never fsynced and
 * never opened a second time, so no crash can leave it in a state that matters.
 *
 * LevelDB has one thread for the compactions of all databases of a process. So the files are small here, and the log never
 * waits long for its turn.
 */
import { mkdir, rm } from 'node:fs/promises';
import { ClassicLevel } from 'classic-level';
import type { ColdDisk, ColdWrite, Done, OpenColdDisk } from '../../ports/index.js';
import { describeLevelError } from './level-store.js';

type Level = ClassicLevel<Uint8Array, Uint8Array>;

const OPTIONS = {
  keyEncoding: 'view',
  valueEncoding: 'view',
  compression: false,
  writeBufferSize: 4 * 1024 * 1024,
  maxFileSize: 4 * 1024 * 1024,
  /** A read searches one block, and hashes leave no order that a larger one could use. */
  blockSize: 2048,
  /** The system's page cache does this work. */
  cacheSize: 1024 * 1024,
} as const;

/** Opens disks that keep at most this many files open. */
export function levelColdDisks(maxOpenFiles: number): OpenColdDisk {
  return (folder) => new LevelColdDisk(folder, Math.floor(maxOpenFiles));
}

class LevelColdDisk implements ColdDisk {
  private readonly erased: Promise<void>;
  private opened: Promise<Level> | null = null;
  private level: Level | null = null;

  constructor(
    private readonly folder: string,
    private readonly maxOpenFiles: number,
  ) {
    this.erased = rm(folder, { recursive: true, force: true });
    // The first write reports the error. A node without a cold tier doesn't need the folder.
    this.erased.catch(() => undefined);
  }

  get(key: Uint8Array): Uint8Array | null {
    try {
      return this.level?.getSync(key) ?? null;
    } catch (error) {
      throw describeLevelError(error, 'read failed');
    }
  }

  write(writes: readonly ColdWrite[], done: Done): void {
    // A chained batch would keep its bytes until a full garbage collection.
    const batch = writes.map(({ key, value }) =>
      value === null ? ({ type: 'del', key } as const) : ({ type: 'put', key, value } as const),
    );
    this.run('write failed', done, (level) => level.batch(batch));
  }

  clear(gte: Uint8Array, lt: Uint8Array, done: Done): void {
    this.run('deleting failed', done, (level) => level.clear({ gte, lt }));
  }

  close(done: Done): void {
    if (this.opened === null) finish(this.erased, 'erasing failed', done);
    else this.run('close failed', done, (level) => level.close());
  }

  private run(failure: string, done: Done, work: (level: Level) => Promise<void>): void {
    finish((this.opened ??= this.open()).then(work), failure, done);
  }

  private async open(): Promise<Level> {
    await this.erased;
    await mkdir(this.folder, { recursive: true, mode: 0o700 });
    const level: Level = new ClassicLevel(this.folder, { ...OPTIONS, maxOpenFiles: this.maxOpenFiles });
    await level.open();
    return (this.level = level);
  }
}

/** Leaves the promise, so that an error in the callback is an uncaught exception. */
function finish(work: Promise<void>, failure: string, done: Done): void {
  work.then(
    () => setImmediate(done, null),
    (error: unknown) => setImmediate(done, describeLevelError(error, failure)),
  );
}
