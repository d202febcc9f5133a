/**
 * Collects everything that a client can find out about one key: its location, its contents, and why it is missing. It
 * is used by operations/explain.ts, and isn't part of the SDK's public API.
 */
import { QuorateError, type GroupId, type Slot } from '../foundation/base/index.js';
import { MalformedMessage } from '../foundation/base/protobuf/index.js';
import { ConnectedClient, type CacheClient } from './cache-client.js';
import type { ClientDeps } from './client-deps.js';
import { isWrongType } from './connections/operation.js';
import { keyInfoCall, type ValueWithMeta } from './keys/operations.js';
import type { Key } from './keys-and-values.js';
import { decodeLatestEntry, EntryKind } from '../foundation/cache-codec/index.js';
import { holdsPlainData } from './plain-data.js';
import { decodeInForm, payloadOf } from './value-forms.js';
import { checkTag, markerKey, type TagState } from './keys/tags.js';
import type { WatchEvent } from './watch/key-watch.js';

/** The maximum number of times to read a key that keeps changing during the inspection. */
const READS_MAX = 4;

export interface InspectedKey {
  readonly slot: Slot;
  readonly shard: GroupId;
  /** gRPC addresses from the client's shard map. `leader` is empty if the leader is unknown. */
  readonly leader: string;
  readonly replicas: readonly string[];
  /** What is stored under the key, or null if the key doesn't exist. */
  readonly stored: StoredKey | null;
  /** The contents of the envelope that the SDK wrapped the value in, or null if the value has no envelope. */
  readonly entry: InspectedEntry | null;
  /** Why the key is missing. Null if the key exists, or if its history wasn't requested. */
  readonly removal: Removal | null;
}

export interface StoredKey extends ValueWithMeta<Uint8Array | null> {
  /** The name that Redis' TYPE returns. Only a string has a `value`, and only the other types have `elements`. */
  readonly type: string;
  /** A string's length, or the bytes that a collection counts against the memory limit. */
  readonly bytes: number;
  readonly elements: number | null;
}

export interface InspectedEntry {
  /** `nothing` is a cached miss, and `lease` means that a loader is running. */
  readonly kind: 'value' | 'nothing' | 'lease';
  readonly codec: string;
  readonly isCompressed: boolean;
  /** Milliseconds until the entry is stale. It is negative after that, and null if the entry has no TTL. */
  readonly freshMs: number | null;
  readonly tags: readonly InspectedTag[];
  /** The namespace versions that have an entry, or empty if none is involved. This is the entry of the first. */
  readonly versions: readonly string[];
  /** Returns the codec's output, decompressed. Throws if it is corrupt. */
  payload(): Uint8Array;
  /**
   * Returns the value for the `msgpack` and `structured` codecs, and null for other codecs. Throws if it is corrupt.
   */
  decode(): { readonly value: unknown } | null;
}

export interface InspectedTag {
  readonly name: string;
  readonly state: TagState['state'];
  /** The name of the tag's marker, which is the key that is deleted or changed to invalidate the tag (keys/tags.ts). */
  readonly marker: string;
  /** What happened to the marker. Set only if the tag was invalidated (state `hard`) and the history was requested. */
  readonly removal: Removal | null;
}

export interface Removal {
  /**
   * `no_trace` means that the change feed has no record of the key. `unknown` means that the feed has a gap, as after
   * SWAPDB, or that the key changed too often during the inspection.
   */
  readonly cause: 'deleted' | 'expired' | 'evicted' | 'cleared' | 'no_trace' | 'unknown';
  /** The shard's version at the time of the removal, or null if the change feed has no record of the removal. */
  readonly version: number | null;
  /**
   * Whether the feed shows that the key existed. A `cleared` event alone doesn't prove that, because it only says that
   * all of the shard's keys were deleted.
   */
  readonly hasExisted: boolean;
}

export interface InspectOptions {
  readonly withHistory: boolean;
  /** If false, a value in the SDK's envelope is treated as plain bytes, so its tags aren't read. */
  readonly withEntry?: boolean;
  /** If given, a failure to read the tags is passed to it instead of being thrown, and `entry` is null. */
  readonly onUnknownTags?: ((error: QuorateError) => void) | undefined;
}

/** `cache` must come from `connect`, without `lazy`. Rejects with the errors of its reads and watches. */
export async function inspectKey(
  cache: CacheClient,
  key: Uint8Array,
  { withHistory, withEntry = true, onUnknownTags }: InspectOptions,
): Promise<InspectedKey> {
  const deps = ConnectedClient.depsOf(cache);
  const { stored, removal } = withHistory
    ? await readWithHistory(cache, key)
    : { stored: await readStored(cache, key), removal: null };
  const withoutEntry = (error: unknown): null => {
    if (onUnknownTags === undefined || !QuorateError.is(error)) throw error;
    onUnknownTags(error);
    return null;
  };
  const entry =
    stored && withEntry ? await inspectEntry(cache, deps, stored, withHistory).catch(withoutEntry) : null;
  const { routes } = deps.dispatcher;
  const slot = routes.placements.slotOf(0, key);
  const shard = routes.shardOf(slot);
  const place = {
    slot,
    shard,
    leader: routes.leaderAddress(shard),
    replicas: routes.replicaAddresses(shard),
  };
  return { ...place, stored, entry, removal };
}

