/**
 * Reads the keys in a slot range page by page. Each key is returned once, even while keys move between shards
 * (docs/design/clients.md#order-and-retries).
 *
 * All shards order keys by the same hash, so the scan can track its progress without referring to shards. It keeps a
 * list of unfinished slot ranges, each with the hash at which to continue. If the shard that returns a page owns only
 * part of the requested range, the rest becomes a separate range in the list.
 *
 * A placement keeps all keys of a prefix or database in one shard, so a new placement changes the slots of some keys.
 * The scan then starts a new pass over all slots, and skips the keys that earlier passes have covered.
 */
import {
  ALL_SLOTS,
  SLOT_COUNT,
  type KeyPlacements,
  type ScanRange,
  type SlotRange,
} from '../../foundation/base/index.js';
import type { TagListing } from '../../foundation/cache-codec/index.js';
import { Polling } from '../calls/multi-step.js';
import { readSignal } from '../client-options.js';
import type { ClientDeps } from '../client-deps.js';
import type { CallOptions } from '../client-options.js';
import { clusterWasReplaced, deadlinePassed } from '../connections/operation.js';
import { scanCall } from './operations.js';

export interface PageQuery {
  /** The call's name, for traces and listeners. */
  readonly name: string;
  /** The slots to scan, according to the placements that the client has when the scan starts. */
  readonly slots: SlotRange;
  readonly database: number;
  readonly prefix: Uint8Array;
  /** The number of keys that one page examines. */
  readonly count: number;
  readonly pagesAtOnce: number;
  /** With this, the result is whole only if the placements don't change. */
  readonly tagListing?: TagListing;
}

/** A pass that was interrupted by a change of placements. */
interface Pass {
  readonly placements: KeyPlacements;
  /** For each slot, how far the pass got. It covered the slot's keys whose hash is below this value. */
  readonly coveredBelow: Float64Array;
}

/** Yields non-empty lists of keys. The client must already have the shard map. */
export async function* scanPages(
  deps: ClientDeps,
  { name, slots, pagesAtOnce, ...fields }: PageQuery,
  options: CallOptions | undefined,
): AsyncGenerator<readonly Uint8Array[]> {
  const { runner } = deps;
  const { routes } = deps.dispatcher;
  const { clusterId } = routes;
  let { placements } = routes;
  let open = dividedByShards(slots, routes.shards);
  const earlier: Pass[] = [];
  /**
   * The hashes at which earlier passes stopped. Whether an earlier pass has covered a key depends on the key's hash,
   * which the client can't compute. So no page may cross one of these hashes. The page's starting hash can then stand
   * in for the hash of each of its keys.
   */
  const stops: number[] = [];
  let waitForMap: Polling | null = null;

  /** Reads one page. Returns null if the shard uses different placements than the current pass. */
  const read = async (range: ScanRange): Promise<readonly Uint8Array[] | null> => {
    const endHash = stops.find((stop) => stop > range.hash) ?? 0;
    const page = await runner.run(name, options, () => scanCall(range, { ...fields, endHash }));
    if (page.placementsDigest !== placements.digest) {
      open.unshift(range);
      return null;
    }
    if (page.endSlot <= range.lastSlot) open.unshift({ ...range, firstSlot: page.endSlot });
    if (!page.isLast) open.unshift({ ...range, lastSlot: page.endSlot - 1, hash: page.cursor });
    const isNew = (key: Uint8Array): boolean =>
      earlier.every(
        (pass) => range.hash >= (pass.coveredBelow[pass.placements.slotOf(fields.database, key)] as number),
      );
    return earlier.length === 0 ? page.keys : page.keys.filter(isNew);
  };

  while (open.length > 0) {
    const pages = await Promise.all(open.splice(0, pagesAtOnce).map(read));
    const keys = pages.flatMap((page) => page ?? []);
    if (keys.length > 0) yield keys;
    if (routes.clusterId !== clusterId) throw clusterWasReplaced();
    if (!pages.includes(null)) waitForMap = null;
    else if (routes.placements.digest === placements.digest) {
      waitForMap ??= new Polling(deps, runner.timeoutOf(options), readSignal(options?.signal));
      if (!(await waitForMap.next())) throw deadlinePassed('while the key placements were changing', '');
    } else {
      const coveredBelow = new Float64Array(SLOT_COUNT).fill(Infinity);
      for (const { firstSlot, lastSlot, hash } of open) coveredBelow.fill(hash, firstSlot, lastSlot + 1);
      earlier.push({ placements, coveredBelow });
      stops.push(...open.map(({ hash }) => hash).filter((hash) => hash > 0));
      stops.sort((a, b) => a - b);
      ({ placements } = routes);
      open = dividedByShards(ALL_SLOTS, routes.shards);
    }
  }
}

function dividedByShards(slots: SlotRange, shards: readonly SlotRange[]): ScanRange[] {
  return shards
    .map(({ firstSlot, lastSlot }) => ({
      firstSlot: Math.max(firstSlot, slots.firstSlot),
      lastSlot: Math.min(lastSlot, slots.lastSlot),
      hash: 0,
    }))
    .filter(({ firstSlot, lastSlot }) => firstSlot <= lastSlot);
}
