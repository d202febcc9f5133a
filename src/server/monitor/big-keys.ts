/**
 * Finds the largest values in the shards that this node leads, by scanning their tables in small steps. It scans only
 * on request, and then pauses for a time proportional to the number of keys. A request during the pause gets the keys
 * that the last scan found, with their current sizes.
 */
import {
  aheadOfWallMsOf,
  copyBytes,
  decodeLatin1,
  NO_WALL_OFFSET,
  expiryToWall,
  type GroupId,
  type MonoMs,
} from '../../foundation/base/index.js';
import type { ShardReplica } from '../../replication/shard-replica/index.js';
import type { Host } from '../../replication/host/index.js';
import { databaseOfCursor, KEY_BYTES_SHOWN_MAX } from '../../shard/kv/index.js';
import { Item, plainLengthOf, typeNameOf } from '../../shard/store/index.js';
import type { BigKey, Clock, Timers, TopKeysResponse } from '../../foundation/ports/index.js';

export const TOP_KEYS_MAX = 100;
/** A page has about 50 items, so a step takes about half a millisecond. */
const PAGES_PER_STEP = 100;
const STEP_EVERY_MS = 5;
/**
 * The pause after a scan, per key scanned. It limits scans to about one percent of a core, even under continuous
 * requests.
 */
const REST_MS_PER_KEY = 0.01;
/** After this time, a caller gets the partial result. */
const WAIT_MS_MAX = 1500;
const WAITING_MAX = 64;
/**
 * A finished scan counts as recent for this long. During that time, `searchedKeys` equals `totalKeys` in every result,
 * even if the next scan is only partly done.
 */
const RECENT_MS = 60_000;

export type BigKeysResult = Pick<TopKeysResponse, 'big' | 'searchedKeys' | 'totalKeys'>;

export interface BigKeysDeps {
  readonly host: Pick<Host, 'shards' | 'shard'>;
  readonly clock: Clock;
  readonly timers: Timers;
}

/** A big key as the scan found it. Unlike in the response, `key` isn't truncated. */
type Found = Omit<BigKey, 'keyBytes' | 'isHidden'>;

interface Search {
  /** The shards left to scan. The last one is being scanned now. */
  readonly shards: GroupId[];
  cursor: number;
  keys: number;
  /** Largest first. */
  readonly found: Found[];
}

export class BigKeys {
  private search: Search | null = null;
  private lastFound: readonly Found[] = [];
  private finishedAtMs: MonoMs = -Infinity;
  private pausedUntilMs: MonoMs = -Infinity;
  private readonly waiting: { readonly untilMs: MonoMs; readonly done: (result: BigKeysResult) => void }[] =
    [];
  private readonly item = new Item();

  constructor(private readonly deps: BigKeysDeps) {}

  find(done: (result: BigKeysResult) => void): void {
    const nowMs = this.deps.clock.monoMs();
    if (this.search !== null || nowMs < this.pausedUntilMs) {
      if (this.search === null || this.waiting.length === WAITING_MAX) done(this.result());
      else this.waiting.push({ untilMs: nowMs + WAIT_MS_MAX, done });
      return;
    }
    this.waiting.push({ untilMs: nowMs + WAIT_MS_MAX, done });
    this.search = { shards: this.led().map(({ group }) => group), cursor: 0, keys: 0, found: [] };
    this.step();
  }

  stop(): void {
    this.search = null;
  }

  private step(): void {
    const { search } = this;
    if (search === null) return;
    const { clock, timers } = this.deps;
    for (let pages = 0; pages < PAGES_PER_STEP && search.shards.length > 0; pages++) this.searchPage(search);
    const nowMs = clock.monoMs();
    if (search.shards.length > 0) timers.after(STEP_EVERY_MS, () => this.step());
    else {
      this.search = null;
      this.lastFound = search.found;
      this.finishedAtMs = nowMs;
      this.pausedUntilMs = nowMs + search.keys * REST_MS_PER_KEY;
    }
    const isDue = ({ untilMs }: { untilMs: MonoMs }): boolean => this.search === null || untilMs <= nowMs;
    for (const { done } of this.waiting.splice(0, this.waiting.filter(isDue).length)) done(this.result());
  }

  private searchPage(search: Search): void {
    const { item } = this;
    const { found, cursor } = search;
    const shard = search.shards.at(-1) as GroupId;
    const kv = this.deps.host.shard(shard)?.kv;
    const aheadOfWallMs = aheadOfWallMsOf(kv?.wallOffset ?? NO_WALL_OFFSET);
    const visit = (): void => {
      search.keys++;
      const valueBytes = plainLengthOf(item);
      if (valueBytes <= (found[TOP_KEYS_MAX - 1]?.valueBytes ?? 0)) return;
      const key = copyBytes(item.keyBytes, item.keyStart, item.keyEnd);
      const row = {
        key,
        database: databaseOfCursor(cursor),
        shard,
        type: typeNameOf(item.type),
        valueBytes,
        expiresMs: expiryToWall(item.expiryMs, aheadOfWallMs),
      };
      found.splice(found.findLastIndex((other) => other.valueBytes >= valueBytes) + 1, 0, row);
      found.length = Math.min(found.length, TOP_KEYS_MAX);
    };
    search.cursor = kv?.sweep(cursor, item, visit) ?? 0;
    if (search.cursor === 0) search.shards.pop();
  }

  private result(): BigKeysResult {
    const { host, clock } = this.deps;
    const big = new Map<string, BigKey>();
    for (const { key, database, shard, type, expiresMs } of [
      ...this.lastFound,
      ...(this.search?.found ?? []),
    ]) {
      const replica = host.shard(shard);
      if (replica?.serves !== true) continue;
      const valueBytes = replica.kv.plainLengthOf(database, key, 0, key.length);
      const shown = key.subarray(0, KEY_BYTES_SHOWN_MAX);
      const row = {
        key: shown,
        keyBytes: key.length,
        isHidden: false,
        database,
        shard,
        type,
        valueBytes,
        expiresMs,
      };
      if (valueBytes > 0) big.set(`${shard} ${database} ${key.length} ${decodeLatin1(shown)}`, row);
    }
    const totalKeys = this.led().reduce((sum, { kv }) => sum + kv.itemCount, 0);
    const isRecent = clock.monoMs() - this.finishedAtMs < RECENT_MS;
    const searchedKeys = this.search === null || isRecent ? totalKeys : Math.min(totalKeys, this.search.keys);
    return { big: [...big.values()], searchedKeys, totalKeys };
  }

  private led(): ShardReplica[] {
    return [...this.deps.host.shards()].filter((replica) => replica.serves);
  }
}
