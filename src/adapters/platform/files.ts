/** How the operating systems differ in syncing, renaming and deleting files, and in where they keep things. */
import fs from 'node:fs';
import path from 'node:path';
import type { Done } from '../../foundation/ports/index.js';
import { IS_LINUX, IS_MACOS, IS_WINDOWS } from './operating-system.js';

/**
 * The flag for `open` that makes every write durable, or null if each write must be followed by a sync. It is null on
 * macOS, because O_DSYNC leaves the data in the drive's cache there. Node's `fsync` and `fdatasync` do flush that cache
 * (with F_FULLFSYNC). It is also null on Windows, where Node.js doesn't define O_DSYNC.
 */
export const SYNCED_WRITES_FLAG: number | null = IS_LINUX ? fs.constants.O_DSYNC : null;

/** Windows has access control lists instead of owners and modes. */
export const HAS_FILE_OWNERS = !IS_WINDOWS;

/** Makes a directory's entries durable, except on Windows, where Node.js can't. */
export function syncDirectory(directory: string, done: Done): void {
  if (IS_WINDOWS) return void setImmediate(done, null);
  fs.open(directory, fs.constants.O_RDONLY | fs.constants.O_DIRECTORY, (openError, descriptor) => {
    if (openError) return done(openError);
    fs.fsync(descriptor, (syncError) => {
      fs.close(descriptor, (closeError) => done(syncError ?? closeError ?? null));
    });
  });
}

/**
 * Call this after native code has called plain fsync(2) for files in the directory. On macOS, plain fsync leaves the
 * data in the drive's cache. Any sync through Node.js flushes that whole cache, so this syncs the directory. On other
 * systems, it just calls `done` synchronously.
 */
export function flushDriveCache(directory: string, done: Done): void {
  if (IS_MACOS) syncDirectory(directory, done);
  else done(null);
}

// On Windows, a file can't be replaced or deleted while certain programs, such as virus scanners, have it open.

const IN_USE_CODES: readonly (string | undefined)[] = ['EACCES', 'EBUSY', 'EPERM'];
const IN_USE_RETRIES = IS_WINDOWS ? 20 : 0;
const IN_USE_RETRY_MS = 100;

/** The options for `fs.rm` to delete a directory that may not exist. */
export const REMOVE_RECURSIVELY = { recursive: true, force: true, maxRetries: IS_WINDOWS ? 5 : 0 } as const;

/** Runs a rename or a deletion, and repeats it for a short time if another program may be using the file. */
export function retryWhileInUse(change: (changed: Done) => void, done: Done, retries = IN_USE_RETRIES): void {
  change((error: NodeJS.ErrnoException | null) => {
    if (retries === 0 || !IN_USE_CODES.includes(error?.code)) done(error);
    else setTimeout(retryWhileInUse, IN_USE_RETRY_MS, change, done, retries - 1);
  });
}

/** Reads an id that changes with every reboot. It is '' on systems other than Linux. */
export function readBootId(done: (bootId: string) => void): void {
  fs.readFile('/proc/sys/kernel/random/boot_id', 'utf8', (error, text) => done(error ? '' : text.trim()));
}

/** The directory for this user's configuration files, or null if the user has none. */
export function userConfigDirectory(): string | null {
  const { XDG_CONFIG_HOME: chosen, APPDATA: applicationData, HOME: home } = process.env;
  return chosen || (IS_WINDOWS ? applicationData : home && path.join(home, '.config')) || null;
}
