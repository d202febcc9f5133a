/**
 * Reads and writes one namespace's entries in the cluster, and keeps the namespace's near cache (its in-process copies)
 * in sync. loading.ts builds on this.
 */
import {
  BUFFERS,
  copyBytes,
  decodeUtf8,
  EMPTY_BYTES,
  equalsPieced,
  QuorateError,
} from '../../foundation/base/index.js';
import type { Comparison, StoredEntry } from '../../foundation/cache-codec/index.js';
import { invalidArgument } from '../arguments.js';
import type { Call } from '../calls/call.js';
import { beforeDeadline, KeyedQueue, sharedDeadline, type SharedDeadline } from '../calls/multi-step.js';
import { isUnavailable } from '../calls/shard-breakers.js';
import type { AbortSource } from '../calls/waits.js';
import type { ClientDeps } from '../client-deps.js';
import type { CallOptions } from '../client-options.js';
import { encodeKey } from '../keys-and-values.js';
import {
  compareAndDeleteCall,
  compareAndSetCall,
  countCall,
  incrementCall,
  persistCall,
  touchCall,
  deleteCall,
  holdBytes,
  keepBytes,
  keyInfoCall,
  readWithMetaCall,
  readWritten,
  setCall,
  transactionCall,
  ttlCall,
  type OwnReadOptions,
} from '../keys/operations.js';
import type { NamespaceSettings, Policy } from './namespace-options.js';
import type { Applied, Entry, Written } from '../keys/key-client.js';
import { untilApplied } from '../coordination/transaction.js';
import { entryStateOf, ttlOf } from '../keys/live-values.js';
import { unreadable } from '../value-forms.js';
import { NearCache, type Copy, type Prefetch } from './near-cache.js';
import { invalidTagOf, ReadCounter } from './read-counter.js';
import type { FreshVersion } from './refresh-ahead.js';
import {
  bytesOf,
  expiryOf,
  extendSharedTags,
  keyTtlOf,
  ownShapeOf,
  readOtherShape,
  shortened,
  type Draft,
  type OwnShape,
} from './shapes.js';
import { EntryKind, NO_VALUE, ValueCoder, type CodedValue } from './value-coder.js';
import { TagCheck } from '../keys/tag-check.js';
import { confirmMarkers, isTooLateFor, takeGenerations, takeMarkers } from '../keys/tags.js';
import { keepLent } from '../lent-bytes.js';
import type { Lookup, LookupUse } from './lookup.js';
import { hasTags, naming, withKeptTags } from './named-tags.js';

const ANY_AGE = { consistency: 'stale', maxStaleness: 'any' } as const;
/** If a TTL that is read after its write is too short by more than this, a cluster rule has capped it. */
const CUT_MS_MIN = 1000;

export type Encoding = CodedValue | Promise<CodedValue>;

export class EntryStore {
  readonly prefix: string;
  /** The namespace's `version`, or empty. */
  readonly version: string;
  readonly coder: ValueCoder;
  readonly near: NearCache | null;
  readonly counter: ReadCounter;
  /** Keeps each key's calls in order, even though a write may take several steps. */
  private readonly calls = new KeyedQueue();

  constructor(
    private readonly deps: ClientDeps,
    readonly namespace: string,
    private readonly settings: NamespaceSettings,
    /** Called when the application calls a write method. */
    private readonly onWrite: (key: string) => void,
  ) {
    const prefix = (this.prefix = namespace === '' ? '' : `${namespace}:`);
    const { nearBytesMax: bytesMax, policy } = settings;
    this.version = settings.version;
    this.coder = new ValueCoder(deps.formats, settings, bytesMax > 0);
    this.counter = new ReadCounter(deps.dispatcher.reads, prefix);
    this.near =
      bytesMax === 0
        ? null
        : new NearCache(deps, { namespace, prefix, bytesMax, maxStaleMs: policy.maxStaleMs });
  }

  fullKey(key: string): Uint8Array {
    return encodeKey(this.prefix + key);
  }

