/**
 * Counts how the application's reads end, by key prefix, and reports that to the cluster once a second
 * (docs/design/cluster.md#read-reports). A report has no response, and no read waits for it.
 */
import { encodeUtf8, voteForTag, type TagVote } from '../../foundation/base/index.js';
import {
  REPORTED_PREFIXES_MAX,
  type ReadCounts,
  type ReadReport,
} from '../../foundation/cache-codec/index.js';
import type { CancelTimer, Timers } from '../../foundation/ports/index.js';

const REPORT_MS = 1000;
/** Longer keys and tags are truncated in a report. */
const NAME_LENGTH_MAX = 256;

/** See `ReadCounts` in cache.proto. */
export type MissCause = Exclude<keyof ReadCounts, 'key' | 'hits' | 'tag'>;

type Counts = Record<MissCause | 'hits', number> & TagVote & { readonly key: Uint8Array };

/** In its methods, `prefix` is a namespace's prefix or empty, and `key` is the rest of the key. */
export class ReadReports {
  private readonly byPrefix = new Map<string, Counts>();
  private cancelTimer: CancelTimer | null = null;
  private isClosed = false;

  constructor(
    private readonly timers: Timers,
    /** Returns false if no node is reachable. */
    private readonly send: (report: ReadReport) => boolean,
  ) {}

  onHit(prefix: string, key: string): void {
    this.countsOf(prefix, key).hits++;
  }

  /** `tag` is the tag that made the value unusable, or empty. */
  onMiss(prefix: string, key: string, cause: MissCause, tag = ''): void {
    const counts = this.countsOf(prefix, key);
    counts[cause]++;
    voteForTag(counts, tag.slice(0, NAME_LENGTH_MAX), 1);
  }

  /** Sends the last report. */
  close(): void {
    this.isClosed = true;
    this.cancelTimer?.();
    this.report();
  }

  private countsOf(prefix: string, key: string): Counts {
    const name = prefix || key.slice(0, key.indexOf(':') + 1);
    return this.byPrefix.get(name) ?? this.add(name, prefix + key);
  }

  private add(name: string, fullKey: string): Counts {
    if (this.byPrefix.size === REPORTED_PREFIXES_MAX && !this.report()) this.byPrefix.clear();
    const key = encodeUtf8(fullKey.slice(0, NAME_LENGTH_MAX));
    const counts = {
      key,
      hits: 0,
      absent: 0,
      stale: 0,
      invalidated: 0,
      unreadable: 0,
      loading: 0,
      tag: '',
      tagLead: 0,
    };
    this.byPrefix.set(name, counts);
    this.reportLater();
    return counts;
  }

  private reportLater(): void {
    if (this.isClosed) return;
    this.cancelTimer ??= this.timers.after(REPORT_MS, () => {
      this.cancelTimer = null;
      if (!this.report()) this.reportLater();
    });
  }

  /** Returns false if the counts are still unsent. */
  private report(): boolean {
    if (this.byPrefix.size > 0 && !this.send({ prefixes: [...this.byPrefix.values()] })) return false;
    this.byPrefix.clear();
    return true;
  }
}
