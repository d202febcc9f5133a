/** The bytes that the SDK stores for a value: bare text, or an envelope (docs/design/clients.md#values). */
import { concatBytes, copyBytes, decodeExactUtf8, EMPTY_BYTES, equalBytes } from '../base/index.js';
import { MalformedMessage, WireReader, WireType, WireWriter } from '../base/protobuf/index.js';
import { EntryKind, STORED_ENTRY, type StoredEntry } from './generated/cache.js';

/** The first bytes of an envelope. No UTF-8 text starts with them. */
const ENVELOPE_MARK = Uint8Array.of(0xff, 0x51);
/** The field number of `StoredEntry.payload`, which ends the envelope's header. */
export const PAYLOAD_FIELD = 6;
/** The protobuf tags of `StoredEntry.kind` and `StoredEntry.codec`. An envelope starts with one of these fields. */
const KIND_TAG = 0x08;
const CODEC_TAG = 0x12;
/** The kinds up to this one are in use, or reserved for later versions. */
const KIND_MAX = 15;
const BUILT_IN_CODECS = ['string', 'number', 'bytes', 'json', 'structured', 'msgpack'];
/** The limit on a compressed payload's original size. Every reader accepts this much. */
export const INFLATED_BYTES_MAX = 256 * 1024 * 1024;
const NUMBER_LENGTH_MAX = 25;

const header = new WireWriter();

/** Whether the bytes start like an envelope. Only `decodeEntry` tells whether they are one. */
export function hasEnvelope(bytes: Uint8Array): boolean {
  return bytes[0] === ENVELOPE_MARK[0] && bytes[1] === ENVELOPE_MARK[1];
}

export function encodeEnvelope(entry: Partial<StoredEntry>): Uint8Array {
  return concatBytes(envelopePieces(entry));
}

/** The payload isn't copied. */
export function envelopePieces(entry: Partial<StoredEntry>): [head: Uint8Array, payload: Uint8Array] {
  const { kind = EntryKind.value, codec = '', isCompressed = false, staleMs = 0 } = entry;
  const { tags = [], payload = EMPTY_BYTES } = entry;
  header.reset();
  header.bytes(ENVELOPE_MARK);
  // A value that was once stored bare has no codec, and protobuf would omit its kind too.
  if (!kind && !codec) header.bytes(Uint8Array.of(KIND_TAG, 0));
  STORED_ENTRY.writeFields(header, { kind, codec, isCompressed, staleMs, tags });
  if (payload.length > 0) header.tag(PAYLOAD_FIELD, WireType.bytes).uint32(payload.length);
  return [copyBytes(header.view()), payload];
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

/**
 * A bare value becomes an entry with an empty codec name, whose payload is `bytes` itself. That includes binary data
 * that merely starts like an envelope. Otherwise the payload is a view of `bytes`. Throws `MalformedMessage`.
 */
export function decodeEntry(bytes: Uint8Array): StoredEntry {
  const firstTag = bytes[ENVELOPE_MARK.length];
  if (hasEnvelope(bytes) && (firstTag === KIND_TAG || firstTag === CODEC_TAG)) {
    try {
      const entry = STORED_ENTRY.decode(bytes.subarray(ENVELOPE_MARK.length));
      if (entry.kind <= KIND_MAX) return entry;
    } catch (error) {
      if (!(error instanceof MalformedMessage) || namesBuiltInCodec(bytes)) throw error;
    }
  }
  return { ...STORED_ENTRY.create(), kind: EntryKind.value, payload: bytes };
}

/** No data starts this way by chance, so it is an envelope, even if a command such as `APPEND` has damaged it. */
function namesBuiltInCodec(bytes: Uint8Array): boolean {
  return BUILT_IN_CODECS.some((codec) => {
    const start = encodeEnvelope({ codec });
    return equalBytes(bytes.subarray(0, start.length), start);
  });
}

/**
 * Decodes a value without an envelope. The result is a number if the text is exactly how that number prints, and
 * otherwise a string. If the bytes aren't valid UTF-8, the result is a copy of them.
 */
export function decodeBareValue(bytes: Uint8Array): string | number | bigint | Uint8Array {
  const text = decodeExactUtf8(bytes);
  if (text === null) return new Uint8Array(bytes);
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
