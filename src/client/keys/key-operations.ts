/** Implements the client's key-value methods, which key-client.ts documents. */
import type { Pieced, QuorateError } from '../../foundation/base/index.js';
import { CacheSetCondition } from '../../foundation/cache-codec/index.js';
import { checkOptions, invalidArgument, listOf, type Duration } from '../arguments.js';
import { BatchError, type ItemResult } from '../calls/batch-call.js';
import type { CallRunner } from '../calls/call-runner.js';
import type { ReplyReader, Call } from '../calls/call.js';
import { asItemError, runForEachKey } from '../calls/each-key.js';
import type { ClientDeps } from '../client-deps.js';
import {
  CALL_OPTIONS,
  type CallOptions,
  type ManyOptions,
  type ReadOptions,
  type WriteOptions,
} from '../client-options.js';
import { isWrongType } from '../connections/operation.js';
import { checkKey, isValidText, type Key, type Value } from '../keys-and-values.js';
import {
  Deferred,
  deferredCall,
  hasKnownTags,
  liveCall,
  liveCallWith,
  replyReaderOf,
  sharedReplyReader,
  ttlOf,
  type LiveReader,
} from './live-values.js';
import { decodeBare, decodeInForm, isBytesForm, readForm, toStored, type ValueForm } from '../value-forms.js';
import type { Applied, Entry, FormOptions, IncrementOptions, KeyClient, Written } from './key-client.js';
import {
  compareAndDeleteCall,
  compareAndSetCall,
  countCall,
  deleteCall,
  incrementCall,
  persistCall,
  readApplied,
  readWritten,
  setCall,
  touchCall,
  ttlCall,
} from './operations.js';
import { changeTtl } from './ttl-changes.js';

const TTL_OPTIONS = [...CALL_OPTIONS, 'consistency', 'maxStaleness'];
const READ_OPTIONS = [...TTL_OPTIONS, 'as'];
const WRITE_OPTIONS = [...CALL_OPTIONS, 'ttl', 'expireAt', 'keepTtl', 'as'];
const INCREMENT_OPTIONS = [...CALL_OPTIONS, 'ttl'];

type GetOptions = ReadOptions & FormOptions;
type SetOptions = WriteOptions & FormOptions;

/** Returns the remaining TTL. */
const TTL_READER: LiveReader<number | undefined> = {
  missing: () => undefined,
  withFreshMs: (_result, freshMs) => freshMs,
  bare: (_bytes, _version, freshMs) => freshMs,
  enveloped: (_entry, _version, freshMs) => freshMs,
};

export class KeyOperations implements KeyClient {
  private readonly runner: CallRunner;
  private readonly valueReaders = new Map<ValueForm | undefined, LiveReader<unknown>>();
  private readonly replyReaders = new Map<ValueForm | undefined, ReplyReader<unknown>>();

  constructor(protected readonly deps: ClientDeps) {
    this.runner = deps.runner;
  }

  get<T>(key: Key, options?: GetOptions): Promise<T | undefined> {
    try {
      checkOptions(options, READ_OPTIONS);
      const call =
        affectsTagChecks(options) || hasKnownTags(this.deps, key)
          ? liveCall(this.deps, key, options, this.readerOf<T>(options))
          : liveCallWith(key, options, this.sharedReaderOf<T>(options));
      return this.runner.start('get', options, call);
    } catch (error) {
      return this.runner.reject('get', error);
    }
  }

  getEntry<T>(key: Key, options?: GetOptions): Promise<Entry<T> | undefined> {
    return this.run('getEntry', options, READ_OPTIONS, () => {
      const values = this.readerOf<T>(options);
      const isStale = options?.consistency === 'stale';
      const entryOf = (value: T | undefined, version: number, freshMs: number): Entry<T> => ({
        value: value as T,
        version,
        ttlMs: ttlOf(freshMs),
        source: isStale ? 'replica' : 'cluster',
        stalenessMs: isStale ? Infinity : 0,
      });
      return liveCall<Entry<T> | undefined>(this.deps, key, options, {
        missing: () => undefined,
        withFreshMs: (entry, freshMs) => entry && { ...entry, ttlMs: ttlOf(freshMs) },
        bare: (bytes, version, freshMs, isOwned) =>
          entryOf(values.bare(bytes, version, freshMs, isOwned), version, freshMs),
        enveloped: (entry, ...meta) => entryOf(values.enveloped(entry, ...meta), ...meta),
      });
    });
  }

  async has(key: Key, options?: ReadOptions): Promise<boolean> {
    return (await this.readTtl('has', key, options)) !== undefined;
  }

