/**
 * Changes a part of the value that was found. The expiry stays. A short command can make a very long value here, so these
 * values have a lower limit than those of other writes.
 */
import { GROWN_VALUE_BYTES_MAX } from '../../encoding/command-encoding.js';
import type { CommandContext } from '../command-context.js';
import { foundValueLength } from './found-value.js';

export function isGrownTooLong(context: CommandContext, length: number): boolean {
  return length > Math.min(context.valueBytesMax, GROWN_VALUE_BYTES_MAX);
}

/**
 * Stores the value of the last `find`, whose result is `exists`, with `part[start, end)` written over it at `offset`. An
 * absent value is empty. Between a shorter value and the offset there are zeros. Of a large value only the part costs time.
 */
export function storePart(
  context: CommandContext,
  exists: boolean,
  offset: number,
  part: Uint8Array,
  start: number,
  end: number,
): void {
  const { state, reader } = context;
  const { found, draft } = state;
  if (exists && state.editFound(offset, part, start, end)) return;
  const oldLength = exists ? foundValueLength(context) : 0;
  const length = Math.max(oldLength, offset + end - start);
  context.chargeBytes(length);
  const value = context.scratch(length);
  if (exists) value.set(found.valueBytes.subarray(found.valueStart, found.valueEnd));
  value.set(part.subarray(start, end), offset);
  draft.setKey(reader.buffer, context.keyStart, context.keyEnd);
  context.setDraftValue(value, length);
  draft.expiryMs = exists ? found.expiryMs : 0;
  state.putDraft();
}
