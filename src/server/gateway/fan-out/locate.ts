/** Finds the shard of a command's keys, without allocating. */
import { PlacementHint, SLOT_COUNT, type Slot } from '../../../foundation/base/index.js';
import { firstKeyAt, lastKeyAt, type Command, type KeySpec } from '../../../shard/kv/index.js';
import { lengthOf, type Arguments } from '../../../shard/protocol/index.js';
import type { ShardMap } from '../../../foundation/topology/index.js';

/** The pseudo-slot of a request whose keys are in several shards. */
export const ACROSS_SHARDS: Slot = SLOT_COUNT;
const NO_SLOT = -1;
/** In EVAL, the keys and then the script's arguments start here. */
const SCRIPT_KEYS_AT = 3;

/** The text that Redis Cluster uses for keys in several slots. */
export const SEVERAL_SLOTS = "CROSSSLOT Keys in request don't hash to the same slot";

/** See `CommandGateway.locate`. */
export function locate(map: ShardMap, database: number, command: Command, args: Arguments): Slot {
  const targetDatabaseOf = command.definition?.targetDatabaseOf;
  if (command.onlyKeyAt !== 0 && targetDatabaseOf === undefined)
    return slotAt(map, database, args, command.onlyKeyAt);
  const isScript = runsScript(command);
  let slot = NO_SLOT;
  for (const spec of command.keys) {
    for (let at = firstKeyAt(spec, args), last = lastKeyAt(spec, args); at <= last; at += spec.step) {
      // BullMQ passes empty strings for the keys that a script doesn't use.
      if (isScript && lengthOf(args, at) === 0) continue;
      const next = slotAt(map, database, args, at);
      slot = slot === NO_SLOT ? next : commonSlot(map, slot, next);
      if (slot === ACROSS_SHARDS || map.shards.length === 1) return slot;
    }
  }
  if (slot === NO_SLOT) return isScript ? slotOfScript(map, database, command, args) : 0;
  const targetDatabase = targetDatabaseOf?.(args) ?? -1;
  if (targetDatabase < 0) return slot;
  const targetAt = lastKeyAt(command.keys.at(-1) as KeySpec, args);
  return commonSlot(map, slot, slotAt(map, targetDatabase, args, targetAt));
}

/** See `CommandGateway.commonSlot`. */
export function commonSlot(map: ShardMap, a: Slot, b: Slot): Slot {
  if (a === ACROSS_SHARDS || b === ACROSS_SHARDS) return ACROSS_SHARDS;
  return map.shardIdOfSlot(a) === map.shardIdOfSlot(b) ? a : ACROSS_SHARDS;
}

export function slotAt({ placements }: ShardMap, database: number, args: Arguments, keyAt: number): Slot {
  return placements.slotOf(database, args.bytes, args.start(keyAt), args.end(keyAt));
}

function runsScript(command: Command): boolean {
  return command.id === 0 && command.categories.includes('scripting');
}

/**
 * Chooses the slot of a script that has no keys, or only empty ones. In the second case it may really use the key
 * named "". Otherwise it uses the slot of its database's placement, or else that of the first placement that matches
 * one of its arguments. If there is neither, the slot is 0.
 */
function slotOfScript(map: ShardMap, database: number, command: Command, args: Arguments): Slot {
  if (command.firstKeyIn(args) !== 0) return slotAt(map, database, args, SCRIPT_KEYS_AT);
  const { placements } = map;
  let placement = placements.ofDatabase(database);
  for (let at = SCRIPT_KEYS_AT; at < args.count && placement === undefined && !placements.isEmpty; at++)
    placement = placements.match(database, args.bytes, args.start(at), args.end(at));
  return placement?.slot ?? 0;
}

// Error texts, with one character per byte.

/** Appends a hint on how to put the command's keys in one shard. */
export function withPlacementHint(
  error: string,
  command: Command,
  args: Arguments,
  database: number,
): string {
  return `${error}. ${addKeys(new PlacementHint(), database, command, args).text()}`;
}

/** Adds the keys that decide where the command runs. */
export function addKeys(
  hint: PlacementHint,
  database: number,
  command: Command,
  args: Arguments,
): PlacementHint {
  const isScript = runsScript(command);
  let hasKey = false;
  for (const spec of command.keys) {
    for (let at = firstKeyAt(spec, args), last = lastKeyAt(spec, args); at <= last; at += spec.step) {
      if (isScript && args.start(at) === args.end(at)) continue;
      hint.add(database, args.bytes, args.start(at), args.end(at));
      hasKey = true;
    }
  }
  return isScript && !hasKey ? hint.addDatabase(database) : hint;
}
