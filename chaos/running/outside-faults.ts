/**
 * The faults that can be injected through a cluster's API. A fault that moves replicas or slots is undone afterward,
 * even if the run ends early.
 */
import { setTimeout as sleep } from 'node:timers/promises';

import { containsSlots, type Prng, type SlotRange } from '../../src/foundation/base/index.js';
import type { AdminRequest, ClusterResponse, ManageResponse } from '../../src/foundation/ports/index.js';
import type { ReportedFault } from '../report/reported-outages.js';
import { isEnded } from '../report/run-events.js';
import { ownerOf, shardsWithSlots, type ShardSlots } from '../slot-ranges.js';
import type { RunningCluster } from './running-cluster.js';

/** Two lists of faults. The faults in a list run one at a time, and the two lists run concurrently. */
const GROUPS = [
  ['transfer', 'checkpoint', 'disconnect'],
  ['migrate', 'membership', 'split'],
] as const;
export const OUTSIDE_FAULTS = GROUPS.flat();
export type OutsideFault = (typeof OUTSIDE_FAULTS)[number];

const PAUSE_MS = [200, 3_000] as const;
const POLL_MS = 250;
const CHECKPOINT_MS = 10_000;
/** A move or drain that takes longer than this is aborted. */
const MOVE_MS = 40_000;
const UNDO_MS = 120_000;

export interface Stage {
  readonly cluster: Pick<RunningCluster, 'ask' | 'fetchStatus' | 'disconnect' | 'lastFailure' | 'endpoints'>;
  readonly ranges: () => readonly SlotRange[];
  readonly nowMs: () => number;
  readonly isOver: () => boolean;
  readonly note: (line: string) => void;
}

export class OutsideFaults {
  readonly played: ReportedFault[] = [];
  /** The commands that would undo the changes that haven't been undone yet. */
  readonly pendingUndos = new Set<string>();
  /** For each kind of fault, why its last attempt was skipped. */
  readonly obstacles = new Map<OutsideFault, string>();

  constructor(private readonly stage: Stage) {}

  /** Resolves when the run has ended and everything that can be undone has been undone. */
  async run(kinds: readonly OutsideFault[], prng: Prng): Promise<void> {
    const groups = GROUPS.map((group) => kinds.filter((kind) => group.some((name) => name === kind)));
    await Promise.all(groups.map((group, i) => this.playInTurn(group, prng.stream(`group ${i}`))));
  }

  private async playInTurn(kinds: readonly OutsideFault[], prng: Prng): Promise<void> {
    const { cluster, nowMs, isOver, note } = this.stage;
    for (let turn = prng.below(OUTSIDE_FAULTS.length); kinds.length > 0 && !isOver(); turn++) {
      await sleep(prng.between(...PAUSE_MS));
      const seen = await cluster.fetchStatus();
      if (seen === null || isOver()) continue;
      const kind = kinds[turn % kinds.length] as OutsideFault;
      const fromMs = nowMs();
      const outcome = await this.play(kind, seen, prng);
      if (typeof outcome === 'string') {
        this.obstacles.set(kind, outcome);
        continue;
      }
      const address = seen.nodes.find(({ id }) => id === outcome)?.addresses.grpc ?? '';
      this.played.push({ kind, node: cluster.endpoints.indexOf(address) + 1, fromMs, untilMs: nowMs() });
      note(`${Math.round(fromMs / 1000)} s: ${kind}${outcome === 0 ? '' : ` at ${address}`}`);
    }
  }

  /** Returns the affected node's id (0 if there is none), or the reason why the fault was skipped. */
  async play(kind: OutsideFault, seen: ClusterResponse, prng: Prng): Promise<number | string> {
    const { cluster } = this.stage;
    const shard = prng.pick(shardsWithSlots(seen.shards));
    const [group, holders] = [shard.id, shard.replicas.map(({ node }) => node)];
    if (kind === 'disconnect') return cluster.disconnect() > 0 ? 0 : 'no client uses the Redis protocol';
    if (kind === 'transfer') {
      const reply = await cluster.ask('transfer', { group, node: 0, forwarded: false });
      return reply === null ? cluster.lastFailure : shard.leader;
    }
    if (kind === 'checkpoint') {
      const reply = await cluster.ask('checkpoint', { group, timeoutMs: CHECKPOINT_MS }, 2 * CHECKPOINT_MS);
      return reply === null ? cluster.lastFailure : 0;
    }
    // The remaining faults have to be undone. Skip them while an administrator or a repair may be changing the cluster,
    // because the undo could interfere.
    const members = seen.nodes.filter(({ state }) => state !== 'removed');
    if (!seen.plans.every(isEnded) || members.some(({ isAlive }) => !isAlive))
      return 'a plan was in progress, or a node was down';
    if (kind === 'split') return this.splitAndMerge(shard);
    const healthy = members.filter(({ state }) => state === 'up').map(({ id }) => id);
    const spare = healthy.filter((id) => !holders.includes(id));
    if (spare.length === 0) return 'every node already has a replica of the shard';
    if (kind === 'membership') return this.drainAndReturn(prng.pick(healthy));
    return this.moveAndReturn(group, prng.pick(holders), prng.pick(spare));
  }

