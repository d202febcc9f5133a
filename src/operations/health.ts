/**
 * Pure functions that find weak and unavailable shards in one node's response. The findings (findings/) and the web
 * console share them.
 */
import { hasSlots, numbered } from '../foundation/base/index.js';
import type { ClusterResponse, RestoreState, ShardInfo } from '../foundation/ports/index.js';
import { count, rangesText } from './text.js';

/**
 * The shards that hold keys. Excludes the meta group, and shards that a split is still filling or a merge has emptied.
 */
export function shardsWithSlots({ shards }: Pick<ClusterResponse, 'shards'>): ShardInfo[] {
  return shards.filter((shard) => shard.id !== 0 && hasSlots(shard));
}

export interface ShardCounts {
  readonly replicas: number;
  readonly leaders: number;
}

/** Returns a function that counts a node's replicas and leaders among `shardsWithSlots`, so without the meta group. */
export function shardCounterOf(cluster: Pick<ClusterResponse, 'shards'>): (node: number) => ShardCounts {
  const [replicas, leaders] = [new Map<number, number>(), new Map<number, number>()];
  for (const shard of shardsWithSlots(cluster)) {
    for (const { node } of shard.replicas) replicas.set(node, (replicas.get(node) ?? 0) + 1);
    leaders.set(shard.leader, (leaders.get(shard.leader) ?? 0) + 1);
  }
  return (node) => ({ replicas: replicas.get(node) ?? 0, leaders: leaders.get(node) ?? 0 });
}

/** Unhealthy shards by problem. A shard is listed only under its most severe problem. The meta group is shard 0. */
export interface WeakShards {
  /** Too few replicas are alive to elect a leader. */
  readonly lost: readonly ShardInfo[];
  readonly leaderless: readonly ShardInfo[];
  /** Fewer replicas are alive than configured. */
  readonly short: readonly ShardInfo[];
}

export function findWeakShards({ nodes, shards, replicas }: ClusterResponse): WeakShards {
  const members = nodes.filter(({ state }) => state !== 'removed');
  const living = new Set(members.filter(({ isAlive }) => isAlive).map(({ id }) => id));
  const weak = { lost: [] as ShardInfo[], leaderless: [] as ShardInfo[], short: [] as ShardInfo[] };
  for (const shard of shards) {
    // A shard that a split has just added is still electing its first leader.
    if (!hasSlots(shard) && shard.leader === 0 && shard.replicas.every(({ node }) => living.has(node)))
      continue;
    const voters = shard.replicas.filter(({ isLearner }) => !isLearner);
    const alive = voters.filter(({ node }) => living.has(node)).length;
    if (alive * 2 <= voters.length) weak.lost.push(shard);
    else if (shard.leader === 0) weak.leaderless.push(shard);
    else if (shard.id !== 0 && alive < Math.min(replicas, members.length)) weak.short.push(shard);
  }
  return weak;
}

/**
 * `silent` lists the nodes that the caller can't reach. They count as down even if the response lists them as alive,
 * because the coordinator takes a few seconds to notice a failure. The last argument is any node's status.
 */
export function outageOfCluster(
  { nodes, shards }: ClusterResponse,
  silent: readonly number[] = [],
  { waitingShards }: KnownCluster = {},
): Outage | null {
  const down = nodes.filter(
    ({ id, state, isAlive }) => state !== 'removed' && (!isAlive || silent.includes(id)),
  );
  const unserved = shards.filter(({ leader }) => leader === 0).map(({ id }) => id);
  return outageOf(
    { nodes, shards: shardsWithSlots({ shards }), unserved, waitingShards },
    down.map(({ id }) => id),
  );
}

/** Returns text such as `the meta group and shards 1-2`, or null for an empty list. */
export function namesOf(shards: readonly ShardInfo[]): string | null {
  const real = shards
    .map(({ id }) => id)
    .filter((id) => id !== 0)
    .sort((a, b) => a - b);
  const names = real.length === 0 ? [] : [`shard${real.length === 1 ? '' : 's'} ${rangesText(real)}`];
  if (real.length < shards.length) names.unshift('the meta group');
  return names.length === 0 ? null : names.join(' and ');
}

