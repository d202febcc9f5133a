/**
 * What a shard keeps so that EXEC can tell whether a watched key has changed (docs/design/transactions.md#watch): markers for
 * the keys whose version doesn't show it, and counts of the events that change keys without giving them new versions.
 *
 *   marker:  u8 database | key | u64 id | u32 owner | u8 isSet | u64 expiresMs
 *
 * A stream needs a marker because a change of its consumer groups gives it a new version, but doesn't abort a WATCH
 * in Redis.
 *
 * Invariants: a marker's flag is set from the first change of its key on. `markers` is ordered by expiry.
 */
import { ByteWriter, copyBytes, equalBytes, type ByteReader } from '../../../foundation/base/index.js';
import {
  DATABASE_COUNT,
  malformed,
  putKey,
  putWatchEpochs,
  readFlag,
  readKey,
  readWatchEpochs,
  type MarkerName,
  type WatchEpochs,
} from '../../protocol/index.js';
import { Digest, type KeyHasher, type StoredItem } from '../../store/index.js';
import { lockOf } from '../lock-table.js';

// These limits affect command results, so changing them requires a new cluster version.
export const MARKER_LEASE_MS = 5 * 60_000;
/**
 * The time between two entries uses up at most this much of a lease. A longer gap may be a step of the clocks, after which
 * a marker's node needs time for its next renewal.
 */
export const MARKER_GAP_MS_MAX = 210_000;
export const MARKER_BYTES_MAX = 32 * 1024 * 1024;
/** Once half of the memory is in use, a user may have only this much. */
const USER_SHARE_BYTES = 1024 * 1024;
/** The approximate memory of a marker without its key. */
const MARKER_CHARGE_BYTES = 384;
/** Looking at a marker and changing its flag takes about one step for this many of its bytes. */
const BYTES_PER_STEP = 4;
const EXPIRED_PER_ENTRY_MAX = 1024;
const CHUNK_BYTES = 256 * 1024;

export interface Marker extends MarkerName {
  readonly owner: number;
  /** The marker's place in `clear`. */
  readonly bucket: number;
  expiresMs: number;
  /** Whether the key has changed. */
  isSet: boolean;
}

const digest = new Digest();

export class KeyWatches implements WatchEpochs {
  rewoundMs = 0;
  swapCounts: readonly number[] = new Array<number>(DATABASE_COUNT).fill(0);
  /** Whether either of the above has ever changed. */
  hasEpochs = false;
  bytes = 0;
  /** The sums of the markers' digests. */
  sumA = 0;
  sumB = 0;
  private readonly markers = new Map<number, Marker>();
  /** The markers whose flags are clear, by the hash and database of their keys. */
  readonly clear = new Map<number, Set<Marker>>();
  private readonly bytesByOwner = new Map<number, number>();
  /** No marker expires earlier. */
  private nextExpiryMs = Infinity;
  /** The flags that the running request has set and may roll back, with the versions of those changes. */
  private readonly undoable: { readonly marker: Marker; readonly version: number }[] = [];

  constructor(private readonly hasher: KeyHasher) {}

  all(): Iterable<Marker> {
    return this.markers.values();
  }

  withId(id: number): Marker | undefined {
    return this.markers.get(id);
  }

  /** Returns the marker with this ID, unless it belongs to another key. */
  find(id: number, database: number, bytes: Uint8Array, start: number, end: number): Marker | undefined {
    const marker = this.markers.get(id);
    return marker !== undefined && isOfKey(marker, database, bytes, start, end) ? marker : undefined;
  }

  /** `roomBytes` is what the shard's budget leaves. Beyond its share, a user must hold less than that. */
  hasRoom(owner: number, keyBytes: number, roomBytes: number): boolean {
    const bytes = MARKER_CHARGE_BYTES + keyBytes;
    const heldBytes = (this.bytesByOwner.get(owner) ?? 0) + bytes;
    if (heldBytes <= USER_SHARE_BYTES) return this.bytes + bytes <= MARKER_BYTES_MAX;
    return heldBytes <= roomBytes && this.bytes + bytes <= MARKER_BYTES_MAX / 2;
  }

