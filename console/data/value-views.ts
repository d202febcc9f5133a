/**
 * The ways to show a value, and how an edit in each of them becomes the bytes to store. A long value is shown and edited
 * one part at a time, which keeps the browser responsive, and the other parts are copied unchanged.
 */
import {
  decodeSdkValue,
  openSdkPayload,
  type DecodedSdkValue,
  type SdkPayload,
} from '../../src/adapters/sdk/browser.js';
import { concatBytes, equalBytes } from '../../src/foundation/base/index.js';
import { hasEnvelope } from '../../src/foundation/cache-codec/index.js';
import { bytesOfText, hexDump, textOf } from './bytes.js';
import { parseValue } from './js-literal.js';
import { formatValue } from './js-value.js';
import { INDENTED, isJsonContainer, layOutJson, ONE_LINE_LAYOUTS } from './json-text.js';
import { ESCAPED, HEX, notationFor, type Notation } from './notations.js';

const TEXT_PART_BYTES = 256 * 1024;
/** In a text area with 30,000 lines, each keystroke takes seconds. */
const TEXT_PART_LINES = 1000;
const BINARY_PART_BYTES = 16 * 1024;

/** Turns a view's edited bytes into the value to store. Rejects if they aren't valid. */
type Store = (bytes: Uint8Array) => Promise<Uint8Array>;

export interface View {
  readonly name: 'Decoded' | 'JSON' | 'Text' | 'Hex' | 'Escaped';
  readonly bytes: Uint8Array;
  /** Where each part starts in `bytes`. There is at least one. */
  readonly starts: readonly number[];
  /** `offset` is the position of `bytes` in the view. */
  readonly show: (bytes: Uint8Array, offset: number) => string;
  readonly notation: (part: Uint8Array) => Notation;
  /** A string says why the view can't be edited. */
  readonly store: Store | string;
}

export interface Views {
  /** The most readable view comes first. */
  readonly views: readonly [View, ...View[]];
  /** Set if the value is in the SDK's envelope format. The views then show what is inside the envelope. */
  readonly decoded?: DecodedSdkValue;
  /** The reason why a value in the envelope format couldn't be decoded. */
  readonly problem?: string;
}

export async function viewsOf(stored: Uint8Array): Promise<Views> {
  const bare = (): Views => ({ views: plainViews(stored, (bytes) => Promise.resolve(bytes)) });
  if (!hasEnvelope(stored)) return bare();
  try {
    const decoded = await decodeSdkValue(stored);
    return decoded.hasEnvelope ? { decoded, views: await sdkViews(stored, decoded) } : bare();
  } catch (error) {
    return { ...bare(), problem: (error as Error).message };
  }
}

export function partOf({ bytes, starts }: View, part: number): Uint8Array {
  return bytes.subarray(starts[part], starts[part + 1]);
}

/** The view's bytes, with one part replaced by what was typed. */
export function withPart(view: View, part: number, typed: string): Uint8Array {
  const { bytes, starts } = view;
  const edited = view.notation(partOf(view, part)).read(typed);
  return concatBytes([
    bytes.subarray(0, starts[part]),
    edited,
    bytes.subarray(starts[part + 1] ?? bytes.length),
  ]);
}

function plainViews(bytes: Uint8Array, store: Store | string): Views['views'] {
  const starts = Array.from(
    { length: Math.ceil(bytes.length / BINARY_PART_BYTES) || 1 },
    (_, i) => i * BINARY_PART_BYTES,
  );
  const hex: View = { name: 'Hex', bytes, starts, show: hexDump, notation: () => HEX, store };
  const text = textOf(bytes);
  if (text === null) return [hex, { ...hex, name: 'Escaped', show: ESCAPED.write, notation: () => ESCAPED }];
  const plain = textView('Text', bytes, store);
  return isJsonContainer(text) ? [jsonView(text, store), plain, hex] : [plain, hex];
}

function textView(name: View['name'], bytes: Uint8Array, store: Store | string): View {
  const starts = [0];
  for (let at = endOfPart(bytes, 0); at < bytes.length; at = endOfPart(bytes, at)) starts.push(at);
  return { name, bytes, starts, show: (part) => textOf(part) ?? '', notation: notationFor, store };
}

/** A part of text ends with a whole line if it can, and otherwise with a whole character. */
function endOfPart(bytes: Uint8Array, start: number): number {
  let end = start + TEXT_PART_BYTES;
  const allowed = bytes.subarray(0, end);
  let lineStart = start;
  for (let lines = 0; lines < TEXT_PART_LINES; lines++) {
    const lineEnd = allowed.indexOf(0x0a, lineStart);
    if (lineEnd >= 0) lineStart = lineEnd + 1;
    else if (end < bytes.length && lines > 0) break;
    else {
      while (((bytes[end] ?? 0) & 0xc0) === 0x80) end--;
      return end;
    }
  }
  return lineStart;
}

/** JSON is edited with indentation only if its stored white space can be restored afterward. */
function jsonView(json: string, store: Store | string): View {
  const indented = bytesOfText(layOutJson(json, INDENTED));
  if (typeof store === 'string') return textView('JSON', indented, store);
  const layout = [...ONE_LINE_LAYOUTS, INDENTED].find((candidate) => layOutJson(json, candidate) === json);
  if (layout === undefined) return textView('JSON', indented, 'edit it as Text, which keeps its white space');
  return textView('JSON', indented, async (bytes) => {
    const edited = textOf(bytes) ?? '';
    try {
      JSON.parse(edited);
    } catch (cause) {
      throw new Error(
        `this isn't valid JSON (${(cause as Error).message}). To store other text, edit the value as Text`,
        { cause },
      );
    }
    return store(bytesOfText(layOutJson(edited, layout)));
  });
}

async function sdkViews(stored: Uint8Array, { kind, value }: DecodedSdkValue): Promise<Views['views']> {
  if (kind !== 'value') {
    const text =
      kind === 'lease'
        ? '(a placeholder: a client is loading this value)'
        : '(a cached miss: the loader found nothing)';
    return [textView('Decoded', bytesOfText(text), 'it has no value. Delete the key to load it again')];
  }
  const payload = await openSdkPayload(stored);
  if (payload.format === undefined) return plainViews(payload.bytes, payload.replace);
  const text = formatValue(value, payload.bytes.length);
  const decoded = textView('Decoded', bytesOfText(text), storeDecoded(text, payload.format.encode, payload));
  const encoded = plainViews(payload.bytes, "these are the codec's own bytes");
  return [decoded, ...encoded.filter(({ name }) => name !== 'JSON')];
}

function storeDecoded(
  text: string,
  encode: (value: unknown) => Uint8Array,
  { bytes, replace }: SdkPayload,
): Store | string {
  if (typeof replace === 'string') return replace;
  const lossy =
    "saving it as text would change it. It may contain bytes, an object that is used twice, or a type that text can't express";
  try {
    if (!equalBytes(encode(parseValue(text)), bytes)) return lossy;
  } catch {
    return lossy;
  }
  return async (edited) => replace(encode(parseValue(textOf(edited) ?? '')));
}
