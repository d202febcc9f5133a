/**
 * The faults that a chaos run injects into a cluster of real processes. Each fault ends on its own, and `heal` ends all
 * of them. At most a minority of the nodes is down, partitioned or paused at a time, so that the availability checks
 * are fair. The exception is `blackout`, after which all acknowledged writes must still exist.
 */
import { setTimeout as sleep } from 'node:timers/promises';

import { META_GROUP, type Prng, type SlotRange } from '../src/foundation/base/index.js';
import type { NodeFaults } from './cluster/node-faults.js';
import type { ChaosCluster } from './cluster/cluster.js';
import {
  chooseSlotMigration,
  followPlan,
  SLOT_MIGRATION_FAULTS,
  type SlotMigrationFault,
} from './cluster/slot-migrations.js';
import { callerAddress } from './cluster/links.js';
import { losePackets } from './cluster/packet-loss.js';

/**
 * Some names need an explanation. `one-way` lets a node only send or only receive, `partial` cuts it off from one other
 * node, and `flap` opens and closes a partition several times per second. `loss` drops packets, and `corrupt` flips a bit
 * in a log or checkpoint. `coordinator` kills the coordinator's node, `transfer` moves a leadership, `migrate` moves a
 * replica, `membership` drains and undrains a node, and `exchange` adds a new node and removes a healthy one.
 */
export const FAULTS = [
  'kill',
  'power',
  'blackout',
  'pause',
  'partition',
  'one-way',
  'partial',
  'flap',
  'slow-net',
  'loss',
  'slow-disk',
  'disk-full',
  'clock',
  'corrupt',
  'restart',
  'rolling',
  'coordinator',
  'transfer',
  'migrate',
  'membership',
  'exchange',
  ...SLOT_MIGRATION_FAULTS,
] as const;
export type FaultName = (typeof FAULTS)[number];

export interface PlayedFault {
  readonly kind: FaultName;
  readonly node: number;
  readonly fromMs: number;
  untilMs: number;
}

export function countOfKind(played: readonly { readonly kind: string }[], kind: FaultName): number {
  return played.filter((fault) => fault.kind === kind).length;
}

/** Returns those of `kinds` that were injected fewer than `timesMin` times. */
export function rareKinds(
  kinds: readonly FaultName[],
  played: readonly { readonly kind: string }[],
  timesMin: number,
): FaultName[] {
  return kinds.filter((kind) => countOfKind(played, kind) < timesMin);
}

type Range = readonly [number, number];
const DOWN_MS: Range = [300, 4_000];
const CUT_MS: Range = [500, 6_000];
/**
 * The duration of a partition between just two nodes. It can be long enough for their commands to be relayed through a
 * third node.
 */
const CUT_PAIR_MS: Range = [500, 20_000];
const PAUSE_MS: Range = [100, 8_000];
/** An occasional pause that is longer than any timeout. */
const LONG_PAUSE_MS: Range = [8_000, 30_000];
/** The time between state changes of a flapping partition. */
const FLAP_MS: Range = [30, 300];
const DELAY_MS: Range = [5, 60];
const BYTES_PER_SECOND = [256 * 1024, 1024 * 1024, Infinity] as const;
/** The fraction of packets to drop on connections to a node. */
const LOST_SHARES = [0.01, 0.1, 0.4] as const;
const SLOW_DISK_MS = [5, 50, 300, 2_500] as const;
/** Free disk space, from none at all to so little that a node rejects writes but keeps running. */
const FREE_BYTES = [0, 100_000, 1_000_000, 100_000_000] as const;
const JUMPS_MS = [1_000, 60_000, 3_600_000, 86_400_000] as const;
const CLOCK_RATES = [0.5, 0.95, 1.05, 2] as const;
/**
 * The pause between clock faults, so that one fault's effect on expiry ends before the next fault starts
 * (expiry-bounds.ts).
 */
const CLOCK_REST_MS = 3_000;
/**
 * A slot migration is short, so faults would rarely overlap it by chance. The faults in this list are timed to hit a
 * slot migration, if they are enabled for the run.
 */
const AIMED_FAULTS: readonly FaultName[] = ['kill', 'power', 'partition', 'one-way', 'pause'];
const AIM_CHANCE = 0.7;
const ABORT_CHANCE = 0.1;
const AIMED_PHASES = ['creating', 'copying', 'cleaning'];
/** The delay between the start of the targeted phase and the fault. */
const AIM_DELAY_MS: Range = [0, 200];

