/**
 * The `balance` workload. During the faults, the balancer acts on the other clients' load, because its window is short
 * and its threshold low. After them, this sends a steady load that overloads one node, and samples the cluster until it
 * has come to rest. chaos/verdict/check-balancing.ts judges the result.
 */
import { setTimeout as sleep } from 'node:timers/promises';

import type { ClusterResponse, PlanInfo, ShardInfo } from '../src/foundation/ports/index.js';
import { ReplyError, type Reply } from './clients/resp-client.js';
import type { ClientContext, RespConnection } from './clients/workers.js';
import type { ChaosCluster } from './cluster/cluster.js';
import { followPlan } from './cluster/slot-migrations.js';
import { isEnded } from './report/run-events.js';
import { shardsWithSlots, tagsOf } from './slot-ranges.js';
import {
  helpfulMoves,
  lastChangeMs,
  LOAD_WINDOW_MS,
  QUIET_MS,
  SETTLE_MS,
  type BalanceFindings,
  type BalanceSample,
  type PlacedLoad,
} from './verdict/check-balancing.js';
import type { Sample } from './watch.js';

export const BALANCE_SETTINGS = { 'internal.loadWindowMs': String(LOAD_WINDOW_MS), 'internal.loadMin': '20' };

/**
 * Each shard gets one read per tick. The balancer's short measurements need a load that is even in time, but so light that
 * the nodes count nearly every read instead of a sample.
 */
const TICK_MS = 50;
const SAMPLE_MS = 1_000;
/** The load is steady if this part of the reads that were due got a reply within `LATE_MS`. */
const IN_TIME_RATIO = 0.9;
const LATE_MS = 250;
/** More reads than this would only be late, and would keep an overloaded machine from recovering. */
const PENDING_MAX = (2 * LATE_MS) / TICK_MS;
/** If this many shards can't be loaded unevenly, more won't help, and the verdict says so. */
const SHARDS_PER_NODE_MAX = 3;

/** The reads of one shard. They follow redirects, because only a leader's reads count as load. */
interface Stream {
  readonly keys: readonly string[];
  address: string;
  pending: number;
}

export class SteadyLoad {
  private readonly connections = new Map<string, Promise<RespConnection>>();
  private repliesInTime = 0;
  private isOver = false;

  constructor(
    private readonly cluster: ChaosCluster,
    private readonly context: Pick<ClientContext, 'connectResp' | 'nowNs'>,
    private readonly status: () => Promise<ClusterResponse>,
  ) {}

  /** `earlier` has the samples from the time of the faults. */
  async run(earlier: readonly Sample[]): Promise<BalanceFindings> {
    const { cluster } = this;
    const plans = earlier.flatMap((sample) => sample.cluster?.plans ?? []);
    const first = await this.withEnoughShards(plans);
    plans.push(...first.plans);
    const shards = shardsWithSlots(first.shards);
    const loads =
      unevenLoads(shards, balancedNodes(first, plans)) ?? new Map(shards.map(({ id }) => [id, 1]));
    const tags = tagsOf(shards);
    const streams = shards.map(({ id }, i) => ({
      keys: Array.from({ length: loads.get(id) ?? 0 }, (_, at) => `balance:${tags[i]}:${at}`),
      address: cluster.addressesFor('moved')[0] as string,
      pending: 0,
    }));
    const fromMs = this.nowMs();
    const stuckMs = fromMs + cluster.limits.stuckAfterMs(SETTLE_MS);
    const samples: BalanceSample[] = [];
    const sending = this.send(streams);
    let last = first;
    try {
      for (let [atMs, changedMs] = [fromMs, fromMs]; atMs - changedMs < QUIET_MS && changedMs < stuckMs;) {
        await sleep(SAMPLE_MS);
        const status = await cluster.fetchStatus();
        const seen = status ?? last;
        const due = (streams.length * (this.nowMs() - atMs)) / TICK_MS;
        const hasChanged = status === null || layoutOf(seen) !== layoutOf(last) || !seen.plans.every(isEnded);
        const isSteady = status !== null && this.repliesInTime >= IN_TIME_RATIO * due;
        atMs = this.nowMs();
        samples.push({ atMs, hasChanged, isSteady, hasElection: hasElection(last, seen) });
        [last, changedMs, this.repliesInTime] = [seen, lastChangeMs({ fromMs, samples }), 0];
      }
    } finally {
      this.isOver = true;
      await sending;
    }
    plans.push(...last.plans);
    return {
      fromMs,
      samples,
      before: placedLoads(shards, loads),
      after: placedLoads(shardsWithSlots(last.shards), loads),
      nodes: balancedNodes(last, plans),
      isRebalancePaused: plans.some(({ kind, state }) => kind === 'rebalance' && state === 'aborted'),
    };
  }

  private nowMs(): number {
    return this.context.nowNs() / 1e6;
  }