  /**
   * Reads the key linearizably, after this process's earlier writes to it and before its later ones. `expected` are tags
   * that the value probably has. It only has to have those of the namespace.
   */
  async read(key: string, given: CallOptions, use: LookupUse, expected?: readonly string[]): Promise<Lookup> {
    const options = sharedDeadline(this.deps, given);
    if (!this.calls.has(key)) return this.readNow(key, options, true, use, expected);
    // The next call may start as soon as the read is sent. That call may be a write, so the value goes into the near
    // cache only if no other call is queued.
    const send = async (isLast: boolean) => ({ lookup: this.readNow(key, options, isLast, use, expected) });
    return (await this.inTurn(key, options, send)).lookup;
  }

  /**
   * Reads the key into the near cache. Returns null if it skips the key. The read is linearizable, but stays out of the
   * queues that order the application's calls, so it must skip a key that is being written.
   */
  async prefetch(key: string, prefetch: Prefetch, signal: AbortSource): Promise<Copy | null> {
    const { near } = this;
    if (near === null || this.calls.has(key) || near.has(key, prefetch.isWarming)) return null;
    const fullKey = this.fullKey(key);
    const copy = near.beginRead(key, fullKey);
    if (copy === null) return null;
    copy.prefetch = prefetch;
    await this.readInto(copy, key, fullKey, { isForAnyReplica: true, signal }, 'shared');
    return copy;
  }

  /** For `onUnavailable: 'stale'`. Returns whatever a replica or the near cache still has. */
  async readAnyCopy(
    key: string,
    options: CallOptions,
    named: readonly string[],
  ): Promise<Entry<unknown> | undefined> {
    try {
      const anyAge = Object.assign(sharedDeadline(this.deps, options), ANY_AGE);
      const { state, value, version, freshMs } = naming(
        await this.lookUp(key, this.fullKey(key), anyAge, null, 'once', named),
        named,
      );
      if (state === 'missing' || state === 'loading') return undefined;
      return {
        value: await value.take(),
        version,
        ttlMs: ttlOf(freshMs),
        source: 'replica',
        stalenessMs: Infinity,
      };
    } catch (error) {
      if (!isUnavailable(error)) throw error;
      const copy = this.near?.find(key, Infinity, 0);
      return copy !== undefined && hasTags(copy.tags, named) ? this.entryOf(copy) : undefined;
    }
  }

  async entryOf({ value, version, freshUntil, knownAt }: Copy): Promise<Entry<unknown>> {
    const nowMs = this.deps.ageClock.nowMs();
    return {
      value: await value.take(),
      version,
      ttlMs: ttlOf(freshUntil - nowMs),
      source: 'near',
      stalenessMs: nowMs - knownAt,
    };
  }

  /** Call this before the caller can change the value. Throws or rejects with INVALID_ARGUMENT. */
  encode(value: unknown): Encoding {
    if (value === undefined) throw invalidArgument('value', value, 'a value (use delete() to remove a key)');
    return this.coder.encodeValid(value);
  }

  set(key: string, value: () => Encoding, policy: Policy, given: CallOptions): Promise<Written> {
    const options = sharedDeadline(this.deps, given);
    const encoding = this.checked(value(), options);
    return this.change(key, options, async (fullKey) => {
      const draft = await this.draftOf(key, await encoding, policy, options);
      return this.write(fullKey, draft, options, () => this.setCallOf(fullKey, draft));
    });
  }

  /**
   * Stores the value if `holds` returns true. The version is 0 for a key without a fresh value. `isHidden` means that
   * reads miss the fresh value, because it lacks one of the namespace's tags.
   */
  setIf(
    key: string,
    value: unknown,
    holds: (version: number, isHidden: boolean) => boolean,
    policy: Policy,
    given: CallOptions,
  ): Promise<Applied> {
    const options = sharedDeadline(this.deps, given);
    const encoding = this.checked(this.encode(value), options);
    return this.changeIf(key, options, async (fullKey, seen) => {
      const coded = await encoding;
      const isHidden = seen.live !== null && !hasTags(seen.tags, this.settings.policy.tags);
      if (!holds(liveVersionOf(seen), isHidden)) return 'skipped';
      return this.replace(fullKey, seen, await this.draftOf(key, coded, policy, options), options);
    });
  }

  deleteIf(key: string, version: number, given: CallOptions): Promise<Applied> {
    const options = sharedDeadline(this.deps, given);
    return this.changeIf(key, options, async (fullKey, seen) =>
      seen.live === null || seen.version !== version
        ? 'skipped'
        : this.deps.runner.run('compareAndDelete', options, () => compareAndDeleteCall(fullKey, version)),
    );
  }

