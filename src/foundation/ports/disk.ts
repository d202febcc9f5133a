/** Interfaces to a node's disk: the ordered store for Raft logs, the file system, and the cold tier's store. */

export type Done = (error: Error | null) => void;

/** The sizes of the log's parts (docs/design/storage.md#the-log). */
export interface LogSizes {
  /** The size of a new journal file. An existing journal keeps its file size and sector size. */
  readonly journalBytes: number;
  /** The unit in which a power loss may tear a write. Must be at least 64 and must divide `journalBytes`. */
  readonly sectorBytes: number;
  /**
   * Entries are stored in a series of databases, called generations. A generation is closed once it has this many bytes
   * of entries.
   */
  readonly generationBytes: number;
  /** From this size on, a generation's values go to a plain file. If it isn't set, all stay in the database. */
  readonly valueFileBytesMin?: number;
}

export interface StoreBatch {
  /** Copies key and value, so the caller may reuse its buffers. */
  put(key: Uint8Array, value: Uint8Array): void;
  del(key: Uint8Array): void;
  /** The number of operations in the batch. */
  readonly length: number;
}

export interface StoreRange {
  /** The first key, inclusive. */
  readonly gte: Uint8Array;
  /** The end key, exclusive. */
  readonly lt: Uint8Array;
  /** Stops after this many records. */
  readonly countMax?: number;
  /** Stops once the values reach this many bytes, but returns at least one record. */
  readonly bytesMax?: number;
}

export interface StoreRecord {
  readonly key: Uint8Array;
  readonly value: Uint8Array;
}

/**
 * An ordered key-value store with atomic batches (LevelDB in production).
 *
 * At most one `write` may be in flight, because LevelDB doesn't order concurrent writes. Implementations assert this.
 * After a failed write, all later calls fail. Callbacks are always invoked from the event loop, never synchronously.
 */
export interface OrderedStore {
  /** Returns a new, empty batch. */
  batch(): StoreBatch;
  /** Applies the batch atomically. With `sync`, the batch survives a power loss once `done(null)` has been called. */
  write(batch: StoreBatch, sync: boolean, done: Done): void;
  scan(range: StoreRange, done: (error: Error | null, records: StoreRecord[]) => void): void;
  /** Removes the replaced and deleted values from the store's files. */
  compact(done: Done): void;
  close(done: Done): void;
}

/**
 * Opens the store in a directory, or creates an empty one. If another process has it open, the error has `code:
 * 'LOCKED'`. Corrupt files cause `code: 'CORRUPT'`, both here and in a scan.
 */
export type OpenOrderedStore = (
  path: string,
  done: (error: Error | null, store: OrderedStore | null) => void,
) => void;

/**
 * Makes a corrupt store usable again, without the records that can't be read. The store must be closed. If that isn't
 * possible, the store is unchanged.
 */
export type RepairOrderedStore = (path: string, done: Done) => void;

/**
 * The file operations needed by the journal, checkpoints and the watermark (a file that records the log's last durable
 * batch). Paths are joined with '/'. After `sync`, a file's contents survive a power loss. After `syncDirectory`, so do
 * the directory's created, renamed and removed entries.
 */
export interface OpenFile {
  /**
   * Reads into `into`, starting at `offset`. Don't touch `into` until `done` is called. `bytes` is the part that was
   * filled, which is all of it except at the end of the file.
   */
  read(offset: number, into: Uint8Array, done: (error: Error | null, bytes: Uint8Array) => void): void;
  /** Writes all of `bytes` at `offset`. The bytes must not be modified until `done` is called. */
  write(offset: number, bytes: Uint8Array, done: Done): void;
  sync(done: Done): void;
  size(done: (error: Error | null, bytes: number) => void): void;
  close(done: Done): void;
}

