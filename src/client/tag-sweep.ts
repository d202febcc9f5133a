/**
 * Removes the protected markers that have no TTL and whose values are gone, which nothing else would ever remove
 * (docs/decisions/0183-what-is-evictable.md#sweeping-markers). Nodes run it. It isn't part of the SDK's public API.
 *
 * A round reads the tags of all values, and then takes each marker without a value one step further:
 *
 *   1. It flags a marker that has no TTL, by giving it one that never ends. The next writer removes the flag.
 *   2. It releases a marker that was flagged `FLAG_WAIT_MS` before the round began, by giving it a short TTL.
 *
 * A writer may read a marker just before step 1, and store its value afterward. The round of step 2 finds that value.
 * The round after it keeps a released marker that has a value after all, such as one that was being renamed.
 */
import {
  ALL_SLOTS,
  concatBytes,
  copyBytes,
  EMPTY_BYTES,
  encodeUtf8,
  FLAG_TTL_MS,
  FLAG_WAIT_MS,
  isFlagTtl,
  isMarkerKey,
  MARKER_PREFIX,
  markerKindOf,
  type MonoMs,
  type SlotRange,
} from '../foundation/base/index.js';
import { decodeEntry, hasEnvelope, type StoredTag } from '../foundation/cache-codec/index.js';
import { ConnectedClient, type CacheClient } from './cache-client.js';
import { BatchError } from './calls/batch-call.js';
import type { Call, ReplyReader } from './calls/call.js';
import type { ClientDeps } from './client-deps.js';
import { hashOfKey } from './dispatch/key-index.js';
import { persistCall, readWithMetaCall, touchCall, transactionCall } from './keys/operations.js';
import { scanPages } from './keys/scan-pages.js';
import { markerKey } from './keys/tags.js';

/** Keeps each step short, and the envelopes in flight at a few megabytes. */
const PAGE_KEYS = 250;
/** The pause after a round, as a multiple of its duration. It is shorter while markers are on their way out. */
const REST_RATIO = 100;
const BUSY_REST_RATIO = 20;
const REST_MS_MIN = 60_000;
/** A released marker lasts for this many pauses, so that the next round ends before it does. */
const RELEASE_RESTS = 3;
/** A filter takes 4 MiB. With a million tags in use, it mistakes 3% of the others for them. */
const FILTER_BITS = 2 ** 25;

interface FoundMarker {
  readonly key: Uint8Array;
  readonly version: number;
  readonly ttlMs: number;
}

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

const readIsProtected: ReplyReader<boolean> = ({ bytes, valueStart, valueEnd }) =>
  markerKindOf(bytes, valueStart, valueEnd) === 'protectedTag';

const readTags: ReplyReader<readonly StoredTag[]> = ({ bytes, valueStart, valueEnd }) => {
  if (!hasEnvelope(bytes.subarray(valueStart, valueEnd))) return [];
  try {
    return decodeEntry(copyBytes(bytes, valueStart, valueEnd)).tags;
  } catch {
    return []; // No reader can use a damaged value.
  }
};

export class TagSweep {
  /** The markers that the last complete round, and any failed one since, has released. */
  private released: MarkerFilter | null = null;

