/**
 * The cluster versions that this build supports (docs/internals/formats.md#changing-a-format). The cluster version
 * determines what logs, snapshots and frames may contain. Any change in their meaning must raise `CLUSTER_VERSION_MAX`
 * by one. The old behavior must be kept until `CLUSTER_VERSION_MIN` is raised too.
 */

/** The version of release 0.1.0. Earlier versions are rejected (docs/internals/formats.md#released-and-unreleased-data). */
export const FIRST_CLUSTER_VERSION = 7;

/** The version that follows release 0.1.0. Whatever that release would apply or read differently waits for it. */
export const CLUSTER_VERSION_8 = 8;

/** The newest supported version. The upgrade test raises it to create a newer build. */
const CLUSTER_VERSION_MAX = 8;
/** The oldest supported version. */
const CLUSTER_VERSION_MIN = FIRST_CLUSTER_VERSION;

/** A range of cluster versions, including both ends. */
export interface VersionRange {
  readonly min: number;
  readonly max: number;
}

export const KNOWN_VERSIONS: VersionRange = { min: CLUSTER_VERSION_MIN, max: CLUSTER_VERSION_MAX };

export function knowsVersion(range: VersionRange, version: number): boolean {
  return range.min <= version && version <= range.max;
}

/** Formats a range as `1 to 2`, or as `1` if it has only one version. */
export function describeVersions({ min, max }: VersionRange): string {
  return min === max ? String(min) : `${min} to ${max}`;
}

/** Returns the `UnknownVersionError` in this error's chain of causes, or null if there is none. */
export function unknownVersionIn(error: unknown): UnknownVersionError | null {
  for (let cause = error; cause instanceof Error; cause = cause.cause) {
    if (cause instanceof UnknownVersionError) return cause;
  }
  return null;
}

/** Data was written with a cluster version that this build doesn't support. It isn't corrupt, but must not be read. */
export class UnknownVersionError extends Error {
  override readonly name = 'UnknownVersionError';
  readonly code = 'UNSUPPORTED_VERSION';

  constructor(what: string, version: number, known: VersionRange) {
    const next =
      version > known.max ? 'run a newer build' : 'upgrade through a build that supports both versions';
    super(
      `${what} has cluster version ${version}, but this build supports ${describeVersions(known)}: ${next}`,
    );
  }
}

/** A snapshot was written in a newer format than this build supports. It isn't corrupt. */
export class UnknownSnapshotFormat extends RangeError {
  constructor(format: number) {
    super(`snapshot: format version ${format} is unknown`);
  }
}
