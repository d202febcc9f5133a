/** The namespaces of one client, by their names. A name has one near cache and one set of counts, however often it is asked for. */
import { QuorateError } from '../../base/index.js';
import type { ClientDeps } from '../client-deps.js';
import { invalidArgument } from '../invalid-argument.js';
import { CachedNamespace } from './cached-namespace.js';
import { readName, readNamespaceOptions, type NamespaceSettings } from './namespace-options.js';
import type { Namespace, NamespaceOptions } from './namespace.js';
import { invalidateTag, type InvalidateOptions } from './tags.js';

/** Markers of tags and leases have keys that begin with this. */
const RESERVED = /^quorate(:|$)/;

export class Namespaces {
  /** For `cache.getOrLoad`: keys as they are. */
  readonly withoutPrefix: CachedNamespace<unknown>;
  private readonly byName = new Map<string, CachedNamespace<unknown>>();

  constructor(private readonly deps: ClientDeps) {
    this.withoutPrefix = this.create('', readNamespaceOptions());
    deps.waits.onClose(() => this.byName.forEach((namespace) => namespace.close()));
    deps.events.on('resync', () => this.byName.forEach((namespace) => namespace.onClusterReplaced()));
  }

  /** Throws INVALID_ARGUMENT. */
  get<T>(name: string, options?: NamespaceOptions<T>): Namespace<T> {
    if (RESERVED.test(readName('name', name)))
      throw invalidArgument('name', name, "one that doesn't begin with 'quorate:'");
    const settings = readNamespaceOptions(options as NamespaceOptions<unknown> | undefined);
    const namespace = this.byName.get(name) ?? this.create(name, settings);
    if (options === undefined || areSame(namespace.settings, settings)) return namespace as Namespace<T>;
    const message = `the namespace ${name} exists with other options; leave them out to get it, or close it first`;
    throw new QuorateError('INVALID_ARGUMENT', message, { argument: 'options' });
  }

  invalidateTag(tag: string, options?: InvalidateOptions): Promise<void> {
    return invalidateTag(this.deps, tag, options, (marker) => {
      for (const namespace of this.byName.values()) namespace.onInvalidated(marker);
    });
  }

  /** This process has cleared the cluster, and need not wait for the watch to say so. */
  dropNearCopies(): void {
    for (const namespace of this.byName.values()) namespace.dropNearCopies();
  }

  private create(name: string, settings: NamespaceSettings): CachedNamespace<unknown> {
    const namespace = new CachedNamespace(this.deps, name, settings, () => this.byName.delete(name));
    this.byName.set(name, namespace);
    return namespace;
  }
}

function areSame(a: NamespaceSettings, b: NamespaceSettings): boolean {
  const textOf = (settings: NamespaceSettings): string =>
    JSON.stringify({ ...settings, codec: null, schema: null });
  return a.codec === b.codec && a.schema === b.schema && textOf(a) === textOf(b);
}
