/**
 * Reads and writes the entries of one namespace in the cluster, and keeps its near cache in step with that. Loading is built on
 * top of it (loading.ts).
 */
import { EMPTY_BYTES, equalBytes } from '../../base/index.js';
import type { Comparison } from '../../codec/cache/index.js';
import type { Call } from '../calls/call.js';
import { beforeDeadline, KeyedQueue, sharedDeadline, type SharedDeadline } from '../calls/multi-step.js';
import { isUnavailable } from '../calls/shard-breakers.js';
import type { ClientDeps } from '../client-deps.js';
import type { CallOptions, ReadOptions } from '../client-options.js';
import { encodeKey } from '../keys-and-values.js';
import {
  compareAndDeleteCall,
  deleteCall,
  readBytes,
  readWithMetaCall,
  readWritten,
  setCall,
  transactionCall,
  ttlCall,
} from '../keys/operations.js';
import type { NamespaceSettings, Policy } from './namespace-options.js';
import type { Entry } from './namespace.js';
import { NearCache, type Copy } from './near-cache.js';
import {
  decodeEntry,
  encodeEntry,
  EntryKind,
  NO_VALUE,
  ValueCoder,
  type CodedValue,
  type SharedValue,
  type StoredEntry,
  type StoredTag,
} from './value-coder.js';
import { checkTag, markerKey, takeGenerations } from './tags.js';

const ANY_AGE = { consistency: 'stale', maxStaleness: 'any' } as const;
const NOTHING: CodedValue = { codec: '', isCompressed: false, payload: EMPTY_BYTES };
/** A time to live that is shorter than asked by more than this was cut by a rule of the cluster. */
const CUT_MS_MIN = 1000;

/** What a read found. */
export interface Lookup {
  /**
   * `stale`: past its ttl. `soft`: one of its tags was invalidated softly. `missing`: nothing, or nothing that may be used.
   * `loading`: the lease of a loader.
   */
  readonly state: 'fresh' | 'stale' | 'soft' | 'missing' | 'loading';
  /** The key's version; 0 if the key is absent. */
  readonly version: number;
  readonly value: SharedValue;
  /** Time until the value is stale; below 0 once it is. */
  readonly freshMs: number;
  /** Length of the encoded value. */
  readonly bytes: number;
}

/** What is to be stored. `coded` is null if the loader found nothing. */
export interface Draft {
  readonly coded: CodedValue | null;
  readonly freshMs: number;
  readonly staleMs: number;
  readonly tags: readonly StoredTag[];
}

export class EntryStore {
  readonly prefix: string;
  readonly coder: ValueCoder;
  readonly near: NearCache | null;
  /** A write may take several steps. This keeps the calls for one key in their order all the same. */
  private readonly calls = new KeyedQueue();

  constructor(
    private readonly deps: ClientDeps,
    readonly namespace: string,
    settings: NamespaceSettings,
    /** Called when the program calls `set` or `delete`. */
    private readonly onWrite: (key: string) => void,
  ) {
    const prefix = (this.prefix = namespace === '' ? '' : `${namespace}:`);
    const { nearBytesMax: bytesMax, policy } = settings;
    this.coder = new ValueCoder(deps.formats, settings);
    this.near =
      bytesMax === 0
        ? null
        : new NearCache(deps, { namespace, prefix, bytesMax, maxStaleMs: policy.maxStaleMs });
  }

  fullKey(key: string): Uint8Array {
    return encodeKey(this.prefix + key);
  }

  /** Reads the key linearizably, after this process' earlier writes of it and before its later ones. */
  async read(key: string, given: CallOptions): Promise<Lookup> {
    const options = sharedDeadline(this.deps, given);
    if (!this.calls.has(key)) return this.readNow(key, options, true);
    // The next call may begin once the read is sent. If that is a write, the value must not stay in the near cache.
    const send = async (isLast: boolean) => ({ lookup: this.readNow(key, options, isLast) });
    return (await this.inTurn(key, options, send)).lookup;
  }

  /** For `onUnavailable: 'stale'`: whatever a replica or the near cache still has. */
  async readAnyCopy(key: string, options: CallOptions): Promise<Entry<unknown> | undefined> {
    try {
      const anyAge = Object.assign(sharedDeadline(this.deps, options), ANY_AGE);
      const { state, value, version, freshMs } = await this.lookUp(key, this.fullKey(key), anyAge, null);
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
      return copy && this.entryOf(copy);
    }
  }

  async entryOf({ value, version, freshUntil, knownAt }: Copy): Promise<Entry<unknown>> {
    const nowMs = this.deps.clock.monoMs();
    return {
      value: await value.take(),
      version,
      ttlMs: ttlOf(freshUntil - nowMs),
      source: 'near',
      stalenessMs: nowMs - knownAt,
    };
  }

  set(key: string, value: unknown, policy: Policy, given: CallOptions): Promise<void> {
    const options = sharedDeadline(this.deps, given);
    // Without a schema the value is encoded within the call, so that the caller may change it afterwards.
    const encoding = this.coder.hasSchema
      ? beforeDeadline(this.deps, options, 'the schema', this.coder.validate(value)).then((valid) =>
          this.coder.encode(valid),
        )
      : Promise.resolve(this.coder.encode(value));
    encoding.catch(() => undefined); // awaited below, perhaps much later
    return this.change(key, options, async (fullKey) => {
      const coded = await encoding;
      const { freshMs, staleMs } = this.lifetimeOf(policy);
      const tags = await takeGenerations(this.deps, policy.tags, freshMs + staleMs, options);
      const draft = { coded, freshMs, staleMs, tags };
      if (staleMs > 0) await this.store(fullKey, draft, [], null, options);
      else await this.deps.runner.run('set', options, () => setCallOf(fullKey, draft));
    });
  }

