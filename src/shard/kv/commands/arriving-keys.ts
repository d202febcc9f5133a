/**
 * How a command hands the shard a key that comes from elsewhere (state/moved-key.ts). Clients see such a key as a write,
 * so it has to fit into the same limits. An expiry of 0 means none.
 */
import type { ShardMs } from '../../../foundation/base/index.js';
import type { Collection, StoredItem } from '../../store/index.js';
import type { EventName } from '../feed/feed-events.js';
import { isWorthBorrowing } from '../long-values.js';
import type { Origin } from '../state/moved-key.js';
import type { CommandContext } from './command-context.js';

/** What a command says about a key, besides its value. */
export interface Arrival {
  readonly origin: Origin;
  readonly expiryMs: ShardMs;
  readonly event: EventName;
  /** False if WATCH ignores the change of an existing key. */
  readonly isWatched?: boolean;
}

/**
 * Stores the string `bytes[start, end)` under the key that was looked up last. `exists` is the result of that lookup. The
 * bytes of a long value must never change.
 * @throws PREFIX_FULL, LEASES_FULL, RESULTS_FULL
 */
export function receiveString(
  c: CommandContext,
  exists: boolean,
  arrival: Arrival,
  bytes: Uint8Array,
  start: number,
  end: number,
): void {
  const { item } = c.state.arriving;
  item.setValue(bytes, start, end);
  item.isValueRetainable = isWorthBorrowing(bytes, start, end);
  receive(c, exists, arrival, () => {
    if (c.hasLimitsByLifetime) c.checkLease(item, item.expiryMs, exists);
  });
}

/**
 * Replaces the key in argument 1, whatever its type, with a collection that belongs to no key.
 * @throws PREFIX_FULL, `lackOfMemory`
 */
export function receiveCollection(c: CommandContext, arrival: Arrival, collection: Collection): void {
  const exists = c.find(1);
  if (collection.isEmpty) return exists ? c.deleteFound() : undefined;
  collection.show(c.state.arriving.item);
  receive(c, exists, arrival, (item) => {
    c.checkMemoryToSaveAs(collection, 1, exists);
    c.checkMemoryOfTrees(item, exists);
  });
}

/**
 * Stores the value that was just found in `from`, under the key that `to` has just looked up. The states then share the
 * value's memory. The caller checks the shard's memory.
 * @throws PREFIX_FULL
 */
export function receiveFound(
  to: CommandContext,
  exists: boolean,
  arrival: Arrival,
  from: CommandContext,
): void {
  const { item } = to.state.arriving;
  item.setValueOf(from.state.found);
  // Neither state edits a value in place while the other one uses it.
  item.isValueRetainable = from.state.canEditFound;
  receive(to, exists, arrival);
}

/** Completes `state.arriving`, which has its value, and stores it. */
function receive(
  c: CommandContext,
  exists: boolean,
  { origin, expiryMs, event, isWatched = true }: Arrival,
  checkLimits?: (item: StoredItem) => void,
): void {
  const { state } = c;
  const { arriving } = state;
  arriving.item.setKey(c.command.keyBytes, c.command.keyStart, c.command.keyEnd);
  arriving.item.hash = state.lookupHash;
  arriving.item.expiryMs = expiryMs;
  arriving.replaced = exists ? state.found : null;
  arriving.event = event;
  arriving.isWatched = isWatched || !exists;
  try {
    if (state.storeArriving(origin, checkLimits)) c.request.storedVersion = state.lastVersion;
  } finally {
    arriving.release();
  }
}