async function readStored(cache: CacheClient, key: Key): Promise<StoredKey | null> {
  for (let reads = 1; ; reads++) {
    try {
      const found = await cache.getEntry(key, { as: 'raw' });
      if (found === undefined) return null;
      const { value, version, ttlMs } = found;
      return { value, version, ttlMs, type: 'string', bytes: value.length, elements: null };
    } catch (error) {
      if (!isWrongType(error) || reads === READS_MAX) throw error;
    }
    const info = await ConnectedClient.depsOf(cache).runner.run('inspect', undefined, () => keyInfoCall(key));
    if (info?.type !== 'string') return info && { ...info, value: null };
  }
}

async function readWithHistory(
  cache: CacheClient,
  key: Key,
): Promise<Pick<InspectedKey, 'stored' | 'removal'>> {
  let earlierWrite: number | null = null;
  for (let reads = 0; reads < READS_MAX; reads++) {
    const stored = await readStored(cache, key);
    if (stored !== null) return { stored, removal: null };
    const { removal, writtenAt } = await readHistory(cache, key);
    if (writtenAt === null) return { stored, removal };
    // The read found the key missing. Yet before and after that read, the key's last event in the feed was the same
    // write, not a removal. So the key has expired, and the shard hasn't removed it yet.
    if (writtenAt === earlierWrite)
      return { stored, removal: { cause: 'expired', version: null, hasExisted: true } };
    earlierWrite = writtenAt;
  }
  return { stored: null, removal: { cause: 'unknown', version: null, hasExisted: true } };
}

/** A key's history according to the change feed. */
interface History {
  /** The most recent removal. */
  readonly removal: Removal;
  /** The version of the last write, if no removal followed it. */
  readonly writtenAt: number | null;
}

async function readHistory(cache: CacheClient, key: Key): Promise<History> {
  const watch = cache.watch({ key, from: 'oldest', values: false });
  let history: History = {
    removal: { cause: 'no_trace', version: null, hasExisted: false },
    writtenAt: null,
  };
  let isReady = false;
  const endIfDone = (): void => {
    if (isReady && watch.pendingCount === 0) watch.close();
  };
  // Consume events while waiting for `watch.ready()`, because a key may have more changes than the watch can buffer.
  const take = async (): Promise<void> => {
    for await (const event of watch) {
      history = historyAfter(history, event);
      endIfDone();
    }
  };
  const wait = async (): Promise<void> => {
    await watch.ready();
    isReady = true;
    endIfDone();
  };
  await Promise.all([take(), wait()]).finally(() => watch.close());
  return history;
}

function historyAfter(history: History, { type, version }: WatchEvent<unknown>): History {
  const { removal, writtenAt } = history;
  if (type === 'set' || type === 'touched') return { removal, writtenAt: version };
  const hasExisted = writtenAt !== null || (type !== 'cleared' && type !== 'resync');
  // A `cleared` event isn't the cause if the key was, or may have been, already gone.
  const wasGone = writtenAt === null && (removal.hasExisted || removal.cause === 'unknown');
  if (type === 'cleared' && wasGone) return history;
  return { removal: { cause: type === 'resync' ? 'unknown' : type, version, hasExisted }, writtenAt: null };
}

async function inspectEntry(
  cache: CacheClient,
  deps: ClientDeps,
  { value, ttlMs }: StoredKey,
  withHistory: boolean,
): Promise<InspectedEntry | null> {
  const latest = value && entryIn(value);
  if (latest === null) return null;
  const { entry, versions } = latest;
  const { codec, isCompressed } = entry;
  const { formats } = deps;
  const tags = entry.tags.map(async (tag): Promise<InspectedTag> => {
    const marker = markerKey(tag.name);
    const { state } = await checkTag(deps, marker, tag, {});
    const removal = state === 'hard' && withHistory ? await removalOfMarker(cache, marker) : null;
    return { name: tag.name, state, marker, removal };
  });
  const payload = (): Uint8Array => payloadOf(formats, entry);
  return {
    kind: entry.kind === EntryKind.loading ? 'lease' : entry.kind === EntryKind.nothing ? 'nothing' : 'value',
    codec,
    isCompressed,
    freshMs: ttlMs === null ? null : ttlMs - entry.staleMs,
    tags: await Promise.all(tags),
    versions,
    payload,
    decode: () =>
      codec === 'msgpack' || codec === 'structured' || (codec === 'json' && holdsPlainData(codec, payload()))
        ? { value: decodeInForm(formats, entry, undefined) }
        : null,
  };
}

async function removalOfMarker(cache: CacheClient, marker: string): Promise<Removal> {
  const { removal } = await readWithHistory(cache, marker);
  // If `removal` is null, the marker exists because a later entry recreated it. Look up the earlier removal instead.
  return removal ?? (await readHistory(cache, marker)).removal;
}

/** Returns null for bytes that this SDK version didn't write, even if they start like an envelope. */
function entryIn(value: Uint8Array): ReturnType<typeof decodeLatestEntry> | null {
  try {
    const latest = decodeLatestEntry(value);
    const { entry } = latest;
    const isKnown = entry.kind === EntryKind.value ? entry.codec !== '' : entry.kind <= EntryKind.loading;
    return isKnown ? latest : null;
  } catch (error) {
    if (error instanceof MalformedMessage) return null;
    throw error;
  }
}
