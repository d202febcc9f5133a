/** Decodes the SDK's values for display in the console. It uses only APIs that browsers have. */
import { concatBytes } from '../../foundation/base/index.js';
import {
  decodeBareValue,
  decodeLatestEntry,
  EntryKind,
  INFLATED_BYTES_MAX,
} from '../../foundation/cache-codec/index.js';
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
  if (codec === 'structured') return structured.decode(payload);
  return codec === 'msgpack' ? msgpackFormat.decode(payload) : payload;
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