  async ttl(key: Key, options?: ReadOptions): Promise<number | undefined> {
    const live = this.readTtl('ttl', key, options);
    // If the key is a collection, the read above gets no TTL, so a second read asks for just the TTL. Both reads are
    // sent now, so that no later call on the key can come between them.
    const stored = this.run('ttl', options, TTL_OPTIONS, () => ttlCall(key, options));
    stored.catch(() => undefined);
    const ttlMs = await live;
    return ttlMs === 'opaque' ? ((await stored) ?? undefined) : ttlMs;
  }

  /**
   * Resolves to `opaque` for a key that exists but can't be read as a value, such as a collection. It reads the value's
   * envelope, which says whether the key counts as missing, but not the payload.
   */
  private readTtl(name: string, key: Key, options?: ReadOptions): Promise<number | 'opaque' | undefined> {
    return this.run(name, options, TTL_OPTIONS, () => {
      const call = liveCall(this.deps, key, options, TTL_READER);
      call.envelopeOnly = true;
      return call;
    }).catch((error: unknown) => {
      if (isWrongType(error)) return 'opaque';
      throw error;
    });
  }

  set(key: Key, value: Value, options?: SetOptions): Promise<Written> {
    return this.setIf('set', CacheSetCondition.none, key, value, options, readWritten);
  }

  setIfAbsent(key: Key, value: Value, options?: SetOptions): Promise<Applied> {
    return this.setIf('setIfAbsent', CacheSetCondition.ifAbsent, key, value, options, readApplied);
  }

  setIfPresent(key: Key, value: Value, options?: SetOptions): Promise<Applied> {
    return this.setIf('setIfPresent', CacheSetCondition.ifPresent, key, value, options, readApplied);
  }

  delete(key: Key, options?: CallOptions): Promise<boolean> {
    return this.run('delete', options, CALL_OPTIONS, () => deleteCall(key));
  }

  compareAndSet(key: Key, expectedVersion: number, value: Value, options?: SetOptions): Promise<Applied> {
    return this.run('compareAndSet', options, WRITE_OPTIONS, () =>
      compareAndSetCall(key, expectedVersion, this.encode(value, options), options),
    );
  }

  compareAndDelete(key: Key, expectedVersion: number, options?: CallOptions): Promise<Applied> {
    return this.run('compareAndDelete', options, CALL_OPTIONS, () =>
      compareAndDeleteCall(key, expectedVersion),
    );
  }

  increment(key: Key, delta: number | bigint = 1, options?: IncrementOptions): Promise<number | bigint> {
    return this.run('increment', options, INCREMENT_OPTIONS, () =>
      options?.ttl === undefined
        ? incrementCall(key, delta)
        : countCall(key, delta, options.ttl).map(({ count }) => count),
    );
  }

  touch(key: Key, ttl: Duration, options?: CallOptions): Promise<boolean> {
    return this.changeTtl('touch', options, () => touchCall(key, ttl));
  }

  persist(key: Key, options?: CallOptions): Promise<boolean> {
    return this.changeTtl('persist', options, () => persistCall(key));
  }

  async getMany<T>(keys: Iterable<Key>, options?: GetOptions & ManyOptions): Promise<(T | undefined)[]> {
    type Item = T | undefined | Deferred<T | undefined>;
    let list: Key[] = [];
    let hasTags = false;
    const defer = (finish: () => Promise<T | undefined>): Item => {
      hasTags = true;
      return new Deferred(finish);
    };
    let results: readonly ItemResult<Item>[];
    try {
      const values = await this.runner.runMany('getMany', options, () => {
        checkOptions(options, [...READ_OPTIONS, 'onProgress']);
        const [reader, settings] = [this.readerOf<T>(options), { ...options }];
        const items = itemsOf(keys);
        list = items.keys;
        return {
          keys: list,
          invalid: items.invalid,
          gets: {
            read: replyReaderOf(this.deps, settings, reader, defer, null),
            includes: (index) => !hasKnownTags(this.deps, list[index] as Key),
          },
          callOf: (index) => deferredCall(this.deps, list[index] as Key, settings, reader, defer),
        };
      });
      if (!hasTags) return values as (T | undefined)[];
      results = values.map((value) => ({ ok: true, value }));
    } catch (error) {
      if (!hasTags || !(error instanceof BatchError)) throw error;
      results = error.results as readonly ItemResult<Item>[];
    }
    return runForEachKey(this.deps, list, undefined, async (index) => {
      const result = results[index] as ItemResult<Item>;
      if (!result.ok) throw result.error;
      return result.value instanceof Deferred ? result.value.finish() : result.value;
    });
  }

