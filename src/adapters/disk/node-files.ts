/**
 * Implements the `Files` port with node:fs callbacks. `sync` is fdatasync, which makes the data and the file size
 * durable.
 */
import fs from 'node:fs';
import { accessSync, constants, existsSync, readdirSync, readFileSync, statSync } from 'node:fs';
import { userInfo } from 'node:os';
import path from 'node:path';
import { isSystemFile } from '../../foundation/base/index.js';
import type { Done, Files, OpenFile } from '../../foundation/ports/index.js';
import {
  HAS_FILE_OWNERS,
  readBootId,
  REMOVE_RECURSIVELY,
  retryWhileInUse,
  SYNCED_WRITES_FLAG,
  syncDirectory,
} from '../platform/index.js';

const FLAGS = {
  read: fs.constants.O_RDONLY,
  create: fs.constants.O_RDWR | fs.constants.O_CREAT | fs.constants.O_TRUNC,
  private: fs.constants.O_RDWR | fs.constants.O_CREAT | fs.constants.O_TRUNC,
  update: fs.constants.O_RDWR | fs.constants.O_CREAT,
  synced: fs.constants.O_RDWR | fs.constants.O_CREAT | (SYNCED_WRITES_FLAG ?? 0),
} as const;
const NOTHING = new Uint8Array(0);

export const nodeFiles: Files = {
  open(path, mode, done) {
    fs.open(path, FLAGS[mode], mode === 'private' ? 0o600 : 0o644, (error, descriptor) => {
      if (error) done(error, null);
      else if (mode === 'synced' && SYNCED_WRITES_FLAG === null) done(null, new SyncingFile(descriptor));
      else done(null, new NodeFile(descriptor));
    });
  },

  readAll(path, done) {
    fs.readFile(path, (error, bytes) => {
      if (error?.code === 'ENOENT') done(null, null);
      else done(error, error ? null : bytes);
    });
  },

  readBootId,

  list(directory, done) {
    fs.readdir(directory, (error, names) => {
      if (error?.code === 'ENOENT') done(null, []);
      else if (error) done(error, []);
      else done(null, names.filter((name) => !isSystemFile(name)).sort());
    });
  },

  makeDirectory(directory, done) {
    fs.mkdir(directory, { recursive: true, mode: 0o700 }, (error) =>
      error?.code === 'ENOENT' ? findCause(directory, error, done) : done(error),
    );
  },

  rename(from, to, done) {
    retryWhileInUse((renamed) => fs.rename(from, to, renamed), done);
  },

  remove(path, done) {
    retryWhileInUse(
      (removed) => fs.unlink(path, (error) => removed(error?.code === 'ENOENT' ? null : error)),
      done,
    );
  },

  removeDirectory(directory, done) {
    // `fs.rm` alone would delete all files concurrently. That fills the thread pool and delays journal writes.
    fs.readdir(directory, (listError, names) => {
      const left = [directory, ...(listError ? [] : names.map((name) => path.join(directory, name)))];
      const removeNext: Done = (error) => {
        const next = left.pop();
        if (error || next === undefined) done(error);
        else fs.rm(next, REMOVE_RECURSIVELY, removeNext);
      };
      removeNext(null);
    });
  },

  syncDirectory,

  space(path, done) {
    fs.statfs(path, (error, facts) => {
      if (error) done(error, 0, 0);
      else done(null, facts.bavail * facts.bsize, facts.blocks * facts.bsize);
    });
  },
};

class NodeFile implements OpenFile {
  constructor(private readonly descriptor: number) {}

  read(offset: number, into: Uint8Array, done: (error: Error | null, bytes: Uint8Array) => void): void {
    const { length } = into;
    const more = (have: number): void => {
      fs.read(this.descriptor, into, have, length - have, offset + have, (error, count) => {
        if (error) return done(error, NOTHING);
        const now = have + count;
        if (count === 0 || now === length) done(null, now === length ? into : into.subarray(0, now));
        else more(now);
      });
    };
    more(0);
  }

  write(offset: number, bytes: Uint8Array, done: Done): void {
    const more = (have: number): void => {
      fs.write(this.descriptor, bytes, have, bytes.length - have, offset + have, (error, count) => {
        if (error) return done(error);
        const now = have + count;
        if (now >= bytes.length) done(null);
        else more(now); // partial write
      });
    };
    more(0);
  }

