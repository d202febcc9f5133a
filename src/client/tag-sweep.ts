/**
 * Removes the protected markers that have no TTL and whose values are gone, which nothing else would ever remove
 * (docs/design/memory.md#markers-of-tags). Nodes run it. It isn't part of the SDK's public API.
 *
 * A round reads the tags of all values, and then takes each marker without a value one step further:
 *
 *   1. It flags a marker that has no TTL, by giving it one that never ends. The next writer removes the flag.
 *   2. It releases a marker that was flagged `FLAG_WAIT_MS` before the round began, by giving it a short TTL.
 *
 * A writer may read a marker just before step 1, and store its value afterward. The round of step 2 finds that value.
 * The round after it keeps a released marker that has a value after all, such as one that was being renamed.
 *
 * That last round protects the writers that don't know the flag: a Redis client that renames a value, and the SDK of 0.1.0
 * if its value has a TTL. Such a value is lost if it was written between the two steps, the search missed it, and the node
 * then fails or stops leading the marker's shard. The search counts as no use of a key, but reads each cold string from its
 * disk.
 */
import {
  ALL_SLOTS,
  concatBytes,
  EMPTY_BYTES,
  encodeUtf8,
  FLAG_TTL_MS,
  FLAG_WAIT_MS,
  isFlagTtl,
  isMarkerKey,
  markersOfValue,
  QuorateError,
  type MonoMs,
  type SlotRange,
} from '../foundation/base/index.js';
import { TagListing } from '../foundation/cache-codec/index.js';
import { ConnectedClient, type CacheClient } from './cache-client.js';
import type { Call, ReplyReader } from './calls/call.js';
import type { ClientDeps } from './client-deps.js';
import { hashOfKey } from './dispatch/key-index.js';
import { compareAndSetCall, persistCall, readBytes, readWithMetaCall, touchCall } from './keys/operations.js';
import { scanPages } from './keys/scan-pages.js';

/** A page takes a shard about a millisecond. */
const PAGE_KEYS = 2000;
/** The SDK uses only database 0, but a Redis client can move a value to another one and back. */
const DATABASES = Array.from({ length: 16 }, (_, database) => database);
/** The pause after a round, as a multiple of the time that its search took. It is shorter while markers are leaving. */
const REST_RATIO = 100;
const BUSY_REST_RATIO = 20;
const REST_MS_MIN = 60_000;
/** A released marker lasts for this many pauses and rounds, so that the next round ends before it does. */
const RELEASE_RESTS = 2.5;
/** A filter takes 4 MiB. With a million tags in use, it mistakes 3% of the others for them. */
const FILTER_BITS = 2 ** 25;

/** A set of markers that may also claim to have others. Which ones depends on the seed, so none is kept forever. */
class MarkerFilter {
  private readonly bits = new Uint8Array(FILTER_BITS / 8);
  private readonly seed: Uint8Array;

  constructor(seed: number) {
    this.seed = encodeUtf8(String(seed));
  }

  add(key: Uint8Array): void {
    const bit = this.bitOf(key);
    this.bits[bit >>> 3] = (this.bits[bit >>> 3] as number) | (1 << (bit & 7));
  }

  mayHave(key: Uint8Array): boolean {
    const bit = this.bitOf(key);
    return ((this.bits[bit >>> 3] as number) & (1 << (bit & 7))) !== 0;
  }

  private bitOf(key: Uint8Array): number {
    return hashOfKey(concatBytes([this.seed, key])) % FILTER_BITS;
  }
}

export class TagSweep {
  /** The markers that the last complete round, and any failed one since, has released. */
  private released: MarkerFilter | null = null;
  private lastRoundMs = 0;