  /**
   * Gives a fresh value a new TTL, or removes the TTL if `ttlMs` is Infinity. The stale period, for which the value is
   * kept after its TTL, stays the same. Each of the value's tags has a marker key (see ../keys/tags.ts), which is
   * extended to live as long as the value.
   */
  async setTtl(key: string, ttlMs: number, given: CallOptions): Promise<boolean> {
    const { deps } = this;
    const options = sharedDeadline(deps, given);
    const { applied } = await this.changeIf(key, options, async (fullKey, seen) => {
      const { live, version, freshMs } = seen;
      if (live === null || (ttlMs === Infinity && freshMs === Infinity)) return 'skipped';
      const staleMs = this.ownStaleMsOf(live, seen);
      const totalMs = ttlMs + staleMs;
      await takeGenerations(
        deps,
        live.tags.map(({ name }) => name),
        { key: this.prefix + key, ttlMs: totalMs },
        options,
      );
      if (seen.hasOtherShape) {
        // The other shape must not get the new TTL too.
        const coded = { ...live, mayOmitEnvelope: live.codec === '' };
        return this.replace(fullKey, seen, { coded, freshMs: ttlMs, staleMs, tags: live.tags }, options);
      }
      const step = ttlMs === Infinity ? persistCall(fullKey) : touchCall(fullKey, totalMs);
      const { applied } = await deps.runner.run('touch', options, () =>
        transactionCall([{ key: fullKey, version }], [step]),
      );
      return { applied, version };
    });
    return applied;
  }

  /** For `update`: stores the value if the key is unchanged since `seen`. An existing value keeps its tags. */
  update(
    key: string,
    seen: Lookup,
    coded: CodedValue,
    policy: Policy,
    keepsTtl: boolean,
    options: SharedDeadline,
  ): Promise<Applied> {
    const { live } = seen;
    return this.change(key, options, async (fullKey) => {
      if (live !== null && keepsTtl && seen.hasOtherShape) {
        // The key's TTL may be the other shape's, so work out what remains of this one's.
        const ttlMs = await this.deps.runner.run('ttl', options, () => ttlCall(fullKey));
        const freshMs = (ttlMs ?? 0) - live.staleMs;
        if (freshMs <= 0) return { applied: false, version: 0 };
        const staleMs = this.ownStaleMsOf(live, seen);
        return this.replace(fullKey, seen, { coded, freshMs, staleMs, tags: live.tags }, options);
      }
      if (live !== null && keepsTtl) {
        const stored = bytesOf(
          { coded, freshMs: seen.freshMs, staleMs: live.staleMs, tags: live.tags },
          this.version,
        );
        return this.deps.runner.run('update', options, () =>
          compareAndSetCall(fullKey, seen.version, stored, { keepTtl: true }),
        );
      }
      const names = live?.tags.map(({ name }) => name) ?? withKeptTags(policy.tags, seen);
      const draft = await this.draftOf(key, coded, { ...policy, tags: names }, options);
      // Invalidating a tag changes its generation number. Keep the old numbers, so that an invalidation since the read
      // also applies to the new value.
      return this.replace(fullKey, seen, { ...draft, tags: live?.tags ?? draft.tags }, options);
    });
  }

  /** Increments a counter in one write. The counter is stored as a plain number, without the SDK's metadata. */
  increment(
    key: string,
    delta: number | bigint,
    policy: Policy,
    given: CallOptions,
  ): Promise<number | bigint> {
    const options = sharedDeadline(this.deps, given);
    const { freshMs } = this.lifetimeOf(policy);
    return this.change(key, options, (fullKey) =>
      this.deps.runner.run('increment', options, () =>
        freshMs === Infinity
          ? incrementCall(fullKey, delta)
          : countCall(fullKey, delta, freshMs).map(({ count }) => count),
      ),
    );
  }

  delete(key: string, given: CallOptions): Promise<boolean> {
    const options = sharedDeadline(this.deps, given);
    return this.change(key, options, (fullKey) =>
      this.deps.runner.run('delete', options, () => deleteCall(fullKey)),
    );
  }

