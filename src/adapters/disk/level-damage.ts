/**
 * Protects against the ways in which LevelDB mishandles damaged or unreadable files
 * (docs/design/storage.md#disk-failures).
 *
 * LevelDB doesn't verify checksums when it reads a table, so a corrupt table can make it abort the process. Work on a
 * store that may be corrupt therefore runs in a child process. The child gets its own copy of the store, so if this
 * process is killed, the child can neither keep the store locked nor change it.
 */
import { spawn } from 'node:child_process';
import { createReadStream, existsSync, renameSync, statSync } from 'node:fs';
import { copyFile, link, mkdtemp, readdir, readFile, rm, stat, writeFile } from 'node:fs/promises';
import { createRequire } from 'node:module';
import path from 'node:path';
import { finished } from 'node:stream/promises';
import { promisify } from 'node:util';
import { hasCrashed, REMOVE_RECURSIVELY, syncDirectory } from '../platform/index.js';

/** The files that hold a store's contents. LevelDB never changes one that an earlier process wrote. */
const CONTENT_FILE = /^(CURRENT|MANIFEST-\d+|\d+\.(ldb|log))$/;
const COPY_PREFIX = 'copy-';

/**
 * Returns whether the store has any data, and rejects if one of its log files can't be read. LevelDB would ignore that
 * error, even if it is only a missing permission, and then delete the file.
 */
export async function checkFiles(store: string): Promise<boolean> {
  let hasData = false;
  for (const name of await readdir(store)) {
    hasData ||= name.endsWith('.ldb');
    if (!name.endsWith('.log')) continue;
    const stream = createReadStream(`${store}/${name}`, { highWaterMark: 1024 * 1024 });
    // If another process has the store open, it may have just deleted the file. The lock reports that.
    await finished(stream.resume()).catch((error: NodeJS.ErrnoException) => {
      if (error.code !== 'ENOENT') throw error;
    });
    hasData ||= stream.bytesRead > 0;
  }
  return hasData;
}

/** Pending compactions start when the store is opened, so an attempt that survives this long has succeeded. */
const SUCCESS_MS = 5_000;
const CRASHES_SUSPICIOUS = 2;

/**
 * Prevents a corrupt store from crashing the node at every start. A file in the store's directory counts the attempts
 * to open it, and is removed once an attempt has survived for a while. After two crashes, a child process tests the
 * store first.
 */
export class CrashLoopGuard {
  private readonly file: string;

  constructor(private readonly store: string) {
    this.file = `${store}/OPENINGS`;
  }

  /** Call this before opening the store. Rejects with `LOG_UNUSABLE` if using it would crash the process. */
  async begin(): Promise<void> {
    if (!existsSync(this.store)) return;
    await removeCopies(this.store);
    const crashes = existsSync(this.file) ? Number(await readFile(this.file, 'latin1')) || 0 : 0;
    if (crashes >= CRASHES_SUSPICIOUS && (await this.crashesProcess())) {
      const what = `a corrupt file in ${this.store} crashes the process`;
      throw Object.assign(new Error(what), { code: 'LOG_UNUSABLE' });
    }
    await writeFile(this.file, String(crashes + 1));
    setTimeout(() => void this.end(), SUCCESS_MS).unref();
  }

  /**
   * Records that the attempt to open the store didn't crash the process, whether or not it succeeded. If the counter
   * file can't be removed, the worst case is an unnecessary test in a child process.
   */
  async end(): Promise<void> {
    await rm(this.file, { force: true }).catch(() => undefined);
  }

  private async crashesProcess(): Promise<boolean> {
    try {
      return (await runChild(await copyOf(this.store), 'test')) === 'crashed';
    } finally {
      await removeCopies(this.store);
    }
  }
}

/**
 * Replaces a closed store with one that contains every record that is still readable. The old files are kept in
 * `STORE.damaged`. If the result would be unusable, nothing is changed, and this rejects with `CORRUPT`.
 */
export async function repairLevelStore(store: string): Promise<void> {
  const damaged = `${store}.damaged`;
  const { ino } = await stat(store, { bigint: true });
  await checkFiles(store);
  const copy = await copyOf(store);
  if ((await runChild(copy, 'repair')) !== 'succeeded') {
    await removeCopies(store);
    throw Object.assign(new Error(`${store} is corrupt and can't be repaired`), { code: 'CORRUPT' });
  }
  // LevelDB archives the files that it has replaced. A key change wouldn't rewrite them.
  await rm(path.join(copy, 'lost'), REMOVE_RECURSIVELY);
  await promisify(syncDirectory)(copy);
  await rm(damaged, REMOVE_RECURSIVELY);
  // The store's lock isn't held, so another process may have repaired and opened the store in the meantime.
  if (statSync(store, { bigint: true }).ino !== ino)
    throw Object.assign(new Error(`another process has repaired ${store}`), { code: 'LOCKED' });
  renameSync(store, damaged);
  renameSync(path.join(damaged, path.basename(copy)), store);
  await promisify(syncDirectory)(path.dirname(store));
}

/** Copies the store into a subdirectory. Hard links take no time and no space, but not every file system has them. */
async function copyOf(store: string): Promise<string> {
  const copy = await mkdtemp(path.join(store, COPY_PREFIX));
  for (const name of await readdir(store)) {
    const [from, to] = [path.join(store, name), path.join(copy, name)];
    if (CONTENT_FILE.test(name)) await link(from, to).catch(() => copyFile(from, to));
  }
  return copy;
}

/** Errors are ignored, because the child of a killed process may still be using its copy. */
async function removeCopies(store: string): Promise<void> {
  for (const name of await readdir(store)) {
    if (name.startsWith(COPY_PREFIX))
      await rm(path.join(store, name), REMOVE_RECURSIVELY).catch(() => undefined);
  }
}

/** Does everything that could crash a node: reads all records, seeks to each of them, and compacts the tables. */
const CHILD = `const [, library, store, task] = process.argv;
const { ClassicLevel } = require(library);
(async () => {
  if (task === 'repair') await ClassicLevel.repair(store);
  const options = { createIfMissing: false, compression: false, keyEncoding: 'view', valueEncoding: 'view' };
  const level = new ClassicLevel(store, options);
  await level.open();
  for await (const [key] of level.iterator()) await level.keys({ gte: key, limit: 1 }).all();
  await level.compactRange(new Uint8Array(1), new Uint8Array(64).fill(255));
  await level.close();
})().catch(() => process.exit(1));`;

function runChild(copy: string, task: 'test' | 'repair'): Promise<'succeeded' | 'failed' | 'crashed'> {
  const library = createRequire(import.meta.url).resolve('classic-level');
  const child = spawn(process.execPath, ['-e', CHILD, library, copy, task], {
    stdio: 'ignore',
    windowsHide: true,
  });
  return new Promise((resolve, reject) => {
    child.once('error', reject);
    child.once('exit', (code, signal) =>
      resolve(hasCrashed(code, signal) ? 'crashed' : code === 0 ? 'succeeded' : 'failed'),
    );
  });
}
