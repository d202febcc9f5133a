/** The destination of a copy. Filters out keys that Quorate can't store, writes the rest, and counts both. */
import {
  ALL_SLOTS,
  equalBytes,
  FLAG_TTL_MS,
  isFlagTtl,
  isMarkerKey,
  markerKindOf,
  QuorateError,
  shiftPiece,
  slotOfKey,
  type SlotRange,
} from '../../foundation/base/index.js';
import type { BulkClient, ExclusiveMarkers, KeyState, RejectedKey } from '../../client/index.js';
import { DATABASE_COUNT, KEY_BYTES_MAX } from '../../shard/protocol/index.js';
import { EXPIRY_MS_MAX, SCRIPTS_DISABLED } from '../../shard/kv/index.js';
import { SDK_DATABASE } from '../copied-tags.js';
import { ALL_KEYS, type KeyPrefixes } from './key-prefixes.js';
import type { KeySample } from './key-sample.js';
import type { SourceEntry, CopyCounts } from './copy-counts.js';
import { areTooLarge, InvalidLibrary, skippedLibrariesText, type SourceLibraries } from './libraries.js';
import { FUNCTION_TABLE_BYTES_MAX } from '../../cluster/meta/index.js';

export const DATABASES = Array.from({ length: DATABASE_COUNT }, (_, database) => database);

/** A merged marker is flagged as of this much later, so that sweeps leave it alone until then. */
const SWEEP_DELAY_MS = 86_400_000;

export interface KeyPage {
  readonly database: number;
  readonly keys: readonly Uint8Array[];
}

/** The source database to copy, and the target database that receives its keys. */
export interface DatabaseChoice {
  readonly from: number;
  readonly to: number;
}

/** A cluster, or a stand-in for a dry run. */
export type KeyStore = Pick<
  BulkClient,
  'placements' | 'keysOf' | 'read' | 'expiriesOf' | 'write' | 'isStaging' | 'dropStaged' | 'clusterMs'
>;

export interface TargetOptions {
  /**
   * The token that lets this copy write while the cluster is read-only for everyone else (claim.ts). It must match the
   * token in the `readOnly` setting. 0 means that the cluster stays writable, so other clients' keys must be kept.
   */
  readonly writer: number;
  /** If null, every database is copied into the database with the same number. */
  readonly choice: DatabaseChoice | null;
  readonly prefixes?: KeyPrefixes;
  readonly isEmpty: boolean;
  /** Receives the keys that are written. */
  readonly sample: KeySample | null;
  /** Stores the source's function libraries. Absent in a dry run. */
  readonly loadLibraries?: (libraries: readonly Uint8Array[]) => Promise<void>;
}

export class Target {
  /** True if the target has no keys and none have been sent to it. */
  isEmpty: boolean;
  readonly wasEmpty: boolean;
  readonly prefixes: KeyPrefixes;

  /** The libraries that were last written or rejected. */
  private libraries: readonly Uint8Array[] | null = null;

  constructor(
    private readonly store: KeyStore,
    readonly counts: CopyCounts,
    private readonly options: TargetOptions,
  ) {
    this.isEmpty = this.wasEmpty = options.isEmpty;
    this.prefixes = options.prefixes ?? ALL_KEYS;
  }

  /** Whether all of the target's keys come from the source. If so, keys that the source doesn't have are deleted. */
  get isExclusive(): boolean {
    return this.options.writer !== 0;
  }

  /** The current time on the cluster's clock. All expiry times written here must use this clock. */
  get nowMs(): number {
    return this.store.clusterMs;
  }

  /** Null unless the target is exclusive. These writes ignore the prefixes, and aren't counted. */
  get markers(): ExclusiveMarkers | null {
    if (!this.isExclusive) return null;
    return {
      nowMs: this.nowMs,
      read: (keys) => this.store.read(SDK_DATABASE, keys),
      write: async (states) => {
        if (states.length > 0) this.isEmpty = false;
        const [rejected] = await this.store.write(
          states.map((state) => ({ ...state, expiresAtMs: Math.min(state.expiresAtMs, EXPIRY_MS_MAX) })),
          this.options.writer,
        );
        if (rejected !== undefined) throw rejected.error;
      },
    };
  }

