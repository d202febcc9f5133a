/** `cache.list(key)`: the methods for a Redis list. */
import { readChoice, readInteger } from '../arguments.js';
import type { CallOptions, ReadOptions } from '../client-options.js';
import { encodeKey, type Key } from '../keys-and-values.js';
import { ignore, numberOf, readIndex, type CollectionKey, type PublicPart } from './collection-key.js';

export type ListEnd = 'left' | 'right';

export interface MoveOptions extends CallOptions {
  /** Default: `'left'`. */
  readonly from?: ListEnd;
  /** Default: `'right'`. */
  readonly to?: ListEnd;
}

type PopOptions = CallOptions & { readonly count?: number };

/** Index 0 is the left end, and -1 is the right end. A missing key acts as an empty list. */
export type List<T> = PublicPart<ListMethods<T>>;

export class ListMethods<T> {
  constructor(private readonly at: CollectionKey<T>) {}

  /** LPUSH. Adds the elements one by one, so the last element ends up first. Returns the new length. */
  pushLeft(elements: readonly T[], options?: CallOptions): Promise<number> {
    return this.push('list.pushLeft', 'LPUSH', elements, options);
  }

  /** RPUSH. Returns the new length. */
  pushRight(elements: readonly T[], options?: CallOptions): Promise<number> {
    return this.push('list.pushRight', 'RPUSH', elements, options);
  }

  /** LPOP. Removes and returns the first element, or up to `count` elements. It doesn't block on an empty list. */
  popLeft(options: CallOptions & { readonly count: number }): Promise<T[]>;
  popLeft(options?: CallOptions): Promise<T | undefined>;
  popLeft(options?: PopOptions): Promise<T[] | T | undefined> {
    return this.pop('list.popLeft', 'LPOP', options);
  }

  /** RPOP. Removes and returns the last element, or up to `count` elements. It doesn't block on an empty list. */
  popRight(options: CallOptions & { readonly count: number }): Promise<T[]>;
  popRight(options?: CallOptions): Promise<T | undefined>;
  popRight(options?: PopOptions): Promise<T[] | T | undefined> {
    return this.pop('list.popRight', 'RPOP', options);
  }

  /** LMOVE. Atomically moves one element to another list. Returns the element, or undefined if this list is empty. */
  move(destination: Key, options?: MoveOptions): Promise<T | undefined> {
    const { at } = this;
    return at.write({
      method: 'list.move',
      options,
      ownOptions: ['from', 'to'],
      otherKey: destination,
      words: () => [
        'LMOVE',
        at.key,
        encodeKey(destination, 'destination'),
        readChoice('from', options?.from, ['left', 'right']),
        readChoice('to', options?.to, ['right', 'left']),
      ],
      result: at.elementOrMissing,
    });
  }

  /** LINDEX. Returns undefined if the index is out of range. */
  get(index: number, options?: ReadOptions): Promise<T | undefined> {
    const { at } = this;
    return at.read({
      method: 'list.get',
      options,
      words: () => ['LINDEX', at.key, readIndex('index', index)],
      result: at.elementOrMissing,
    });
  }

  /** LSET. Rejects with INVALID_ARGUMENT if the index is out of range. */
  set(index: number, element: T, options?: CallOptions): Promise<void> {
    const { at } = this;
    return at.write({
      method: 'list.set',
      options,
      words: () => ['LSET', at.key, readIndex('index', index), at.encode('element', element)],
      result: ignore,
    });
  }

  /** LRANGE. Returns the elements from `start` through `stop`. */
  range(start = 0, stop = -1, options?: ReadOptions): Promise<T[]> {
    const { at } = this;
    return at.read({
      method: 'list.range',
      options,
      words: () => ['LRANGE', at.key, readIndex('start', start), readIndex('stop', stop)],
      result: at.elementsOf,
    });
  }

  /** LTRIM. Keeps only the elements from `start` through `stop`. */
  trim(start: number, stop: number, options?: CallOptions): Promise<void> {
    const { at } = this;
    return at.write({
      method: 'list.trim',
      options,
      words: () => ['LTRIM', at.key, readIndex('start', start), readIndex('stop', stop)],
      result: ignore,
    });
  }

  /**
   * LREM. Removes every element that equals `element`, or only the first `count` of them. A negative `count` searches
   * from the right. Returns the number removed.
   */
  remove(element: T, options?: CallOptions & { readonly count?: number }): Promise<number> {
    const { at } = this;
    return at.write({
      method: 'list.remove',
      options,
      ownOptions: ['count'],
      words: () => ['LREM', at.key, readIndex('count', options?.count ?? 0), at.encode('element', element)],
      result: numberOf,
    });
  }

  /** LLEN. */
  size(options?: ReadOptions): Promise<number> {
    const { at } = this;
    return at.read({ method: 'list.size', options, words: () => ['LLEN', at.key], result: numberOf });
  }

  private push(method: string, name: string, elements: readonly T[], options?: CallOptions): Promise<number> {
    const { at } = this;
    return at.write({
      method,
      options,
      words: () => [name, at.key, ...at.encodeAll('elements', elements)],
      result: numberOf,
    });
  }

  private pop(method: string, name: string, options?: PopOptions): Promise<T[] | T | undefined> {
    const { at } = this;
    const count = options?.count;
    return at.write<T[] | T | undefined>({
      method,
      options,
      ownOptions: ['count'],
      words: () => (count === undefined ? [name, at.key] : [name, at.key, readInteger('count', count, 0)]),
      result: count === undefined ? at.elementOrMissing : at.elementsOf,
    });
  }
}
