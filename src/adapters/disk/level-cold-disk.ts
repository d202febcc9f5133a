/**
 * Implements the `ColdDisk` port with classic-level (LevelDB). This database is separate from the log. It is never
 * synced and never reopened, so its state after a crash doesn't matter.
 *
 * LevelDB has one compaction thread for all databases in a process. The files here are therefore kept small, so that
 * the log's compactions never wait long.
 *
 * `rewrite` copies the records to a new database. A manual compaction wouldn't do, because it skips some files of the
 * last level, which may still hold deleted records.
 */
import { mkdir, readdir, rm } from 'node:fs/promises';
import { ClassicLevel } from 'classic-level';
import type { ColdDisk, ColdWrite, Done, OpenColdDisk } from '../../foundation/ports/index.js';
import { describeLevelError } from './level-errors.js';

type Level = ClassicLevel<Uint8Array, Uint8Array>;
type KeyRange = Readonly<Record<'gt' | 'lte', Uint8Array>>;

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

/** Writes wait while one page is copied. */
const COPIED_PAGE = { records: 512, bytes: 512 * 1024 };

/** Returns a function that opens a `ColdDisk`. Each one keeps at most `maxOpenFiles` files open. */
export function levelColdDisks(maxOpenFiles: number): OpenColdDisk {
  return (directory) => new LevelColdDisk(directory, Math.floor(maxOpenFiles));
}

class LevelColdDisk implements ColdDisk {
  private readonly erased: Promise<void>;
  private opened: Promise<Level> | null = null;
  private level: Level | null = null;
  /** The database that `rewrite` is filling. It gets every write too. */
  private copy: Level | null = null;
  private databaseCount = 0;
  private rewritten: Promise<unknown> = Promise.resolve();
  private lastInTurn: Promise<unknown> = Promise.resolve();
  private isClosed = false;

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
    const write = async (): Promise<void> => {
      await this.level?.batch(batch);
      await this.copy?.batch(batch);
    };
    this.run('write failed', done, () => this.inTurn(write));
  }

  clear(gte: Uint8Array, lt: Uint8Array, done: Done): void {
    this.run('delete failed', done, (level) => level.clear({ gte, lt }));
  }

  rewrite(done: Done): void {
    const work = this.opened === null ? this.erased : this.opened.then((old) => this.replace(old));
    this.rewritten = work.catch(() => undefined);
    finish(work, 'rewrite failed', done);
  }

  private async replace(old: Level): Promise<void> {
    const copy = await this.open();
    try {
      const [last] = await this.inTurn(() => {
        this.copy = copy;
        return old.keys({ reverse: true, limit: 1 }).all();
      });
      for (
        let after: Uint8Array | undefined = new Uint8Array(0);
        last !== undefined && after !== undefined;
      ) {
        if (this.isClosed) throw new Error('the cold tier is closed');
        const range: KeyRange = { gt: after, lte: last };
        after = await this.inTurn(() => copyPage(old, copy, range));
      }
      await this.inTurn(() => (this.opened = Promise.resolve((this.level = copy))));
    } finally {
      await this.inTurn(() => (this.copy = null));
      await (this.level === copy ? old : copy).close();
      // This also deletes what an earlier, failed attempt has left.
      for (const name of await readdir(this.directory)) {
        const path = `${this.directory}/${name}`;
        if (path !== this.level?.location) await rm(path, { recursive: true, force: true });
      }
    }
  }

  /** Runs writes and the steps of a rewrite one at a time, so that a copied record can't replace a newer one. */
  private inTurn<T>(work: () => T | Promise<T>): Promise<T> {
    const result = this.lastInTurn.then(work);
    this.lastInTurn = result.catch(() => undefined);
    return result;
  }

  close(done: Done): void {
    this.isClosed = true;
    if (this.opened === null) finish(this.erased, 'erase failed', done);
    else
      this.run('close failed', done, () => this.rewritten.then(() => this.inTurn(() => this.level?.close())));
  }

  private run(failure: string, done: Done, work: (level: Level) => Promise<void>): void {
    this.opened ??= this.open().then((level) => (this.level = level));
    finish(this.opened.then(work), failure, done);
  }

  private async open(): Promise<Level> {
    await this.erased;
    const path = `${this.directory}/${++this.databaseCount}`;
    await mkdir(path, { recursive: true, mode: 0o700 });
    const level: Level = new ClassicLevel(path, { ...OPTIONS, maxOpenFiles: this.maxOpenFiles });
    await level.open();
    return level;
  }
}

/** Returns the last key that was copied, or undefined if the range is empty. */
async function copyPage(from: Level, to: Level, range: KeyRange): Promise<Uint8Array | undefined> {
  const iterator = from.iterator({ ...range, highWaterMarkBytes: COPIED_PAGE.bytes });
  const page = await iterator.nextv(COPIED_PAGE.records).finally(() => iterator.close());
  await to.batch(page.map(([key, value]) => ({ type: 'put', key, value })));
  return page.at(-1)?.[0];
}

/** Runs the callback outside the promise chain, so that an error in it is an uncaught exception. */
function finish(work: Promise<void>, failure: string, done: Done): void {
  work.then(
    () => setImmediate(done, null),
    (error: unknown) => setImmediate(done, describeLevelError(error, failure)),
  );
}
