import type { Done } from './ordered-store.js';

/**
 * The file operations that checkpoints and the watermark need. Paths are joined with '/'. After `sync` a file's
 * bytes survive a power loss; after `syncFolder` so do the names in the folder (create, rename, remove).
 */
export interface OpenFile {
  /**
   * Reads from `offset` on into `into`, which must not be used before `done`. `bytes` is the part of it that
   * was filled: all of it, except at the end of the file.
   */
  read(offset: number, into: Uint8Array, done: (error: Error | null, bytes: Uint8Array) => void): void;
  /** Writes all of `bytes` at `offset`. The bytes must not be changed before `done`. */
  write(offset: number, bytes: Uint8Array, done: Done): void;
  sync(done: Done): void;
  size(done: (error: Error | null, bytes: number) => void): void;
  close(done: Done): void;
}

export interface Files {
  /**
   * `read`: the file must exist. `create`: an empty file, which replaces an existing one. `update`: an existing
   * file, or else a new one. `private`: as `create`, and a new file can be read by its owner alone.
   */
  open(
    path: string,
    mode: 'read' | 'create' | 'update' | 'private',
    done: (error: Error | null, file: OpenFile | null) => void,
  ): void;
  /** A whole small file, or null when there is none. */
  readAll(path: string, done: (error: Error | null, bytes: Uint8Array | null) => void): void;
  /** Names in a folder, sorted; empty when there is no such folder. */
  list(folder: string, done: (error: Error | null, names: string[]) => void): void;
  /** Creates parents, too, all for this user alone. A folder that exists stays as it is, and is no error. */
  makeFolder(folder: string, done: Done): void;
  /** Replaces the target atomically. */
  rename(from: string, to: string, done: Done): void;
  /** No error if there is no such file. */
  remove(path: string, done: Done): void;
  syncFolder(folder: string, done: Done): void;
  /** Free and total bytes of the disk that holds `path`. */
  space(path: string, done: (error: Error | null, freeBytes: number, totalBytes: number) => void): void;
}

/** `admin`: administrative acts. `access`: refusals. `data`: commands on data. */
export type AuditFileName = 'admin' | 'access' | 'data';

export interface AuditLine {
  readonly wallMs: number;
  readonly fields: Readonly<Record<string, unknown>>;
}

/** The files of the audit trail, which rotate by themselves. */
export interface AuditFiles {
  /** One call at a time for each file. */
  append(file: AuditFileName, lines: readonly AuditLine[], done: Done): void;
}
