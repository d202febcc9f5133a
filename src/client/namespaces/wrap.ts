/**
 * `wrap`: a proxy that puts a cache in front of an object. Read methods go through `getOrLoad`, with a key built from
 * the method's name and arguments. Write methods call the object, and then invalidate the results that they changed.
 */
import { QuorateError } from '../../foundation/base/index.js';
import { messageOf } from '../client-events.js';
import { checkFunction, checkOptions, invalidArgument, readFlag } from '../arguments.js';
import { isPlainObject } from '../keys-and-values.js';
import {
  DEFAULT_POLICY,
  LOAD_OPTIONS,
  METHOD_COUNTS,
  NAMESPACE_OPTIONS,
  readKey,
  readPolicy,
  type MethodCounts,
} from './namespace-options.js';
import type { LoadOptions, Namespace, NamespaceOptions } from './namespace.js';
import type { CachedNamespace, Namespaces } from './cached-namespace.js';

type AsyncMethod = (...args: never[]) => Promise<unknown>;
type MethodName<Store> = {
  [Name in keyof Store]: Store[Name] extends AsyncMethod ? Name : never;
}[keyof Store];
type ArgumentsOf<Method> = Method extends (...args: infer Args) => unknown ? Args : never;

/** How `wrap` caches the results of a read method. */
export interface CachedMethod<Args extends unknown[]> extends Omit<LoadOptions, 'tags' | 'signal'> {
  /**
   * Builds a call's cache key. By default, the key is built from all arguments, which must be plain data, and the
   * method receives copies of them. With this option the arguments aren't copied. Don't modify them after the call,
   * because the wrapped method may run later.
   */
  readonly key?: (...args: Args) => string | number;
  /** The result's tags, or a function that returns them for a call's arguments. */
  readonly tags?: readonly string[] | ((...args: Args) => readonly string[]);
}

/** Which cached results `wrap` invalidates when a write method is called. */
export interface WritingMethod<Store, Args extends unknown[]> {
  /**
   * The cached methods whose results this method changes. Pass an object keyed by method name, or an array of names.
   *
   * - In an object, map a name to a function to invalidate one result. The function takes this call's arguments, and
   *   returns the arguments of the cached call.
   * - Map a name to `'all'` to invalidate all of that method's results.
   * - An array means `'all'` for each name in it.
   */
  readonly invalidates:
    | readonly MethodName<Store>[]
    | { readonly [Name in MethodName<Store>]?: 'all' | ((...args: Args) => ArgumentsOf<Store[Name]>) };
  /** Additional tags to invalidate. */
  readonly invalidatesTags?: (...args: Args) => readonly string[];
  /**
   * After the write, reloads each result that was invalidated by a function in `invalidates`, so that the next read is
   * a hit. The write method returns when the reloads have finished.
   */
  readonly writeThrough?: boolean;
}

/** Only methods that return promises can be listed. All other members pass through to the object. */
export type WrappedMethods<Store> = {
  readonly [Name in MethodName<Store>]?:
    | CachedMethod<ArgumentsOf<Store[Name]>>
    | WritingMethod<Store, ArgumentsOf<Store[Name]>>;
};

/** The options of `cache.wrap`, which apply to the namespace that holds the results. */
export interface WrapOptions extends Omit<NamespaceOptions<unknown>, 'schema' | 'prefetch'> {
  /** The namespace for the results. Default `wrapped`. Objects that share a method name need different namespaces. */
  readonly name?: string;
}

type Method = (...args: unknown[]) => Promise<unknown>;
type Target = readonly [name: string, argumentsOf: 'all' | ((...args: unknown[]) => unknown[])];

const CACHED_OPTIONS = [...LOAD_OPTIONS.filter((name) => name !== 'signal'), 'key'];

export class Wrappers {
  /** For each namespace and method name, the wrapped object whose results are cached there. */
  private readonly owners = new WeakMap<Namespace<unknown>, Map<string, object>>();

  constructor(private readonly namespaces: Namespaces) {}

