/** Simulates a newer build with a copy of the current build that also supports a synthetic next cluster version. */
import { KNOWN_VERSIONS } from '../../../src/base/index.js';
import { makeEditedBuild } from '../../../chaos/processes/edited-build.js';

export const NEXT_VERSION = KNOWN_VERSIONS.max + 1;

/** Creates the build in `directory`, and returns the script to run. */
export function makeNewerBuild(directory: string): string {
  return makeEditedBuild(directory, {
    file: 'base/cluster-version.js',
    from: `CLUSTER_VERSION_MAX = ${KNOWN_VERSIONS.max};`,
    to: `CLUSTER_VERSION_MAX = ${NEXT_VERSION};`,
  });
}