  /**
   * Splits shards until a load exists that needs balancing, and returns the status that showed it. After merges, there may
   * be no node that leads two shards, or only one that the coordinator may be avoiding.
   */
  private async withEnoughShards(earlierPlans: readonly PlanInfo[]): Promise<ClusterResponse> {
    const { cluster } = this;
    let status = await this.status();
    const hasEnough = async (): Promise<boolean> => {
      status = await this.status();
      const shards = shardsWithSlots(status.shards);
      if (shards.some(({ leader }) => leader === 0)) return false;
      if (unevenLoads(shards, balancedNodes(status, [...earlierPlans, ...status.plans])) !== null)
        return true;
      if (shards.length >= SHARDS_PER_NODE_MAX * cluster.size) return true;
      const widthOf = ({ firstSlot, lastSlot }: ShardInfo): number => lastSlot - firstSlot;
      const { id, firstSlot, lastSlot } = shards.sort((a, b) => widthOf(b) - widthOf(a))[0] as ShardInfo;
      const at = Math.ceil((firstSlot + lastSlot) / 2);
      const reply = await cluster.manage({
        action: 'split',
        group: id,
        at,
        parts: 0,
        nodes: [],
        force: true,
      });
      if (reply?.plan) await followPlan(cluster, reply.plan.id);
      return false;
    };
    await cluster.limits.until(hasEnough, 'there are enough shards to balance', SETTLE_MS);
    return status;
  }

  private async send(streams: readonly Stream[]): Promise<void> {
    for (let dueMs = this.nowMs(); !this.isOver; dueMs = Math.max(dueMs + TICK_MS, this.nowMs() - LATE_MS)) {
      await sleep(Math.max(0, dueMs - this.nowMs()));
      for (const stream of streams) if (stream.pending < PENDING_MAX) void this.read(stream, dueMs);
    }
    for (const opening of this.connections.values()) (await opening.catch(() => null))?.close();
  }

  private async read(stream: Stream, dueMs: number): Promise<void> {
    const { address } = stream;
    const opening = this.connections.get(address) ?? this.context.connectResp(address);
    this.connections.set(address, opening);
    let reply: Reply;
    stream.pending++;
    try {
      reply = await (await opening).call('MGET', ...stream.keys);
    } catch {
      if (this.connections.get(address) === opening) this.connections.delete(address);
      return;
    } finally {
      stream.pending--;
    }
    if (reply instanceof ReplyError)
      stream.address = /^MOVED \d+ (\S+)/.exec(reply.text)?.[1] ?? stream.address;
    else if (this.nowMs() - dueMs <= LATE_MS) this.repliesInTime++;
  }
}

/**
 * Returns the number of keys in each shard's reads, or null if no leader transfer would help with any such load. Two shards
 * with the same leader each get about a node's share.
 */
export function unevenLoads(
  shards: readonly ShardInfo[],
  nodes: readonly number[],
): Map<number, number> | null {
  const heavy = 1 + Math.ceil(shards.length / Math.max(1, nodes.length));
  const choices = nodes.map((node) => {
    const hot = shards.filter(({ leader }) => leader === node).slice(0, 2);
    return new Map(shards.map((shard) => [shard.id, hot.length === 2 && hot.includes(shard) ? heavy : 1]));
  });
  const isUneven = (loads: Map<number, number>): boolean =>
    [...loads.values()].includes(heavy) && helpfulMoves(placedLoads(shards, loads), nodes).length > 0;
  return choices.find(isUneven) ?? null;
}

function placedLoads(shards: readonly ShardInfo[], loads: ReadonlyMap<number, number>): PlacedLoad[] {
  return shards.map(({ id, leader, replicas }) => ({
    id,
    leader,
    nodes: replicas.map(({ node }) => node),
    load: loads.get(id) ?? 0,
  }));
}

/** Includes the coordinator, because a new one starts its measurements over. */
function layoutOf({ coordinator, shards }: ClusterResponse): string {
  return JSON.stringify([coordinator, shardsWithSlots(shards)]);
}

/** The balancer moves a leader by making its replica the first one, so any other new leader has won an election. */
function hasElection(last: ClusterResponse, seen: ClusterResponse): boolean {
  if (seen.coordinator !== last.coordinator) return true;
  if (![...last.plans, ...seen.plans].every(isEnded)) return false;
  return shardsWithSlots(seen.shards).some(({ id, leader, replicas }) => {
    const former = last.shards.find((shard) => shard.id === id);
    return ![0, replicas[0]?.node, former?.leader, former?.replicas[0]?.node].includes(leader);
  });
}

/** The coordinator avoids a node that is flapping, or that has rejected a snapshot, which aborts the move. */
function balancedNodes({ nodes }: ClusterResponse, plans: readonly PlanInfo[]): number[] {
  const moves = plans.flatMap((plan) => plan.moves);
  const rejecting = moves
    .filter(({ phase }) => phase === 'aborted')
    .flatMap(({ add }) => add.map(({ node }) => node));
  return nodes
    .filter(({ id, state, isFlapping }) => state === 'up' && !isFlapping && !rejecting.includes(id))
    .map(({ id }) => id);
}
