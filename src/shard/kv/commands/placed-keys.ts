/**
 * A placement keeps all keys of a database or prefix in one shard (docs/design/moving-keys.md#placements). This file has
 * the read that helps choose that shard. Given a table of placements, the read counts the keys that would have to leave
 * this shard. The caller uses the counts to find the shard that already has the most of a new placement's keys.
 */
import {
  ByteReader,
  ByteWriter,
  putPlacements,
  readPlacements,
  type KeyPlacements,
  type Slot,
} from '../../../foundation/base/index.js';
import {
  beginCall,
  DATABASE_COUNT,
  integerAt,
  putArray,
  putInt,
  putNumber,
  putValue,
  reject,
  SYNTAX_ERROR,
  Tag,
} from '../../protocol/index.js';
import { chargeOfItem, COLD_ITEM_CHARGE_BYTES } from '../../store/index.js';
import { END_OF_HASHES } from '../rules/rule-usage.js';
import type { CommandContext } from './command-context.js';
import type { CommandDefinition } from './command.js';

/** A cursor is `database * 2^32 + hash`. This cursor is past the last key. */
export const KEY_COUNT_END = DATABASE_COUNT * END_OF_HASHES;
/** The maximum number of steps for one page, which take a few milliseconds. */
const PAGE_STEPS = 200_000;
const COUNT_KEYS = { id: 460, isWrite: false };

export interface KeyCount {
  readonly nextCursor: number;
  /** The keys in this page that the request's placements would assign to another shard, by their new slot. */
  readonly slots: readonly SlotCount[];
}

export interface SlotCount {
  readonly slot: Slot;
  keys: number;
  bytes: number;
}

export function encodeCountKeys(w: ByteWriter, cursor: number, table: KeyPlacements): void {
  const encoded = new ByteWriter(256);
  putPlacements(encoded, table);
  beginCall(w, COUNT_KEYS);
  putNumber(w, cursor);
  putValue(w, encoded.view());
}

/** Reads the result of `encodeCountKeys`. Returns null if the command failed. */
export function readKeyCount(r: ByteReader): KeyCount | null {
  if (r.u8() !== Tag.array) return null;
  const length = (r.u32() - 1) / 3;
  const next = (): number => {
    r.skip(1);
    return r.u64();
  };
  return {
    nextCursor: next(),
    slots: Array.from({ length }, () => ({ slot: next(), keys: next(), bytes: next() })),
  };
}

function runCountKeys({ args, state, out }: CommandContext): void {
  let cursor = integerAt(args, 1);
  if (cursor < 0 || cursor > KEY_COUNT_END) reject(SYNTAX_ERROR);
  const table = readPlacements(new ByteReader(args.bytes, args.start(2), args.end(2)));
  const { found, work } = state;
  const pageEnd = work.stepsLeft - PAGE_STEPS;
  const counts = new Map<Slot, SlotCount>();
  while (cursor < KEY_COUNT_END && work.stepsLeft > pageEnd) {
    const database = Math.floor(cursor / END_OF_HASHES);
    let lastHash = cursor % END_OF_HASHES;
    let nextHash = END_OF_HASHES;
    const visit = (): boolean => {
      if (found.hash !== lastHash && work.stepsLeft <= pageEnd) {
        nextHash = found.hash;
        return false;
      }
      lastHash = found.hash;
      const slot = table.slotOf(database, found.keyBytes, found.keyStart, found.keyEnd);
      if (state.ownsSlot(slot) || state.isOrphaned(database, found) || !state.isLive(state.timestampMs))
        return true;
      const count = counts.get(slot) ?? { slot, keys: 0, bytes: 0 };
      counts.set(slot, count);
      count.keys++;
      count.bytes += found.isCold ? COLD_ITEM_CHARGE_BYTES : chargeOfItem(found);
      count.bytes += state.rules.indexChargeOf(found.keyBytes, found.keyStart, found.keyEnd);
      return true;
    };
    if (!table.hasSlotsIn(database, state.placements)) state.scan(database, lastHash, visit);
    cursor = database * END_OF_HASHES + nextHash;
  }
  const numbers = [cursor, ...[...counts.values()].flatMap(({ slot, keys, bytes }) => [slot, keys, bytes])];
  putArray(out, numbers.length);
  for (const number of numbers) putInt(out, number);
}

export const PLACEMENT_COMMANDS: readonly CommandDefinition[] = [
  {
    id: COUNT_KEYS.id,
    name: 'count-keys',
    isInternal: true,
    arity: 3,
    flags: ['readonly'],
    group: 'generic',
    since: '1.0.0',
    summary: 'CURSOR TABLE: see encodeCountKeys',
    run: runCountKeys,
  },
];