  /**
   * Stores a loaded value if all comparisons hold, and returns null otherwise. If the loader's lease has a separate
   * key (`lease`), that key is deleted in the same step. `seen` is what the load found.
   */
  commit(
    key: string,
    seen: Lookup,
    draft: Draft,
    comparisons: readonly Comparison[],
    lease: Uint8Array | null,
    options: CallOptions,
  ): Promise<FreshVersion | null> {
    const fullKey = this.fullKey(key);
    const store = (each: Draft): Promise<FreshVersion | null> =>
      this.store(fullKey, each, comparisons, lease, options);
    const storeBoth = async (): Promise<FreshVersion | null> => {
      const other = await readOtherShape(this.deps, fullKey, this.version, draft, options);
      const both = { ...draft, other };
      if (other === null || !(await extendSharedTags(this.deps, this.prefix + key, both, options)))
        return store(draft);
      return store(both).catch((error: unknown) => {
        if (QuorateError.is(error) && error.code === 'TOO_LARGE') return store(draft);
        throw error;
      });
    };
    return (seen.hasOtherShape ? storeBoth() : store(draft)).finally(() => this.near?.drop(key));
  }

  /** Deletes the old value after a loader found nothing, unless the key has changed since. */
  async discard(key: string, version: number, options: CallOptions): Promise<void> {
    const deleted = this.deps.runner.run('delete', options, () =>
      compareAndDeleteCall(this.fullKey(key), version),
    );
    await deleted.finally(() => this.near?.drop(key));
  }

  lifetimeOf({ ttlMs, jitter, revalidateMs, ifErrorMs }: Policy): Pick<Draft, 'freshMs' | 'staleMs'> {
    if (ttlMs === Infinity) return { freshMs: Infinity, staleMs: 0 };
    const cutMs = jitter === 0 ? 0 : (ttlMs * jitter * this.deps.entropy.u32()) / 2 ** 32;
    return { freshMs: Math.ceil(ttlMs - cutMs), staleMs: Math.max(revalidateMs, ifErrorMs) };
  }

  /** The value's stale period, without what it was lengthened by to last as long as another shape. */
  private ownStaleMsOf({ staleMs }: StoredEntry, { hasOtherShape }: Lookup): number {
    return hasOtherShape ? Math.min(staleMs, this.lifetimeOf(this.settings.policy).staleMs) : staleMs;
  }

  /** Rejects unless the value reads back unchanged. */
  private checked(value: Encoding, options: SharedDeadline): Promise<CodedValue> {
    const { coder } = this;
    if (!coder.needsReadBack) return Promise.resolve(value);
    const checked = Promise.resolve(value).then((coded) => coder.readBack(coded).then(() => coded));
    const encoding = beforeDeadline(this.deps, options, 'the schema', checked);
    encoding.catch(() => undefined); // The caller awaits it later, after the key's earlier calls.
    return encoding;
  }

  private async draftOf(
    key: string,
    coded: CodedValue,
    policy: Policy,
    options: CallOptions,
  ): Promise<Draft> {
    const { freshMs, staleMs } = this.lifetimeOf(policy);
    if (policy.tags.length === 0) return { coded, freshMs, staleMs, tags: [] };
    const value = { key: this.prefix + key, ttlMs: freshMs + staleMs };
    const markers = await takeMarkers(this.deps, policy.tags, value, value.ttlMs, options, false);
    return { coded, freshMs, staleMs, tags: markers.tags, markers };
  }

  private replace(fullKey: Uint8Array, seen: Lookup, draft: Draft, options: CallOptions): Promise<Applied> {
    return this.write(fullKey, draft, options, () =>
      compareAndSetCall(fullKey, seen.version, bytesOf(draft, this.version), expiryOf(draft)),
    );
  }

  private setCallOf(fullKey: Uint8Array, draft: Draft): Call<Written> {
    return setCall(fullKey, bytesOf(draft, this.version), expiryOf(draft), readWritten);
  }

  private async write<T extends Written | Applied>(
    fullKey: Uint8Array,
    draft: Draft,
    options: CallOptions,
    make: () => Call<T>,
  ): Promise<T> {
    const { deps } = this;
    const { staleMs, markers } = draft;
    const written = deps.runner.run('set', options, make);
    this.noteTags(fullKey, draft);
    if (staleMs === 0 && markers === undefined) return written;
    const granted =
      staleMs === 0 ? null : deps.runner.run('ttl', options, () => ttlCall(fullKey)).catch(() => null);
    const result = await written;
    const grantedMs = (await granted) ?? Infinity;
    if ('applied' in result && !result.applied) return result;
    const version = await this.fitStalePeriod(fullKey, draft, grantedMs, CUT_MS_MIN, options);
    if (markers !== undefined && isTooLateFor(deps, markers))
      await confirmMarkers(deps, markers, { key: decodeUtf8(fullKey), ttlMs: keyTtlOf(draft) });
    return version === undefined ? result : { ...result, version };
  }

