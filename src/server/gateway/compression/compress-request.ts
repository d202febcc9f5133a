/** Rewrites a request so that its large strings are compressed (shard/kv/commands/compressed-values.ts). */
import { EMPTY_BYTES, isMarkerKey, type ByteWriter } from '../../../foundation/base/index.js';
import { compress, COMPRESSED_BYTES_MAX, mayCompress } from '../../../foundation/base/compression/index.js';
import { commandOfCall, firstKeyAt, lastKeyAt, type Command, type KeySpec } from '../../../shard/kv/index.js';
import {
  COMMAND_ID_BYTES,
  EncodedArguments,
  forEachNested,
  NESTED_LENGTH_BYTES,
  nestedCommandsOf,
  Op,
  operandsAt,
} from '../../../shard/protocol/index.js';

export interface CompressionPolicy {
  /** Shorter strings stay plain. */
  readonly bytesMin: number;
  /** Whether the cluster version and the prefix rules let this key have a compressed value. */
  allows(bytes: Uint8Array, keyStart: number, keyEnd: number): boolean;
}

/** A call with at least one value that may be compressed. Positions count from the request's start. */
export interface CallToCompress {
  readonly start: number;
  readonly end: number;
  readonly compressedId: number;
  readonly values: readonly { readonly start: number; readonly end: number; isWanted: boolean }[];
}

/** What `mayCompress` costs at most, in bytes that could have been compressed instead. */
const GUESS_BYTES_MAX = 12 * 1024;
const COPIED_PIECE_BYTES = 1024 * 1024;
const LENGTH_BYTES = 4;
const args = new EncodedArguments();

/** The request must be well-formed, as it is if a front end has encoded it. */
export function findCallsToCompress(request: Uint8Array, policy: CompressionPolicy): CallToCompress[] {
  const calls: CallToCompress[] = [];
  const visit = (_: Uint8Array, start: number, end: number): void => {
    const command =
      request[start] === Op.call && end - start >= policy.bytesMin
        ? commandOfCall(request, start, end)
        : undefined;
    const compressed = command?.hasCompressedValues === false ? command.definition?.compressed : undefined;
    if (command === undefined || compressed === undefined) return;
    args.read(request, operandsAt(request, start) + COMMAND_ID_BYTES, end);
    const values = valuesOf(command, compressed.valueOffset, policy);
    args.bytes = EMPTY_BYTES;
    if (values.some(({ isWanted }) => isWanted))
      calls.push({ start, end, compressedId: compressed.id, values });
  };
  if (request[0] !== Op.transaction) visit(request, 0, request.length);
  else forEachNested(request, nestedCommandsOf(request, 0, request.length), request.length, visit);
  return calls;
}

export function isKeyToCompress(
  policy: CompressionPolicy,
  bytes: Uint8Array,
  start: number,
  end: number,
): boolean {
  return !isMarkerKey(bytes, start, end) && policy.allows(bytes, start, end);
}

function valuesOf(
  command: Command,
  valueOffset: number,
  policy: CompressionPolicy,
): CallToCompress['values'] {
  const spec = command.keys[0] as KeySpec;
  const values = [];
  for (let at = firstKeyAt(spec, args), last = lastKeyAt(spec, args); at <= last; at += spec.step) {
    if (at + valueOffset >= args.count) return [];
    const [start, end] = [args.start(at + valueOffset), args.end(at + valueOffset)];
    const isWanted =
      end - start >= policy.bytesMin &&
      end - start <= COMPRESSED_BYTES_MAX &&
      isKeyToCompress(policy, args.bytes, args.start(at), args.end(at));
    values.push({ start, end, isWanted });
  }
  return values;
}

/**
 * Writes the new request to `w`, and yields the bytes that it has worked through since it last yielded. Returns false if
 * no value has shrunk, so that the original should be sent.
 */
export function* compressRequest(
  w: ByteWriter,
  request: Uint8Array,
  calls: readonly CallToCompress[],
  bytesMin: number,
): Generator<number, boolean> {
  let copiedTo = 0;
  for (const call of calls) {
    for (const value of call.values) {
      if (!value.isWanted) continue;
      value.isWanted = mayCompress(request.subarray(value.start, value.end), bytesMin);
      yield Math.min(GUESS_BYTES_MAX, (value.end - value.start) >>> 3);
    }
    if (!call.values.some(({ isWanted }) => isWanted)) continue;
    const lengthBefore = w.length;
    yield* copy(w, request, copiedTo, call.start);
    const callAt = w.length;
    if (yield* compressCall(w, request, call, bytesMin)) {
      if (call.start > 0) w.putU32(callAt - NESTED_LENGTH_BYTES, w.length - callAt);
      copiedTo = call.end;
    } else w.length = lengthBefore;
  }
  if (copiedTo > 0) yield* copy(w, request, copiedTo, request.length);
  return copiedTo > 0;
}

function* compressCall(
  w: ByteWriter,
  request: Uint8Array,
  call: CallToCompress,
  bytesMin: number,
): Generator<number, boolean> {
  let hasCompressed = false;
  let copiedTo = operandsAt(request, call.start) + COMMAND_ID_BYTES;
  w.bytes(request, call.start, copiedTo - COMMAND_ID_BYTES);
  w.u16(call.compressedId);
  for (const { start, end, isWanted } of call.values) {
    w.bytes(request, copiedTo, start);
    const valueAt = w.length;
    if (isWanted && (yield* compress(w, request.subarray(start, end), bytesMin))) hasCompressed = true;
    else {
      // Copying a lone plain value would only give a request that is thrown away.
      if (call.values.length === 1) return false;
      w.u32(0);
      yield* copy(w, request, start, end);
    }
    w.putU32(valueAt - LENGTH_BYTES, w.length - valueAt);
    copiedTo = end;
  }
  yield* copy(w, request, copiedTo, call.end);
  return hasCompressed;
}

/** Copying takes about an eighth of the time of compressing, if the memory is new. */
function* copy(w: ByteWriter, request: Uint8Array, start: number, end: number): Generator<number, void> {
  w.reserve(end - start);
  for (let at = start; at < end; at += COPIED_PIECE_BYTES) {
    const to = Math.min(end, at + COPIED_PIECE_BYTES);
    w.bytes(request, at, to);
    yield (to - at) >>> 3;
  }
}
