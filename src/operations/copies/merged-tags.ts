/** Merges a file's tagged values into a cluster that is serving clients (docs/decisions/0056-restores.md#tagged-values). */
import { writeWithCurrentTags, type CacheClient } from '../../client/index.js';
import { CopiedTags, isMarker, isTagged } from '../copied-tags.js';
import type { Selection } from './claim.js';
import type { SourceEntry } from './copy-counts.js';
import type { Target } from './target.js';

type StringEntry = SourceEntry & { readonly value: Uint8Array };

export class MergedTags {
  private readonly tags = new CopiedTags();
  private hasOnlyMarkers = true;

  constructor(private readonly selection: Selection) {}

  get hasTaggedValues(): boolean {
    return this.tags.hasTaggedValues;
  }

  /** Whether the file has a marker that a selected value needs, but that isn't selected itself. */
  get omitsMarkers(): boolean {
    return this.tags.neededMarkers().some(({ key }) => !this.selection.prefixes.includes(key));
  }

  /** Call it with every entry that the file has, in the first pass. */
  note(entry: SourceEntry): void {
    if (this.isMarker(entry)) return this.tags.addMarker(entry);
    if (!this.selection.prefixes.includes(entry.key)) return;
    this.hasOnlyMarkers = false;
    if (isString(entry)) this.tags.addValue(this.databaseOf(entry), entry.value);
  }

  /** `cache` may be null if the file has no tagged values. */
  write(target: Target, cache: CacheClient | null, entries: readonly SourceEntry[]): Promise<void> {
    const kept = this.hasOnlyMarkers ? [...entries] : entries.filter((entry) => !this.isMarker(entry));
    if (cache === null) return target.write(kept, false);
    const { nowMs } = target;
    const tagged = kept.flatMap((entry, at) => {
      const ttlMs = entry.expiresAtMs === 0 ? Infinity : entry.expiresAtMs - nowMs;
      const isWritten = ttlMs > 0 && target.wantsKey(entry.database, entry.key);
      const needsTags = isWritten && isString(entry) && isTagged(this.databaseOf(entry), entry.value);
      return needsTags ? [{ ...entry, ttlMs, at }] : [];
    });
    return writeWithCurrentTags(cache, tagged, this.tags.markerOf, (renewed) => {
      for (const [i, { at }] of tagged.entries())
        kept[at] = { ...(kept[at] as SourceEntry), value: renewed[i] as Uint8Array };
      return target.write(kept, false);
    });
  }

  private isMarker(entry: SourceEntry): entry is StringEntry {
    return isString(entry) && isMarker(this.databaseOf(entry), entry.key);
  }

  /** The database that the entry goes to, or -1 if it isn't imported. */
  private databaseOf({ database }: SourceEntry): number {
    const { choice } = this.selection;
    return choice === null ? database : choice.from === database ? choice.to : -1;
  }
}

function isString(entry: SourceEntry): entry is StringEntry {
  return entry.value !== null && entry.piece === undefined;
}
