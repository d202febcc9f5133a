/**
 * Keeps exports and standbys from losing popped elements that their source may still requeue. Such a pop is
 * unacknowledged: its elements are in none of the keys, and may not have reached a client
 * (docs/design/copies.md#what-copies-keep).
 */
import { EMPTY_BYTES, slotOfKey } from '../../foundation/base/index.js';
import type { BulkClient, KeyState } from '../../client/index.js';

/** A healthy node acknowledges a pop within this time. */
const POLL_MS = 20;
/** How often to check the pops of keys that were just read, before the keys are left for later. */
const READ_POLLS_MAX = 10;

type Pops = Awaited<ReturnType<BulkClient['unacknowledgedPops']>>;

export interface PopSource {
  readonly bulk: Pick<BulkClient, 'unacknowledgedPops'>;
  readonly sleep: (ms: number) => Promise<void>;
}

/** Resolves once every pop that is unacknowledged now has been either delivered or requeued. */
export async function untilPopsAreAcknowledged(
  source: PopSource,
  database: number,
  prefix: Uint8Array = EMPTY_BYTES,
): Promise<void> {
  const list = (): Promise<Pops> => source.bulk.unacknowledgedPops(database, prefix);
  await remainingAfter(source, await list(), list, Infinity);
}

/** Takes the result of a read, and returns the states that may lack elements which the source will requeue. */
export async function unacknowledgedAmong(
  source: PopSource,
  database: number,
  states: readonly KeyState[],
): Promise<Set<KeyState>> {
  const poppable = states.filter(({ value, piece }) => value === null || piece !== undefined);
  if (poppable.length === 0) return new Set();
  const keys = poppable.map(({ key }) => key);
  const list = (): Promise<Pops> => source.bulk.unacknowledgedPops(database, EMPTY_BYTES, keys);
  const slotOf = (key: Uint8Array): number => slotOfKey(key, 0, key.length);
  const slots = new Set(keys.map(slotOf));
  const pops = (await list()).filter(({ slot }) => slots.has(slot));
  const unacknowledged = new Set(
    (await remainingAfter(source, pops, list, READ_POLLS_MAX)).map(({ slot }) => slot),
  );
  return new Set(poppable.filter(({ key }) => unacknowledged.has(slotOf(key))));
}

/** Waits for these pops, but not for later ones, so a busy queue can't make it wait forever. */
async function remainingAfter(
  { sleep }: PopSource,
  pops: Pops,
  list: () => Promise<Pops>,
  pollsMax: number,
): Promise<Pops> {
  const idOf = ({ session, slot }: Pops[number]): string => `${session} ${slot}`;
  for (let polls = 0; pops.length > 0 && polls < pollsMax; polls++) {
    await sleep(POLL_MS);
    const lowest = new Map<string, number>();
    for (const range of await list())
      lowest.set(idOf(range), Math.min(range.lowestSequence, lowest.get(idOf(range)) ?? Infinity));
    pops = pops.filter((range) => (lowest.get(idOf(range)) ?? Infinity) <= range.highestSequence);
  }
  return pops;
}