  /** Whether this source database is being copied. */
  wants(database: number): boolean {
    return this.options.choice === null || this.options.choice.from === database;
  }

  /** Whether this source key is being copied. */
  wantsKey(database: number, key: Uint8Array): boolean {
    return this.wants(database) && this.prefixes.includes(key);
  }

  /** Returns what the target has for these source keys. */
  async read(database: number, keys: readonly Uint8Array[]): Promise<KeyState[]> {
    return this.store.read(...this.storable(database, keys));
  }

  /** Returns the expiries of those source keys that the target has. */
  expiriesOf(database: number, keys: readonly Uint8Array[]): Promise<Map<Uint8Array, number>> {
    return this.store.expiriesOf(...this.storable(database, keys));
  }

  /** Returns the target's database, and those of the source keys that it can have. */
  private storable(database: number, keys: readonly Uint8Array[]): [number, Uint8Array[]] {
    const own = this.options.choice?.to ?? database;
    return [own, own < DATABASES.length ? keys.filter(({ length }) => length <= KEY_BYTES_MAX) : []];
  }

  /**
   * Writes the entries that have a value. An entry without a value deletes its key if `deletes` is true. In an
   * exclusive target, a key that the cluster rejects is deleted regardless of `deletes`. So is a key whose entry has a
   * `problem`, unless the target started out empty.
   */
  async write(entries: readonly SourceEntry[], deletes: boolean): Promise<void> {
    const { nowMs } = this;
    const states: KeyState[] = [];
    const abandoned: KeyState[] = [];
    for (const entry of entries) {
      const state = this.stateOf(entry, nowMs);
      if (state === null) continue;
      if (state.value === null && entry.piece?.isFirst === false) abandoned.push(state);
      if (
        state.value !== null ||
        deletes ||
        (entry.problem !== undefined && this.isExclusive && !this.options.isEmpty)
      )
        states.push(state);
    }
    const rejected = await this.send(states);
    for (const state of abandoned) await this.store.dropStaged(state);
    for (const { state, error } of rejected)
      this.counts.skip(
        { ...state, database: this.options.choice?.from ?? state.database },
        error.message,
        true,
      );
    // Delete rejected keys, so that an older value isn't mistaken for the current one.
    if (deletes || this.isExclusive)
      await this.send(
        rejected.map(({ state: { database, key } }) => ({ database, key, value: null, expiresAtMs: 0 })),
      );
  }

  /**
   * Writes the libraries if they have changed. If they can't be read or stored, the copy gets a warning. If they come
   * from the file `fileName`, an invalid one rejects with `InvalidLibrary` instead.
   */
  async writeLibraries(source: SourceLibraries, fileName?: string): Promise<void> {
    const known = this.libraries;
    const isRead = typeof source !== 'string';
    if (
      isRead &&
      source.length === known?.length &&
      source.every((code, i) => equalBytes(code, known[i] as Uint8Array))
    )
      return;
    const problem = isRead ? await this.sendLibraries(source, fileName) : source;
    this.libraries = isRead ? source : null;
    this.counts.setWarning('libraries', problem === null ? null : skippedLibrariesText(problem));
  }

  /** Returns why the cluster rejects the libraries, or null. */
  private async sendLibraries(libraries: readonly Uint8Array[], fileName?: string): Promise<string | null> {
    if (areTooLarge(libraries)) return `they are larger than ${FUNCTION_TABLE_BYTES_MAX} bytes`;
    try {
      await this.options.loadLibraries?.(libraries);
      return null;
    } catch (error) {
      if (!QuorateError.is(error) || !['INVALID_ARGUMENT', 'PERMISSION_DENIED'].includes(error.code))
        throw error;
      const isForbidden = error.code === 'PERMISSION_DENIED' || SCRIPTS_DISABLED.endsWith(error.message);
      if (isForbidden || fileName === undefined) return error.message;
      throw new InvalidLibrary(fileName, error.message);
    }
  }

