/**
 * Gives copied values the generations that their tags have in a cluster that already has data
 * (docs/design/copies.md#tagged-values). It isn't part of the SDK's public API.
 */
import { concatBytes, decodeUtf8, EMPTY_BYTES, encodeUtf8, MARKER_PREFIX } from '../foundation/base/index.js';
import { MalformedMessage } from '../foundation/base/protobuf/index.js';
import {
  decodeEntry,
  encodeEnvelope,
  envelopeLengthOf,
  type StoredTag,
} from '../foundation/cache-codec/index.js';
import type { KeyState } from './bulk-client.js';
import { ConnectedClient, type CacheClient } from './cache-client.js';
import type { ClientDeps } from './client-deps.js';
import {
  confirmMarkers,
  generationIn,
  isTooLateFor,
  markerKey,
  markerNeededFor,
  takeMarkers,
  tagStateOf,
  type TaggedValue,
  type TakenMarkers,
} from './keys/tags.js';

const TAKES_AT_ONCE = 512;

export interface CopiedValue {
  readonly key: Uint8Array;
  readonly value: Uint8Array;
  /** Infinity if the value doesn't expire. */
  readonly ttlMs: number;
}

/** One tag's marker, for all values that need the same protection from eviction. */
interface Take {
  readonly tag: string;
  /** The one that lives longest. */
  value: TaggedValue;
  generation?: bigint;
  taken?: TakenMarkers;
}

/** The markers in a cluster that is read-only for everyone but the copy. */
export interface ExclusiveMarkers {
  /** On the cluster's clock. */
  readonly nowMs: number;
  read(keys: readonly Uint8Array[]): Promise<KeyState[]>;
  write(states: readonly KeyState[]): Promise<void>;
}

/**
 * Takes the values' tags as a writer does, and passes the values' new bytes to `write`. `markerOf` returns what a tag's
 * marker held in the copy. A value that was invalid there stays invalid, and one that was stale stays stale.
 */
export async function writeWithCurrentTags(
  client: CacheClient,
  values: readonly CopiedValue[],
  markerOf: (tag: string) => string | undefined,
  write: (renewed: readonly Uint8Array[]) => Promise<void>,
  exclusive: ExclusiveMarkers | null = null,
): Promise<void> {
  const deps = ConnectedClient.depsOf(client);
  const takes = new Map<string, Take>();
  const plans = values.map(({ key, value: bytes, ttlMs }) => {
    const tags = tagsOf(bytes);
    const states = tags.map((tag) => stateIn(markerOf(tag.name), tag));
    if (tags.length === 0 || states.includes('hard')) return () => bytes;
    const own = tags.map(({ name }) => takeFor(deps, takes, name, { key: decodeUtf8(key), ttlMs }));
    return () =>
      withTags(
        bytes,
        own.map(({ tag, generation }, i) => ({
          name: tag,
          generation: (generation as bigint) - (states[i] === 'soft' ? 1n : 0n),
        })),
      );
  });
  if (exclusive !== null) await takeExclusively(deps, [...takes.values()], exclusive);
  else
    await forEach([...takes.values()], async (take) => {
      take.taken = await takeMarkers(deps, [take.tag], take.value, take.value.ttlMs, {}, false);
      take.generation = BigInt((take.taken.tags[0] as StoredTag).generation);
    });
  await write(plans.map((plan) => plan()));
  await forEach([...takes.values()], async ({ taken, value }) => {
    if (taken !== undefined && isTooLateFor(deps, taken)) await confirmMarkers(deps, taken, value);
  });
}

/** Nobody can invalidate or sweep a tag meanwhile, so the writes need no comparisons. */
async function takeExclusively(
  deps: ClientDeps,
  takes: readonly Take[],
  markers: ExclusiveMarkers,
): Promise<void> {
  const byTag = Map.groupBy(takes, ({ tag }) => tag);
  const states = await markers.read(Array.from(byTag.keys(), (tag) => encodeUtf8(markerKey(tag))));
  const nowMs = Math.ceil(markers.nowMs);
  const changed = new Map<string, KeyState>();
  for (const { database, key, value, piece, expiresAtMs } of states) {
    if (piece?.isFirst === false) continue;
    const tag = decodeUtf8(key).slice(MARKER_PREFIX.length);
    let found = {
      value: value === null || piece !== undefined ? '' : decodeUtf8(value),
      ttlMs: expiresAtMs === 0 ? Infinity : expiresAtMs - nowMs,
    };
    for (const take of byTag.get(tag) ?? []) {
      const needed = markerNeededFor(deps, take.value, take.value.ttlMs, found);
      take.generation = needed.generation;
      if (needed.number === needed.present && !needed.isShort) continue;
      found = {
        value: String(needed.number),
        ttlMs: needed.isShort ? (needed.expiry.ttl ?? Infinity) : found.ttlMs,
      };
      const endMs = found.ttlMs === Infinity ? 0 : nowMs + found.ttlMs;
      changed.set(tag, { database, key, value: encodeUtf8(found.value), expiresAtMs: endMs });
    }
  }
  await markers.write([...changed.values()]);
}

function takeFor(
  { dispatcher }: ClientDeps,
  takes: Map<string, Take>,
  tag: string,
  value: TaggedValue,
): Take {
  const rule = dispatcher.routes.evictedPrefixes.findLastIndex(({ prefix }) => value.key.startsWith(prefix));
  const take = takes.getOrInsert(`${rule} ${value.ttlMs === Infinity} ${tag}`, { tag, value });
  if (value.ttlMs > take.value.ttlMs) take.value = value;
  return take;
}

function stateIn(marker: string | undefined, tag: StoredTag): 'valid' | 'soft' | 'hard' {
  const generation = generationIn(marker ?? '');
  return tagStateOf(generation === null ? null : { generation, ttlMs: Infinity }, tag).state;
}

/** A damaged envelope has none. */
function tagsOf(bytes: Uint8Array): readonly StoredTag[] {
  try {
    return decodeEntry(bytes).tags;
  } catch (error) {
    if (error instanceof MalformedMessage) return [];
    throw error;
  }
}

/** The shapes after the payload refer to the tags by position, so they stay as they are. */
function withTags(bytes: Uint8Array, tags: readonly StoredTag[]): Uint8Array {
  const envelope = encodeEnvelope({ ...decodeEntry(bytes), tags, payload: EMPTY_BYTES });
  return concatBytes([envelope, bytes.subarray(envelopeLengthOf(bytes))]);
}

async function forEach(takes: readonly Take[], work: (take: Take) => Promise<void>): Promise<void> {
  for (let at = 0; at < takes.length; at += TAKES_AT_ONCE)
    await Promise.all(takes.slice(at, at + TAKES_AT_ONCE).map(work));
}
