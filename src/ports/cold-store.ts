/**
 * Where the cold tier keeps its records (docs/decisions/0059-cold-tier.md). Nothing here is durable: checkpoints and logs have
 * the cold items too, and every start begins with an empty store.
 */
import type { Done } from './ordered-store.js';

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
