/**
 * Stores backups in a directory, with one subdirectory per backup. A file gets its final name only once it is durable,
 * and only its owner can read it.
 */
import { createReadStream } from 'node:fs';
import { mkdir, open, readdir, rename, rm, rmdir, stat } from 'node:fs/promises';
import path from 'node:path';
import { promisify } from 'node:util';
import * as platform from '../../platform/index.js';

const syncDirectory = promisify(platform.syncDirectory);

const READ_BYTES = 256 * 1024;
/**
 * A file is synced each time it has grown by this much. Otherwise, the kernel would buffer the file in memory and write
 * it in one burst, despite the backup's rate limit. During that burst, a node on the same disk couldn't sync its log,
 * and would give up leadership after `raft.diskStallMs`.
 */
const UNSYNCED_BYTES_MAX = 4 * 1024 * 1024;

export class DirectoryStore {
  readonly name: string;

  constructor(directory: string) {
    this.name = path.resolve(directory);
  }

  async list(): Promise<Map<string, number>> {
    const sizes = new Map<string, number>();
    for (const directory of await unless(['ENOENT'], readdir(this.name), [])) {
      // Skip plain files, and entries that were deleted in the meantime. A permission error is reported only for a
      // backup's directory, whose name starts with a digit.
      const passing = ['ENOENT', 'ENOTDIR', ...(/^\d/.test(directory) ? [] : ['EACCES', 'EPERM'])];
      for (const file of await unless(passing, readdir(this.pathOf(directory)), [])) {
        const stats = await unless(passing, stat(this.pathOf(`${directory}/${file}`)), null);
        if (stats?.isFile() === true) sizes.set(`${directory}/${file}`, stats.size);
      }
    }
    return sizes;
  }

  /** It opens the file only when it is read, so that an error has a listener. */
  async *read(name: string, bytes: number, offset?: number): AsyncIterable<Uint8Array> {
    const range = offset === undefined ? {} : { start: offset, end: offset + bytes - 1 };
    yield* createReadStream(this.pathOf(name), { highWaterMark: READ_BYTES, ...range });
  }

  async write(name: string, chunks: AsyncIterable<Uint8Array>): Promise<void> {
    const target = this.pathOf(name);
    const directory = path.dirname(target);
    const temporary = `${target}.tmp`;
    await makeDirectory(directory);
    const file = await open(temporary, 'w', 0o600);
    try {
      let unsyncedBytes = 0;
      for await (const chunk of chunks) {
        await file.writeFile(chunk);
        unsyncedBytes += chunk.length;
        if (unsyncedBytes < UNSYNCED_BYTES_MAX) continue;
        await file.datasync();
        unsyncedBytes = 0;
      }
      await file.sync();
    } catch (error) {
      await rm(temporary, { force: true });
      throw error;
    } finally {
      await file.close();
    }
    await rename(temporary, target);
    await syncDirectory(directory);
  }

  async remove(name: string): Promise<void> {
    const directory = path.dirname(this.pathOf(name));
    await rm(this.pathOf(name), { force: true });
    await unless(['ENOENT'], syncDirectory(directory), undefined);
    await unless(['ENOENT', 'ENOTEMPTY', 'EEXIST'], rmdir(directory), undefined);
  }

  private pathOf(name: string): string {
    return path.join(this.name, name);
  }
}

/**
 * Durably creates a directory and its parents. Node's recursive `mkdir` isn't used, because it loops forever if the
 * file system returns `ENOENT` although the parent exists, as procfs does.
 */
async function makeDirectory(directory: string): Promise<void> {
  if ((await unless(['ENOENT'], stat(directory), null)) !== null) return;
  await makeDirectory(path.dirname(directory));
  await unless(['EEXIST'], mkdir(directory, { mode: 0o700 }), undefined);
  await syncDirectory(path.dirname(directory));
}

/** Returns the value of `result`, or `fallback` if the promise rejects with one of these error codes. */
async function unless<T, F>(codes: readonly string[], result: Promise<T>, fallback: F): Promise<T | F> {
  try {
    return await result;
  } catch (error) {
    if (codes.includes((error as NodeJS.ErrnoException).code ?? '')) return fallback;
    throw error;
  }
}
