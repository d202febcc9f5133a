/**
 * BITOP, which combines several values bit by bit and stores the result under another key, without an expiry. Shorter
 * values are followed by zeros; absent ones are empty.
 */
import { BitOperation } from '../../encoding/string-encoding.js';
import { GROWN_VALUE_BYTES_MAX } from '../../encoding/command-encoding.js';
import { KvError, putError, putInt } from '../../encoding/result.js';
import { EventKind } from '../../feed/feed-events.js';
import type { CommandContext } from '../command-context.js';
import { malformed, readKey, readKeyCount } from '../operands.js';
import { foundValueLength } from '../items/found-value.js';

/** The sources may have so many bytes together: about 0.1 s of work. */
const SOURCE_BYTES_MAX = GROWN_VALUE_BYTES_MAX;

/** The command can't pause, and each source may have to be read from disk. */
const SOURCES_MAX = 1024;

export function runBitOp(context: CommandContext): void {
  const { reader, state, out } = context;
  const { draft } = state;
  const operation = reader.u8();
  if (operation > BitOperation.not) throw malformed(`operation ${operation} on bits`);
  const count = readKeyCount(context) - 1;
  if (count < 1 || (operation === BitOperation.not && count > 1)) throw malformed(`BITOP of ${count} values`);
  if (count > SOURCES_MAX) return putError(out, KvError.tooLarge);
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
  }
  context.chargeBytes(2 * sourceBytes);
  if (!context.hasMemoryFor(length)) return putError(out, KvError.outOfMemory);

  reader.position = sourcesAt;
  const value = context.scratch(length);
  for (let i = 0; i < count; i++) {
    const exists = context.find(readKey(reader), reader.position);
    if (i === 0) copyFirst(context, exists, value, length, operation);
    else combine(context, exists, value, operation);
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

function copyFirst(
  context: CommandContext,
  exists: boolean,
  value: Uint8Array,
  length: number,
  operation: number,
): void {
  const { found } = context.state;
  value.fill(0, exists ? foundValueLength(context) : 0, length);
  if (exists) value.set(found.valueBytes.subarray(found.valueStart, found.valueEnd));
  if (operation !== BitOperation.not) return;
  for (let i = 0; i < length; i++) value[i] = ~(value[i] as number);
}

function combine(context: CommandContext, exists: boolean, value: Uint8Array, operation: number): void {
  const { valueBytes, valueStart } = context.state.found;
  const sourceLength = exists ? foundValueLength(context) : 0;
  const source = valueBytes.subarray(valueStart, valueStart + sourceLength);
  if (operation === BitOperation.and) {
    for (let i = 0; i < sourceLength; i++) value[i] = (value[i] as number) & (source[i] as number);
  } else if (operation === BitOperation.or) {
    for (let i = 0; i < sourceLength; i++) value[i] = (value[i] as number) | (source[i] as number);
  } else {
    for (let i = 0; i < sourceLength; i++) value[i] = (value[i] as number) ^ (source[i] as number);
  }
}
