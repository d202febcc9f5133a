/**
 * MGET. Strings have no old versions that a slow client could read. So if the result is too large to be built whole, the
 * values are copied to a temporary list, which is then streamed (docs/design/requests.md#long-replies).
 */
import { ByteReader, EMPTY_BYTES } from '../../../foundation/base/index.js';
import { ARRAY_HEAD_BYTES, putArray, putNil, REPLY_TOO_LARGE, Tag } from '../../protocol/index.js';
import { LONG_VALUE_BYTES } from '../long-values.js';
import type { ResultStreamer } from '../result-streamer.js';
import { chargeOfRecord, isStringType, LIST } from '../../store/index.js';
import { stepsForBytes, stepsForLookup, type Pausable, type RemainingWork } from '../../compute/index.js';
import { putElement } from './collections.js';
import type { CommandContext } from './command-context.js';
import { putOrStream } from './streamed-result.js';

export function runMget(c: CommandContext): RemainingWork {
  putArray(c.out, c.args.count - 1);
  return c.repeat(null, 1, c.args.count, putNextValue, finish);
}

function findValue(c: CommandContext, keyAt: number, isSampled: boolean): boolean {
  return c.find(keyAt, isSampled) && isStringType(c.state.found.type);
}

function fitsResult(c: CommandContext): boolean {
  const bytes = c.out.length - c.command.resultAt - ARRAY_HEAD_BYTES + c.foundLength;
  return (
    bytes <= c.replyBytesMax &&
    (c.request.streams === null || c.out.length + c.foundLength <= c.request.streams.wholeEnd)
  );
}

/** Returns false at a value that is long or doesn't fit. `c.command.count` counts the keys whose values are in the result. */
function putNextValue(c: CommandContext, _: null, keyAt: number): boolean {
  if (!findValue(c, keyAt, true)) putNil(c.out);
  else {
    if (c.foundLength > LONG_VALUE_BYTES || !fitsResult(c)) return false;
    c.putFoundRange();
    c.work.shortenSlice(stepsForBytes(c.foundLength));
  }
  c.command.count++;
  return true;
}

function finish(c: CommandContext): RemainingWork {
  if (c.command.count < c.args.count - 1) return putRest(c);
}

/** Continues at the value where `putNextValue` has stopped. */
function* putRest(c: CommandContext): Pausable<void> {
  const keyCount = c.args.count - 1;
  while (c.command.count < keyCount) {
    // The command may have paused since it found the value.
    findValue(c, 1 + c.command.count, false);
    if (!fitsResult(c)) {
      if (c.request.streams === null) throw REPLY_TOO_LARGE;
      if (yield* streamValues(c, c.request.streams)) return;
      c.request.streams = null;
      continue;
    }
    const rest = c.putFoundRange();
    if (rest !== undefined) yield* rest;
    c.command.count++;
    while (c.command.count < keyCount && putNextValue(c, null, 1 + c.command.count))
      if (c.shouldPause()) yield;
  }
}

/**
 * The length of a key's value, or less if it is cold. The lookup isn't charged, because a key in the cold tier earns the steps for only one,
 * which copies its value.
 */
function peekLength(c: CommandContext, keyAt: number): number {
  const { args, state } = c;
  const [start, end] = [args.start(keyAt), args.end(keyAt)];
  const exists = state.find(args.bytes, start, end, c.request.nowMs);
  state.work.shortenSlice(stepsForLookup(end - start, state.lookupWasCold));
  if (!exists || !isStringType(state.found.type)) return 0;
  return state.lookupWasCold ? c.storedLength : c.foundLength;
}

/** Returns false if the node has no memory for the copy. */
function* streamValues(c: CommandContext, streams: ResultStreamer): Pausable<boolean> {
  const keyCount = c.args.count - 1;
  const written = new ByteReader(c.out.buffer, c.command.resultAt + ARRAY_HEAD_BYTES, c.out.length);
  let totalBytes = written.remaining + c.command.count * chargeOfRecord(0, false);
  for (let i = c.command.count; i < keyCount; i++) {
    totalBytes += chargeOfRecord(peekLength(c, 1 + i), false);
    if (!streams.canKeep(totalBytes)) return false;
    if (c.shouldPause()) yield;
  }
  const values = c.create(LIST);
  const isFound = new Uint8Array(keyCount);
  for (let i = 0; i < keyCount; i++) {
    const isWritten = i < c.command.count;
    isFound[i] = (isWritten ? written.u8() === Tag.bytes : findValue(c, 1 + i, i > c.command.count)) ? 1 : 0;
    const value = isFound[i] === 0 ? EMPTY_BYTES : isWritten ? written.view(written.u32()) : c.foundValue;
    c.work.ensure(stepsForBytes(value.length));
    values.insert(i, value, 0, value.length);
    c.command.builtBytes = values.charge;
    // Other reads may have taken the memory during a pause.
    if (!streams.canKeep(c.command.builtBytes)) return false;
    if (c.shouldPause()) yield;
  }
  c.out.length = c.command.resultAt + ARRAY_HEAD_BYTES;
  yield* (
    putOrStream(c, values, keyCount, (reply, list, i) => {
      const { bytes, start, end } = list.at(i);
      if (isFound[i] === 1) putElement(reply, bytes, start, end);
      else putNil(reply.out);
    }) ?? []
  );
  return true;
}
