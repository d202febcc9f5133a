/**
 * What a namespace stores under a key (docs/formats-wire.md, "Entries of namespaces"): two bytes that begin no text, and a
 * protobuf message. Plain JSON and plain bytes that need none of its fields are stored as they are, so that other clients can read
 * and write them.
 */
import { concatBytes } from '../../base/index.js';
import { EntryKind, STORED_ENTRY, type StoredEntry } from '../../codec/cache/index.js';

export { EntryKind, type StoredEntry, type StoredTag } from '../../codec/cache/index.js';

const MARK = Uint8Array.of(0xff, 0x51);

export const LOADING: StoredEntry = { ...STORED_ENTRY.create(), kind: EntryKind.loading };

export function encodeEntry(entry: StoredEntry): Uint8Array {
  const { kind, codec, isCompressed, staleMs, tags, payload } = entry;
  const needsFields = kind !== EntryKind.value || isCompressed || staleMs > 0 || tags.length > 0;
  const isPlain = !needsFields && (codec === 'json' || codec === 'bytes') && !isMarked(payload);
  return isPlain ? payload : concatBytes([MARK, STORED_ENTRY.encode(entry)]);
}

/** The payload is a view of `bytes`. Throws `MalformedMessage`. */
export function decodeEntry(bytes: Uint8Array): StoredEntry {
  if (isMarked(bytes)) return STORED_ENTRY.decode(bytes.subarray(MARK.length));
  return { ...LOADING, kind: EntryKind.value, payload: bytes };
}

function isMarked(bytes: Uint8Array): boolean {
  return bytes[0] === MARK[0] && bytes[1] === MARK[1];
}
