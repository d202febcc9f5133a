/**
 * The tags of the values that a client has recently read or written, so that its next read of such a value can ask for
 * their markers right away (tag-check.ts). They are only a guess: the value that is read decides which tags count.
 */
import type { StoredTag } from '../../foundation/cache-codec/index.js';

/** Limits each of the two maps, to about 2 MiB. */
const LENGTH_MAX = 1024 * 1024;
/** What a key or a tag costs beside its text, in characters. */
const OVERHEAD_LENGTH = 48;

export interface KnownValue {
  readonly names: readonly string[];
  /** The version that the value had, or 0 if that is unknown. */
  readonly version: number;
}

export class KnownTags {
  /** When `recent` is full, it replaces `older`. So the keys that weren't used in between are forgotten. */
  private recent = new Map<string, KnownValue>();
  private older = new Map<string, KnownValue>();
  private length = 0;

  /** `hasRoom` says whether the client can afford reads that may turn out to be unnecessary. */
  constructor(readonly hasRoom: () => boolean) {}

  of(key: string): KnownValue | undefined {
    if (this.isEmpty) return undefined; // skip the lookups, which would hash the key
    return this.recent.get(key) ?? this.older.get(key);
  }

  get isEmpty(): boolean {
    return this.recent.size === 0 && this.older.size === 0;
  }

  note(key: string, tags: readonly StoredTag[], version = 0): void {
    if (tags.length === 0) return this.forget(key);
    const known = this.recent.get(key);
    const isSame =
      known?.names.length === tags.length && tags.every(({ name }, i) => name === known.names[i]);
    if (isSame && known.version === version) return;
    const names = isSame ? known.names : tags.map(({ name }) => name);
    if (!isSame) {
      if (this.length > LENGTH_MAX) [this.older, this.recent, this.length] = [this.recent, new Map(), 0];
      for (const text of [key, ...names]) this.length += text.length + OVERHEAD_LENGTH;
    }
    // A new key may be a slice of a long string, which it would keep in memory.
    this.recent.set(known === undefined ? (JSON.parse(JSON.stringify(key)) as string) : key, {
      names,
      version,
    });
  }

  forget(key: string): void {
    if (this.isEmpty) return;
    this.recent.delete(key);
    this.older.delete(key);
  }
}