  private async drainAndReturn(node: number): Promise<number | string> {
    const stateIn = ({ nodes }: ClusterResponse): string => nodes.find(({ id }) => id === node)?.state ?? '';
    const undo = `quorate node undrain ${node}`;
    this.pendingUndos.add(undo);
    const reply = await this.manage({ action: 'drain', node });
    const outcome = reply === null ? this.stage.cluster.lastFailure : node;
    if (reply !== null)
      await this.until((seen) => this.stage.isOver() || stateIn(seen) === 'drained', MOVE_MS);
    // A request that got no response may still have been executed.
    const isUndone = await this.until(async (seen) => {
      if (!['draining', 'drained'].includes(stateIn(seen))) return true;
      await this.manage({ action: 'undrain', node });
      return false;
    }, UNDO_MS);
    if (isUndone) this.pendingUndos.delete(undo);
    return outcome;
  }

  private async moveAndReturn(group: number, from: number, to: number): Promise<number | string> {
    const isAtRest = ({ plans }: ClusterResponse): boolean =>
      plans.every((plan) => isEnded(plan) || plan.moves.every((move) => move.group !== group));
    const undo = `quorate shard migrate ${group} --from ${to} --to ${from}`;
    this.pendingUndos.add(undo);
    const plan = (await this.manage({ action: 'migrate', group, from, to }))?.plan ?? null;
    const outcome = plan === null ? this.stage.cluster.lastFailure : from;
    if (plan !== null) {
      await this.until((seen) => this.stage.isOver() || isAtRest(seen), MOVE_MS);
      await this.manage({ action: 'abort', plan: plan.id }); // rejected if it has finished
    }
    const isUndone = await this.until(async (seen) => {
      if (!isAtRest(seen)) return false;
      const holders = seen.shards.find(({ id }) => id === group)?.replicas.map(({ node }) => node) ?? [];
      if (holders.includes(from) || !holders.includes(to)) return true;
      await this.manage({ action: 'migrate', group, from: to, to: from });
      return false;
    }, UNDO_MS);
    if (isUndone) this.pendingUndos.delete(undo);
    return outcome;
  }

  /**
   * Splits a shard and merges it again. The split isn't forced, so the cluster rejects it if it would separate keys
   * that its users' transactions need in one shard.
   */
  private async splitAndMerge(shard: ShardSlots): Promise<number | string> {
    const { cluster, ranges, isOver } = this.stage;
    const group = shard.id;
    const at = ranges().find(
      (range) => containsSlots(shard, range) && range.firstSlot > shard.firstSlot,
    )?.firstSlot;
    if (at === undefined) return 'the shard is too small to split';
    const isAtRest = ({ plans }: ClusterResponse): boolean =>
      plans.every((plan) => isEnded(plan) || !plan.slotMigration);
    const plan =
      (await this.manage({ action: 'split', group, at, parts: 0, nodes: [], force: false }))?.plan ?? null;
    const outcome = plan === null ? cluster.lastFailure : 0;
    const undo = `quorate shard merge ${group} ${plan?.slotMigration?.target ?? `<the shard with slot ${at}>`}`;
    this.pendingUndos.add(undo);
    if (plan !== null) {
      await this.until((seen) => isOver() || isAtRest(seen), MOVE_MS);
      await this.manage({ action: 'abort', plan: plan.id }); // rejected if it has committed
    }
    const isUndone = await this.until(async (seen) => {
      if (!isAtRest(seen)) return false;
      const source = ownerOf(seen.shards, shard.lastSlot)?.id ?? group;
      if (source === group) return true;
      await this.manage({ action: 'merge', group, source, force: false });
      return false;
    }, UNDO_MS);
    if (isUndone) this.pendingUndos.delete(undo);
    return outcome;
  }

  private manage(request: AdminRequest): Promise<ManageResponse | null> {
    return this.stage.cluster.ask('manage', { ...request, dryRun: false, forwarded: false });
  }

  /** Waits for a condition on the cluster's state. Returns false on timeout. */
  private async until(
    isTrue: (seen: ClusterResponse) => boolean | Promise<boolean>,
    withinMs: number,
  ): Promise<boolean> {
    const { cluster, nowMs } = this.stage;
    for (const endMs = nowMs() + withinMs; nowMs() < endMs; await sleep(POLL_MS)) {
      const seen = await cluster.fetchStatus();
      if (seen !== null && (await isTrue(seen))) return true;
    }
    return false;
  }
}