  /**
   * Runs a round for the markers in these slots, and returns how long to pause. If it rejects, call it again after
   * `FLAG_WAIT_MS`. Rounds of several nodes may overlap.
   */
  async round(client: CacheClient, shards: readonly SlotRange[]): Promise<number> {
    const deps = ConnectedClient.depsOf(client);
    const beganAt = deps.clock.monoMs();
    const restMs = (minMs: number, ratio: number): number =>
      Math.max(minMs, Math.ceil(ratio * (deps.clock.monoMs() - beganAt)));
    const earlier = this.released;
    const isCandidate = ({ key, ttlMs }: FoundMarker): boolean =>
      ttlMs === Infinity || isFlagTtl(ttlMs) || earlier?.mayHave(key) === true;
    let used: MarkerFilter | null = null;
    let released: MarkerFilter | null = null;
    let isBusy = false;
    for await (const page of markersIn(deps, shards)) {
      const markers = page.filter(isCandidate);
      if (markers.length === 0) continue;
      used ??= await usedMarkers(deps);
      const steps: Promise<unknown>[] = [];
      for (const { key, version, ttlMs } of markers) {
        const change = (step: Call<boolean>): void => {
          steps.push(deps.runner.run('tag', {}, () => transactionCall([{ key, version }], [step])));
        };
        if (used.mayHave(key)) {
          if (ttlMs !== Infinity) change(persistCall(key));
        } else if (ttlMs === Infinity) {
          change(touchCall(key, FLAG_TTL_MS));
          isBusy = true;
        } else if (isFlagTtl(ttlMs) && hasWaited(deps, ttlMs, beganAt)) {
          (released ??= new MarkerFilter(deps.entropy.u32())).add(key);
          (this.released ??= released).add(key);
          change(touchCall(key, RELEASE_RESTS * restMs(FLAG_WAIT_MS, BUSY_REST_RATIO)));
          isBusy = true;
        }
      }
      await Promise.all(steps);
    }
    this.released = released;
    return isBusy ? restMs(FLAG_WAIT_MS, BUSY_REST_RATIO) : restMs(REST_MS_MIN, REST_RATIO);
  }
}

/** Whether a marker that has just been read with this TTL was flagged long enough before the round began. */
function hasWaited({ clock }: ClientDeps, ttlMs: number, beganAt: MonoMs): boolean {
  return clock.monoMs() - (FLAG_TTL_MS - ttlMs) + FLAG_WAIT_MS <= beganAt;
}

async function* markersIn(deps: ClientDeps, shards: readonly SlotRange[]): AsyncGenerator<FoundMarker[]> {
  for (const slots of shards) {
    for await (const keys of keysIn(deps, slots, encodeUtf8(MARKER_PREFIX))) {
      const found = await readEach(deps, keys, (key) => readWithMetaCall(key, undefined, readIsProtected));
      yield keys.flatMap((key, i) => {
        const marker = found[i];
        return marker?.value === true
          ? [{ key, version: marker.version, ttlMs: marker.ttlMs ?? Infinity }]
          : [];
      });
    }
  }
}

/** Returns the markers of all tags that any value has. */
async function usedMarkers(deps: ClientDeps): Promise<MarkerFilter> {
  const used = new MarkerFilter(deps.entropy.u32());
  for await (const page of keysIn(deps, ALL_SLOTS, EMPTY_BYTES)) {
    const keys = page.filter((key) => !isMarkerKey(key, 0, key.length));
    const entries = await readEach(deps, keys, (key) =>
      Object.assign(readWithMetaCall(key, undefined, readTags), { envelopeOnly: true }),
    );
    for (const entry of entries)
      for (const { name } of entry?.value ?? []) used.add(encodeUtf8(markerKey(name)));
  }
  return used;
}

function keysIn(
  deps: ClientDeps,
  slots: SlotRange,
  prefix: Uint8Array,
): AsyncIterable<readonly Uint8Array[]> {
  return scanPages(deps, { name: 'scan', slots, database: 0, prefix, count: PAGE_KEYS, pagesAtOnce: 1 }, {});
}

/** A collection reads as null. Any other failure ends the round, because the key may have tags. */
function readEach<T>(
  { runner }: ClientDeps,
  keys: readonly Uint8Array[],
  callOf: (key: Uint8Array) => Call<T | null>,
): Promise<(T | null)[]> {
  return runner
    .runMany('tag', {}, () => ({ keys, callOf: (index) => callOf(keys[index] as Uint8Array) }))
    .catch((error: unknown) => {
      if (!(error instanceof BatchError)) throw error;
      return error.results.map((result) => {
        if (!result.ok && result.error.code !== 'WRONG_TYPE') throw result.error;
        return result.ok ? (result.value as T | null) : null;
      });
    });
}
