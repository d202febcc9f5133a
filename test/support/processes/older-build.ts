/**
 * An older build of this program, as a program of its own: what is built, with the oldest cluster version as the newest
 * that it knows. It has no switch that could turn the newer behaviour on. As builds before version 5 do, it calls other nodes
 * where clients call.
 */
import { CLUSTER_SECRET_SINCE, KNOWN_VERSIONS, NODE_PORT_SINCE } from '../../../src/base/index.js';
import { makeEditedBuild } from '../../../chaos/processes/edited-build.js';

/** Makes it in a folder; returns the script to run. */
export function makeOlderBuild(folder: string): string {
  const file = 'base/cluster-version.js';
  return makeEditedBuild(
    folder,
    {
      file,
      from: `CLUSTER_VERSION_MAX = ${KNOWN_VERSIONS.max};`,
      to: `CLUSTER_VERSION_MAX = ${KNOWN_VERSIONS.min};`,
    },
    { file, from: `NODE_PORT_SINCE = ${NODE_PORT_SINCE};`, to: 'NODE_PORT_SINCE = 1_000_000;' },
    {
      file,
      from: `CLUSTER_SECRET_SINCE = ${CLUSTER_SECRET_SINCE};`,
      to: 'CLUSTER_SECRET_SINCE = 1_000_000;',
    },
  );
}