  /** Throws INVALID_ARGUMENT. */
  wrap<Store extends object>(store: Store, methods: WrappedMethods<Store>, options?: WrapOptions): Store {
    if (typeof store !== 'object' || store === null) throw invalidArgument('store', store, 'an object');
    if (!isPlainObject(methods))
      throw invalidArgument('methods', methods, 'an object with options for each method');
    checkOptions(options, [
      ...NAMESPACE_OPTIONS.filter((name) => name !== 'schema' && name !== 'prefetch'),
      'name',
    ]);
    const { name = 'wrapped', ...rest } = options ?? {};
    const namespace = this.namespaces.get(name, Object.keys(rest).length === 0 ? undefined : rest);
    const wrapper = new Wrapper(this.namespaces, namespace, store, methods);

    const owners = this.owners.get(namespace) ?? new Map<string, object>();
    const taken = [...wrapper.cached.keys()].find((method) => (owners.get(method) ?? store) !== store);
    if (taken !== undefined)
      throw invalidArgument(
        'name',
        name,
        `a different name, because this namespace already caches the results of another object's ${taken}()`,
      );
    for (const method of wrapper.cached.keys()) owners.set(method, store);
    this.owners.set(namespace, owners);
    return wrapper.proxy() as Store;
  }
}

class Wrapper {
  readonly cached = new Map<string, CachedMethod<unknown[]>>();
  private readonly methods = new Map<string | symbol, Method>();
  /** The cached methods again, for `writeThrough`. These calls don't count as the method's hits or misses. */
  private readonly reloads = new Map<string, (args: unknown[]) => Promise<unknown>>();

  constructor(
    private readonly namespaces: Namespaces,
    private readonly namespace: CachedNamespace<unknown>,
    private readonly store: object,
    methods: Readonly<Record<string, unknown>>,
  ) {
    const writers: [string, WritingMethod<unknown, unknown[]>][] = [];
    for (const [name, options] of Object.entries(methods)) {
      checkFunction(`store.${name}`, Reflect.get(store, name));
      if (!isPlainObject(options))
        throw invalidArgument(name, options, 'an object with options, such as { ttl } or { invalidates }');
      if ('invalidates' in options)
        writers.push([name, options as unknown as WritingMethod<unknown, unknown[]>]);
      else this.addCached(name, options);
    }
    for (const [name, options] of writers) this.addWriter(name, options);
  }

  /**
   * Returns the proxy. Methods that aren't wrapped run on the original object, so that its private fields work. The
   * proxy's target is a stand-in, because a proxy can't replace the methods of a frozen target.
   */
  proxy(): object {
    const { store, methods } = this;
    return new Proxy(Object.create(store) as object, {
      get(_, name) {
        const member: unknown = methods.get(name) ?? Reflect.get(store, name);
        const isUnbound = typeof member === 'function' && !methods.has(name) && name !== 'constructor';
        return isUnbound ? (member.bind(store) as unknown) : member;
      },
      set: (_, name, value) => Reflect.set(store, name, value),
    });
  }

  private addCached(name: string, options: CachedMethod<unknown[]>): void {
    checkOptions(options, CACHED_OPTIONS);
    const { key, tags = [], ...rest } = options;
    if (key !== undefined) checkFunction(`${name}.key`, key);
    readPolicy(DEFAULT_POLICY, typeof tags === 'function' ? rest : { ...rest, tags });
    this.cached.set(name, options);
    const read = async (args: unknown[], counts: MethodCounts | null = null): Promise<unknown> => {
      const own = typeof tags === 'function' ? tags(...args) : tags;
      // Always add the method's tag, because a writer in another process may invalidate all of the method's results.
      const all = [...own, this.tagOf(name)];
      const cacheKey = this.keyOf(name, args);
      // Copy the arguments, because the wrapped method runs later. If the caller changed one in the meantime, the
      // result would be cached under the wrong key.
      const loadArgs = key === undefined ? args.map(copyOf) : args;
      const loadOptions = { ...rest, tags: all, [METHOD_COUNTS]: counts };
      return this.namespace.getOrLoad(cacheKey, () => this.call(name, loadArgs), loadOptions);
    };
    const counts = this.namespace.countsOf(name);
    this.methods.set(name, (...args) => read(args, counts));
    this.reloads.set(name, read);
  }

