/**
 * Lets two versions of a namespace share a key (docs/design/clients.md#versions-of-a-namespace). Each reads only its
 * own entry, its shape. A load keeps the other shape beside its own, and every other write drops it.
 *
 * The shape without a version is the ordinary entry, and the others are in a field that older SDKs skip, and drop when
 * they write. EXPIRE moves both shapes' lifetimes by the same amount, and so does a `touch` that is interrupted after
 * its first step (../keys/ttl-changes.ts).
 */
import { EMPTY_BYTES, QuorateError, type Pieced } from '../../foundation/base/index.js';
import {
  decodeEntry,
  decodeShapes,
  EntryKind,
  ENVELOPE_BYTES_MAX,
  SHARED_TAGS_MAX,
  shapePieces,
  sharedTagsOf,
  STORED_ENTRY,
  type Shape,
  type StoredEntry,
  type StoredTag,
} from '../../foundation/cache-codec/index.js';
import type { ClientDeps } from '../client-deps.js';
import type { CallOptions, ExpiryOptions } from '../client-options.js';
import { keepBytes, readWithMetaCall } from '../keys/operations.js';
import { checkTag, markerKey, takeGenerations, type TakenMarkers } from '../keys/tags.js';
import { encodeEntry, type CodedValue } from '../value-forms.js';

const NOTHING: CodedValue = { codec: '', isCompressed: false, payload: EMPTY_BYTES };
const ABSENT: StoredEntry = { ...STORED_ENTRY.create(), kind: EntryKind.versioned };
/** A shape's lifetime is measured from the end of the key's TTL. So if one shape expires, the other gets this TTL. */
const ENDLESS_MS = 365 * 86_400_000;
/** Leaves room for the other fields in front of the payload. */
const TAG_BYTES_MAX = ENVELOPE_BYTES_MAX - 1024;

/** What one version of a namespace finds under a key. */
export interface OwnShape {
  /** Its kind is `versioned` if only other versions have an entry. */
  readonly entry: StoredEntry;
  /** The tags of both shapes. The entry is valid only if all of them are. */
  readonly sharedTags: readonly StoredTag[];
  readonly hasOther: boolean;
}

/** An entry to store. `coded` is null if the loader found nothing. */
export interface Draft {
  readonly coded: CodedValue | null;
  readonly freshMs: number;
  readonly staleMs: number;
  readonly tags: readonly StoredTag[];
  readonly other?: OtherShape | null;
  /** Set if the markers were taken for this value, so that no stored value may be keeping them yet. */
  readonly markers?: TakenMarkers;
}

export interface OtherShape extends Shape {
  /** Time until it becomes stale. It is negative after that. */
  readonly freshMs: number;
  /** What remains of the key's TTL. */
  readonly ttlMs: number;
}

/** `version` is empty for a namespace without one. Throws `MalformedMessage`. */
export function ownShapeOf(bytes: Uint8Array, version: string): OwnShape {
  const outer = decodeEntry(bytes);
  const shapes = decodeShapes(bytes, outer);
  const sharedTags = outer.tags;
  if (shapes.length === 0) {
    // A lease concerns all versions.
    const isOwn = version === '' || outer.kind > EntryKind.nothing;
    return { entry: isOwn ? outer : ABSENT, sharedTags, hasOther: !isOwn };
  }
  const own = shapes.find((shape) => shape.version === version);
  return { entry: own?.entry ?? ABSENT, sharedTags, hasOther: own === undefined || shapes.length > 1 };
}

