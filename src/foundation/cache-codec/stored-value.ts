/** The bytes that the SDK stores for a value: bare text, or an envelope (docs/decisions/0119-sdk-values.md). */
import { concatBytes } from '../base/index.js';
import { MalformedMessage, WireReader } from '../base/protobuf/index.js';
import { EntryKind, STORED_ENTRY, type StoredEntry } from './generated/cache.js';

/** The first bytes of an envelope. No UTF-8 text starts with them. */
const ENVELOPE_MARK = Uint8Array.of(0xff, 0x51);
/** The field number of `StoredEntry.payload`, which is written last. */
const PAYLOAD_FIELD = 6;
/** The limit on an envelope without its payload. The SDK's limits on tags and codec names keep it below this size. */
export const ENVELOPE_BYTES_MAX = 16 * 1024;
const NUMBER_LENGTH_MAX = 25;
const strictDecoder = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });

export function hasEnvelope(bytes: Uint8Array): boolean {
  return bytes[0] === ENVELOPE_MARK[0] && bytes[1] === ENVELOPE_MARK[1];
}

export function encodeEnvelope(entry: Partial<StoredEntry>): Uint8Array {
  return concatBytes([ENVELOPE_MARK, STORED_ENTRY.encode(entry)]);
}

/**
 * Given the start of a stored value, returns how many of its bytes come before the payload. That is 0 for a bare value,
 * and all bytes for a corrupt envelope.
 */
export function envelopeLengthOf(bytes: Uint8Array): number {
  if (!hasEnvelope(bytes)) return 0;
  const r = new WireReader().reset(bytes.subarray(ENVELOPE_MARK.length));
  try {
    while (!r.atEnd) {
      const fieldAt = r.position;
      const tag = r.tag();
      if (tag >>> 3 === PAYLOAD_FIELD) return ENVELOPE_MARK.length + fieldAt;
      r.skip(tag);
    }
  } catch (error) {
    if (!(error instanceof MalformedMessage)) throw error;
  }
  return bytes.length;
}

/** A bare value becomes an entry with an empty codec name. The payload is a view of `bytes`. Throws `MalformedMessage`. */
export function decodeEntry(bytes: Uint8Array): StoredEntry {
  if (hasEnvelope(bytes)) return STORED_ENTRY.decode(bytes.subarray(ENVELOPE_MARK.length));
  return { ...STORED_ENTRY.create(), kind: EntryKind.value, payload: bytes };
}

/**
 * Decodes a value without an envelope. The result is a number if the text is exactly how that number prints, and
 * otherwise a string. If the bytes aren't valid UTF-8, the result is a copy of them.
 */
export function decodeBareValue(bytes: Uint8Array): string | number | bigint | Uint8Array {
  let text: string;
  try {
    text = strictDecoder.decode(bytes);
  } catch {
    return new Uint8Array(bytes);
  }
  return parseStoredNumber(text) ?? text;
}

/**
 * Parses a number, or returns undefined if the number wouldn't print as exactly this text. A 64-bit integer that isn't
 * a safe integer becomes a bigint.
 */
export function parseStoredNumber(text: string): number | bigint | undefined {
  if (text.length > NUMBER_LENGTH_MAX) return undefined;
  const number = Number(text);
  if (!Number.isFinite(number)) return undefined;
  if (Number.isSafeInteger(number) || !/^-?[1-9][0-9]*$/.test(text))
    return String(number) === text ? number : undefined;
  const integer = BigInt(text);
  return BigInt.asIntN(64, integer) === integer ? integer : undefined;
}