  /** Copies the key. A marker with the same ID is replaced. */
  add({ id, database, key }: MarkerName, owner: number, isSet: boolean, expiresMs: number): void {
    const former = this.markers.get(id);
    if (former !== undefined) this.remove(former);
    const bucket = bucketOf(database, this.hasher.hash(key, 0, key.length));
    const marker = { id, database, key: copyBytes(key), owner, bucket, expiresMs, isSet };
    this.markers.set(id, marker);
    this.nextExpiryMs = Math.min(this.nextExpiryMs, expiresMs);
    this.charge(marker, 1);
    this.count(marker, 1);
  }

  renew(marker: Marker, nowMs: number): void {
    this.markers.delete(marker.id);
    this.markers.set(marker.id, marker);
    this.setExpiry(marker, nowMs + MARKER_LEASE_MS);
  }

  remove(marker: Marker): void {
    this.markers.delete(marker.id);
    this.charge(marker, -1);
    this.count(marker, -1);
  }

  /** Call this when the shard's time advances. A marker keeps working until it is removed. */
  onTime(beforeMs: number, nowMs: number): void {
    if (this.bytes === 0) return;
    const uncountedMs = nowMs - beforeMs - MARKER_GAP_MS_MAX;
    if (uncountedMs > 0)
      for (const marker of this.markers.values()) this.setExpiry(marker, marker.expiresMs + uncountedMs);
    if (nowMs < this.nextExpiryMs) return;
    let left = EXPIRED_PER_ENTRY_MAX;
    for (const marker of this.markers.values()) {
      this.nextExpiryMs = marker.expiresMs;
      if (marker.expiresMs > nowMs || left-- === 0) return;
      this.remove(marker);
    }
  }

  // Changes of keys. `undoableVersion` is the version of the change, or 0 if it can't be rolled back.

  onWrite(database: number, { hash, keyBytes, keyStart, keyEnd }: StoredItem, undoableVersion: number): void {
    const markers = this.clear.get(bucketOf(database, hash));
    if (markers === undefined) return;
    for (const marker of markers)
      if (isOfKey(marker, database, keyBytes, keyStart, keyEnd)) this.set(marker, undoableVersion);
  }

  /** The cost of `onSwap`. */
  get swapSteps(): number {
    return Math.ceil(this.bytes / BYTES_PER_STEP);
  }

  /** `exists` tells whether either database has the key. */
  onSwap(a: number, b: number, exists: (key: Uint8Array) => boolean, undoableVersion: number): void {
    for (const marker of this.markers.values()) {
      const { database, isSet, key } = marker;
      if (!isSet && (database === a || database === b) && exists(key)) this.set(marker, undoableVersion);
    }
  }

  /** `change` is -1 if a swap is rolled back. */
  countSwap(a: number, b: number, change: 1 | -1): void {
    const swapCounts = this.swapCounts.map(
      (count, at) => (at === a || at === b ? count + change : count) >>> 0,
    );
    this.setEpochs({ rewoundMs: this.rewoundMs, swapCounts });
  }

  onRewind(nowMs: number): void {
    this.setEpochs({ rewoundMs: nowMs, swapCounts: this.swapCounts });
  }

  setEpochs({ rewoundMs, swapCounts }: WatchEpochs): void {
    this.rewoundMs = rewoundMs;
    this.swapCounts = swapCounts;
    this.hasEpochs = rewoundMs !== 0 || swapCounts.some((count) => count !== 0);
  }

  /**
   * Called when the changes after this version are undone. Returns the steps for setting and clearing the flags. A write
   * doesn't pay for them, because only a rollback lets a flag be set twice.
   */
  onRollBack(lastVersion: number): number {
    const { undoable } = this;
    let bytes = 0;
    for (
      let last = undoable.at(-1);
      last !== undefined && last.version > lastVersion;
      last = undoable.at(-1)
    ) {
      undoable.pop();
      if (this.markers.get(last.marker.id) === last.marker) this.setFlag(last.marker, false);
      bytes += MARKER_CHARGE_BYTES + last.marker.key.length;
    }
    return Math.ceil(bytes / BYTES_PER_STEP);
  }