  setMany(entries: Iterable<readonly [Key, Value]>, options?: SetOptions & ManyOptions): Promise<Written[]> {
    return this.runner.runMany('setMany', options, () => {
      checkOptions(options, [...WRITE_OPTIONS, 'onProgress']);
      readForm(options?.as);
      const keys: Key[] = [];
      const invalid = new Map<number, QuorateError>();
      const values = listOf('entries', entries).map((entry, i) => {
        if (!Array.isArray(entry)) throw invalidArgument(`entries[${i}]`, entry, 'a [key, value] pair');
        keys.push(checkItem(invalid, i, () => checkKey(entry[0], `entries[${i}]key`)));
        return checkItem(invalid, i, () => this.encode(entry[1], options, `entries[${i}]value`));
      });
      const expiry = { ...options };
      return {
        keys,
        invalid,
        callOf: (index) => setCall(keys[index] as Key, values[index] as string | Pieced, expiry, readWritten),
      };
    });
  }

  deleteMany(keys: Iterable<Key>, options?: ManyOptions): Promise<boolean[]> {
    return this.runner.runMany('deleteMany', options, () => {
      checkOptions(options, [...CALL_OPTIONS, 'onProgress']);
      const items = itemsOf(keys);
      return { ...items, callOf: (index) => deleteCall(items.keys[index] as Key) };
    });
  }

  private changeTtl(
    name: string,
    options: CallOptions | undefined,
    make: () => Call<boolean>,
  ): Promise<boolean> {
    try {
      checkOptions(options, CALL_OPTIONS);
      return changeTtl(this.deps, name, make(), options);
    } catch (error) {
      return this.runner.reject(name, error);
    }
  }

  private encode(value: unknown, options: FormOptions | undefined, name?: string): string | Pieced {
    return toStored(this.deps.formats, value, readForm(options?.as), name);
  }

  private readerOf<T>(options: FormOptions | undefined): LiveReader<T | undefined> {
    const form = readForm(options?.as);
    const reader = this.valueReaders.get(form) ?? this.createReader(form);
    return reader as LiveReader<T | undefined>;
  }

  private sharedReaderOf<T>(options: FormOptions | undefined): ReplyReader<T | undefined> {
    const form = options?.as;
    let read = this.replyReaders.get(form);
    if (read === undefined) {
      read = sharedReplyReader(this.deps, form, this.readerOf(options));
      this.replyReaders.set(form, read);
    }
    return read as ReplyReader<T | undefined>;
  }

  private createReader(form: ValueForm | undefined): LiveReader<unknown> {
    const reader: LiveReader<unknown> = {
      withFreshMs: (value) => value,
      missing: () => undefined,
      bare: (bytes, _version, _freshMs, isOwned) =>
        isOwned && isBytesForm(form) ? bytes : decodeBare(bytes, form),
      enveloped: (entry) => decodeInForm(this.deps.formats, entry, form),
    };
    this.valueReaders.set(form, reader);
    return reader;
  }

  private setIf<T>(
    name: string,
    condition: CacheSetCondition,
    key: Key,
    value: Value,
    options: SetOptions | undefined,
    read: ReplyReader<T>,
  ): Promise<T> {
    try {
      checkOptions(options, WRITE_OPTIONS);
      return this.runner.start(
        name,
        options,
        setCall(key, this.encode(value, options), options, read, condition),
      );
    } catch (error) {
      return this.runner.reject(name, error);
    }
  }

  private run<T>(
    name: string,
    options: CallOptions | undefined,
    known: string[],
    make: () => Call<T>,
  ): Promise<T> {
    return this.runner.run(name, options, () => {
      checkOptions(options, known);
      return make();
    });
  }
}

/** Whether a read has options that also apply to the reads of its value's tags. `maxStaleness` needs `consistency`. */
function affectsTagChecks(options: ReadOptions | undefined): boolean {
  return (options?.deadline ?? options?.signal ?? options?.consistency) !== undefined;
}

function itemsOf(given: Iterable<Key>): { keys: Key[]; invalid: Map<number, QuorateError> } {
  const invalid = new Map<number, QuorateError>();
  const keys = listOf('keys', given).map((key, i) =>
    isValidText(key) ? key : checkItem(invalid, i, () => checkKey(key, `keys[${i}]`)),
  );
  return { keys, invalid };
}

/** Returns the key or value of a batch's item. If it is invalid, notes the item's first error, and returns a placeholder. */
function checkItem<T>(invalid: Map<number, QuorateError>, index: number, check: () => T): T | '' {
  try {
    return check();
  } catch (error) {
    if (!invalid.has(index))
      invalid.set(index, asItemError('INVALID_ARGUMENT', 'the value was rejected', error));
    return '';
  }
}
