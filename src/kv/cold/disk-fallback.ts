/**
 * Tells the leader which writes needn't be refused when a shard's memory stays full: those whose keys can go straight to disk.
 * The state machine puts them there once the shard is a sixteenth above its budget (`ShardState.hasRoomInMemory`).
 */
import { ByteReader, EMPTY_BYTES, ShortBytesError } from '../../base/index.js';
import { skipToWrittenKey } from '../commands/key-places.js';
import { readKey, readOp } from '../commands/operands.js';
import { COLD_ITEM_CHARGE_BYTES } from '../eviction/budget.js';
import type { ShardState } from '../state/shard-state.js';

/** For the command `bytes[start, end)`. One that writes several keys may go only if all keys of the shard may. */
export function mayWriteToDisk(state: ShardState, bytes: Uint8Array, start: number, end: number): boolean {
  const { rules, budget, databases } = state;
  if (!rules.hasTier) return false;
  // Cold keys take memory too.
  if (budget.bytesMax > 0 && databases.coldItemCount * COLD_ITEM_CHARGE_BYTES >= budget.bytesMax)
    return false;
  if (rules.withPrefix(EMPTY_BYTES) !== null && rules.list.every(({ hasDiskRoom }) => hasDiskRoom))
    return true;
  const reader = new ByteReader(bytes, start, end);
  try {
    if (!skipToWrittenKey(reader, readOp(reader))) return false;
    return rules.match(bytes, readKey(reader), reader.position)?.hasDiskRoom === true;
  } catch (error) {
    if (error instanceof ShortBytesError) return false;
    throw error;
  }
}