  /**
   * Runs a round for the markers in these slots, and returns how long to pause. If it rejects, call it again after
   * `FLAG_WAIT_MS`. Rounds of several nodes may overlap.
   */
  async round(client: CacheClient, shards: readonly SlotRange[]): Promise<number> {
    const deps = ConnectedClient.depsOf(client);
    const { clock } = deps;
    const beganAt = clock.monoMs();
    const flagged = (): Pages => pagesOf(deps, shards, TagListing.flagged);
    const endless = (): Pages => pagesOf(deps, shards, TagListing.endless);
    const hasWork = this.released !== null || !(await isEmpty(endless())) || !(await isEmpty(flagged()));
    const used = hasWork ? await usedMarkers(deps, this.released) : null;
    const searchMs = Math.ceil(clock.monoMs() - beganAt);
    const restMs = Math.max(REST_MS_MIN, REST_RATIO * searchMs);
    if (used === null) return restMs;

    this.released = null;
    const busyRestMs = Math.max(FLAG_WAIT_MS, BUSY_REST_RATIO * searchMs);
    const ttl = Math.ceil(RELEASE_RESTS * (busyRestMs + this.lastRoundMs));
    let isBusy = false;
    for await (const page of flagged()) {
      await forEach(
        deps,
        page.filter((key) => used.mayHave(key)),
        persistCall,
      );
      const unused = page.filter((key) => !used.mayHave(key));
      const found = await forEach(deps, unused, (key) => readWithMetaCall(key, undefined, readBytes));
      const due = unused.flatMap((key, i) => {
        const marker = found[i];
        return marker && hasWaited(deps, marker.ttlMs ?? Infinity, beganAt) ? [{ key, ...marker }] : [];
      });
      for (const { key } of due) (this.released ??= new MarkerFilter(deps.entropy.u32())).add(key);
      const keys = due.map(({ key }) => key);
      await forEach(deps, keys, (key, i) => {
        const { version, value } = due[i] as (typeof due)[number];
        return compareAndSetCall(key, version, value, { ttl });
      });
      isBusy ||= due.length > 0;
    }
    for await (const page of endless()) {
      const unused = page.filter((key) => !used.mayHave(key));
      // A flag harms no marker, so it needs no comparison.
      await forEach(deps, unused, (key) => touchCall(key, FLAG_TTL_MS));
      isBusy ||= unused.length > 0;
    }
    this.lastRoundMs = clock.monoMs() - beganAt;
    return isBusy ? busyRestMs : restMs;
  }
}

/** Whether a marker that has just been read with this TTL was flagged long enough before the round began. */
function hasWaited({ clock }: ClientDeps, ttlMs: number, beganAt: MonoMs): boolean {
  return isFlagTtl(ttlMs) && clock.monoMs() - (FLAG_TTL_MS - ttlMs) + FLAG_WAIT_MS <= beganAt;
}

/** Returns the markers of all tags that any value has, and keeps those among them that were released. */
async function usedMarkers(deps: ClientDeps, released: MarkerFilter | null): Promise<MarkerFilter> {
  const { routes } = deps.dispatcher;
  const { placements } = routes;
  const used = new MarkerFilter(deps.entropy.u32());
  for (const database of DATABASES) {
    for await (const page of pagesOf(deps, [ALL_SLOTS], TagListing.used, database)) {
      const onDisk = database === 0 ? page.filter((key) => !isMarkerKey(key, 0, key.length)) : [];
      const read = await forEach(deps, onDisk, (key) =>
        Object.assign(readWithMetaCall(key, undefined, readMarkers), { envelopeOnly: true }),
      );
      const markers = [...page, ...read.flatMap((entry) => entry?.value ?? [])].filter((key) =>
        isMarkerKey(key, 0, key.length),
      );
      const rescued: Uint8Array[] = [];
      for (const key of markers) {
        if (released?.mayHave(key) === true && !used.mayHave(key)) rescued.push(key);
        used.add(key);
      }
      await forEach(deps, rescued, persistCall);
    }
  }
  if (routes.placements.digest !== placements.digest)
    throw new QuorateError('UNAVAILABLE', 'the key placements changed during the search');
  return used;
}

const readMarkers: ReplyReader<Uint8Array[]> = ({ bytes, valueStart, valueEnd }) =>
  markersOfValue(bytes, valueStart, valueEnd);

type Pages = AsyncGenerator<readonly Uint8Array[]>;

async function* pagesOf(
  deps: ClientDeps,
  shards: readonly SlotRange[],
  tagListing: TagListing,
  database = 0,
): Pages {
  const query = { name: 'scan', database, prefix: EMPTY_BYTES, count: PAGE_KEYS, pagesAtOnce: 1, tagListing };
  for (const slots of shards) yield* scanPages(deps, { ...query, slots }, {});
}

async function isEmpty(pages: Pages): Promise<boolean> {
  return (await pages.next()).done === true;
}

function forEach<T>(
  { runner }: ClientDeps,
  keys: readonly Uint8Array[],
  callOf: (key: Uint8Array, index: number) => Call<T>,
): Promise<T[]> {
  return runner.runMany('tag', {}, () => ({ keys, callOf: (i) => callOf(keys[i] as Uint8Array, i) }));
}
