/** Reads from `package-lock.json` which packages are installed, and which of them users get. */
import { readFileSync } from 'node:fs';

interface LockEntry {
  /** Set only for the project itself, and for a package that is installed under an alias. */
  readonly name?: string;
  readonly version: string;
  readonly license?: string;
  readonly integrity?: string;
  readonly dev?: boolean;
}

export interface LockFile {
  readonly name: string;
  readonly version: string;
  /** Keyed by directory. The empty key is the project itself. */
  readonly packages: Readonly<Record<string, LockEntry>>;
}

export interface LockedPackage extends LockEntry {
  readonly name: string;
}

export function readLockFile(): LockFile {
  return JSON.parse(readFileSync(new URL('../../package-lock.json', import.meta.url), 'utf8')) as LockFile;
}

export function packagesOf(lock: LockFile): LockedPackage[] {
  return Object.entries(lock.packages)
    .filter(([folder]) => folder !== '')
    .map(([folder, entry]) => ({ name: folder.replace(/^.*node_modules\//, ''), ...entry }));
}
