/**
 * Finds the calls of a script that ask about keys of other shards without naming them: KEYS, SCAN, RANDOMKEY and DBSIZE.
 *
 * A script sees only its own shard. An answer from that shard alone would look complete: a script that deletes all keys of a
 * pattern would succeed, and leave most of them. So such a call is refused.
 */
import { SLOT_COUNT, slotOfKey } from '../../../base/index.js';
import type { ScriptArguments, ScriptCall } from '../../../kv/index.js';
import { isWord } from '../dispatch/arguments.js';

const KEYSPACE_COMMANDS: ReadonlySet<string> = new Set(['keys', 'scan', 'randomkey', 'dbsize']);
/** The bytes that have a meaning in a pattern: `*`, `?`, `[` and the backslash. */
const WILDCARDS: readonly number[] = [0x2a, 0x3f, 0x5b, 0x5c];
const OPEN_BRACE = 0x7b;
const CLOSE_BRACE = 0x7d;
const ANY_SLOT = -1;

/** Whether the command's answer could depend on keys that are not in the shard of the script. */
export function needsOtherShards(name: string, args: ScriptArguments, script: ScriptCall): boolean {
  if (!KEYSPACE_COMMANDS.has(name) || script.lastSlot - script.firstSlot + 1 === SLOT_COUNT) return false;
  const at = patternAt(name, args);
  const slot = at === 0 ? ANY_SLOT : slotOfPattern(args.bytes.subarray(args.start(at), args.end(at)));
  return slot < script.firstSlot || slot > script.lastSlot;
}

/** The error for such a call. */
export function otherShardsText(name: string): string {
  return (
    `ERR '${name}' in a script would miss the keys of other shards. Call it outside the script, use a pattern that begins ` +
    "with the hash tag of the script's keys, or use a cluster with one shard (--shards 1)"
  );
}

/** The argument with the pattern; 0 if there is none. The last MATCH of a SCAN counts. */
function patternAt(name: string, args: ScriptArguments): number {
  if (name === 'keys') return 1;
  let found = 0;
  for (let at = 2; at + 1 < args.count; at += 2) if (isWord(args, at, 'match')) found = at + 1;
  return found;
}

/** The slot of all keys that match. There is one if the pattern has no wildcard, or a hash tag before the first one. */
function slotOfPattern(pattern: Uint8Array): number {
  const wildcard = pattern.findIndex((byte) => WILDCARDS.includes(byte));
  if (wildcard < 0) return slotOfKey(pattern);
  const prefix = pattern.subarray(0, wildcard);
  const open = prefix.indexOf(OPEN_BRACE);
  return open >= 0 && prefix.indexOf(CLOSE_BRACE, open) > open + 1 ? slotOfKey(prefix) : ANY_SLOT;
}
