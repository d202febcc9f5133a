/**
 * `wrap`: a proxy that puts a cache in front of an object. Read methods go through `getOrLoad`, with a key built from
 * the method's name and arguments. Write methods call the object, and then invalidate the results that they changed.
 */
import { encodeUtf8, hashBytes, QuorateError } from '../../foundation/base/index.js';
import { messageOf } from '../client-events.js';
import { checkFunction, checkOptions, invalidArgument, readFlag } from '../arguments.js';
import { isPlainObject } from '../keys-and-values.js';
import { readCallArguments } from './call-arguments.js';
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
   * Builds a call's cache key. By default, the key describes the arguments exactly, including the order of their
   * properties, and the method receives copies of them. They must then be plain data: primitives, symbols from
   * `Symbol.for`, dates, arrays and plain objects, without getters, hidden properties or cycles. Other calls reject
   * with INVALID_ARGUMENT.
   *
   * With this option the arguments aren't copied. Don't modify them after the call, because the wrapped method may run
   * later.
   */
  readonly key?: (...args: Args) => string | number;
  /** The result's tags, or a function that returns them for a call's arguments. `wrap` uses 2 of a value's 16 tags. */
  readonly tags?: readonly string[] | ((...args: Args) => readonly string[]);
}

/** Which cached results `wrap` invalidates when a write method is called. */
export interface WritingMethod<Store, Args extends unknown[]> {
  /**
   * The cached methods whose results this method changes. Pass an object keyed by method name, or an array of names.
   *
   * - In an object, map a name to a function to invalidate one result. The function takes this call's arguments, and
   *   returns the arguments of the cached call. The order of properties doesn't matter here, nor do undefined
   *   properties and undefined last arguments.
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
  /**
   * The namespace for the results. All processes that use a name share its results, so objects that may return
   * different results for one call need different names.
   */
  readonly name: string;
}

type Method = (...args: unknown[]) => Promise<unknown>;
type Target = readonly [name: string, argumentsOf: 'all' | ((...args: unknown[]) => unknown[])];

/** How a cached method's keys are built. */
interface Keying {
  /** The method's name, without the characters that could make its keys equal to another method's. */
  readonly prefix: string;
  readonly keyOf: CachedMethod<unknown[]>['key'];
}

/** One call of a cached method. */
interface Call {
  readonly name: string;
  readonly args: unknown[];
  readonly key: string;
  /** The key of the same call in its usual form. */
  readonly usualKey: string;
  readonly isKeyedByArguments: boolean;
}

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
    if (options?.name === undefined)
      throw invalidArgument(
        'name',
        undefined,
        "a name for this object's results, as in wrap(store, methods, { name })",
      );
    const { name, ...rest } = options;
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
  readonly cached = new Map<string, Keying>();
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
    const prefix = name.replace(/[%:(]/g, (character) => `%${character.charCodeAt(0).toString(16)}`);
    this.cached.set(name, { prefix, keyOf: key });
    const read = async (args: unknown[], counts: MethodCounts | null = null): Promise<unknown> => {
      const own = typeof tags === 'function' ? tags(...args) : tags;
      // Always add the method's tag, because a writer in another process may invalidate all of the method's results.
      const all = [...own, this.tagOf(name)];
      const call = this.callOf(name, args);
      if (call.key !== call.usualKey) all.push(this.variantsTagOf(call));
      const loadOptions = { ...rest, tags: all, [METHOD_COUNTS]: counts };
      return this.namespace.getOrLoad(call.key, () => this.call(name, call.args), loadOptions);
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
        of === 'all' ? [] : [this.callOf(target, readArguments(target, of(...args)))],
      );
      const tags = [
        ...targets.flatMap(([target, of]) => (of === 'all' ? [this.tagOf(target)] : [])),
        ...calls.flatMap((call) => (call.isKeyedByArguments ? [this.variantsTagOf(call)] : [])),
        ...invalidatesTags(...args),
      ];
      const invalidate = (): Promise<unknown> =>
        Promise.all([
          ...calls.map(({ usualKey }) => this.namespace.delete(usualKey)),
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
      if (isThrough) await Promise.allSettled(calls.map((call) => this.reloads.get(call.name)?.(call.args)));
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

  private async call(name: string, args: unknown[]): Promise<unknown> {
    return (Reflect.get(this.store, name) as Method).apply(this.store, args);
  }

  /**
   * Calls that differ only in what `usualText` leaves out have their own results, but a write invalidates them together.
   * The call without such peculiarities is deleted by its key, and the others share a tag.
   */
  private callOf(name: string, given: unknown[]): Call {
    const { keyOf, prefix: method } = this.cached.get(name) as Keying;
    if (keyOf !== undefined) {
      const key = `${method}:${readKey(keyOf(...given))}`;
      return { name, args: given, key, usualKey: key, isKeyedByArguments: false };
    }
    // Copy the arguments, because the wrapped method runs later. If the caller changed one in the meantime, the result
    // would be cached under the wrong key.
    const { copies: args, exactText, usualText } = readCallArguments(given);
    const key = `${method}(${exactText})`;
    const usualKey = usualText === exactText ? key : `${method}(${usualText})`;
    return { name, args, key, usualKey, isKeyedByArguments: true };
  }

  /** If two hashes collide, a write only invalidates more than it has to. */
  private variantsTagOf({ name, usualKey }: Call): string {
    return `${this.tagOf(name)}:${(hashBytes(encodeUtf8(usualKey)) >>> 0).toString(36)}`;
  }

  private tagOf(name: string): string {
    return `${this.namespace.name}:${name}`;
  }
}

function readArguments(target: string, args: unknown): unknown[] {
  if (Array.isArray(args)) return args;
  throw invalidArgument(`invalidates.${target}`, args, 'a function that returns an array of arguments');
}