export class Nemesis {
  readonly played: PlayedFault[] = [];
  /** Faults that couldn't be undone, because a node exited or didn't come back. */
  readonly failures: string[] = [];
  /** Positions of the nodes that have an active fault. */
  private readonly faulty = new Set<number>();
  private readonly inFlight = new Set<Promise<void>>();
  /**
   * The position of the only node whose disk loses data that it reported as durable. docs/design/guarantees.md guarantees
   * that the cluster survives such losses on a minority of the nodes.
   */
  private readonly weak: number;
  private clockFreeAtMs = 0;
  private isRolling = false;
  private isMigratingSlots = false;
  private isHealing = false;
  /** The position of the node that is being replaced, or 0 if there is none. */
  private exchanged = 0;
  /** Positions of the nodes that are being drained temporarily. */
  private readonly drained = new Set<number>();
  /** Whether a blackout is pending or in progress. No other faults are injected during that time. */
  private isBlackout = false;

  constructor(
    private readonly cluster: ChaosCluster,
    private readonly ranges: readonly SlotRange[],
    private readonly prng: Prng,
    private readonly kinds: readonly FaultName[],
    private readonly nowMs: () => number,
  ) {
    this.weak = prng.between(1, cluster.size);
  }

  /**
   * Starts one fault, unless too many are already active. Kinds that were injected fewer than `timesMin` times come
   * first. On a slow machine, rolling restarts and blackouts would otherwise leave little time for the other kinds,
   * because they wait for their turn instead of being skipped.
   */
  strike(timesMin: number): void {
    const rare = rareKinds(this.kinds, this.played, timesMin);
    const kind = rare.length > 0 ? this.prng.pick(rare) : this.draw();
    this.track(kind, this.play(kind));
  }

  private track(kind: FaultName, playing: Promise<void>): void {
    const run = playing.catch((error: unknown) => {
      this.failures.push(`fault ${kind}: ${String(error)}`);
      this.cluster.note(`fault ${kind} failed: ${String(error)}`);
    });
    this.inFlight.add(run);
    void run.then(() => this.inFlight.delete(run));
  }

  /** Half of the time, picks the least used kind of fault, because some kinds rarely get a chance to run. */
  private draw(): FaultName {
    const { prng, kinds, played } = this;
    if (prng.chance(0.5)) return prng.pick(kinds);
    const least = Math.min(...kinds.map((kind) => countOfKind(played, kind)));
    return prng.pick(rareKinds(kinds, played, least + 1));
  }

  /** Resolves when all faults have ended. Calls `onNodesHealed` once only moves, drains and slot migrations are left. */
  async heal(onNodesHealed: () => void): Promise<void> {
    this.isHealing = true;
    while (this.faulty.size > 0 || this.isBlackout) await sleep(50);
    onNodesHealed();
    while (this.inFlight.size > 0) await Promise.all(this.inFlight);
  }

  private async play(kind: FaultName): Promise<void> {
    const { cluster, prng } = this;
    switch (kind) {
      case 'transfer':
        return this.during(kind, 0, () => cluster.transferAnything(prng));
      case 'migrate':
        return this.during(kind, 0, () => cluster.moveAnything(prng));
      case 'membership':
        return this.drainAndReturn(prng.between(1, cluster.size));
      case 'exchange':
        return this.exchange();
      case 'split':
      case 'merge':
      case 'move-slots':
        return this.slotMigration(kind);
      case 'rolling':
        return this.rollingRestart();
      case 'clock':
        return this.moveClock();
      case 'blackout':
        return this.blackOut();
      case 'coordinator':
        return this.injectFault(kind, await cluster.coordinator());
      case 'corrupt':
        return this.injectFault(kind, this.weak);
      case 'kill': {
        const cutsPower = !this.kinds.includes('power') && prng.chance(0.5);
        return this.injectFault(cutsPower ? 'power' : 'kill', prng.between(1, cluster.size));
      }
      default:
        return this.injectFault(kind, prng.between(1, cluster.size));
    }
  }

  /** Does nothing if the node already has a fault, or if the maximum number of nodes have faults. */
  private async injectFault(kind: FaultName, place: number): Promise<void> {
    if (!this.canInjectFault(place)) return;
    this.faulty.add(place);
    try {
      await this.during(kind, place, () => this.act(kind, place));
    } finally {
      this.faulty.delete(place);
    }
  }

  private places(): number[] {
    return Array.from({ length: this.cluster.size }, (_, i) => i + 1);
  }

  private canInjectFault(place: number): boolean {
    return (
      place !== 0 &&
      !this.isBlackout &&
      !this.faulty.has(place) &&
      (this.faulty.size + 1) * 2 <= this.cluster.size
    );
  }

