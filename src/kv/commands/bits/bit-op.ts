/**
 * BITOP, which combines several values bit by bit and stores the result under another key, without an expiry. Shorter
 * values are followed by zeros; absent ones are empty.
 */
import { EMPTY_BYTES } from '../../../base/index.js';
import { BitOperation } from '../../encoding/string-encoding.js';
import { GROWN_VALUE_BYTES_MAX } from '../../encoding/command-encoding.js';
import { KvError, putError, putInt } from '../../encoding/result.js';
import { EventKind } from '../../feed/feed-events.js';
import type { Pausable } from '../../work/work-budget.js';
import type { CommandContext } from '../command-context.js';
import { malformed, readKey, readKeyCount } from '../operands.js';
import { foundValueLength } from '../items/found-value.js';

/** The sources may have so many bytes together. */
const SOURCE_BYTES_MAX = GROWN_VALUE_BYTES_MAX;
/** A value is combined in pieces of this size, and the command can pause between them. */
const PIECE_BYTES = 512 * 1024;

export function* runBitOp(context: CommandContext): Pausable<void> {
  const { reader, state, out } = context;
  const { draft, found, work } = state;
  const operation = reader.u8();
  if (operation > BitOperation.not) throw malformed(`operation ${operation} on bits`);
  const count = readKeyCount(context) - 1;
  if (count < 1 || (operation === BitOperation.not && count > 1)) throw malformed(`BITOP of ${count} values`);
  const targetStart = readKey(reader);
  const targetEnd = reader.position;

  const sourcesAt = reader.position;
  let length = 0;
  let shortest = Infinity;
  let sourceBytes = 0;
  for (let left = count; left > 0; left--) {
    const sourceLength = context.find(readKey(reader), reader.position) ? foundValueLength(context) : 0;
    length = Math.max(length, sourceLength);
    shortest = Math.min(shortest, sourceLength);
    sourceBytes += sourceLength;
    if (sourceBytes > SOURCE_BYTES_MAX) return putError(out, KvError.tooLarge);
    work.check();
    if (work.shouldPause) yield;
  }
  if (!context.hasMemoryFor(length)) return putError(out, KvError.outOfMemory);

  reader.position = sourcesAt;
  const value = context.scratch(length);
  work.spend(0, length);
  for (let i = 0; i < count; i++) {
    const exists = context.find(readKey(reader), reader.position);
    // Only a large value has several pieces, and it has a buffer of its own, which stays valid during a pause.
    const source = exists ? found.valueBytes.subarray(found.valueStart, found.valueEnd) : EMPTY_BYTES;
    const step = i === 0 && operation !== BitOperation.not ? BitOperation.or : operation;
    let at = 0;
    do {
      const end = Math.min(source.length, at + PIECE_BYTES);
      context.chargeBytes(2 * (end - at));
      combine(value, source, at, end, step);
      if (work.shouldPause) yield;
    } while ((at += PIECE_BYTES) < source.length);
  }
  if (operation === BitOperation.and) value.fill(0, shortest, length);
  const exists = context.find(targetStart, targetEnd);
  if (length > 0) {
    draft.setKey(reader.buffer, targetStart, targetEnd);
    context.setDraftValue(value, length);
    draft.expiryMs = 0;
    state.putDraft();
  } else if (exists) {
    state.removeFound(EventKind.deleted);
  }
  putInt(out, length);
}

function combine(value: Uint8Array, source: Uint8Array, start: number, end: number, operation: number): void {
  if (operation === BitOperation.and) {
    for (let i = start; i < end; i++) value[i] = (value[i] as number) & (source[i] as number);
  } else if (operation === BitOperation.or) {
    for (let i = start; i < end; i++) value[i] = (value[i] as number) | (source[i] as number);
  } else if (operation === BitOperation.xor) {
    for (let i = start; i < end; i++) value[i] = (value[i] as number) ^ (source[i] as number);
  } else {
    for (let i = start; i < end; i++) value[i] = ~(source[i] as number);
  }
}
