/** Where a copy goes: sorts out what Quorate can't hold, writes the rest, and counts both. */
import { SLOT_COUNT, slotOfKey } from '../../../base/index.js';
import type { BulkClient, KeyState, RejectedKey } from '../../../client/index.js';
import type { SourceEntry, Tally } from './tally.js';

export const DATABASES = Array.from({ length: 16 }, (_, database) => database);
export const ALL_SLOTS: SlotRange = { firstSlot: 0, lastSlot: SLOT_COUNT - 1 };

/** Both are inclusive. */
export interface SlotRange {
  readonly firstSlot: number;
  readonly lastSlot: number;
}

export interface KeyPage {
  readonly database: number;
  readonly keys: readonly Uint8Array[];
}

/** The one database that is copied, and the one that gets its keys. */
export interface DatabaseChoice {
  readonly from: number;
  readonly to: number;
}

/** A cluster, or what stands for one in a dry run. */
export type KeyStore = Pick<BulkClient, 'shards' | 'keysOf' | 'write' | 'wallMs'>;

export interface TargetOptions {
  /** The token in the setting `readOnly`; 0: the cluster has other writers, whose keys must stay. */
  readonly writer: number;
  /** Null: all databases, each into that of its number. */
  readonly choice: DatabaseChoice | null;
  readonly isEmpty: boolean;
}

export class Target {
  /** It has no keys, and none were sent to it. */
  isEmpty: boolean;

  constructor(
    private readonly store: KeyStore,
    private readonly tally: Tally,
    private readonly options: TargetOptions,
  ) {
    this.isEmpty = options.isEmpty;
  }

  /** Whether all its keys are the source's, so that those which the source lacks are to be deleted. */
  get isExclusive(): boolean {
    return this.options.writer !== 0;
  }

  /** Whether the keys of this database of the source are wanted. */
  wants(database: number): boolean {
    return this.options.choice === null || this.options.choice.from === database;
  }

  /**
   * Writes the strings among the entries. With `deletes`, the keys of all others are deleted; else what the cluster has under
   * these keys stays.
   */
  async write(entries: readonly SourceEntry[], deletes: boolean): Promise<void> {
    const nowMs = this.store.wallMs;
    const states: KeyState[] = [];
    for (const entry of entries) {
      const state = this.stateOf(entry, nowMs);
      if (state === null) continue;
      if (
        state.value !== null ||
        deletes ||
        (entry.type === 'string' && this.isExclusive && !this.options.isEmpty)
      )
        states.push(state);
    }
    const rejected = await this.send(states);
    for (const { state, error } of rejected) this.tally.skip(state, error.message, true);
    // An older value of such a key must not look like the present one.
    if (deletes || this.isExclusive)
      await this.send(rejected.map(({ state }) => ({ ...state, value: null })));
  }

  /** Its keys in these slots, with the numbers that their databases have in the source. */
  async *keysIn({ firstSlot, lastSlot }: SlotRange): AsyncGenerator<KeyPage> {
    const { choice } = this.options;
    const isInside = (key: Uint8Array): boolean => firstSlot <= slotOfKey(key) && slotOfKey(key) <= lastSlot;
    for (const shard of this.store.shards) {
      if (shard.lastSlot < firstSlot || lastSlot < shard.firstSlot) continue;
      for (const database of choice === null ? DATABASES : [choice.to]) {
        for await (const keys of this.store.keysOf(shard, database))
          yield { database: choice?.from ?? database, keys: keys.filter(isInside) };
      }
    }
  }

  /** Deletes all keys of the databases that are copied to. */
  async clear(): Promise<void> {
    for await (const { database, keys } of this.keysIn(ALL_SLOTS))
      await this.write(
        keys.map((key) => ({ database, key, value: null, expiresAtMs: 0 })),
        true,
      );
  }

  /** Null: the key has no place in the cluster. */
  private stateOf(entry: SourceEntry, nowMs: number): KeyState | null {
    const { key, value, type, expiresAtMs } = entry;
    const database = this.options.choice?.to ?? entry.database;
    if (!this.wants(entry.database)) return null;
    const isExpired = expiresAtMs !== 0 && expiresAtMs <= nowMs;
    if (isExpired) this.tally.expired++;
    else if (value === null && type === 'string') this.tally.skip(entry, 'the value is too large', true);
    else if (value === null && type !== undefined) this.tally.skip(entry, `type ${type}`, false);
    else if (value !== null && database >= DATABASES.length)
      this.tally.skip(entry, `the database has a number above ${DATABASES.length - 1}`, true);
    return database < DATABASES.length
      ? { database, key, value: isExpired ? null : value, expiresAtMs }
      : null;
  }

  private async send(states: readonly KeyState[]): Promise<RejectedKey[]> {
    if (states.length === 0) return [];
    this.isEmpty = false;
    const rejected = await this.store.write(states, this.options.writer);
    const failed = new Set(rejected.map(({ state }) => state));
    for (const state of states) if (!failed.has(state)) this.tally.add(state);
    return rejected;
  }
}
