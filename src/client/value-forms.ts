/**
 * Converts values to stored bytes and back, by default or in the form that `as` selects
 * (docs/design/clients.md#values).
 */
import { copyBytes, isBytes, QuorateError, type Pieced } from '../foundation/base/index.js';
import {
  decodeBareValue,
  EntryKind,
  envelopePieces,
  hasEnvelope,
  INFLATED_BYTES_MAX,
  parseStoredNumber,
  type StoredEntry,
} from '../foundation/cache-codec/index.js';
import type { ValueFormats } from '../foundation/ports/index.js';
import { invalidArgument, readChoice } from './arguments.js';
import { copyForCall } from './call-bytes.js';
import { messageOf } from './client-events.js';
import { decodeValue, encodeJson, encodeValue } from './keys-and-values.js';
import { encodePlainData, holdsPlainData } from './plain-data.js';

/**
 * Overrides the default encoding, for keys that are shared with other clients.
 *
 * - `string`: UTF-8 text, even if it looks like a number.
 * - `json`: JSON text.
 * - `bytes`: binary data.
 * - `raw`: exactly the stored bytes, including any metadata that the SDK wraps around the value (the envelope). This is
 *   for tools that copy or inspect keys.
 */
export type ValueForm = 'string' | 'json' | 'bytes' | 'raw';

export interface CodedValue extends Pick<StoredEntry, 'codec' | 'isCompressed' | 'payload'> {
  /** The payload reads back correctly without an envelope. */
  readonly mayOmitEnvelope?: boolean;
}

const FORMS = ['string', 'json', 'bytes', 'raw'] as const;
/** The payload of these codecs is what a Redis client would have stored. */
const BARE_CODECS = ['', 'string', 'number', 'json', 'bytes'];

export function isBytesForm(form: ValueForm | undefined): boolean {
  return form === 'bytes' || form === 'raw';
}

/** Throws INVALID_ARGUMENT. */
export function readForm(given: unknown): ValueForm | undefined {
  return given === undefined ? undefined : readChoice('as', given, FORMS);
}

/**
 * Returns the stored form of a value, for a call to send (call-bytes.ts). If the result is a string, its UTF-8 bytes are
 * what is stored. Throws INVALID_ARGUMENT.
 */
export function toStored(
  formats: ValueFormats,
  value: unknown,
  form: ValueForm | undefined,
  name = 'value',
): string | Pieced {
  if (form === undefined && typeof value === 'string' && isBareString(value)) return value;
  if (form === 'bytes' && isBytes(value) && !hasEnvelope(value)) return copyForCall(value);
  const {
    codec,
    isCompressed,
    payload,
    mayOmitEnvelope = false,
  } = (form ?? 'bytes') === 'bytes' && isBytes(value)
    ? coded('bytes', copyForCall(value), false)
    : encodeInForm(formats, value, form, name);
  if (form === 'raw') return payload;
  // Adding fields to a spread object would take longer than the rest of the call.
  return encodeEntry({
    codec,
    isCompressed,
    payload,
    mayOmitEnvelope,
    kind: EntryKind.value,
    staleMs: 0,
    tags: [],
  });
}

/** Throws INVALID_ARGUMENT. */
export function encodeInForm(
  formats: ValueFormats,
  value: unknown,
  form: ValueForm | undefined,
  name = 'value',
): CodedValue {
  if (value === undefined) throw invalidArgument(name, value, 'a value (use delete() to remove a key)');
  if (form !== undefined) return coded(form === 'raw' ? 'bytes' : form, encodeBare(value, form, name), true);
  try {
    return encodeByType(formats, value);
  } catch (cause) {
    const message = `${name}: can't be stored: ${messageOf(cause)}`;
    throw new QuorateError('INVALID_ARGUMENT', message, { argument: name }, { cause });
  }
}