  /** The target's keys in these hash slots, with their database numbers as in the source. */
  async *keysIn({ firstSlot, lastSlot }: SlotRange): AsyncGenerator<KeyPage> {
    const { choice, writer } = this.options;
    const isInside = (key: Uint8Array): boolean =>
      firstSlot <= slotOfKey(key) &&
      slotOfKey(key) <= lastSlot &&
      this.prefixes.includes(key) &&
      !this.store.isStaging(key, writer);
    for (const database of choice === null ? DATABASES : [choice.to]) {
      // A placement rule can put a key in a different shard than its hash slot suggests. If any exist, scan all slots.
      const slots = this.store.placements.isEmpty ? { firstSlot, lastSlot } : ALL_SLOTS;
      for await (const keys of this.store.keysOf(slots, database))
        yield { database: choice?.from ?? database, keys: keys.filter(isInside) };
    }
  }

  /** Deletes all keys in the target's databases that have one of its prefixes, except those that `keeps` selects. */
  async clear(keeps: (database: number, key: Uint8Array) => boolean = () => false): Promise<void> {
    for await (const { database, keys } of this.keysIn(ALL_SLOTS))
      await this.write(
        keys
          .filter((key) => !keeps(database, key))
          .map((key) => ({ database, key, value: null, expiresAtMs: 0 })),
        true,
      );
  }

  /** Returns null if the key can't be stored in the cluster. */
  private stateOf(entry: SourceEntry, nowMs: number): KeyState | null {
    const { key, value, type, piece, problem } = entry;
    // Redis accepts later expiry times than a cluster does.
    const expiresAtMs = Math.min(this.expiryOf(entry, nowMs), EXPIRY_MS_MAX);
    const database = this.options.choice?.to ?? entry.database;
    if (!this.wantsKey(entry.database, key)) return null;
    const isExpired = expiresAtMs !== 0 && expiresAtMs <= nowMs;
    const mismatch = mismatchOf(database, key);
    const state = { database, key, value, expiresAtMs, ...(piece && { piece }) };
    // A large collection arrives in pieces. Update the counts only when the last piece arrives.
    if (piece?.isLast === false) return mismatch === null ? state : null;
    if (isExpired) this.counts.expired++;
    if (isExpired || (value === null ? type === undefined : mismatch === null)) this.counts.unskip(entry);
    else if (value !== null) this.counts.skip(entry, mismatch ?? '', true);
    else this.counts.skip(entry, problem ?? `type ${type}`, problem !== undefined);
    if (mismatch !== null) return null;
    return isExpired || value === null ? { database, key, value: null, expiresAtMs } : state;
  }

  /** A writable cluster sweeps its tags, and must not remove one whose values have yet to arrive. */
  private expiryOf({ key, value, expiresAtMs }: SourceEntry, nowMs: number): number {
    if (this.isExclusive || value === null || !isMarkerKey(key, 0, key.length)) return expiresAtMs;
    const isEndless = expiresAtMs === 0 || isFlagTtl(expiresAtMs - nowMs);
    const isSwept = isEndless && markerKindOf(value, 0, value.length) === 'protectedTag';
    return isSwept ? Math.ceil(nowMs) + SWEEP_DELAY_MS + FLAG_TTL_MS : expiresAtMs;
  }

  private async send(states: readonly KeyState[]): Promise<RejectedKey[]> {
    if (states.length === 0) return [];
    this.isEmpty = false;
    this.options.sample?.forget(states);
    const rejected = await this.store.write(states, this.options.writer);
    const failed = new Set(rejected.map(({ state }) => state));
    for (const state of states) {
      if (failed.has(state)) continue;
      this.counts.add(state);
      this.options.sample?.add(state);
    }
    return rejected;
  }
}

/** Why no cluster can have this key, or null. */
export function mismatchOf(database: number, key: Uint8Array): string | null {
  if (database >= DATABASES.length) return `the database number is above ${DATABASES.length - 1}`;
  return key.length > KEY_BYTES_MAX ? `the key is longer than ${KEY_BYTES_MAX} bytes` : null;
}

/** Converts expiry times from a source's clock, which is `aheadMs` ahead of the target's. */
export function onTargetClock<T extends KeyState>(entries: T[], aheadMs: number): T[] {
  if (aheadMs === 0) return entries;
  return entries.map((entry) => ({
    ...entry,
    value: entry.piece && entry.value ? shiftPiece(entry.value, -aheadMs) : entry.value,
    expiresAtMs: entry.expiresAtMs && Math.max(1, entry.expiresAtMs - aheadMs),
  }));
}