  /**
   * Reads the key and attempts a version-checked write, and repeats both if another client wrote in between. The
   * caller never gets the value, so it needn't have the namespace's tags.
   */
  private changeIf(
    key: string,
    options: SharedDeadline,
    attempt: (fullKey: Uint8Array, seen: Lookup) => Promise<Applied | 'skipped'>,
  ): Promise<Applied> {
    return this.change(key, options, (fullKey) =>
      untilApplied(this.deps, options, async () => {
        const seen = await this.lookUp(key, fullKey, options, null, 'rewrite');
        const outcome = await attempt(fullKey, seen);
        if (outcome === 'skipped') return { result: { applied: false, version: liveVersionOf(seen) } };
        return outcome.applied ? { result: outcome } : null;
      }),
    );
  }

  private readNow(
    key: string,
    options: CallOptions,
    mayKeep: boolean,
    use: LookupUse,
    expected?: readonly string[],
  ): Promise<Lookup> {
    const fullKey = this.fullKey(key);
    const copy = mayKeep ? (this.near?.beginRead(key, fullKey) ?? null) : null;
    return this.readInto(copy, key, fullKey, options, use, expected);
  }

  private async readInto(
    copy: Copy | null,
    key: string,
    fullKey: Uint8Array,
    options: OwnReadOptions,
    use: LookupUse,
    expected?: readonly string[],
  ): Promise<Lookup> {
    const { near } = this;
    let lookup: Lookup | null = null;
    try {
      const stored = await this.lookUp(key, fullKey, options, copy, use, expected);
      return (lookup = naming(stored, this.settings.policy.tags));
    } finally {
      if (copy !== null)
        near?.endRead(copy, lookup === null ? 'unknown' : lookup.state === 'fresh' ? lookup : 'missing');
    }
  }

  private change<T>(
    key: string,
    options: SharedDeadline,
    write: (fullKey: Uint8Array) => Promise<T>,
  ): Promise<T> {
    const fullKey = this.fullKey(key);
    this.near?.drop(key);
    this.onWrite(key);
    return this.inTurn(key, options, () => write(fullKey).finally(() => this.near?.drop(key)));
  }

  private inTurn<T>(key: string, options: SharedDeadline, task: (isLast: boolean) => Promise<T>): Promise<T> {
    return this.calls.run(
      key,
      (turn) => beforeDeadline(this.deps, options, 'an earlier call on the key', turn),
      task,
    );
  }

  private async store(
    fullKey: Uint8Array,
    draft: Draft,
    comparisons: readonly Comparison[],
    lease: Uint8Array | null,
    options: CallOptions,
  ): Promise<FreshVersion | null> {
    const { results } = await this.deps.runner.run('set', options, () => {
      const steps = [
        this.setCallOf(fullKey, draft),
        ttlCall(fullKey),
        ...(lease === null ? [] : [deleteCall(lease)]),
      ] as const;
      const call = transactionCall(comparisons, steps);
      return call.asOptional();
    });
    if (results === null) return null;
    this.noteTags(fullKey, draft, results[0].version);
    const grantedMs = results[1] ?? Infinity;
    // The TTL was read in the same step as the write, so no time has passed.
    await this.fitStalePeriod(fullKey, draft, grantedMs, 0, options);
    return { version: results[0].version, freshMs: Math.min(draft.freshMs, grantedMs) };
  }

  private noteTags(fullKey: Uint8Array, { tags }: Draft, version?: number): void {
    const { knownTags } = this.deps;
    if (tags.length > 0 || !knownTags.isEmpty) knownTags.note(decodeUtf8(fullKey), tags, version);
  }

  /** Returns the key's new version if it has written the key again. */
  private async fitStalePeriod(
    fullKey: Uint8Array,
    draft: Draft,
    grantedMs: number,
    passedMsMax: number,
    options: CallOptions,
  ): Promise<number | undefined> {
    const hasStalePeriod = draft.staleMs > 0 || Boolean(draft.other);
    const isCut = hasStalePeriod && grantedMs < keyTtlOf(draft) - passedMsMax;
    // The value is already stored, so the write counts as successful even if this step fails. The value then just
    // becomes stale too early.
    return isCut
      ? this.shortenStaleTime(fullKey, draft, grantedMs, options).catch(() => undefined)
      : undefined;
  }

