/**
 * The read that lists a shard's unacknowledged pops (sessions/unacknowledged-pops.ts). A program that copies keys uses it
 * to learn which keys may still get elements back (docs/design/copies.md#what-copies-keep).
 *
 *   result:  bytes that contain (u64 session | u16 slot | u64 lowest sequence | u64 highest sequence)…
 */
import {
  ByteWriter,
  equalBytes,
  slotOfKey,
  type ByteReader,
  type Slot,
} from '../../../foundation/base/index.js';
import { beginCall, putBytes, putValue } from '../../protocol/index.js';
import { keyOfUndo } from '../sessions/unacknowledged-pops.js';
import type { CommandContext } from './command-context.js';
import type { CommandDefinition } from './command.js';

const POP_RANGES = { id: 470, isWrite: false };
const POP_STEPS = 10;

/** One session's unacknowledged pops from the keys of one hash slot. */
interface PopRange {
  readonly session: number;
  readonly slot: Slot;
  lowestSequence: number;
  highestSequence: number;
}

/** Lists the pops from the keys with this prefix, in the command's database. */
export function encodePopRanges(w: ByteWriter, prefix: Uint8Array): void {
  beginCall(w, POP_RANGES);
  putValue(w, prefix);
}

/** Reads the result of `encodePopRanges`, starting after its tag. */
export function readPopRanges(r: ByteReader): PopRange[] {
  const ranges: PopRange[] = [];
  r.u32();
  while (r.remaining > 0)
    ranges.push({ session: r.u64(), slot: r.u16(), lowestSequence: r.u64(), highestSequence: r.u64() });
  return ranges;
}

function runPopRanges({ args, state, out }: CommandContext): void {
  const prefix = args.bytes.subarray(args.start(1), args.end(1));
  const w = new ByteWriter(64);
  for (const [session, { undos }] of state.sessions.pops.bySession) {
    const ranges = new Map<Slot, PopRange>();
    for (const [sequence, undo] of undos) {
      const { database, key } = keyOfUndo(undo);
      state.work.charge(POP_STEPS + key.length);
      if (database !== state.database || !equalBytes(key.subarray(0, prefix.length), prefix)) continue;
      const slot = slotOfKey(key, 0, key.length);
      const range = ranges.get(slot) ?? {
        session,
        slot,
        lowestSequence: sequence,
        highestSequence: sequence,
      };
      range.lowestSequence = Math.min(range.lowestSequence, sequence);
      range.highestSequence = Math.max(range.highestSequence, sequence);
      ranges.set(slot, range);
    }
    for (const { slot, lowestSequence, highestSequence } of ranges.values()) {
      w.u64(session);
      w.u16(slot);
      w.u64(lowestSequence);
      w.u64(highestSequence);
    }
  }
  putBytes(out, w.buffer, 0, w.length);
}

export const POP_RANGE_COMMANDS: readonly CommandDefinition[] = [
  {
    id: POP_RANGES.id,
    name: 'pop-ranges',
    isInternal: true,
    arity: 2,
    flags: ['readonly'],
    group: 'generic',
    since: '1.0.0',
    summary: 'PREFIX: see encodePopRanges',
    run: runPopRanges,
  },
];
