/** Decodes the SDK's values for the console, and stores its edits. It uses only APIs that browsers have. */
import { concatBytes, equalBytes } from '../../foundation/base/index.js';
import {
  decodeBareValue,
  decodeEntry,
  decodeLatestEntry,
  decodeShapes,
  encodeEnvelope,
  EntryKind,
  INFLATED_BYTES_MAX,
  shapePieces,
} from '../../foundation/cache-codec/index.js';
import type { ValueFormat } from '../../foundation/ports/index.js';
import { msgpackFormat, structuredFormat } from './portable-formats.js';

export interface DecodedSdkValue {
  /** `nothing` is a cached miss. `lease` is the placeholder that a client stores while it loads the value. */
  readonly kind: 'value' | 'nothing' | 'lease';
  /**
   * Whether the value is stored with the SDK's metadata, instead of as bare text
   * (foundation/cache-codec/stored-value.ts).
   */
  readonly hasEnvelope: boolean;
  /** The name of the value's codec. Empty if `hasEnvelope` is false. */
  readonly codec: string;
  readonly isCompressed: boolean;
  /** The value counts as stale during the last `staleMs` of the key's TTL. */
  readonly staleMs: number;
  readonly tags: readonly string[];
  /** The namespace versions that have a value, or empty if none is involved. This is the value of the first. */
  readonly versions: readonly string[];
  /** For a custom codec, this is the encoded bytes. Undefined unless `kind` is `value`. */
  readonly value: unknown;
}

const structured = structuredFormat({
  encode: (bytes) => btoa(Array.from(bytes, (byte) => String.fromCharCode(byte)).join('')),
  decode: (text) => Uint8Array.from(atob(text), (character) => character.charCodeAt(0)),
});
const FORMATS = new Map([
  ['structured', structured],
  ['msgpack', msgpackFormat],
]);
const decoder = new TextDecoder('utf-8', { ignoreBOM: true });

/** Decodes the complete stored bytes of a string key. Rejects if they are corrupt or truncated. */
export async function decodeSdkValue(bytes: Uint8Array): Promise<DecodedSdkValue> {
  const { entry, versions } = decodeLatestEntry(bytes);
  const { kind, codec, isCompressed, staleMs, tags, payload } = entry;
  const isValue = kind === EntryKind.value;
  return {
    kind: isValue ? 'value' : kind === EntryKind.loading ? 'lease' : 'nothing',
    hasEnvelope: payload !== bytes,
    codec,
    isCompressed,
    staleMs,
    versions,
    tags: tags.map(({ name }) => name),
    value: isValue ? decodePayload(codec, isCompressed ? await inflate(payload) : payload) : undefined,
  };
}

function decodePayload(codec: string, payload: Uint8Array): unknown {
  if (codec === '' || codec === 'number') return decodeBareValue(payload);
  if (codec === 'string') return decoder.decode(payload);
  if (codec === 'json') return JSON.parse(decoder.decode(payload));
  const format = FORMATS.get(codec);
  return format === undefined ? payload : format.decode(payload);
}

export interface SdkPayload {
  /** The encoded value, after decompression. */
  readonly bytes: Uint8Array;
  /** Set for the codecs whose bytes aren't meant to be read as they are. */
  readonly format: ValueFormat | undefined;
  /**
   * Returns the key's bytes with another payload and the same metadata, and rejects if the codec can't decode it. A
   * string says why the payload can't be replaced.
   */
  readonly replace: ((payload: Uint8Array) => Promise<Uint8Array>) | string;
}

/** `stored` must be an envelope whose latest entry is a value. */
export async function openSdkPayload(stored: Uint8Array): Promise<SdkPayload> {
  const outer = decodeEntry(stored);
  const [shape, otherShape] = decodeShapes(stored, outer);
  const entry = shape?.entry ?? outer;
  const wrap = (payload: Uint8Array): Uint8Array =>
    shape === undefined
      ? encodeEnvelope({ ...entry, payload })
      : concatBytes(shapePieces([{ ...shape, entry: { ...entry, payload } }]));
  const replace = async (payload: Uint8Array): Promise<Uint8Array> => {
    decodePayload(entry.codec, payload);
    return wrap(entry.isCompressed ? await deflate(payload) : payload);
  };
  return {
    bytes: entry.isCompressed ? await inflate(entry.payload) : entry.payload,
    format: FORMATS.get(entry.codec),
    replace:
      otherShape !== undefined
        ? 'two namespace versions have their own value, and they would disagree. Delete the key to load it again'
        : equalBytes(wrap(entry.payload), stored)
          ? replace
          : 'its envelope has metadata that this release would lose',
  };
}

async function deflate(bytes: Uint8Array): Promise<Uint8Array> {
  const stream = new Blob([new Uint8Array(bytes)]).stream().pipeThrough(new CompressionStream('deflate-raw'));
  return new Uint8Array(await new Response(stream).arrayBuffer());
}

async function inflate(bytes: Uint8Array): Promise<Uint8Array> {
  const stream = new Blob([new Uint8Array(bytes)]).stream();
  const reader = stream.pipeThrough<Uint8Array>(new DecompressionStream('deflate-raw')).getReader();
  const chunks: Uint8Array[] = [];
  let length = 0;
  for (let chunk = await reader.read(); !chunk.done; chunk = await reader.read()) {
    length += chunk.value.length;
    if (length > INFLATED_BYTES_MAX) throw new RangeError('the value is too large to decompress');
    chunks.push(chunk.value);
  }
  return concatBytes(chunks);
}
