/** Label values of more than 64 characters need cluster version 8, because earlier builds reject calls from such a node. */
import { CLUSTER_VERSION_8 } from '../../foundation/base/index.js';
import type { ControlFailure, Instance } from '../../foundation/ports/index.js';

const VALUE_LENGTH_MAX_BEFORE_8 = 64;

/** Returns why a cluster at this version can't have the node, or null if it can. */
export function longLabelRejection({ profile }: Instance, clusterVersion: number): ControlFailure | null {
  if (clusterVersion >= CLUSTER_VERSION_8) return null;
  const long = profile.labels
    .map((label) => label.split('='))
    .find(([, value = '']) => value.length > VALUE_LENGTH_MAX_BEFORE_8);
  if (long === undefined) return null;
  const message =
    `the value of the label ${long[0]} has more than ${VALUE_LENGTH_MAX_BEFORE_8} characters, which needs cluster version ` +
    `${CLUSTER_VERSION_8}; use a shorter one until all nodes are upgraded and you have run \`quorate upgrade finish\``;
  return { code: 'UNSUPPORTED_VERSION', message };
}
