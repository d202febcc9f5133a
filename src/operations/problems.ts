/**
 * What is wrong with a cluster or needs an administrator, each with the command that helps, where there is one.
 */
import type { ClusterResponse, NodeInfo, RestoreState, ShardInfo } from '../ports/index.js';
import { outageOf, type Outage } from './outage.js';
import { count, rangesText } from './text.js';

/** Groups that do not work as they should, each in the worst list that applies. The meta group is shard 0. */
export interface WeakShards {
  /** Too few replicas are alive for a leader. */
  readonly lost: readonly ShardInfo[];
  readonly leaderless: readonly ShardInfo[];
  /** Fewer replicas are alive than there should be. */
  readonly short: readonly ShardInfo[];
}

export function findWeakShards({ nodes, shards, replicas }: ClusterResponse): WeakShards {
  const members = nodes.filter(({ state }) => state !== 'removed');
  const living = new Set(members.filter(({ isAlive }) => isAlive).map(({ id }) => id));
  const weak = { lost: [] as ShardInfo[], leaderless: [] as ShardInfo[], short: [] as ShardInfo[] };
  for (const shard of shards) {
    const voters = shard.replicas.filter(({ isLearner }) => !isLearner);
    const alive = voters.filter(({ node }) => living.has(node)).length;
    if (alive * 2 <= voters.length) weak.lost.push(shard);
    else if (shard.leader === 0) weak.leaderless.push(shard);
    else if (shard.id !== 0 && alive < Math.min(replicas, members.length)) weak.short.push(shard);
  }
  return weak;
}

/** `silent`: nodes that the caller can't reach. The coordinator takes some seconds to notice that. */
export function outageOfCluster(
  { nodes, shards }: ClusterResponse,
  silent: readonly number[] = [],
): Outage | null {
  const down = nodes.filter(
    ({ id, state, isAlive }) => state !== 'removed' && (!isAlive || silent.includes(id)),
  );
  const unserved = shards.filter(({ leader }) => leader === 0).map(({ id }) => id);
  return outageOf(
    { nodes, shards, unserved },
    down.map(({ id }) => id),
  );
}

/** `the meta group and shards 1-2`; null: there are none. */
export function namesOf(shards: readonly ShardInfo[]): string | null {
  const real = shards.map(({ id }) => id).filter((id) => id !== 0);
  const names = real.length === 0 ? [] : [`shard${real.length === 1 ? '' : 's'} ${rangesText(real)}`];
  if (real.length < shards.length) names.unshift('the meta group');
  return names.length === 0 ? null : names.join(' and ');
}

export function problemsOf(cluster: ClusterResponse): string[] {
  const { nodes, plans, replicas, restore } = cluster;
  const members = nodes.filter(({ state }) => state !== 'removed');
  const weak = findWeakShards(cluster);
  const [lost, leaderless, few] = [namesOf(weak.lost), namesOf(weak.leaderless), namesOf(weak.short)];
  return [
    ...(restore ? [`${describeRestore(restore)}; unless it is running: ${continueRestore(restore)}`] : []),
    ...members.filter(({ isAlive }) => !isAlive).map(deadNode),
    ...(lost === null
      ? []
      : [
          `${lost}: too few replicas are alive to serve: bring their nodes back, or see quorate shard recover --help`,
        ]),
    ...(leaderless === null ? [] : [`${leaderless}: no leader at the moment`]),
    ...(few === null ? [] : [`${few}: fewer than ${count(replicas, 'replica')} alive`]),
    ...members
      .filter(({ state }) => state === 'joining')
      .map(({ id }) => `node ${id} waits to be admitted: quorate node add ${id}`),
    ...plans
      .filter(({ state }) => state === 'paused')
      .map(({ id }) => `plan ${id} is paused: quorate plan resume ${id}`),
  ];
}

function deadNode({ id, addresses, replicas }: NodeInfo): string {
  return `node ${id} (${addresses.grpc}) does not answer; it has ${count(replicas, 'replica')}`;
}

export function describeRestore({
  backup,
  closesCluster,
  shardsDone,
  shardsTotal,
  options,
}: RestoreState): string {
  const effect = closesCluster ? 'the cluster refuses all clients' : `only some keys of ${options} are there`;
  return `the restore of backup ${backup} is unfinished, with ${shardsDone} of its ${count(shardsTotal, 'shard')} done: ${effect}`;
}

/** The target that the cluster records for a backup that was downloaded. */
export const DOWNLOADED = 'POST /v1/admin/backup';

/** The command that goes on with a restore. */
export function continueRestore({ source, backup, options }: RestoreState): string {
  return `quorate restore ${source} --backup ${backup} ${options}`.trimEnd();
}
