/** A node's disk: the ordered store for Raft logs, files, and the cold tier's store. */

export type Done = (error: Error | null) => void;

/** The sizes of the log's parts (docs/decisions/0098-journal-and-generations.md). */
export interface LogSizes {
  /** The journal file. An existing one keeps its size and its sectors. */
  readonly journalBytes: number;
  /** The unit that a power loss may tear. At least 64, and it divides `journalBytes`. */
  readonly sectorBytes: number;
  /** A generation is closed once it has this many bytes of entries. */
  readonly generationBytes: number;
}

export interface StoreBatch {
  /** Copies key and value, so the caller may reuse its buffers. */
  put(key: Uint8Array, value: Uint8Array): void;
  del(key: Uint8Array): void;
  /** Number of operations. */
  readonly length: number;
}

export interface StoreRange {
  /** First key, included. */
  readonly gte: Uint8Array;
  /** End, excluded. */
  readonly lt: Uint8Array;
  /** Stops after this many records. */
  readonly countMax?: number;
  /** Stops once the values have this many bytes; returns at least one record. */
  readonly bytesMax?: number;
}

export interface StoreRecord {
  readonly key: Uint8Array;
  readonly value: Uint8Array;
}

/**
 * An ordered key-value store with atomic batches (LevelDB in production).
 *
 * At most one `write` may be in flight, since LevelDB does not order two; implementations assert that. After an
 * error every later call fails. Callbacks are called from the event loop, never from within the call that
 * started the work.
 */
export interface OrderedStore {
  /** A new, empty batch. */
  batch(): StoreBatch;
  /** Applies the batch atomically. With `sync` it survives power loss once `done(null)` was called. */
  write(batch: StoreBatch, sync: boolean, done: Done): void;
  scan(range: StoreRange, done: (error: Error | null, records: StoreRecord[]) => void): void;
  close(done: Done): void;
}

/** Opens a store in a folder, or creates an empty one. If another process has it open, the error has `code: 'LOCKED'`. Here and in a scan, the code for damaged files is `CORRUPT`. */
export type OpenOrderedStore = (
  path: string,
  done: (error: Error | null, store: OrderedStore | null) => void,
) => void;

/**
 * The file operations that the journal, checkpoints and the watermark need. Paths are joined with '/'. After `sync` a file's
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
   * file, or else a new one. `private`: as `create`, and a new file can be read by its owner alone. `synced`: as `update`,
   * and each write is durable when it is done (`O_DSYNC`).
   */
  open(
    path: string,
    mode: 'read' | 'create' | 'update' | 'private' | 'synced',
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
  /** Removes a folder with all that is in it, such as a closed store. No error if there is none. */
  removeFolder(folder: string, done: Done): void;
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

// Where the cold tier keeps its records (docs/decisions/0059-cold-tier.md). Nothing here is durable: checkpoints and logs have
// the cold items too, and every start begins with an empty store.

/** Records by number. All calls are synchronous, and a `get` sees every earlier `put`. */
export interface ColdSpace {
  /**
   * The record must exist. The caller may keep the bytes, and must not change them. If they can't be read or are damaged, the
   * node ends, and the call throws.
   */
  get(id: number): Uint8Array;
  /** `id` is a safe, non-negative integer. Copies the bytes. */
  put(id: number, bytes: Uint8Array): void;
  delete(id: number): void;
  /** Deletes all records, in the background. The space must not be used again. */
  drop(): void;
  /** The caller found that a record is not the one that it wrote last. Ends the node, and throws. */
  reportDamage(what: string): never;
}

/** What the shards of one node share. */
export interface ColdStore {
  /** A new, empty space. It takes nothing until its first `put`. */
  createSpace(): ColdSpace;
  /**
   * Whether so many records wait for the disk that writers should pause. If so, `resume` is called once when they may go on,
   * however often it was given.
   */
  mustWait(resume: () => void): boolean;
}

/** A `value` of null deletes the key. */
export interface ColdWrite {
  readonly key: Uint8Array;
  readonly value: Uint8Array | null;
}

/** The disk below a `ColdStore` (LevelDB in production). Callbacks are called from the event loop. */
export interface ColdDisk {
  /** Blocks until the record is read; null if there is none. Sees every write that is done. Throws errors of the disk. */
  get(key: Uint8Array): Uint8Array | null;
  /** One call at a time. */
  write(writes: readonly ColdWrite[], done: Done): void;
  /** Deletes the keys from `gte` up to, and without, `lt`. Writes of other keys go on meanwhile. */
  clear(gte: Uint8Array, lt: Uint8Array, done: Done): void;
  close(done: Done): void;
}

/** Deletes whatever is in the folder, in the background. Nothing is created there before the first write. */
export type OpenColdDisk = (folder: string) => ColdDisk;