export interface Files {
  /**
   * Opens a file in one of these modes:
   * - `read`: the file must exist.
   * - `create`: creates an empty file, replacing any existing one.
   * - `update`: opens an existing file or creates a new one.
   * - `private`: like `create`, but only the owner can read a new file.
   * - `synced`: like `update`, but each write is durable when it completes (`O_DSYNC` on Linux).
   */
  open(
    path: string,
    mode: 'read' | 'create' | 'update' | 'private' | 'synced',
    done: (error: Error | null, file: OpenFile | null) => void,
  ): void;
  /** Reads a whole small file. The result is null if the file doesn't exist. */
  readAll(path: string, done: (error: Error | null, bytes: Uint8Array | null) => void): void;
  /**
   * Reads the machine's boot id, or '' if there is none. A new id means a restart, which may have lost unsynced writes.
   */
  readBootId(done: (bootId: string) => void): void;
  /**
   * Lists the names in a directory, sorted, without system files such as `.DS_Store`. The list is empty if the directory
   * doesn't exist.
   */
  list(directory: string, done: (error: Error | null, names: string[]) => void): void;
  /** Creates a directory and its parents, accessible only to this user. An existing directory is left unchanged. */
  makeDirectory(directory: string, done: Done): void;
  /** Replaces the target atomically. */
  rename(from: string, to: string, done: Done): void;
  /** Succeeds even if the file doesn't exist. */
  remove(path: string, done: Done): void;
  /** Removes a directory recursively, for example a closed store. Succeeds even if the directory doesn't exist. */
  removeDirectory(directory: string, done: Done): void;
  syncDirectory(directory: string, done: Done): void;
  /** Reports the free and total bytes of the disk that contains `path`. */
  space(path: string, done: (error: Error | null, freeBytes: number, totalBytes: number) => void): void;
}

/** `admin` records administrative actions, `access` records denied requests, and `data` records data commands. */
export type AuditFileName = 'admin' | 'access' | 'data';

export interface AuditLine {
  readonly wallMs: number;
  readonly fields: Readonly<Record<string, unknown>>;
}

/** The audit trail's files, which are rotated automatically. */
export interface AuditFiles {
  /** Only one call per file may be in flight. */
  append(file: AuditFileName, lines: readonly AuditLine[], done: Done): void;
}

// Storage for the cold tier, which holds items that were moved from memory to disk (docs/design/storage.md#cold-tier).
// None of it is durable. Checkpoints and logs also contain the cold items, and the store is empty after every startup.

/** A set of records keyed by number. All calls are synchronous, and a `get` sees every earlier `put`. */
export interface ColdSpace {
  /**
   * Reads a record, which must exist. The caller may keep the bytes but must not modify them. If the record is
   * unreadable or corrupt, the call throws and the node exits.
   */
  get(id: number): Uint8Array;
  /** `id` is a safe, non-negative integer. Copies the bytes. */
  put(id: number, bytes: Uint8Array): void;
  delete(id: number): void;
  /** Deletes all records in the background. The space must not be used again. */
  drop(): void;
  /** Call this if `get` returned something other than the record last written. Throws, and the node exits. */
  reportCorruption(what: string): never;
}

/** The cold tier store that all of a node's shards share. */
export interface ColdStore {
  /** Returns a new, empty space. It uses no resources until its first `put`. */
  createSpace(): ColdSpace;
  /**
   * Whether writers should pause because too many records are waiting for the disk. If so, `resume` is called when they
   * can continue. If several calls pass the same `resume` function, it is called only once.
   */
  mustWait(resume: () => void): boolean;
  /** Announces that deleted items may be kept for a point-in-time view, until the returned function is called. */
  pin?(): () => void;
}

/** A null `value` deletes the key. */
export interface ColdWrite {
  readonly key: Uint8Array;
  readonly value: Uint8Array | null;
}

/** The disk underneath a `ColdStore` (LevelDB in production). Callbacks are invoked from the event loop. */
export interface ColdDisk {
  /**
   * Reads a record synchronously, and returns null if it doesn't exist. Sees all completed writes. Throws on disk
   * errors.
   */
  get(key: Uint8Array): Uint8Array | null;
  /** Only one call may be in flight. */
  write(writes: readonly ColdWrite[], done: Done): void;
  /** Deletes the keys in [gte, lt). Writes to other keys can continue in the meantime. */
  clear(gte: Uint8Array, lt: Uint8Array, done: Done): void;
  /**
   * Replaces the disk's files with new ones that have no trace of the records that were deleted or overwritten so far.
   * Reads and writes can continue in the meantime, but `clear` must not be in flight. After an error, the disk still works.
   */
  rewrite(done: Done): void;
  close(done: Done): void;
}

/**
 * Opens a cold disk in a directory, whose old contents are deleted in the background. Nothing is created there until
 * the first write.
 */
export type OpenColdDisk = (directory: string) => ColdDisk;
