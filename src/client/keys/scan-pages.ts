/**
 * Reads the keys of some slots page by page, each key once, while shards split, merge and get placements
 * (docs/decisions/0112-clients-and-hand-overs.md).
 *
 * All shards order keys by the same hash. So what is left to do is a list of slot ranges, each with a hash, and doesn't depend on
 * shards. A page says how much of its range the shard has; the other slots become a range of their own.
 *
 * A placement changes the slots of keys. The scan then makes a new pass over all slots, and leaves out what an earlier pass has covered.
 */
import {
  ALL_SLOTS,
  SLOT_COUNT,
  type KeyPlacements,
  type ScanRange,
  type SlotRange,
} from '../../base/index.js';
import { Polling } from '../calls/multi-step.js';
import { readSignal } from '../client-options.js';
import type { ClientDeps } from '../client-deps.js';
import type { CallOptions } from '../client-options.js';
import { clusterWasReplaced, deadlinePassed } from '../connections/operation.js';
import { scanCall } from './operations.js';

export interface PageQuery {
  /** The name of the call, for traces and listeners. */
  readonly name: string;
  /** By the placements that the client knows when the scan begins. */
  readonly slots: SlotRange;
  readonly database: number;
  readonly prefix: Uint8Array;
  /** Keys that one page looks at. */
  readonly count: number;
  readonly pagesAtOnce: number;
}

/** A pass that was ended by a change of placements. */
interface Pass {
  readonly placements: KeyPlacements;
  /** For each slot, the hash below which the pass has covered its keys. */
  readonly coveredBelow: Float64Array;
}

/** Lists of keys that are not empty. The shard map must be known. */
export async function* scanPages(
  deps: ClientDeps,
  { name, slots, database, prefix, count, pagesAtOnce }: PageQuery,
  options: CallOptions | undefined,
): AsyncGenerator<readonly Uint8Array[]> {
  const { runner } = deps;
  const { routes } = deps.dispatcher;
  const { clusterId } = routes;
  let { placements } = routes;
  let open = dividedByShards(slots, routes.shards);
  const earlier: Pass[] = [];
  /** The hashes at which earlier passes have stopped. No page goes across one, since clients don't know the hashes of keys. */
  const stops: number[] = [];
  let waitForMap: Polling | null = null;

  /** Null if the shard has other placements than this pass. */
  const read = async (range: ScanRange): Promise<readonly Uint8Array[] | null> => {
    const endHash = stops.find((stop) => stop > range.hash) ?? 0;
    const page = await runner.run(name, options, () => scanCall(range, { prefix, count, database, endHash }));
    if (page.placementsDigest !== placements.digest) {
      open.unshift(range);
      return null;
    }
    if (page.endSlot <= range.lastSlot) open.unshift({ ...range, firstSlot: page.endSlot });
    if (!page.isLast) open.unshift({ ...range, lastSlot: page.endSlot - 1, hash: page.cursor });
    const isNew = (key: Uint8Array): boolean =>
      earlier.every(
        (pass) => range.hash >= (pass.coveredBelow[pass.placements.slotOf(database, key)] as number),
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