  sync(done: Done): void {
    fs.fdatasync(this.descriptor, (error) => done(error));
  }

  size(done: (error: Error | null, bytes: number) => void): void {
    fs.fstat(this.descriptor, (error, facts) => {
      if (error) done(error, 0);
      else done(null, facts.size);
    });
  }

  close(done: Done): void {
    fs.close(this.descriptor, (error) => done(error ?? null));
  }
}

/** A file in `synced` mode on a system without `SYNCED_WRITES_FLAG`. Each write is followed by a sync. */
class SyncingFile extends NodeFile {
  override write(offset: number, bytes: Uint8Array, done: Done): void {
    super.write(offset, bytes, (error) => (error ? done(error) : this.sync(done)));
  }
}

// The code below explains why this process can't access its data directory. The explanation names the file, its owner,
// and the command that fixes the problem. The usual causes are that the server once ran as root, or that another user
// created the volume.

/** The process that is denied access. Tests pass a fake one. */
export interface Caller {
  readonly uid: number;
  readonly mayUse: (file: string, isDirectory: boolean) => boolean;
}

/** Describes a file in the directory that the process can't access, or returns null if it can access all of them. */
export function describeDenied(directory: string, caller: Caller = thisProcess()): string | null {
  if (!HAS_FILE_OWNERS) return null;
  const existing = nearestDirectory(path.resolve(directory));
  const denied = findDenied(existing, caller, existing === path.resolve(directory));
  if (denied === null) return null;
  const { uid } = statSync(denied);
  const user = nameOf(caller.uid);
  if (uid === caller.uid) {
    return `${denied} belongs to this process's user, ${user}, but isn't readable and writable; run: chmod -R u+rwX ${directory}`;
  }
  const owners = `${denied} belongs to user ${nameOf(uid)}, but this process runs as user ${user}`;
  return existing === path.resolve(directory)
    ? `${owners}; run: chown -R ${user} ${directory}`
    : `${owners}; run: mkdir -p ${directory} && chown -R ${user} ${directory}`;
}

/** The directory itself, or its nearest existing parent. */
function nearestDirectory(directory: string): string {
  return existsSync(directory) || directory === path.dirname(directory)
    ? directory
    : nearestDirectory(path.dirname(directory));
}

/**
 * The first file that the process can't access. Without `isDeep`, only the directory itself is checked, not its
 * contents.
 */
function findDenied(file: string, caller: Caller, isDeep: boolean): string | null {
  const isDirectory = statSync(file).isDirectory();
  if (!caller.mayUse(file, isDirectory)) return file;
  if (!isDirectory || !isDeep) return null;
  for (const name of readdirSync(file).sort()) {
    if (isSystemFile(name)) continue; // `lost+found` belongs to root
    const found = findDenied(path.join(file, name), caller, true);
    if (found !== null) return found;
  }
  return null;
}

function thisProcess(): Caller {
  return { uid: process.geteuid?.() ?? userInfo().uid, mayUse };
}

function mayUse(file: string, isDirectory: boolean): boolean {
  const { R_OK, W_OK, X_OK } = constants;
  try {
    accessSync(file, isDirectory ? R_OK | W_OK | X_OK : R_OK | W_OK);
    return true;
  } catch {
    return false;
  }
}

/** Returns the user's name, or the numeric id if the user has no name, which is common in containers. */
function nameOf(uid: number): string {
  try {
    const line = readFileSync('/etc/passwd', 'utf8')
      .split('\n')
      .find((entry) => entry.split(':')[2] === String(uid));
    return line?.split(':')[0] ?? String(uid);
  } catch {
    return String(uid);
  }
}

/** Node's recursive `mkdir` reports a read-only file system as ENOENT, which would be taken for a faulty disk. */
function findCause(directory: string, fallback: Error, done: Done): void {
  fs.access(directory, constants.W_OK, (error) => {
    const parent = path.dirname(directory);
    if (error?.code === 'ENOENT' && parent !== directory) findCause(parent, fallback, done);
    else done(error ?? fallback);
  });
}
