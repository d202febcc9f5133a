/**
 * The bytes of a key whose namespace has a `version`. Each version's entry is a shape, and a key has at most two
 * (docs/design/clients.md#versions-of-a-namespace). To a reader that knows nothing of shapes, the bytes are an ordinary
 * envelope with the entry that has no version, or with no value at all.
 */
import { EMPTY_BYTES, lengthOfPieces } from '../base/index.js';
import { WireType, WireWriter } from '../base/protobuf/index.js';
import {
  EntryKind,
  STORED_ENTRY,
  STORED_SHAPE,
  STORED_SHAPES,
  type StoredEntry,
  type StoredTag,
} from './generated/cache.js';
import { decodeEntry, encodeEnvelope, PAYLOAD_FIELD } from './stored-value.js';

/** The field numbers of `StoredShapes.shapes` and `StoredShape.entry`. */
const SHAPES_FIELD = 15;
const ENTRY_FIELD = 2;
const FIELD_HEAD_BYTES = 16;
const NO_SHAPES: readonly Shape[] = [];

/** `StoredShape.own_tags` has one bit for each tag. */
export const SHARED_TAGS_MAX = 32;

export interface Shape {
  /** The `version` of the namespace that wrote it, or empty if it has none. */
  readonly version: string;
  /** Has the tags that it was written with. */
  readonly entry: StoredEntry;
}

/** The tags of all shapes. Invalidating any of them invalidates the whole key. */
export function sharedTagsOf(shapes: readonly Shape[]): StoredTag[] {
  return [...new Map(shapes.flatMap(({ entry }) => entry.tags.map((tag) => [tag.name, tag]))).values()];
}

/** The latest shape comes first. A tag must have the same generation in all shapes. Payloads aren't copied. */
export function shapePieces(shapes: readonly Shape[]): Uint8Array[] {
  const tags = sharedTagsOf(shapes);
  const outer = shapes.find(({ version }) => version === '')?.entry ?? {
    ...STORED_ENTRY.create(),
    kind: EntryKind.versioned,
  };
  const listed = shapes.flatMap(({ version, entry }) => {
    const ownTags = entry.tags.reduce(
      (bits, own) => bits + 2 ** tags.findIndex(({ name }) => name === own.name),
      0,
    );
    const fields = [
      STORED_ENTRY.encode({ ...entry, tags: [], payload: EMPTY_BYTES }),
      ...fieldUnlessEmpty(PAYLOAD_FIELD, [entry.payload]),
    ];
    return field(SHAPES_FIELD, [
      STORED_SHAPE.encode({ version }),
      ...fieldUnlessEmpty(ENTRY_FIELD, version === '' ? [] : fields),
      STORED_SHAPE.encode({ ownTags }),
    ]);
  });
  return [
    encodeEnvelope({ ...outer, tags, payload: EMPTY_BYTES }),
    // Nodes cut an envelope off at its payload, so even an empty one must be in front of the shapes.
    ...field(PAYLOAD_FIELD, [outer.payload]),
    ...listed,
  ];
}

/** The pieces of a length-delimited field. The generated code would copy a payload once for each level of nesting. */
function field(number: number, content: readonly Uint8Array[]): Uint8Array[] {
  const head = new WireWriter(FIELD_HEAD_BYTES);
  head.tag(number, WireType.bytes).uint32(lengthOfPieces(content));
  return [head.view(), ...content];
}

function fieldUnlessEmpty(number: number, content: readonly Uint8Array[]): Uint8Array[] {
  return lengthOfPieces(content) === 0 ? [] : field(number, content);
}

/**
 * Returns the shapes in `bytes`, or none if they are just `outer`, which is what `decodeEntry` made of them. Payloads are
 * views of `bytes`. Throws `MalformedMessage`.
 */
export function decodeShapes(bytes: Uint8Array, outer: StoredEntry): readonly Shape[] {
  const { payload } = outer;
  const end = payload.byteOffset - bytes.byteOffset + payload.length;
  if (payload === EMPTY_BYTES || end === bytes.length) return NO_SHAPES;
  return STORED_SHAPES.decode(bytes.subarray(end)).shapes.map(({ version, entry, ownTags }) => ({
    version,
    entry: {
      ...(version === '' ? outer : STORED_ENTRY.decode(entry)),
      tags: outer.tags.filter((_tag, i) => ((ownTags >>> i) & 1) === 1),
    },
  }));
}

/**
 * For tools that show a key: the entry that was stored last, with the tags of all shapes, and the versions that have a
 * shape, the latest first. There are none if no namespace with a version wrote the key. Throws `MalformedMessage`.
 */
export function decodeLatestEntry(bytes: Uint8Array): { entry: StoredEntry; versions: string[] } {
  const outer = decodeEntry(bytes);
  const shapes = decodeShapes(bytes, outer);
  const entry = { ...(shapes[0]?.entry ?? outer), tags: outer.tags };
  return { entry, versions: shapes.map(({ version }) => version) };
}
