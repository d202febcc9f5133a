/**
 * A shard's part in changing the key placements (docs/decisions/0105-key-placement.md): `setPlacements`, which only its leader
 * proposes, and the read that counts the keys which a new table would move to another shard.
 */
import {
  ByteReader,
  ByteWriter,
  EMPTY_BYTES,
  putPlacements,
  putPlacementState,
  readPlacements,
  readPlacementState,
  type KeyPlacements,
  type PlacementState,
} from '../../base/index.js';
import { integerAt, reject, SYNTAX_ERROR } from '../encoding/arguments.js';
import {
  beginCall,
  beginCommand,
  DATABASE_COUNT,
  expectEnd,
  Op,
  putNumber,
  putValue,
  readKey,
} from '../encoding/command-encoding.js';
import { putArray, putInt, Tag } from '../encoding/result.js';
import { END_OF_HASHES } from '../rules/rule-usage.js';
import type { ShardState } from '../state/shard-state.js';
import type { CommandContext } from './command-context.js';
import type { CommandDefinition } from './command.js';

export function encodeSetPlacements(w: ByteWriter, state: PlacementState): void {
  beginCommand(w, Op.setPlacements);
  putPlacementState(w, state);
}

/** The result is the version in force. It never goes back, so a late or repeated command changes nothing. */
export function runSetPlacements({ reader, state, out }: CommandContext): void {
  const placements = readPlacementState(reader);
  expectEnd(reader);
  if (placements.version > state.placements.version) state.replacePlacements(placements);
  putInt(out, state.placements.version);
}

/** A cursor is `database * 2^32 + hash`. This one is behind the last key. */
export const STRAYS_END = DATABASE_COUNT * END_OF_HASHES;
/** One page takes a few milliseconds. */
const PAGE_STEPS = 200_000;
const COUNT_STRAYS = { id: 460, isWrite: false };

export interface StrayCount {
  readonly nextCursor: number;
  /** The keys of this page that the table gives to another shard. */
  readonly strays: number;
  readonly placementsVersion: number;
  readonly lastVersion: number;
}

export function encodeCountStrays(w: ByteWriter, cursor: number, table: KeyPlacements): void {
  const encoded = new ByteWriter(256);
  putPlacements(encoded, table);
  beginCall(w, COUNT_STRAYS);
  putNumber(w, cursor);
  putValue(w, encoded.view());
}

/** Null if the result is a failure. */
export function readStrayCount(r: ByteReader): StrayCount | null {
  if (r.u8() !== Tag.array || r.u32() !== 4) return null;
  const next = (): number => {
    r.skip(1);
    return r.u64();
  };
  return { nextCursor: next(), strays: next(), placementsVersion: next(), lastVersion: next() };
}

/** An unsettled pop may bring its key back. Its undo begins with the database, one more byte, and the key (requests/pops.ts). */
function countStrayPops(state: ShardState, table: KeyPlacements): number {
  const reader = new ByteReader(EMPTY_BYTES);
  let strays = 0;
  for (const { undos } of state.sessions.pops.bySession.values()) {
    for (const undo of undos.values()) {
      const database = reader.reset(undo).u8();
      reader.skip(1);
      if (!state.ownsSlot(table.slotOf(database, undo, readKey(reader), reader.position))) strays++;
    }
  }
  return strays;
}

function runCountStrays({ args, state, local, out }: CommandContext): void {
  let cursor = integerAt(args, 1);
  if (cursor < 0 || cursor > STRAYS_END) reject(SYNTAX_ERROR);
  const table = readPlacements(new ByteReader(args.bytes, args.start(2), args.end(2)));
  const { found, work } = state;
  const pageEnd = work.stepsLeft - PAGE_STEPS;
  // Pops come first: one that is undone later may put its key behind the cursor.
  let strays = cursor === 0 && local !== null ? countStrayPops(local.state, table) : 0;
  while (cursor < STRAYS_END && work.stepsLeft > pageEnd) {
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
      // A key counts until the log's time has passed its expiry: only then is it gone for every later leader.
      if (!state.ownsSlot(slot) && state.isLive(state.timestampMs)) strays++;
      return true;
    };
    if (!table.hasSlotsIn(database, state.placements.current)) state.scan(database, lastHash, visit);
    cursor = database * END_OF_HASHES + nextHash;
  }
  putArray(out, 4);
  for (const number of [cursor, strays, state.placements.version, state.lastVersion]) putInt(out, number);
}

export const PLACEMENT_COMMANDS: readonly CommandDefinition[] = [
  {
    id: COUNT_STRAYS.id,
    name: 'count-strays',
    isInternal: true,
    arity: 3,
    flags: ['readonly'],
    group: 'generic',
    since: '1.0.0',
    summary: 'CURSOR TABLE: see encodeCountStrays',
    run: runCountStrays,
  },
];
