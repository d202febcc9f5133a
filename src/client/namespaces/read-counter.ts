/**
 * Tells the cluster how a namespace's reads end, because it leaves their requests out of its hit rate
 * (docs/design/cluster.md#read-reports). Each call counts once for each key, however many requests it takes.
 */
import { QuorateError } from '../../foundation/base/index.js';
import type { StoredTag } from '../../foundation/cache-codec/index.js';
import type { MissCause, ReadReports } from '../dispatch/read-reports.js';
import type { TagState } from '../keys/tags.js';

/** The part of a `Lookup` that explains a miss. */
interface Seen {
  readonly state: string;
  readonly invalidTag?: string | undefined;
  readonly isUnreadable?: true;
}

export class ReadCounter {
  constructor(
    private readonly reports: ReadReports,
    private readonly prefix: string,
  ) {}

  /** `seen` is null if the cluster was unavailable. `isLoading` means that this process is already loading the key. */
  count(key: string, isHit: boolean, seen: Seen | null = null, isLoading = false): void {
    const { reports, prefix } = this;
    if (isHit) reports.onHit(prefix, key);
    else reports.onMiss(prefix, key, causeOf(seen) ?? (isLoading ? 'loading' : 'absent'), seen?.invalidTag);
  }

  /** A read that fails is a miss only if the value is the reason. */
  onError(key: string, error: unknown): void {
    if (QuorateError.is(error) && error.code === 'WRONG_TYPE')
      this.reports.onMiss(this.prefix, key, 'unreadable');
  }
}

/** Returns the name of an invalidated tag, preferably one with a hard invalidation. */
export function invalidTagOf(tags: readonly StoredTag[], states: readonly TagState[]): string | undefined {
  const withState = (wanted: TagState['state']): StoredTag | undefined =>
    tags.find((_, at) => states[at]?.state === wanted);
  return (withState('hard') ?? withState('soft'))?.name;
}

function causeOf(seen: Seen | null): MissCause | null {
  if (seen === null) return null;
  if (seen.invalidTag !== undefined) return 'invalidated';
  if (seen.isUnreadable === true) return 'unreadable';
  return seen.state === 'stale' || seen.state === 'loading' ? seen.state : null;
}