/** A shard that waits for a node to load its data needs no other explanation, and no repair. */
export function withoutWaitingShards(
  cluster: ClusterResponse,
  { waitingShards }: KnownCluster,
): ClusterResponse {
  return {
    ...cluster,
    shards: cluster.shards.filter(({ id }) => waitingShards?.shards.includes(id) !== true),
  };
}

export function describeRestore({
  backup,
  closesCluster,
  shardsDone,
  shardsTotal,
  options,
}: RestoreState): string {
  const effect = closesCluster
    ? 'the cluster rejects all clients'
    : `only some of the keys for ${options} have been restored`;
  return `the restore of backup ${backup} is unfinished, with ${shardsDone} of its ${count(shardsTotal, 'shard')} done: ${effect}`;
}

/** The command that resumes a restore. */
export function continueRestore({ source, backup, options }: RestoreState): string {
  return `quorate restore ${source} --backup ${backup} ${options}`.trimEnd();
}

/** What one node knows about the cluster. Its status has these fields even if there is no coordinator. */
export interface KnownCluster {
  readonly nodes?: readonly { readonly id: number; readonly state: string }[];
  /** The meta group is ignored, since clients don't need it. */
  readonly shards?: readonly {
    readonly id: number;
    readonly slots?: readonly [first: number, last: number];
    readonly replicas: readonly { readonly node: number; readonly isLearner: boolean }[];
  }[];
  /** Shards that have had no working leader for several seconds. */
  readonly unserved?: readonly number[];
  /** Shards that wait for a node to load its data, and that node's progress. */
  readonly waitingShards?: { readonly shards: readonly number[]; readonly why: string } | undefined;
}

/** The headline that `quorate status`, `quorate doctor` and the console show first during an outage. */
export interface Outage {
  readonly headline: string;
  /** Which keys are affected. */
  readonly effect: string;
  readonly next: string;
}

export const WAIT_FOR_LOADING = 'wait for it to finish; a restart would begin the load again';

/** Returns null if every shard is available. `down` lists the nodes that don't respond. */
export function outageOf(known: KnownCluster, down: readonly number[]): Outage | null {
  const { nodes = [], unserved = [], waitingShards } = known;
  const isWaiting = (id: number): boolean => waitingShards?.shards.includes(id) === true;
  const shards = (known.shards ?? []).filter(
    ({ id, slots: [first, last] = [0, 0] }) => id !== 0 && first <= last,
  );
  const lost = shards.filter(({ id, replicas }) => {
    const voters = replicas.filter(({ isLearner }) => !isLearner);
    return !isWaiting(id) && 2 * voters.filter(({ node }) => down.includes(node)).length >= voters.length;
  });
  const affected = shards.filter(
    (shard) => lost.includes(shard) || unserved.includes(shard.id) || isWaiting(shard.id),
  );
  if (affected.length === 0) return null;
  const isTotal = affected.length === shards.length;
  const state = isTotal ? 'Unavailable' : 'Partly unavailable';
  const named = `shard${affected.length === 1 ? '' : 's'} ${rangesText(affected.map(({ id }) => id).sort((a, b) => a - b))}`;
  const effect = `clients can't read or write ${isTotal ? 'any keys' : `the keys of ${named}`}`;
  if (waitingShards !== undefined && affected.every(({ id }) => isWaiting(id)))
    return { headline: `${state}: ${waitingShards.why}`, effect, next: WAIT_FOR_LOADING };
  if (lost.length === 0) {
    const headline = `${state}: no working leader for ${affected.length} of ${count(shards.length, 'shard')}`;
    return {
      headline,
      effect,
      next: 'an election takes a few seconds; if this persists, run `quorate doctor`',
    };
  }
  const members = nodes.filter((node) => node.state !== 'removed').length;
  return {
    headline: `${state}: ${down.length} of ${count(members, 'node')} ${down.length === 1 ? 'is' : 'are'} down`,
    effect,
    next: `restart ${numbered('node', down)}, or restore network connectivity. If the nodes are permanently lost, \`quorate doctor\` shows how to recover`,
  };
}
