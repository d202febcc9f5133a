/**
 * Checks that a cluster has kept the keys that a copy wrote to it (docs/design/copies.md#promotion).
 */
import {
  elementsOfPiece,
  encodeUtf8,
  fieldExpiryOf,
  hashBytes,
  parseScore,
  printScore,
  typeOfPiece,
  wordOf,
  type CollectionType,
  type Element,
} from '../../foundation/base/index.js';
import type { BulkClient, KeyState } from '../../client/index.js';
import { keyIdOf, keyOfId } from './copy-counts.js';

const KEYS_MAX = 10_000;
/**
 * A missing key isn't counted as lost if it expires this soon, because a node with a fast clock may have removed it.
 */
const EXPIRY_MARGIN_MS = 10_000;

interface Written {
  /** When the key or its first hash field expires, or Infinity. */
  readonly expiresAtMs: number;
  readonly digest: Digest;
  /** The key's version when its contents were last found to match. */
  verifiedVersion: number | null;
}

type Reader = Pick<BulkClient, 'versionsOf' | 'readInShard' | 'clusterMs'>;

/**
 * An evenly spread sample of the keys that a copy has written, plus its large collections. Reading the sample back
 * shows whether the cluster has kept the keys with their contents.
 */
export class KeySample {
  private readonly written = new Map<string, Written>();
  /** The digest so far of each unfinished collection, keyed by the `key` array that its pieces share. */
  private readonly unfinished = new WeakMap<Uint8Array, Digest>();
  private stride = 1;
  private seen = 0;

  /** Call this before the keys are sent: until the write is acknowledged, their state is unknown. */
  forget(states: readonly KeyState[]): void {
    for (const state of states) this.written.delete(keyIdOf(state) ?? '');
  }

  /** Call this for each acknowledged write, in order. */
  add(state: KeyState): void {
    const id = keyIdOf(state);
    if (id === null) return;
    this.written.delete(id);
    const { key, value, piece, expiresAtMs } = state;
    if (value === null) return;
    const isLarge = piece !== undefined && !(piece.isFirst && piece.isLast);
    if (!isLarge && this.seen++ % this.stride !== 0) return;
    const digest = (piece?.isFirst === false && this.unfinished.get(key)) || new Digest();
    digest.add(state);
    if (piece?.isLast === false) return void this.unfinished.set(key, digest);
    this.written.set(id, {
      expiresAtMs: Math.min(expiresAtMs || Infinity, digest.fieldExpiryMs),
      digest,
      verifiedVersion: null,
    });
    if (this.written.size <= KEYS_MAX) return;
    this.stride *= 2;
    for (const [i, dropped] of [...this.written.keys()].entries())
      if (i % 2 === 1) this.written.delete(dropped);
  }

  /**
   * Writes can continue during the check. A key that passed an earlier check is read again only if its version has
   * changed, which keeps a promotion short.
   */
  async check(bulk: Reader): Promise<{ checked: number; lost: number }> {
    const sample = Array.from(this.written, ([id, entry]) => ({ id, entry, ...keyOfId(id) }));
    let lost = 0;
    for (const database of new Set(sample.map((each) => each.database))) {
      const some = sample.filter((each) => each.database === database);
      const versions = await bulk.versionsOf(
        database,
        some.map(({ key }) => key),
      );
      const unverified = some.filter(({ key, entry }) => versions.get(key) !== entry.verifiedVersion);
      const digests = new Map(unverified.map(({ key }) => [key, new Digest()]));
      // A key that changes too fast to be read keeps its empty digest.
      for await (const states of bulk.readInShard(database, [...digests.keys()], () => undefined))
        for (const state of states) digests.get(state.key)?.add(state);
      for (const { id, key, entry } of unverified) {
        if (this.written.get(id) !== entry) continue;
        if (entry.digest.matches(digests.get(key) as Digest))
          entry.verifiedVersion = versions.get(key) ?? null;
        else if (entry.expiresAtMs > bulk.clusterMs + EXPIRY_MARGIN_MS) lost++;
      }
    }
    return { checked: sample.length, lost };
  }
}

/**
 * A checksum of a key's contents. It doesn't depend on how a collection is divided into pieces, or on the order of its
 * elements unless it is a list, because both differ between the source and the cluster.
 */
class Digest {
  /** The earliest expiry of a hash's fields. */
  fieldExpiryMs = Infinity;
  private type: CollectionType | 'string' | null = null;
  private count = 0;
  private sum = 0;
  /** The hash of a stream's counters. A file may omit them, and the cluster then derives them from the entries. */
  private counters: number | null = null;

  add({ value, piece }: KeyState): void {
    if (value === null) return;
    const type = (this.type = piece === undefined ? 'string' : typeOfPiece(value));
    for (const element of type === 'string' ? [[value]] : elementsOfPiece(value)) {
      if (type === 'hash')
        this.fieldExpiryMs = Math.min(this.fieldExpiryMs, fieldExpiryOf(element) || Infinity);
      let hash = type === 'list' ? this.count : 0;
      for (const string of canonicalOf(type, element)) hash = mix(mix(hash) ^ hashBytes(string));
      if (type === 'stream' && wordOf(element[0]) === 'stream') this.counters = hash;
      else {
        this.count++;
        this.sum = (this.sum + hash) | 0;
      }
    }
  }

  matches(readBack: Digest): boolean {
    return (
      this.type === readBack.type &&
      this.count === readBack.count &&
      this.sum === readBack.sum &&
      (this.counters === null || this.counters === readBack.counters)
    );
  }
}

function mix(hash: number): number {
  const product = Math.imul(hash ^ (hash >>> 15), 0x9e3779b1);
  return product ^ (product >>> 13);
}

/** Where each kind of stream element has IDs and numbers (foundation/base/elements.ts). */
const NUMBER_POSITIONS = new Map([
  ['entry', [1]],
  ['stream', [1, 2, 3]],
  ['group', [2, 3]],
  ['consumer', [3]],
  ['pending', [3, 4, 5]],
  ['nacked', [2, 3, 4]],
  ['idmp-id', [3]],
  ['idmp', [1, 2, 3, 4]],
]);

/** A source may spell a number differently than the cluster does, such as `1.0` for a score or `5` for the ID `5-0`. */
export function canonicalOf(type: CollectionType | 'string', element: Element): Element {
  if (type === 'zset') return element.map((string, i) => (i === 1 ? printScore(parseScore(string)) : string));
  // Like a key's expiry, a field's isn't compared.
  if (type === 'hash') return element.slice(0, 2);
  if (type !== 'stream') return element;
  const kind = wordOf(element[0]);
  const positions = NUMBER_POSITIONS.get(kind);
  // The oldest RDB format has no time at which a consumer was last active.
  return (kind === 'consumer' ? element.slice(0, 4) : element).map((string, i) => {
    if (positions?.includes(i) !== true) return string;
    const [first = 0, second = 0] = wordOf(string).split('-').map(Number);
    // The cluster stores no counter or time above the largest safe integer.
    return encodeUtf8(`${Math.min(first, Number.MAX_SAFE_INTEGER)}-${second}`);
  });
}