/** Encodes a value without an envelope. The result shares no memory with it. Throws INVALID_ARGUMENT. */
export function encodeBare(value: unknown, form: ValueForm, name: string): Uint8Array {
  if (form === 'json') return encodeJson(value, name);
  if (form === 'string' && typeof value === 'string') return encodeValue(value, name);
  if (form !== 'string' && isBytes(value)) return copyBytes(value);
  const type = form === 'string' ? 'a string' : 'a Uint8Array';
  throw invalidArgument(name, value, `${type}, because the \`as\` option is '${form}'`);
}

/** The default encoding. Throws if the structured format doesn't support the value. */
export function encodeByType(formats: ValueFormats, value: unknown): CodedValue {
  if (typeof value === 'string' && value.isWellFormed())
    return coded('string', encodeValue(value), parseStoredNumber(value) === undefined);
  const isNumeric = typeof value === 'number' || typeof value === 'bigint';
  if (isNumeric && Object.is(parseStoredNumber(String(value)), value))
    return coded('number', encodeValue(String(value)), true);
  if (isBytes(value)) return coded('bytes', copyBytes(value), false);
  const json = encodePlainData(value);
  if (json !== null) return coded('json', json, false);
  return coded('structured', formats.structured.encode(value), false);
}

export function encodeEntry(entry: StoredEntry & CodedValue): Pieced {
  const { kind, isCompressed, staleMs, tags, payload, mayOmitEnvelope = false } = entry;
  const needsFields = kind !== EntryKind.value || isCompressed || staleMs > 0 || tags.length > 0;
  return mayOmitEnvelope && !needsFields && !hasEnvelope(payload) ? payload : envelopePieces(entry);
}

/** Decodes bytes that have no envelope. The result shares no memory with them. Throws WRONG_TYPE. */
export function decodeBare(bytes: Uint8Array, form: ValueForm | undefined): unknown {
  return form === undefined ? decodeBareValue(bytes) : decodeValue(bytes, form === 'raw' ? 'bytes' : form);
}

/** Returns the uncompressed payload. Throws if it is malformed, or larger than `bytesMax`. */
export function payloadOf(
  formats: ValueFormats,
  { isCompressed, payload }: CodedValue,
  bytesMax = INFLATED_BYTES_MAX,
): Uint8Array {
  return isCompressed ? formats.inflate(payload, bytesMax) : payload;
}

/** Decodes a value of any built-in codec. The result shares no memory with the entry. Throws WRONG_TYPE. */
export function decodeInForm(formats: ValueFormats, entry: CodedValue, form: ValueForm | undefined): unknown {
  const { codec } = entry;
  try {
    const payload = payloadOf(formats, entry);
    if (holdsPlainData(codec, payload)) return inForm(decodeBare(payload, 'json'), form);
    if (BARE_CODECS.includes(codec)) return decodeBare(payload, form ?? FORMS.find((name) => name === codec));
    if (codec !== 'structured' && codec !== 'msgpack')
      throw new TypeError(
        `it was written with the codec '${codec}'; read it through a namespace with that codec`,
      );
    return inForm(formats[codec].decode(payload), form);
  } catch (cause) {
    throw unreadable(cause);
  }
}

/** Checks a value whose codec has recorded its type. */
function inForm(value: unknown, form: ValueForm | undefined): unknown {
  if (form === undefined || form === 'json') return value;
  if (form === 'string' ? typeof value === 'string' : isBytes(value)) return value;
  throw new TypeError(`it wasn't written as ${form === 'string' ? 'a string' : 'bytes'}`);
}

/** Whether `decodeInForm` parses a payload of this codec as JSON. */
export function isReadAsJson(codec: string, form: ValueForm | undefined): boolean {
  return BARE_CODECS.includes(codec) && (form ?? codec) === 'json';
}

export function unreadable(cause: unknown): QuorateError {
  if (QuorateError.is(cause) && cause.code === 'WRONG_TYPE') return cause;
  return new QuorateError('WRONG_TYPE', `the stored value can't be read: ${messageOf(cause)}`, {}, { cause });
}

function isBareString(text: string): boolean {
  return parseStoredNumber(text) === undefined && text.isWellFormed();
}

function coded(codec: string, payload: Uint8Array, mayOmitEnvelope: boolean): CodedValue {
  return { codec, isCompressed: false, payload, mayOmitEnvelope };
}
