/**
 * The command `promote`, by which a shard's leader brings cold items back into memory. It names them by hash alone, so that it
 * also finds a key that is written all the time. An item that doesn't fit stays on disk; the others push colder ones out, by
 * the commands that evict (commands/internal-commands.ts).
 */
import type { ByteWriter } from '../../base/index.js';
import type { CommandContext } from '../commands/command-context.js';
import { malformed } from '../commands/operands.js';
import { beginMany, DATABASE_COUNT, Op } from '../encoding/command-encoding.js';
import { putInt } from '../encoding/result.js';
import { chargeOfItem } from '../eviction/budget.js';
import type { ReplicatedState } from '../state/replicated-state.js';
import type { StoredItem } from '../table/item.js';
import { PROMOTE_COUNT_MAX } from './cold-tier.js';

/** One command ends after it has moved this many bytes. It decides the state, so it belongs to the cluster version. */
const PROMOTED_BYTES_MAX = 4 * 1024 * 1024;
const HASH_BYTES = 4;

export function encodePromote(w: ByteWriter, hashes: readonly number[]): void {
  beginMany(w, Op.promote, hashes.length);
  for (const hash of hashes) w.u32(hash);
}

/** The result is the number of items that were moved. */
export function runPromote({ reader, state, out }: CommandContext): void {
  const count = reader.u32();
  if (count > PROMOTE_COUNT_MAX || count * HASH_BYTES !== reader.remaining)
    throw malformed(`promote of ${count}`);
  let promoted = 0;
  for (let bytes = 0; reader.remaining > 0 && bytes < PROMOTED_BYTES_MAX;) {
    const hash = reader.u32();
    for (let database = 0; database < DATABASE_COUNT; database++) {
      for (const item of state.databases.coldItemsOf(database)?.withHash(hash) ?? []) {
        if (!fitsInMemory(state, item) || !state.findVersion(hash, item.version)) continue;
        state.moveFound();
        bytes += chargeOfItem(item);
        promoted++;
      }
    }
  }
  putInt(out, promoted);
}

/** The budget may be exceeded for a moment only if there is a tier to which other items can go. */
function fitsInMemory(state: ReplicatedState, item: StoredItem): boolean {
  const { budget, databases, rules, timestampMs } = state;
  if (item.expiryMs !== 0 && item.expiryMs <= timestampMs) return false;
  const rule = rules.ruleOf(item);
  const bytes = chargeOfItem(item);
  if (!state.hasRoomInMemory(bytes)) return false;
  if (rule?.hasTier === true) return rule.hasMemoryFor(bytes);
  return (
    state.charge + bytes <= (budget.bytesMax || Infinity) &&
    databases.itemsInMemory < (budget.itemsMax || Infinity)
  );
}