  delete(key: string, given: CallOptions): Promise<boolean> {
    const options = sharedDeadline(this.deps, given);
    return this.change(key, options, (fullKey) =>
      this.deps.runner.run('delete', options, () => deleteCall(fullKey)),
    );
  }

  /** Stores a loaded value if the comparisons hold, and deletes the key of its lease, if it has one. Returns whether they held. */
  commit(
    key: string,
    draft: Draft,
    comparisons: readonly Comparison[],
    lease: Uint8Array | null,
    options: CallOptions,
  ): Promise<boolean> {
    return this.store(this.fullKey(key), draft, comparisons, lease, options).finally(() =>
      this.near?.drop(key),
    );
  }

  /** Deletes an old value, if it is still there, because its loader has found nothing. */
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

  private async readNow(key: string, options: CallOptions, mayKeep: boolean): Promise<Lookup> {
    const { near } = this;
    const fullKey = this.fullKey(key);
    const copy = mayKeep ? (near?.beginRead(key, fullKey) ?? null) : null;
    let lookup: Lookup | null = null;
    try {
      return (lookup = await this.lookUp(key, fullKey, options, copy));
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
  ): Promise<boolean> {
    const { applied, results } = await this.deps.runner.run('set', options, () => {
      const steps = [
        setCallOf(fullKey, draft),
        ttlCall(fullKey),
        ...(lease === null ? [] : [deleteCall(lease)]),
      ] as const;
      const call = transactionCall(comparisons, steps);
      return comparisons.length === 0 ? call : call.asOptional();
    });
    const grantedMs = results?.[1] ?? Infinity;
    const isCut = draft.staleMs > 0 && grantedMs < draft.freshMs + draft.staleMs - CUT_MS_MIN;
    // The value is stored. If this fails it is only stale too early, which is no reason to report a failed write.
    if (isCut) await this.shortenStaleTime(fullKey, draft, grantedMs, options).catch(() => undefined);
    return applied;
  }

  /** A rule has cut the time to live. Since the stale time is its last part, the value would be stale too early, or at once. */
  private async shortenStaleTime(
    fullKey: Uint8Array,
    draft: Draft,
    grantedMs: number,
    options: CallOptions,
  ): Promise<void> {
    const { runner } = this.deps;
    const found = await runner.run('getWithMeta', options, () =>
      readWithMetaCall(fullKey, undefined, readBytes),
    );
    if (found === null || !equalBytes(found.value, setCallOf(fullKey, draft).value)) return;
    const shortened = { ...draft, staleMs: Math.max(0, grantedMs - draft.freshMs) };
    const comparisons = [{ key: fullKey, version: found.version }];
    await runner.run('set', options, () => transactionCall(comparisons, [setCallOf(fullKey, shortened)]));
  }

  private async lookUp(
    key: string,
    fullKey: Uint8Array,
    options: ReadOptions,
    copy: Copy | null,
  ): Promise<Lookup> {
    const { deps, namespace } = this;
    const found = await deps.runner.run('get', options, () => readWithMetaCall(fullKey, options, readBytes));
    const missing = {
      state: 'missing',
      version: found?.version ?? 0,
      value: NO_VALUE,
      freshMs: 0,
      bytes: 0,
    } as const;
    if (found === null) return missing;
    let entry: StoredEntry;
    let decoded = { value: NO_VALUE, bytes: 0 };
    try {
      entry = decodeEntry(found.value);
      if (entry.kind === EntryKind.value) {
        const { value, bytes } = await this.coder.decode(entry);
        decoded = { value: this.coder.share(value, entry), bytes };
      }
    } catch (error) {
      deps.events.emit('unreadable', { namespace, key, error });
      return missing;
    }
    // A lease whose time to live somebody has removed would never end.
    if (entry.kind === EntryKind.loading && found.ttlMs !== null) return { ...missing, state: 'loading' };
    if (entry.kind > EntryKind.nothing) return missing;

    const tags = await Promise.all(
      entry.tags.map((tag) => {
        const marker = markerKey(tag.name);
        if (copy !== null) this.near?.addMarker(copy, marker);
        return checkTag(deps, marker, tag, options);
      }),
    );
    if (tags.some(({ state }) => state === 'hard')) return missing;
    const freshMs = Math.min((found.ttlMs ?? Infinity) - entry.staleMs, ...tags.map(({ ttlMs }) => ttlMs));
    const state = freshMs <= 0 ? 'stale' : tags.some(({ state }) => state === 'soft') ? 'soft' : 'fresh';
    return { ...decoded, state, version: found.version, freshMs };
  }
}

function setCallOf(fullKey: Uint8Array, { coded, freshMs, staleMs, tags }: Draft): Call<unknown> {
  const kind = coded === null ? EntryKind.nothing : EntryKind.value;
  const value = encodeEntry({ ...(coded ?? NOTHING), kind, staleMs, tags });
  return setCall(fullKey, value, freshMs === Infinity ? {} : { ttl: freshMs + staleMs }, readWritten);
}

export function ttlOf(freshMs: number): number | null {
  return freshMs === Infinity ? null : Math.max(0, Math.floor(freshMs));
}
