/**
 * Where the keys of each command are. A transaction needs this: it checks that all keys of its commands belong to the
 * shard, before the first of them changes anything.
 */
import type { ByteReader } from '../../base/index.js';
import { Op } from '../encoding/command-encoding.js';
import type { CommandContext } from './command-context.js';
import { malformed, readKey, readValue } from './operands.js';

/** Only a leader proposes these, and never in a transaction. */
type InternalOp =
  | 'reap'
  | 'evict'
  | 'setBudget'
  | 'mark'
  | 'raiseVersion'
  | 'recovered'
  | 'setReadOnly'
  | 'demote'
  | 'promote'
  | 'setRules'
  | 'scanForRules'
  | 'evictForRules';

interface KeyPlace {
  /** Bytes of the operands before the first key, or before their number. */
  readonly skipped: number;
  /** That many keys; or `keys` or `pairs` (of key and value) behind their u32 number. */
  readonly keys: number | 'keys' | 'pairs';
}

const NO_KEY: KeyPlace = { skipped: 0, keys: 0 };
const KEY_FIRST: KeyPlace = { skipped: 0, keys: 1 };
const KEYS: KeyPlace = { skipped: 0, keys: 'keys' };

/** A command without a row doesn't compile. */
const KEY_PLACES: Readonly<Record<Exclude<keyof typeof Op, InternalOp>, KeyPlace>> = {
  get: KEY_FIRST,
  exists: KEYS,
  mget: KEYS,
  ttl: KEY_FIRST,
  type: KEY_FIRST,
  dbsize: NO_KEY,
  getMeta: KEY_FIRST,
  strlen: KEY_FIRST,
  getRange: { skipped: 16, keys: 1 },
  expireTime: KEY_FIRST,
  scan: NO_KEY,
  randomKey: NO_KEY,
  set: { skipped: 10, keys: 1 },
  del: KEYS,
  mset: { skipped: 0, keys: 'pairs' },
  incrby: { skipped: 8, keys: 1 },
  expire: { skipped: 10, keys: 1 },
  persist: KEY_FIRST,
  flush: NO_KEY,
  cas: { skipped: 18, keys: 1 },
  cad: { skipped: 8, keys: 1 },
  append: KEY_FIRST,
  setRange: { skipped: 4, keys: 1 },
  getDel: KEY_FIRST,
  getEx: { skipped: 10, keys: 1 },
  incrByFloat: KEY_FIRST,
  // The keys of a script are checked when it runs, before it changes anything.
  eval: NO_KEY,
  evalRead: NO_KEY,
  getBit: { skipped: 4, keys: 1 },
  bitCount: { skipped: 17, keys: 1 },
  bitPos: { skipped: 18, keys: 1 },
  bitFieldRead: KEY_FIRST,
  digest: KEY_FIRST,
  itemProperty: { skipped: 1, keys: 1 },
  lcs: { skipped: 5, keys: 2 },
  copy: { skipped: 2, keys: 2 },
  msetnx: { skipped: 0, keys: 'pairs' },
  setBit: { skipped: 5, keys: 1 },
  bitOp: { skipped: 1, keys: 'keys' },
  bitField: KEY_FIRST,
  delIf: { skipped: 1, keys: 1 },
  setIf: { skipped: 11, keys: 1 },
  flushAll: NO_KEY,
  swapDatabases: NO_KEY,
  // These check their keys themselves or have none, and can't be part of a transaction.
  transaction: NO_KEY,
  readTransaction: NO_KEY,
  changes: NO_KEY,
  storeScript: NO_KEY,
};

const PLACES_BY_OP: (KeyPlace | undefined)[] = [];
for (const [name, place] of Object.entries(KEY_PLACES)) PLACES_BY_OP[Op[name as keyof typeof Op]] = place;

/**
 * Checks the slots of all keys of a command whose operands `context.reader` is at. Throws `WrongShardError` for one of
 * another shard, and `ShortBytesError` for a command that can't be read or is internal.
 */
export function checkKeySlots(context: CommandContext, op: number): void {
  const { reader } = context;
  const place = PLACES_BY_OP[op];
  if (place === undefined) throw malformed(`op ${op} in a transaction`);
  reader.skip(place.skipped);
  const hasValues = place.keys === 'pairs';
  for (let left = keyCount(place, reader); left > 0; left--) {
    context.checkSlot(readKey(reader), reader.position);
    if (hasValues) readValue(reader);
  }
}

/**
 * Moves the reader from the operands of a write to the key that it stores a value under. Returns false for a command that may
 * store several values, or none.
 */
export function skipToWrittenKey(reader: ByteReader, op: number): boolean {
  const place = PLACES_BY_OP[op];
  if (place === undefined) return false;
  reader.skip(place.skipped);
  if (op === Op.bitOp) return reader.u32() > 0;
  if (op === Op.copy) readKey(reader);
  return op === Op.copy || place.keys === 1;
}

function keyCount({ keys }: KeyPlace, reader: ByteReader): number {
  return typeof keys === 'number' ? keys : reader.u32();
}
