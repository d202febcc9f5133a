/** Imports a file's tagged values, and keeps the tags of a cluster whose other keys stay (docs/design/copies.md#tagged-values). */
import { writeWithCurrentTags, type CacheClient } from '../../client/index.js';
import { CopiedTags, isMarker, isTagged } from '../copied-tags.js';
import type { Selection } from './claim.js';
import type { SourceEntry } from './copy-counts.js';
import type { Target } from './target.js';

type StringEntry = SourceEntry & { readonly value: Uint8Array };

export class MergedTags {
  private readonly tags = new CopiedTags();
  private hasOnlyMarkers = true;

  /** How many of the values that were written so far have a tag whose marker isn't in the file. */
  valuesWithoutMarker = 0;

  constructor(
    private readonly selection: Selection,
    private readonly isMerge: boolean,
  ) {}

  /** Whether any key other than a marker is selected. */
  get hasSelectedKeys(): boolean {
    return !this.hasOnlyMarkers;
  }

  get renewsValues(): boolean {
    return this.keepsMarkers && this.tags.hasTaggedValues;
  }

  /** Whether the cluster's markers stay, and the file's aren't written. */
  private get keepsMarkers(): boolean {
    return !this.selection.prefixes.includesAll || (this.isMerge && !this.hasOnlyMarkers);
  }

  /** Whether this source key is one of the markers that stay. */
  readonly keeps = (database: number, key: Uint8Array): boolean =>
    this.keepsMarkers && isMarker(this.databaseOf({ database }), key);

  /** Call it with every entry that the file has, in the first pass. */
  note(entry: SourceEntry): void {
    if (this.isMarker(entry)) return this.tags.addMarker(entry);
    if (this.databaseOf(entry) === -1 || !this.selection.prefixes.includes(entry.key)) return;
    this.hasOnlyMarkers = false;
    if (isString(entry)) this.tags.addValue(this.databaseOf(entry), entry.value);
  }

  /** `cache` is null unless `renewsValues`. */
  write(target: Target, cache: CacheClient | null, entries: readonly SourceEntry[]): Promise<void> {
    const kept = entries.filter(({ database, key }) => !this.keeps(database, key));
    if (!this.tags.hasTaggedValues) return target.write(kept, false);
    const { nowMs } = target;
    const tagged = kept.flatMap((entry, at) => {
      const ttlMs = entry.expiresAtMs === 0 ? Infinity : entry.expiresAtMs - nowMs;
      const isWritten = ttlMs > 0 && target.wantsKey(entry.database, entry.key);
      const needsTags = isWritten && isString(entry) && isTagged(this.databaseOf(entry), entry.value);
      return needsTags ? [{ ...entry, ttlMs, at }] : [];
    });
    this.valuesWithoutMarker += tagged.filter(({ value }) => this.tags.lacksMarkerFor(value)).length;
    if (cache === null) return target.write(kept, false);
    const write = (renewed: readonly Uint8Array[]): Promise<void> => {
      for (const [i, { at }] of tagged.entries())
        kept[at] = { ...(kept[at] as SourceEntry), value: renewed[i] as Uint8Array };
      return target.write(kept, false);
    };
    return writeWithCurrentTags(cache, tagged, this.tags.markerOf, write, target.markers);
  }

  private isMarker(entry: SourceEntry): entry is StringEntry {
    return isString(entry) && isMarker(this.databaseOf(entry), entry.key);
  }

  /** The database that the entry goes to, or -1 if it isn't imported. */
  private databaseOf({ database }: Pick<SourceEntry, 'database'>): number {
    const { choice } = this.selection;
    return choice === null ? database : choice.from === database ? choice.to : -1;
  }
}

function isString(entry: SourceEntry): entry is StringEntry {
  return entry.value !== null && entry.piece === undefined;
}
