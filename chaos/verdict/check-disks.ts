/**
 * Checks the disks of stopped nodes. They must contain only the replicas that the cluster expects there and their
 * checkpoints, with no partly written files.
 */
import type { ClusterResponse } from '../../src/foundation/ports/index.js';
import { firstFew, type Check } from './check.js';

export interface DiskContents {
  readonly node: number;
  /** The replicas in the log. */
  readonly replicas: readonly { readonly group: number; readonly replica: number }[];
  /** The files in `checkpoints`, as `gGROUP/NAME`. */
  readonly files: readonly string[];
}

export function checkDisks(
  shards: readonly Pick<ClusterResponse['shards'][number], 'id' | 'replicas'>[],
  disks: readonly DiskContents[],
): Check {
  const homes = new Set(
    shards.flatMap(({ id, replicas }) => replicas.map(({ node, replica }) => `${node}/${id}/${replica}`)),
  );
  const problems: string[] = [];
  let replicaCount = 0;
  for (const { node, replicas, files } of disks) {
    replicaCount += replicas.length;
    const groups = new Set<string>();
    for (const { group, replica } of replicas) {
      groups.add(`g${group}`);
      if (!homes.delete(`${node}/${group}/${replica}`))
        problems.push(
          `node ${node} keeps replica ${replica} of shard ${group}, which is not a member of that shard`,
        );
    }
    for (const file of files) {
      const [directory = '', name = ''] = file.split('/');
      if (!groups.has(directory))
        problems.push(`node ${node} keeps checkpoints/${file}, which belongs to none of its replicas`);
      else if (name.startsWith('tmp-')) problems.push(`node ${node} left checkpoints/${file} half written`);
    }
  }
  for (const home of homes) {
    const [node, group, replica] = home.split('/');
    problems.push(`replica ${replica} of shard ${group} is not on the disk of node ${node}`);
  }
  return {
    name: 'disks',
    holds: `the nodes store the ${replicaCount} replicas that the cluster lists, and no partially written files`,
    problems: firstFew(problems),
  };
}
