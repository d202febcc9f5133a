/** The operations on single keys, and on lists of keys, as methods. key-client.ts describes them. */
import { CacheSetCondition } from '../../codec/cache/index.js';
import type { CallRunner } from '../calls/call-runner.js';
import type { AnswerReader, Call } from '../calls/call.js';
import type { CallOptions, ManyOptions, ReadOptions, WriteOptions } from '../client-options.js';
import { checkOptions, invalidArgument, listOf, type Duration } from '../arguments.js';
import type {
  Applied,
  IncrementOptions,
  KeyClient,
  ValueForm,
  ValueWithMeta,
  Written,
} from './key-client.js';
import { checkKey, snapshotOf, type Key, type Value } from '../keys-and-values.js';
import {
  compareAndDeleteCall,
  compareAndSetCall,
  countCall,
  deleteCall,
  incrementCall,
  persistCall,
  readApplied,
  readCall,
  readerOf,
  readWithMetaCall,
  readWritten,
  setCall,
  touchCall,
  ttlCall,
} from './operations.js';

export const CALL_OPTIONS = ['deadline', 'signal'];
const TTL_OPTIONS = [...CALL_OPTIONS, 'consistency', 'maxStaleness'];
const READ_OPTIONS = [...TTL_OPTIONS, 'as'];
const WRITE_OPTIONS = [...CALL_OPTIONS, 'ttl', 'expireAt', 'keepTtl'];
const INCREMENT_OPTIONS = [...CALL_OPTIONS, 'ttl'];

type FormOptions = ReadOptions & { readonly as?: ValueForm };

export class KeyOperations implements KeyClient {
  constructor(private readonly runner: CallRunner) {}

  get<T>(key: Key, options?: FormOptions): Promise<T | null> {
    try {
      checkOptions(options, READ_OPTIONS);
      return this.runner.start('get', options, readCall(key, options, readerOf<T>(options?.as)));
    } catch (error) {
      return this.runner.refuse('get', error);
    }
  }

  getWithMeta<T>(key: Key, options?: FormOptions): Promise<ValueWithMeta<T> | null> {
    return this.runner.run('getWithMeta', options, () => {
      checkOptions(options, READ_OPTIONS);
      return readWithMetaCall(key, options, readerOf<T>(options?.as));
    });
  }

  has(key: Key, options?: ReadOptions): Promise<boolean> {
    return this.run('has', options, TTL_OPTIONS, () => ttlCall(key, options).map((ttlMs) => ttlMs !== null));
  }

  ttl(key: Key, options?: ReadOptions): Promise<number | null> {
    return this.run('ttl', options, TTL_OPTIONS, () => ttlCall(key, options));
  }

  set(key: Key, value: Value, options?: WriteOptions): Promise<Written> {
    return this.setIf('set', CacheSetCondition.none, key, value, options, readWritten);
  }

  setIfAbsent(key: Key, value: Value, options?: WriteOptions): Promise<Applied> {
    return this.setIf('setIfAbsent', CacheSetCondition.ifAbsent, key, value, options, readApplied);
  }

  setIfPresent(key: Key, value: Value, options?: WriteOptions): Promise<Applied> {
    return this.setIf('setIfPresent', CacheSetCondition.ifPresent, key, value, options, readApplied);
  }

  delete(key: Key, options?: CallOptions): Promise<boolean> {
    return this.run('delete', options, CALL_OPTIONS, () => deleteCall(key));
  }

  compareAndSet(key: Key, expectedVersion: number, value: Value, options?: WriteOptions): Promise<Applied> {
    return this.run('compareAndSet', options, WRITE_OPTIONS, () =>
      compareAndSetCall(key, expectedVersion, value, options),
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
    return this.run('touch', options, CALL_OPTIONS, () => touchCall(key, ttl));
  }

  persist(key: Key, options?: CallOptions): Promise<boolean> {
    return this.run('persist', options, CALL_OPTIONS, () => persistCall(key));
  }

  getMany<T>(keys: Iterable<Key>, options?: FormOptions & ManyOptions): Promise<(T | null)[]> {
    return this.runner.runMany('getMany', options, () => {
      checkOptions(options, [...READ_OPTIONS, 'onProgress']);
      const reader = readerOf<T>(options?.as);
      const [list, settings] = [keysOf(keys), { ...options }];
      return { keys: list, callOf: (index) => readCall(list[index] as Key, settings, reader) };
    });
  }

  setMany(
    entries: Iterable<readonly [Key, Value]>,
    options?: WriteOptions & ManyOptions,
  ): Promise<Written[]> {
    return this.runner.runMany('setMany', options, () => {
      checkOptions(options, [...WRITE_OPTIONS, 'onProgress']);
      const keys: Key[] = [];
      const values = listOf('entries', entries).map((entry, i) => {
        if (!Array.isArray(entry)) throw invalidArgument(`entries[${i}]`, entry, 'an array of key and value');
        keys.push(checkKey(entry[0], `entries[${i}]key`));
        return snapshotOf(entry[1], `entries[${i}]value`);
      });
      const expiry = { ...options };
      return {
        keys,
        callOf: (index) => setCall(keys[index] as Key, values[index] as Value, expiry, readWritten),
      };
    });
  }

  deleteMany(keys: Iterable<Key>, options?: ManyOptions): Promise<boolean[]> {
    return this.runner.runMany('deleteMany', options, () => {
      checkOptions(options, [...CALL_OPTIONS, 'onProgress']);
      const list = keysOf(keys);
      return { keys: list, callOf: (index) => deleteCall(list[index] as Key) };
    });
  }

  private setIf<T>(
    name: string,
    condition: CacheSetCondition,
    key: Key,
    value: Value,
    options: WriteOptions | undefined,
    read: AnswerReader<T>,
  ): Promise<T> {
    try {
      checkOptions(options, WRITE_OPTIONS);
      return this.runner.start(name, options, setCall(key, value, options, read, condition));
    } catch (error) {
      return this.runner.refuse(name, error);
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

function keysOf(keys: Iterable<Key>): Key[] {
  return listOf('keys', keys).map((key, i) => checkKey(key, `keys[${i}]`));
}