  private addWriter(name: string, options: WritingMethod<unknown, unknown[]>): void {
    checkOptions(options, ['invalidates', 'invalidatesTags', 'writeThrough']);
    const { invalidates, invalidatesTags = () => [] } = options;
    checkFunction(`${name}.invalidatesTags`, invalidatesTags);
    const isThrough = readFlag(`${name}.writeThrough`, options.writeThrough, false);
    const targets = this.readTargets(name, invalidates);
    this.methods.set(name, async (...args) => {
      // Run these functions before the write, so that nothing has changed if they throw.
      const calls = targets.flatMap(([target, of]) =>
        of === 'all' ? [] : [this.callOf(target, of(...args))],
      );
      const tags = [
        ...targets.flatMap(([target, of]) => (of === 'all' ? [this.tagOf(target)] : [])),
        ...invalidatesTags(...args),
      ];
      const invalidate = (): Promise<unknown> =>
        Promise.all([
          ...calls.map(({ key }) => this.namespace.delete(key)),
          ...tags.map((tag) => this.namespaces.invalidateTag(tag)),
        ]);
      const result = await this.call(name, args).catch(async (error: unknown) => {
        // A failed write may still have changed something.
        await invalidate().catch(() => undefined);
        throw error;
      });
      await invalidate().catch((cause: unknown) => {
        const message = `${name}() has run, but the cache may still hold older results: ${messageOf(cause)}`;
        throw new QuorateError('INCOMPLETE', message, {}, { cause });
      });
      // Reload instead of caching the written value. Two writers could otherwise update the object in one order, and
      // the cache in the opposite order.
      if (isThrough)
        await Promise.allSettled(calls.map(({ target, args }) => this.reloads.get(target)?.(args)));
      return result;
    });
  }

  private readTargets(name: string, invalidates: unknown): Target[] {
    const what = `${name}.invalidates`;
    if (!Array.isArray(invalidates) && !isPlainObject(invalidates))
      throw invalidArgument(what, invalidates, 'an array or an object');
    const targets = Array.isArray(invalidates)
      ? invalidates.map((target: string): Target => [target, 'all'])
      : (Object.entries(invalidates) as Target[]);
    for (const [target, argumentsOf] of targets) {
      if (!this.cached.has(target))
        throw invalidArgument(
          what,
          target,
          `one of the cached methods (${[...this.cached.keys()].join(', ')})`,
        );
      if (argumentsOf !== 'all') checkFunction(`${what}.${target}`, argumentsOf);
    }
    return targets;
  }

  private callOf(target: string, args: unknown): { target: string; args: unknown[]; key: string } {
    if (!Array.isArray(args))
      throw invalidArgument(`invalidates.${target}`, args, 'a function that returns an array of arguments');
    return { target, args, key: this.keyOf(target, args) };
  }

  private async call(name: string, args: unknown[]): Promise<unknown> {
    return (Reflect.get(this.store, name) as Method).apply(this.store, args);
  }

  private keyOf(name: string, args: unknown[]): string {
    const key = this.cached.get(name)?.key;
    if (key !== undefined) return `${name}:${readKey(key(...args))}`;
    const given = args.slice(0, args.findLastIndex((arg) => arg !== undefined) + 1);
    return `${name}:${given.map(textOf).join()}`;
  }

  private tagOf(name: string): string {
    return `${this.namespace.name}:${name}`;
  }
}

/**
 * Equal arguments produce the same text, regardless of property order. The text has no braces, which would form a hash
 * tag.
 */
function textOf(value: unknown): string {
  if (typeof value === 'string') return JSON.stringify(value).replace(/[%{}]/g, encodeURIComponent);
  if (typeof value === 'bigint') return `${value}n`;
  if (value === null || ['number', 'boolean', 'undefined'].includes(typeof value)) return String(value);
  if (Array.isArray(value)) return `[${value.map(textOf).join()}]`;
  if (isDate(value)) return `@${Number(value)}`;
  if (!isPlainObject(value))
    throw invalidArgument('argument', value, "plain data, or the option 'key' for this method");
  const names = Object.keys(value).filter((name) => value[name] !== undefined);
  return `(${names
    .sort()
    .map((name) => `${textOf(name)}:${textOf(value[name])}`)
    .join()})`;
}

/** Copies a value that `textOf` has accepted. */
function copyOf(value: unknown): unknown {
  if (Array.isArray(value)) return value.map(copyOf);
  if (isDate(value)) return structuredClone(value);
  if (!isPlainObject(value)) return value;
  return {
    ...value,
    ...Object.fromEntries(Object.entries(value).map(([name, part]) => [name, copyOf(part)])),
  };
}

function isDate(value: unknown): boolean {
  return Object.prototype.toString.call(value) === '[object Date]';
}
