/** The result of reading one of a namespace's keys (entry-store.ts). */
import type { SharedValue, StoredEntry, StoredTag } from './value-coder.js';

/**
 * What a read is for, which decides whether the encoded value outlasts the response.
 *
 * - `once`: The value is taken at most once, so it doesn't.
 * - `shared`: It does if the value is mutable, because each further caller then decodes its own.
 * - `rewrite`: It always does, for `live`.
 */
export type LookupUse = 'once' | 'shared' | 'rewrite';

export interface Lookup {
  /**
   * `stale` means past its TTL. `soft` means that one of its tags was soft-invalidated (see ../keys/tags.ts). `missing`
   * means that nothing usable is stored. `loading` means that the key holds a lease, which tells other callers that the
   * value is already being loaded.
   */
  readonly state: 'fresh' | 'stale' | 'soft' | 'missing' | 'loading';
  /** The key's version, or 0 if the key doesn't exist. */
  readonly version: number;
  readonly value: SharedValue;
  /** Time until the value becomes stale. It is negative after that. */
  readonly freshMs: number;
  /** Length of the encoded value. */
  readonly bytes: number;
  /**
   * The stored entry if the key has a fresh value, and otherwise null. A cached miss doesn't count as a value. The payload
   * is empty unless the read was for a `rewrite`.
   */
  readonly live: StoredEntry | null;
  /** The stored entry's tags, even if one of them was invalidated. */
  readonly tags: readonly StoredTag[];
  /** The key also holds an entry of another version of the namespace, which a load must keep (shapes.ts). */
  readonly hasOtherShape: boolean;
  /** The value is `missing` only because it was stored without a tag that the read names (named-tags.ts). */
  readonly lacksTag?: boolean;
  /** The value that lacks a tag is `live` for reads that don't name it. */
  readonly hidesValue?: boolean;
  /** A tag that makes the stored entry `missing` or `soft`. */
  readonly invalidTag?: string | undefined;
  /** The stored entry is `missing` because it can't be decoded. */
  readonly isUnreadable?: true;
}
