/**
 * Checks the tags of the value that one read finds (docs/design/clients.md#tags). The markers of the tags that the
 * value is expected to have are read together with it, which saves a round trip.
 *
 * Such a marker may be read before the value is written. If it has the value's generation, the value is valid anyway,
 * because every invalidation that ended before the read began has changed it. If it doesn't, the writer may have created
 * the marker just afterward. It is then read again, unless the value is known to be older than the read.
 */
import type { StoredTag } from '../../foundation/cache-codec/index.js';
import type { ClientDeps } from '../client-deps.js';
import type { KnownValue } from './known-tags.js';
import type { OwnReadOptions } from './operations.js';
import { markerKey, readMarker, tagStateOf, type Marker, type TagState } from './tags.js';

export class TagCheck {
  private readonly known: KnownValue | undefined;
  private early: Map<string, Promise<Marker | null>> | null = null;

  /** Create it before the value's read is sent. `onRead` is called before a marker is read. */
  constructor(
    private readonly deps: ClientDeps,
    private readonly key: string,
    private readonly options: OwnReadOptions,
    private readonly onRead: ((marker: string) => void) | null = null,
  ) {
    this.known = deps.knownTags.of(key);
  }

  /** Reads the markers of these tags, and of those that the key's value had the last time. */
  start(named: readonly string[] = []): void {
    if (named.length === 0 && this.known === undefined) return;
    if (!this.deps.knownTags.hasRoom()) return;
    const early = (this.early = new Map<string, Promise<Marker | null>>());
    for (const name of [...named, ...(this.known?.names ?? [])]) {
      if (early.has(name)) continue;
      const marker = this.read(name);
      marker.catch(() => undefined); // It matters only if the value has this tag.
      early.set(name, marker);
    }
  }

  /** `tags` and `version` are those of the value that was read. */
  statesOf(tags: readonly StoredTag[], version: number): Promise<TagState[]> {
    this.deps.knownTags.note(this.key, tags, version);
    const stateOf = async (tag: StoredTag): Promise<TagState> => {
      const early = this.early?.get(tag.name);
      const first = early && tagStateOf(await early, tag);
      if (first !== undefined && (first.state === 'valid' || version === this.known?.version)) return first;
      return tagStateOf(await this.read(tag.name), tag);
    };
    return Promise.all(tags.map(stateOf));
  }

  private read(name: string): Promise<Marker | null> {
    const marker = markerKey(name);
    this.onRead?.(marker);
    const { deps, options } = this;
    const read = (): Promise<Marker | null> => readMarker(deps, marker, options);
    const isOrdinary = (options.signal ?? options.consistency ?? options.isForAnyReplica) === undefined;
    return isOrdinary ? deps.markerReads.share(marker, options.deadline, read) : read();
  }
}
