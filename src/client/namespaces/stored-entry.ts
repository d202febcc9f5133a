/**
 * What a namespace stores under a key (docs/formats-wire.md, "Entries of namespaces"): two bytes that begin no text, and a
 * protobuf message. Plain JSON and plain bytes that need none of its fields are stored as they are, so that other clients can read
 * and write them.
 */
import { concatBytes } from '../../base/index.js';
import {
  BOOL,
  BYTES,
  listOf,
  message,
  SINT64,
  STRING,
  UINT32,
  UINT64,
  type MessageOf,
} from '../../base/protobuf/index.js';

const MARK = Uint8Array.of(0xff, 0x51);

export const EntryKind = {
  value: 0,
  /** The loader found nothing. */
  nothing: 1,
  /** A loader is running. This entry is its lease. */
  loading: 2,
} as const;

const STORED_TAG = message({ name: [1, STRING], generation: [2, SINT64] });
/** A tag, and the number that its marker had before the value was loaded (tags.ts). */
export interface StoredTag extends MessageOf<typeof STORED_TAG> {}

const ENTRY = message({
  /** An `EntryKind`, or a number of a later version. */
  kind: [1, UINT32],
  /** Empty for a value that was stored as it is. */
  codec: [2, STRING],
  isCompressed: [3, BOOL],
  /** The entry is stale for this last part of its time to live. So the cluster's clock decides, and no client's. */
  staleMs: [4, UINT64],
  tags: [5, listOf<StoredTag>(STORED_TAG)],
  payload: [6, BYTES],
});
export interface StoredEntry extends MessageOf<typeof ENTRY> {}

export const LOADING: StoredEntry = { ...ENTRY.create(), kind: EntryKind.loading };

export function encodeEntry(entry: StoredEntry): Uint8Array {
  const { kind, codec, isCompressed, staleMs, tags, payload } = entry;
  const needsFields = kind !== EntryKind.value || isCompressed || staleMs > 0 || tags.length > 0;
  const isPlain = !needsFields && (codec === 'json' || codec === 'bytes') && !isMarked(payload);
  return isPlain ? payload : concatBytes([MARK, ENTRY.encode(entry)]);
}

/** The payload is a view of `bytes`. Throws `MalformedMessage`. */
export function decodeEntry(bytes: Uint8Array): StoredEntry {
  if (isMarked(bytes)) return ENTRY.decode(bytes.subarray(MARK.length));
  return { ...LOADING, kind: EntryKind.value, payload: bytes };
}

function isMarked(bytes: Uint8Array): boolean {
  return bytes[0] === MARK[0] && bytes[1] === MARK[1];
}