/** Returns the latest shape of another version, or null if there is none that can be kept beside the draft. */
export async function readOtherShape(
  deps: ClientDeps,
  fullKey: Uint8Array,
  version: string,
  draft: Draft,
  options: CallOptions,
): Promise<OtherShape | null> {
  const askedAt = deps.clock.monoMs();
  const found = await deps.runner.run('getEntry', options, () =>
    readWithMetaCall(fullKey, undefined, keepBytes),
  );
  if (found === null) return null;
  const outer = decodeEntry(found.value);
  const shapes = decodeShapes(found.value, outer);
  const other = (shapes.length === 0 ? [{ version: '', entry: outer }] : shapes).find(
    (shape) => shape.version !== version && shape.entry.kind <= EntryKind.nothing,
  );
  if (other === undefined || !canShare(other.entry.tags, draft.tags)) return null;
  const states = await Promise.all(
    outer.tags.map((tag) => checkTag(deps, markerKey(tag.name), tag, options)),
  );
  if (states.some(({ state }) => state !== 'valid')) return null;
  const ttlMs = Math.floor((found.ttlMs ?? Infinity) - (deps.clock.monoMs() - askedAt));
  const freshMs = ttlMs - other.entry.staleMs;
  // The other release probably serves stale values for as long as this one. Once it is gone, its shape must go too.
  return ttlMs > 0 && freshMs > -draft.staleMs ? { ...other, freshMs, ttlMs } : null;
}

/**
 * Each shape needs the tags of both, so all markers must last as long as the key. Returns false if they can't be
 * extended, for example because the user may not write the other release's tags.
 */
export async function extendSharedTags(
  deps: ClientDeps,
  key: string,
  draft: Draft,
  options: CallOptions,
): Promise<boolean> {
  const names = new Set([...draft.tags, ...(draft.other?.entry.tags ?? [])].map(({ name }) => name));
  try {
    await takeGenerations(deps, [...names], { key, ttlMs: keyTtlOf(draft) }, options, true);
    return true;
  } catch (error) {
    if (!QuorateError.is(error)) throw error;
    return false;
  }
}

function canShare(a: readonly StoredTag[], b: readonly StoredTag[]): boolean {
  const tags = sharedTagsOf([a, b].map((list) => ({ version: '', entry: { ...ABSENT, tags: list } })));
  const agree = a.every(({ name, generation }) =>
    b.every((tag) => tag.name !== name || BigInt(tag.generation) === BigInt(generation)),
  );
  return agree && tags.length <= SHARED_TAGS_MAX && STORED_ENTRY.encode({ tags }).length <= TAG_BYTES_MAX;
}

export function bytesOf(draft: Draft, version: string): Pieced {
  const { coded, tags, other = null } = draft;
  const kind = coded === null ? EntryKind.nothing : EntryKind.value;
  const { codec, isCompressed, payload, mayOmitEnvelope = false }: CodedValue = coded ?? NOTHING;
  const ttlMs = keyTtlOf(draft);
  // It is never 0, so the envelope alone shows that the key may hold another shape (../keys/ttl-changes.ts).
  const staleMsOf = (freshMs: number): number => (freshMs >= ttlMs ? 1 : ttlMs - freshMs);
  const staleMs = other === null ? draft.staleMs : staleMsOf(draft.freshMs);
  const entry = { codec, isCompressed, payload, mayOmitEnvelope, kind, staleMs, tags };
  if (other === null) return version === '' ? encodeEntry(entry) : shapePieces([{ version, entry }]);
  const kept = { version: other.version, entry: { ...other.entry, staleMs: staleMsOf(other.freshMs) } };
  return shapePieces([{ version, entry }, kept]);
}

export function keyTtlOf({ freshMs, staleMs, other = null }: Draft): number {
  if (other === null) return freshMs + staleMs;
  if (freshMs === Infinity && other.ttlMs === Infinity) return Infinity;
  return Math.max(...[freshMs + staleMs, other.ttlMs].map((ms) => (ms === Infinity ? ENDLESS_MS : ms)));
}

export function expiryOf(draft: Draft): ExpiryOptions {
  const ttl = keyTtlOf(draft);
  return ttl === Infinity ? {} : { ttl };
}

/** Fits the draft into the TTL that a cluster rule has granted, at the expense of its stale periods. */
export function shortened(draft: Draft, grantedMs: number): Draft {
  const freshMs = Math.min(draft.freshMs, grantedMs);
  const other = draft.other ? { ...draft.other, ttlMs: grantedMs } : null;
  return { ...draft, freshMs, staleMs: grantedMs - freshMs, other };
}