  private async act(kind: FaultName, place: number): Promise<void> {
    const { cluster, prng } = this;
    switch (kind) {
      case 'exchange':
        return cluster.exchange(place);
      case 'restart':
      case 'rolling':
        await cluster.stop(place, 'SIGTERM');
        return cluster.start(place);
      case 'pause':
        cluster.signal(place, 'SIGSTOP');
        await sleep(prng.between(...(prng.chance(0.1) ? LONG_PAUSE_MS : PAUSE_MS)));
        cluster.signal(place, 'SIGCONT');
        return;
      case 'partition':
        return this.partition(place);
      case 'one-way':
      case 'partial':
      case 'flap':
        return this.cutOff(kind, [place]);
      case 'slow-net': {
        const conditions = {
          delayMs: prng.between(...DELAY_MS),
          bytesPerSecond: prng.pick(BYTES_PER_SECOND),
        };
        const end = cluster.links.slowDown(conditions);
        await sleep(prng.between(...CUT_MS));
        return end();
      }
      case 'loss': {
        const end = await losePackets(cluster.peerPort(place), prng.pick(LOST_SHARES), {
          fromAddress: callerAddress(place),
          toPorts: this.places().map((each) => cluster.peerPort(each)),
        });
        await sleep(prng.between(...CUT_MS));
        return end();
      }
      case 'slow-disk':
        return this.injectNodeFaults(place, { slowMs: prng.pick(SLOW_DISK_MS) });
      case 'disk-full':
        return cluster.fillDisk(place, prng.pick(FREE_BYTES), prng.between(...CUT_MS));
      case 'clock': {
        const clockAheadMs = prng.pick(JUMPS_MS) * (prng.chance(0.5) ? 1 : -1);
        const drift = { clockRate: prng.pick(CLOCK_RATES), clockSinceMs: Date.now() };
        return this.injectNodeFaults(place, prng.chance(0.7) ? { clockAheadMs } : drift);
      }
      case 'corrupt':
        return cluster.corrupt(place, prng);
      case 'power':
      case 'blackout':
        await cluster.cutPower(place, prng);
        await sleep(prng.between(...DOWN_MS));
        return cluster.start(place);
      default:
        await cluster.stop(place, 'SIGKILL');
        await sleep(prng.between(...DOWN_MS));
        return cluster.start(place);
    }
  }

  private async injectNodeFaults(place: number, faults: Partial<NodeFaults>): Promise<void> {
    this.cluster.setFaults(place, faults);
    await sleep(this.prng.between(...CUT_MS));
    this.cluster.setFaults(place, {});
  }

  /**
   * Isolates the node, possibly together with a second node if the rest still form a majority. Two isolated nodes may
   * hold a majority of some shard's replicas, even though they are the smaller side.
   */
  private async partition(place: number): Promise<void> {
    const { prng, faulty } = this;
    const companions = this.places().filter((other) => this.canInjectFault(other));
    if (companions.length === 0 || prng.chance(0.5)) return this.cutOff('partition', [place]);
    const companion = prng.pick(companions);
    faulty.add(companion);
    const cut = (): Promise<void> => this.cutOff('partition', [place, companion]);
    await this.during('partition', companion, cut).finally(() => faulty.delete(companion));
  }

  private async cutOff(
    kind: 'partition' | 'one-way' | 'partial' | 'flap',
    side: readonly number[],
  ): Promise<void> {
    const { cluster, prng } = this;
    const rest = this.places().filter((other) => !side.includes(other));
    const others = kind === 'partial' ? [prng.pick(rest)] : rest;
    const blocksIncoming = kind !== 'one-way' || prng.chance(0.5);
    const blocksOutgoing = kind !== 'one-way' || !blocksIncoming;
    const pairs = side.flatMap((place) =>
      others.flatMap((other): Range[] => [
        ...(blocksIncoming ? [[other, place] as const] : []),
        ...(blocksOutgoing ? [[place, other] as const] : []),
      ]),
    );
    const endMs = performance.now() + prng.between(...(kind === 'partial' ? CUT_PAIR_MS : CUT_MS));
    do {
      for (const pair of pairs) cluster.links.cut(...pair);
      await sleep(kind === 'flap' ? prng.between(...FLAP_MS) : Math.max(0, endMs - performance.now()));
      for (const pair of pairs) cluster.links.heal(...pair);
      if (kind === 'flap') await sleep(prng.between(...FLAP_MS));
    } while (performance.now() < endMs);
  }

