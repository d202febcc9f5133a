/**
 * Writes small files so that they survive a power cut. A command calls these before it reports a file as written. They
 * block, so a running node uses the `Files` port instead. They throw the file system's errors.
 */
import fs from 'node:fs';
import path from 'node:path';
import { IS_WINDOWS } from './operating-system.js';

export interface FileToWrite {
  readonly file: string;
  readonly content: string | Uint8Array;
  /** Defaults to 0o666, less the umask. */
  readonly mode?: number;
  /** Defaults to `FILE.tmp`. Processes that may write the same file at the same time need different names. */
  readonly temporary?: string;
}

/** Creates or replaces each file atomically. All are on disk before any is renamed, so a full disk replaces none. */
export function writeFiles(...files: readonly FileToWrite[]): void {
  const temporaryOf = ({ file, temporary = `${file}.tmp` }: FileToWrite): string => temporary;
  const created: string[] = [];
  try {
    for (const each of files) {
      // A leftover file would keep its mode, which may let others read a secret.
      fs.rmSync(temporaryOf(each), { force: true });
      created.push(temporaryOf(each));
      fs.writeFileSync(temporaryOf(each), each.content, { flag: 'wx', mode: each.mode, flush: true });
    }
    for (const each of files) fs.renameSync(temporaryOf(each), each.file);
  } catch (error) {
    for (const temporary of created) fs.rmSync(temporary, { force: true });
    throw error;
  }
  for (const directory of new Set(files.map(({ file }) => path.dirname(file)))) syncEntries(directory);
}

/** Makes a file that was written in some other way durable, with its name. Ignores pipes and devices. */
export function syncFile(file: string): void {
  if (!fs.statSync(file).isFile()) return;
  syncPath(file, IS_WINDOWS ? 'r+' : 'r');
  syncEntries(path.dirname(fs.realpathSync(file)));
}

/** Creates a directory and its missing parents, and makes their names durable. */
export function makeDirectory(directory: string, mode?: number): void {
  const full = path.resolve(directory);
  const parent = path.dirname(full);
  if (fs.existsSync(full)) return;
  if (parent !== full) makeDirectory(parent, mode);
  try {
    fs.mkdirSync(full, { mode });
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'EEXIST') throw error;
  }
  syncEntries(parent);
}

/** Some network file systems can't sync a directory, and a user may be allowed to write to one but not to open it. */
const UNSYNCABLE_CODES: readonly (string | undefined)[] = ['EINVAL', 'ENOTSUP', 'EACCES'];

function syncEntries(directory: string): void {
  try {
    if (!IS_WINDOWS) syncPath(directory, 'r');
  } catch (error) {
    if (!UNSYNCABLE_CODES.includes((error as NodeJS.ErrnoException).code)) throw error;
  }
}

function syncPath(name: string, flags: string): void {
  const descriptor = fs.openSync(name, flags);
  try {
    fs.fsyncSync(descriptor);
  } finally {
    fs.closeSync(descriptor);
  }
}
