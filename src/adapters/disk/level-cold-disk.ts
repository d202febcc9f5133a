/**
 * Implements the `ColdDisk` port with classic-level (LevelDB). This database is separate from the log. It is never
 * synced and never reopened, so its state after a crash doesn't matter.
 *
 * LevelDB has one compaction thread for all databases in a process. The files here are therefore kept small, so that
 * the log's compactions never wait long.
 */
import { mkdir, rm } from 'node:fs/promises';
import { ClassicLevel } from 'classic-level';
import type { ColdDisk, ColdWrite, Done, OpenColdDisk } from '../../ports/index.js';
import { describeLevelError } from './level-errors.js';

type Level = ClassicLevel<Uint8Array, Uint8Array>;

const OPTIONS = {
  keyEncoding: 'view',
  valueEncoding: 'view',
  compression: false,
  writeBufferSize: 4 * 1024 * 1024,
  maxFileSize: 4 * 1024 * 1024,
  /** A read searches one block. Keys are hashed, so a larger block wouldn't improve locality. */
  blockSize: 2048,
  /** LevelDB's own cache is small, because the OS page cache does the caching. */
  cacheSize: 1024 * 1024,
} as const;

/** Returns a function that opens a `ColdDisk`. Each one keeps at most `maxOpenFiles` files open. */
export function levelColdDisks(maxOpenFiles: number): OpenColdDisk {
  return (directory) => new LevelColdDisk(directory, Math.floor(maxOpenFiles));
}

class LevelColdDisk implements ColdDisk {
  private readonly erased: Promise<void>;
  private opened: Promise<Level> | null = null;
  private level: Level | null = null;

  constructor(
    private readonly directory: string,
    private readonly maxOpenFiles: number,
  ) {
    this.erased = rm(directory, { recursive: true, force: true });
    // Ignore the error here, because the first write reports it. A node without a cold tier doesn't need the directory.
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
    // Pass the batch as an array, because the library's chained batch keeps its bytes until a full garbage collection.
    const batch = writes.map(({ key, value }) =>
      value === null ? ({ type: 'del', key } as const) : ({ type: 'put', key, value } as const),
    );
    this.run('write failed', done, (level) => level.batch(batch));
  }

  clear(gte: Uint8Array, lt: Uint8Array, done: Done): void {
    this.run('delete failed', done, (level) => level.clear({ gte, lt }));
  }

  close(done: Done): void {
    if (this.opened === null) finish(this.erased, 'erase failed', done);
    else this.run('close failed', done, (level) => level.close());
  }

  private run(failure: string, done: Done, work: (level: Level) => Promise<void>): void {
    finish((this.opened ??= this.open()).then(work), failure, done);
  }

  private async open(): Promise<Level> {
    await this.erased;
    await mkdir(this.directory, { recursive: true, mode: 0o700 });
    const level: Level = new ClassicLevel(this.directory, { ...OPTIONS, maxOpenFiles: this.maxOpenFiles });
    await level.open();
    return (this.level = level);
  }
}

/** Runs the callback outside the promise chain, so that an error in it is an uncaught exception. */
function finish(work: Promise<void>, failure: string, done: Done): void {
  work.then(
    () => setImmediate(done, null),
    (error: unknown) => setImmediate(done, describeLevelError(error, failure)),
  );
}