  /**
   * Changes only one node's clock at a time, so that most clocks that a node can observe are correct, even if other
   * nodes are down.
   */
  private async moveClock(): Promise<void> {
    if (this.nowMs() < this.clockFreeAtMs) return;
    this.clockFreeAtMs = Infinity;
    await this.injectFault('clock', this.prng.between(1, this.cluster.size));
    this.clockFreeAtMs = this.nowMs() + CLOCK_REST_MS;
  }

  /** Cuts the power to all nodes within a third of a second. Counts as one fault per node. */
  private async blackOut(): Promise<void> {
    if (this.isBlackout) return;
    this.isBlackout = true;
    while (this.faulty.size > 0) await sleep(50);
    const all = this.places().map((place) =>
      this.during('blackout', place, () => this.act('blackout', place)),
    );
    await Promise.all(all).finally(() => (this.isBlackout = false));
  }

  /**
   * Replaces a random node with a new one, which counts as a fault at that node's position. Only one node is replaced
   * at a time, because all of its data must fit on the other nodes.
   */
  private async exchange(): Promise<void> {
    const place = this.prng.between(1, this.cluster.size);
    if (this.exchanged !== 0 || this.drained.has(place)) return;
    this.exchanged = place;
    await this.injectFault('exchange', place).finally(() => (this.exchanged = 0));
  }

  /** Skips a node that is being removed, because putting it back in service would cancel the removal. */
  private async drainAndReturn(place: number): Promise<void> {
    if (this.exchanged === place || this.drained.has(place)) return;
    this.drained.add(place);
    await this.during('membership', place, () => this.cluster.drainAndReturn(place)).finally(() =>
      this.drained.delete(place),
    );
  }

  /**
   * Runs a split, merge or slot move. Does nothing if one is in progress, because the cluster runs only one at a time.
   */
  private async slotMigration(kind: SlotMigrationFault): Promise<void> {
    if (this.isMigratingSlots) return;
    this.isMigratingSlots = true;
    const { cluster, ranges, prng } = this;
    await this.during(kind, 0, async () => {
      const request = chooseSlotMigration(kind, (await cluster.fetchStatus())?.shards ?? [], ranges, prng);
      const plan = request && (await cluster.manage(request))?.plan;
      if (!plan) return false;
      await this.disturb(plan.id);
      await followPlan(cluster, plan.id);
      return true;
    }).finally(() => (this.isMigratingSlots = false));
  }

  /**
   * Waits for a random phase of a slot migration. It may then abort the plan, and may inject a fault into the
   * coordinator or into the leader of the source or target shard.
   */
  private async disturb(plan: number): Promise<void> {
    const { cluster, prng } = this;
    const phases = AIMED_PHASES.slice(prng.below(AIMED_PHASES.length));
    const seen = await followPlan(
      cluster,
      plan,
      ({ slotMigration }) => this.isHealing || phases.includes(slotMigration?.phase ?? ''),
    );
    const slotMigration = seen?.slotMigration;
    if (!slotMigration || this.isHealing) return;
    const place = await cluster.leaderOf(prng.pick([META_GROUP, slotMigration.source, slotMigration.target]));
    await sleep(prng.between(...AIM_DELAY_MS));
    const kinds = AIMED_FAULTS.filter((kind) => this.kinds.includes(kind));
    if (kinds.length > 0 && prng.chance(AIM_CHANCE)) {
      const kind = prng.pick(kinds);
      this.track(kind, this.injectFault(kind, place));
    }
    if (prng.chance(ABORT_CHANCE)) await cluster.manage({ action: 'abort', plan });
  }

  /**
   * Restarts all nodes in turn, alongside any other faults. Each restarts as soon as the fault limit allows. Counts as
   * one fault per node, so no further node restarts once healing has begun.
   */
  private async rollingRestart(): Promise<void> {
    if (this.isRolling) return;
    this.isRolling = true;
    try {
      for (let place = 1; place <= this.cluster.size; place++) {
        while (!this.canInjectFault(place)) await sleep(100);
        if (this.isHealing) return;
        await this.injectFault('rolling', place);
      }
    } finally {
      this.isRolling = false;
    }
  }

  /** If `run` returns false, the fault had no effect and isn't counted. */
  private async during(kind: FaultName, node: number, run: () => Promise<boolean | void>): Promise<void> {
    const fault: PlayedFault = { kind, node, fromMs: this.nowMs(), untilMs: 0 };
    this.played.push(fault);
    const isDone = await run();
    fault.untilMs = this.nowMs();
    if (isDone === false) this.played.splice(this.played.indexOf(fault), 1);
  }
}