  onCommit(): void {
    if (this.undoable.length > 0) this.undoable.length = 0;
  }

  private set(marker: Marker, undoableVersion: number): void {
    this.setFlag(marker, true);
    if (undoableVersion !== 0) this.undoable.push({ marker, version: undoableVersion });
  }

  private setFlag(marker: Marker, isSet: boolean): void {
    this.count(marker, -1);
    marker.isSet = isSet;
    this.count(marker, 1);
  }

  private setExpiry(marker: Marker, expiresMs: number): void {
    this.count(marker, -1);
    marker.expiresMs = expiresMs;
    this.count(marker, 1);
  }

  private charge({ owner, key }: Marker, sign: 1 | -1): void {
    const bytes = sign * (MARKER_CHARGE_BYTES + key.length);
    const ownerBytes = (this.bytesByOwner.get(owner) ?? 0) + bytes;
    this.bytes += bytes;
    if (ownerBytes === 0) this.bytesByOwner.delete(owner);
    else this.bytesByOwner.set(owner, ownerBytes);
  }

  /** Adds the marker to the sums and to `clear`, or takes it out. */
  private count(marker: Marker, sign: 1 | -1): void {
    const { id, bucket, owner, expiresMs, isSet } = marker;
    digest.begin();
    digest.integer(id);
    digest.integer(expiresMs);
    digest.word(bucket);
    digest.word(owner | 0);
    digest.word(Number(isSet));
    digest.end();
    this.sumA = (this.sumA + sign * digest.a) | 0;
    this.sumB = (this.sumB + sign * digest.b) | 0;
    if (isSet) return;
    const markers = this.clear.get(bucket) ?? new Set();
    if (sign > 0) this.clear.set(bucket, markers.add(marker));
    else if (markers.delete(marker) && markers.size === 0) this.clear.delete(bucket);
  }

  // Checkpoints.

  /** Each chunk is `kind`, the epochs, and some markers. */
  encode(kind: number): Uint8Array[] {
    const chunks: ByteWriter[] = [];
    const begin = (): ByteWriter => {
      const w = new ByteWriter(256);
      w.u8(kind);
      putWatchEpochs(w, this);
      chunks.push(w);
      return w;
    };
    let w = this.hasEpochs ? begin() : null;
    for (const marker of this.markers.values()) {
      if (w === null || w.length >= CHUNK_BYTES) w = begin();
      w.u8(marker.database);
      putKey(w, marker.key);
      putMarkerFields(w, marker);
      w.u64(marker.expiresMs);
    }
    return chunks.map((chunk) => chunk.view());
  }

  /** @throws ShortBytesError */
  load(r: ByteReader): void {
    this.setEpochs(readWatchEpochs(r));
    while (r.remaining > 0) {
      const database = r.u8();
      if (database >= DATABASE_COUNT) throw malformed('database of a marker');
      const key = r.buffer.subarray(readKey(r), r.position);
      const { id, owner, isSet } = readMarkerFields(r);
      this.add({ id, database, key }, owner, isSet, r.u64());
    }
  }
}

/** Appends the fields that follow the key, in a checkpoint and in a slot migration's record. */
export function putMarkerFields(w: ByteWriter, { id, owner, isSet }: Marker): void {
  w.u64(id);
  w.u32(owner);
  w.u8(Number(isSet));
}

/** @throws ShortBytesError */
export function readMarkerFields(r: ByteReader): Pick<Marker, 'id' | 'owner' | 'isSet'> {
  return { id: r.u64(), owner: r.u32(), isSet: readFlag(r) };
}

function bucketOf(database: number, hash: number): number {
  return lockOf(hash) ^ database;
}

function isOfKey(marker: Marker, database: number, bytes: Uint8Array, start: number, end: number): boolean {
  return marker.database === database && equalBytes(marker.key, bytes, 0, marker.key.length, start, end);
}
