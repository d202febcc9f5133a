/**
 * The cluster versions that this build knows (docs/decisions/0015-cluster-version.md). A cluster version decides what
 * logs, snapshots and frames may contain. A change of meaning raises the maximum by one, and the older behavior is
 * kept until the minimum is raised.
 */

/** The first version of the current format. Lower ones were never released (docs/decisions/0087-format-3.md). */
export const FIRST_CLUSTER_VERSION = 7;

/** The newest version. The upgrade test makes a newer build by raising it. */
const CLUSTER_VERSION_MAX = 7;
/** The oldest version with which this build can run. */
const CLUSTER_VERSION_MIN = FIRST_CLUSTER_VERSION;

/** Both inclusive. */
export interface VersionRange {
  readonly min: number;
  readonly max: number;
}

export const KNOWN_VERSIONS: VersionRange = { min: CLUSTER_VERSION_MIN, max: CLUSTER_VERSION_MAX };

export const SESSIONS_SINCE = FIRST_CLUSTER_VERSION;
export const SLOTS_CHECKED_SINCE = FIRST_CLUSTER_VERSION;
export const TRANSACTIONS_SINCE = FIRST_CLUSTER_VERSION;

export function knowsVersion(range: VersionRange, version: number): boolean {
  return range.min <= version && version <= range.max;
}

/** `1 to 2`, or `1` alone. */
export function describeVersions({ min, max }: VersionRange): string {
  return min === max ? String(min) : `${min} to ${max}`;
}

/** The `UnknownVersionError` that caused this error; null if there is none. */
export function unknownVersionIn(error: unknown): UnknownVersionError | null {
  for (let cause = error; cause instanceof Error; cause = cause.cause) {
    if (cause instanceof UnknownVersionError) return cause;
  }
  return null;
}

/** Data was written with a cluster version that this build doesn't know. It isn't damaged, but must not be read. */
export class UnknownVersionError extends Error {
  override readonly name = 'UnknownVersionError';
  readonly code = 'UNSUPPORTED_VERSION';

  constructor(what: string, version: number, known: VersionRange) {
    const next = version > known.max ? 'start a newer one' : 'upgrade through a build that knows both';
    super(
      `${what} is of cluster version ${version}, and this build knows ${describeVersions(known)}: ${next}`,
    );
  }
}

/** A snapshot has a format that only a newer build writes. It isn't damaged. */
export class UnknownSnapshotFormat extends RangeError {
  constructor(format: number) {
    super(`snapshot: format version ${format} is unknown`);
  }
}