  /**
   * Shortens the entry's stale period after a cluster rule has capped the key's TTL. In the cluster, that TTL covers
   * the fresh period and then the stale period. If the stale period kept its length, the value would become stale too
   * early, or even immediately.
   */
  private async shortenStaleTime(
    fullKey: Uint8Array,
    draft: Draft,
    grantedMs: number,
    options: CallOptions,
  ): Promise<number | undefined> {
    const { runner } = this.deps;
    const found = await runner.run('getEntry', options, () =>
      readWithMetaCall(fullKey, undefined, keepBytes),
    );
    if (found === null || !equalsPieced(found.value, bytesOf(draft, this.version))) return undefined;
    const comparisons = [{ key: fullKey, version: found.version }];
    const { results } = await runner.run('set', options, () =>
      transactionCall(comparisons, [
        this.setCallOf(fullKey, shortened(draft, grantedMs)),
        keyInfoCall(fullKey),
      ]),
    );
    return results?.[1]?.version;
  }

  private async lookUp(
    key: string,
    fullKey: Uint8Array,
    options: OwnReadOptions,
    copy: Copy | null,
    use: LookupUse,
    expected = this.settings.policy.tags,
  ): Promise<Lookup> {
    const { deps, namespace } = this;
    const onRead = copy && ((marker: string) => this.near?.addMarker(copy, marker));
    const check = new TagCheck(deps, this.prefix + key, options, onRead);
    const reading = deps.runner.run('get', options, () => readWithMetaCall(fullKey, options, holdBytes));
    check.start(expected);
    const found = await reading;
    const missing = {
      state: 'missing',
      version: found?.version ?? 0,
      value: NO_VALUE,
      freshMs: 0,
      bytes: 0,
      live: null,
      tags: [],
      hasOtherShape: false,
    } as const;
    if (found === null) return missing;
    let own: OwnShape | undefined;
    let decoded = { value: NO_VALUE, bytes: 0 };
    let payload: Uint8Array = EMPTY_BYTES;
    try {
      own = ownShapeOf(found.value, this.version);
      const { entry } = own;
      if (entry.kind === EntryKind.value) {
        const { value, bytes } = await this.coder.decode(entry);
        if (use === 'rewrite') payload = keepLent(entry.payload);
        // A near cache's entry lasts, so it must not keep the rest of the response.
        const keep = (): CodedValue => ({
          ...entry,
          payload: copy === null ? keepLent(entry.payload) : copyBytes(entry.payload),
        });
        decoded = { value: this.coder.share(value, use === 'once' && copy === null ? null : keep), bytes };
      }
    } catch (error) {
      deps.events.emit('unreadable', { namespace, key, error });
      if (this.settings.onUnreadable === 'miss')
        return { ...missing, hasOtherShape: own?.hasOther ?? false, isUnreadable: true };
      throw unreadable(error);
    } finally {
      BUFFERS.give(found.value);
    }
    const { entry, sharedTags, hasOther: hasOtherShape } = own;
    // Ignore a lease whose TTL was removed, because it would never expire.
    if (entry.kind === EntryKind.loading && found.ttlMs !== null) return { ...missing, state: 'loading' };
    if (entry.kind > EntryKind.nothing) return { ...missing, hasOtherShape };

    const tags = await check.statesOf(sharedTags, found.version);
    const { state, freshMs } = entryStateOf(entry, found.ttlMs, tags);
    const invalidTag = state === 'fresh' ? undefined : invalidTagOf(sharedTags, tags);
    if (state === 'missing') return { ...missing, tags: entry.tags, invalidTag };
    const live = state === 'fresh' && entry.kind === EntryKind.value ? { ...entry, payload } : null;
    return {
      value: decoded.value,
      bytes: decoded.bytes,
      state,
      version: found.version,
      freshMs,
      live,
      tags: entry.tags,
      hasOtherShape,
      invalidTag,
    };
  }
}

function liveVersionOf({ live, version }: Lookup): number {
  return live === null ? 0 : version;
}
