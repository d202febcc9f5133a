/**
 * What a chaos run does to a cluster of real processes. Each fault ends by itself; `heal` ends them all. At most a minority
 * is down, cut off or standing still at a time, so that what a run demands of availability is fair; but for a `blackout`,
 * after which everything acknowledged has to be there.
 */
import { setTimeout as sleep } from 'node:timers/promises';

import { META_GROUP, type Prng, type SlotRange } from '../src/base/index.js';
import type { Ailments } from './cluster/ailments.js';
import type { ChaosCluster } from './cluster/cluster.js';
import { chooseHandOver, followPlan, HAND_OVER_FAULTS, type HandOverFault } from './cluster/hand-overs.js';
import { losePackets } from './cluster/packet-loss.js';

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
  'migrate',
  'membership',
  'exchange',
  ...HAND_OVER_FAULTS,
] as const;
export type FaultName = (typeof FAULTS)[number];

export interface PlayedFault {
  readonly kind: FaultName;
  readonly node: number;
  readonly fromMs: number;
  untilMs: number;
}

type Range = readonly [number, number];
const DOWN_MS: Range = [300, 4_000];
const CUT_MS: Range = [500, 6_000];
/** Between two nodes alone: also long enough for their commands to go by way of a third one. */
const CUT_PAIR_MS: Range = [500, 20_000];
const PAUSE_MS: Range = [100, 8_000];
/** Now and then: longer than anybody waits. */
const LONG_PAUSE_MS: Range = [8_000, 30_000];
/** Between two turns of a partition that comes and goes. */
const FLAP_MS: Range = [30, 300];
const DELAY_MS: Range = [5, 60];
const BYTES_PER_SECOND = [256 * 1024, 1024 * 1024, Infinity] as const;
/** Of the packets on connections to a node. */
const LOST_SHARES = [0.01, 0.1, 0.4] as const;
const SLOW_DISK_MS = [5, 50, 300, 2_500] as const;
/** From "nothing at all" to "so little that a node refuses writes, but gets by". */
const ROOM_BYTES = [0, 100_000, 1_000_000, 100_000_000] as const;
const JUMPS_MS = [1_000, 60_000, 3_600_000, 86_400_000] as const;
const CLOCK_RATES = [0.5, 0.95, 1.05, 2] as const;
/** Between two clock faults: what the one did to keys' times is over before the next (expiry-bounds.ts). */
const CLOCK_REST_MS = 3_000;
/** A hand-over is short, so other faults would seldom hit one by chance. These are aimed at it, if the run has them. */
const AIMED_FAULTS: readonly FaultName[] = ['kill', 'power', 'partition', 'one-way', 'pause'];
const AIM_CHANCE = 0.7;
const ABORT_CHANCE = 0.1;
const AIMED_PHASES = ['creating', 'copying', 'cleaning'];
/** From the start of the phase that is aimed at. */
const AIM_DELAY_MS: Range = [0, 200];

export class Nemesis {
  readonly played: PlayedFault[] = [];
  /** Faults that could not be undone: a node that ended itself, or didn't come back. */
  readonly failures: string[] = [];
  /** Places of the nodes that something is wrong with. */
  private readonly hurt = new Set<number>();
  private readonly underWay = new Set<Promise<void>>();
  /** The one whose disk loses what it had called safe: docs/internals/spec.md promises to survive a minority. */
  private readonly weak: number;
  private clockFreeAtMs = 0;
  private isRolling = false;
  private isHandingOver = false;
  private isHealing = false;
  /** The place whose node is removed for another; 0: none. */
  private exchanged = 0;
  /** Places whose nodes are emptied, and come back. */
  private readonly drained = new Set<number>();
  /** All nodes are to lose their power, or have: nothing else is hurt meanwhile. */
  private isDark = false;

  constructor(
    private readonly cluster: ChaosCluster,
    private readonly ranges: readonly SlotRange[],
    private readonly prng: Prng,
    private readonly kinds: readonly FaultName[],
    private readonly nowMs: () => number,
  ) {
    this.weak = prng.between(1, cluster.size);
  }

  /** Begins one fault, or none when enough is hurt already. */
  strike(): void {
    const kind = this.draw();
    this.track(kind, this.play(kind));
  }

  private track(kind: FaultName, playing: Promise<void>): void {
    const run = playing.catch((error: unknown) => {
      this.failures.push(`fault ${kind}: ${String(error)}`);
      this.cluster.note(`fault ${kind} failed: ${String(error)}`);
    });
    this.underWay.add(run);
    void run.then(() => this.underWay.delete(run));
  }

  /** Half of the time what was played least: some kinds seldom find their moment. */
  private draw(): FaultName {
    const { prng, kinds, played } = this;
    if (prng.chance(0.5)) return prng.pick(kinds);
    const countOf = (kind: FaultName): number => played.filter((fault) => fault.kind === kind).length;
    const least = Math.min(...kinds.map(countOf));
    return prng.pick(kinds.filter((kind) => countOf(kind) === least));
  }

  /** All faults are over. */
  async heal(): Promise<void> {
    this.isHealing = true;
    while (this.underWay.size > 0) await Promise.all(this.underWay);
  }

  private async play(kind: FaultName): Promise<void> {
    const { cluster, prng } = this;
    switch (kind) {
      case 'migrate':
        return this.during(kind, 0, () => cluster.moveAnything(prng));
      case 'membership':
        return this.drainAndReturn(prng.between(1, cluster.size));
      case 'exchange':
        return this.exchange();
      case 'split':
      case 'merge':
      case 'move-slots':
        return this.handOver(kind);
      case 'rolling':
        return this.rollingRestart();
      case 'clock':
        return this.moveClock();
      case 'blackout':
        return this.blackOut();
      case 'coordinator':
        return this.hurtNode(kind, await cluster.coordinator());
      case 'corrupt':
        return this.hurtNode(kind, this.weak);
      case 'kill':
        return this.hurtNode(prng.chance(0.5) ? 'power' : 'kill', prng.between(1, cluster.size));
      default:
        return this.hurtNode(kind, prng.between(1, cluster.size));
    }
  }

  /** Nothing happens when that node is hurt already, or as many as may be. */
  private async hurtNode(kind: FaultName, place: number): Promise<void> {
    if (!this.mayHurt(place)) return;
    this.hurt.add(place);
    try {
      await this.during(kind, place, () => this.act(kind, place));
    } finally {
      this.hurt.delete(place);
    }
  }

  private places(): number[] {
    return Array.from({ length: this.cluster.size }, (_, i) => i + 1);
  }

  private mayHurt(place: number): boolean {
    return (
      place !== 0 && !this.isDark && !this.hurt.has(place) && (this.hurt.size + 1) * 2 <= this.cluster.size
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
        const slowness = { delayMs: prng.between(...DELAY_MS), bytesPerSecond: prng.pick(BYTES_PER_SECOND) };
        const end = cluster.links.slowDown(slowness);
        await sleep(prng.between(...CUT_MS));
        return end();
      }
      case 'loss': {
        const end = await losePackets(cluster.peerPort(place), prng.pick(LOST_SHARES));
        await sleep(prng.between(...CUT_MS));
        return end();
      }
      case 'slow-disk':
        return this.ail(place, { slowMs: prng.pick(SLOW_DISK_MS) });
      case 'disk-full':
        return cluster.fillDisk(place, prng.pick(ROOM_BYTES), prng.between(...CUT_MS));
      case 'clock': {
        const clockAheadMs = prng.pick(JUMPS_MS) * (prng.chance(0.5) ? 1 : -1);
        const drift = { clockRate: prng.pick(CLOCK_RATES), clockSinceMs: Date.now() };
        return this.ail(place, prng.chance(0.7) ? { clockAheadMs } : drift);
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

  private async ail(place: number, ailments: Partial<Ailments>): Promise<void> {
    this.cluster.ail(place, ailments);
    await sleep(this.prng.between(...CUT_MS));
    this.cluster.ail(place, {});
  }

  /** Alone, or together with another node where that leaves a majority: then a shard may have its own on the smaller side. */
  private async partition(place: number): Promise<void> {
    const { prng, hurt } = this;
    const companions = this.places().filter((other) => this.mayHurt(other));
    if (companions.length === 0 || prng.chance(0.5)) return this.cutOff('partition', [place]);
    const companion = prng.pick(companions);
    hurt.add(companion);
    const cut = (): Promise<void> => this.cutOff('partition', [place, companion]);
    await this.during('partition', companion, cut).finally(() => hurt.delete(companion));
  }

  private async cutOff(
    kind: 'partition' | 'one-way' | 'partial' | 'flap',
    side: readonly number[],
  ): Promise<void> {
    const { cluster, prng } = this;
    const rest = this.places().filter((other) => !side.includes(other));
    const others = kind === 'partial' ? [prng.pick(rest)] : rest;
    const isDeaf = kind !== 'one-way' || prng.chance(0.5);
    const isMute = kind !== 'one-way' || !isDeaf;
    const pairs = side.flatMap((place) =>
      others.flatMap((other): Range[] => [
        ...(isDeaf ? [[other, place] as const] : []),
        ...(isMute ? [[place, other] as const] : []),
      ]),
    );
    const endMs = performance.now() + prng.between(...(kind === 'partial' ? CUT_PAIR_MS : CUT_MS));
    do {
      for (const pair of pairs) cluster.links.cut(...pair);
      await sleep(kind === 'flap' ? prng.between(...FLAP_MS) : endMs - performance.now());
      for (const pair of pairs) cluster.links.heal(...pair);
      if (kind === 'flap') await sleep(prng.between(...FLAP_MS));
    } while (performance.now() < endMs);
  }

  /** One node's at a time: most clocks that a node hears are right then, also where others are down. */
  private async moveClock(): Promise<void> {
    if (this.nowMs() < this.clockFreeAtMs) return;
    this.clockFreeAtMs = Infinity;
    await this.hurtNode('clock', this.prng.between(1, this.cluster.size));
    this.clockFreeAtMs = this.nowMs() + CLOCK_REST_MS;
  }

  /** The power of the whole machine room, within a third of a second. Counted for each node. */
  private async blackOut(): Promise<void> {
    if (this.isDark) return;
    this.isDark = true;
    while (this.hurt.size > 0) await sleep(50);
    const all = this.places().map((place) =>
      this.during('blackout', place, () => this.act('blackout', place)),
    );
    await Promise.all(all).finally(() => (this.isDark = false));
  }

  /** One node at a time: all that it holds has to find room on the others. Its place is empty for a while, which counts as hurt. */
  private async exchange(): Promise<void> {
    const place = this.prng.between(1, this.cluster.size);
    if (this.exchanged !== 0 || this.drained.has(place)) return;
    this.exchanged = place;
    await this.hurtNode('exchange', place).finally(() => (this.exchanged = 0));
  }

  /** Not of a node that is removed meanwhile: to take it back would end its removal. */
  private async drainAndReturn(place: number): Promise<void> {
    if (this.exchanged === place || this.drained.has(place)) return;
    this.drained.add(place);
    await this.during('membership', place, () => this.cluster.drainAndReturn(place)).finally(() =>
      this.drained.delete(place),
    );
  }

  /** The cluster runs one at a time. */
  private async handOver(kind: HandOverFault): Promise<void> {
    if (this.isHandingOver) return;
    this.isHandingOver = true;
    const { cluster, ranges, prng } = this;
    await this.during(kind, 0, async () => {
      const request = chooseHandOver(kind, (await cluster.look())?.shards ?? [], ranges, prng);
      const plan = request && (await cluster.wish(request))?.plan;
      if (!plan) return false;
      await this.disturb(plan.id);
      await followPlan(cluster, plan.id);
      return true;
    }).finally(() => (this.isHandingOver = false));
  }

  /** In a random phase of a hand-over, it may abort the plan, and hurt the coordinator or the leader of the source or the target. */
  private async disturb(plan: number): Promise<void> {
    const { cluster, prng } = this;
    const phases = AIMED_PHASES.slice(prng.below(AIMED_PHASES.length));
    const seen = await followPlan(
      cluster,
      plan,
      ({ handOver }) => this.isHealing || phases.includes(handOver?.phase ?? ''),
    );
    const handOver = seen?.handOver;
    if (!handOver || this.isHealing) return;
    const place = await cluster.leaderOf(prng.pick([META_GROUP, handOver.source, handOver.target]));
    await sleep(prng.between(...AIM_DELAY_MS));
    const kinds = AIMED_FAULTS.filter((kind) => this.kinds.includes(kind));
    if (kinds.length > 0 && prng.chance(AIM_CHANCE)) {
      const kind = prng.pick(kinds);
      this.track(kind, this.hurtNode(kind, place));
    }
    if (prng.chance(ABORT_CHANCE)) await cluster.wish({ action: 'abort', plan });
  }

  /** All nodes, one after the other, whatever else goes on: each as soon as it may be hurt. Counted for each node. */
  private async rollingRestart(): Promise<void> {
    if (this.isRolling) return;
    this.isRolling = true;
    try {
      for (let place = 1; place <= this.cluster.size; place++) {
        while (!this.mayHurt(place)) await sleep(100);
        await this.hurtNode('rolling', place);
      }
    } finally {
      this.isRolling = false;
    }
  }

  /** What comes to nothing, and says so by `false`, was not played. */
  private async during(kind: FaultName, node: number, run: () => Promise<boolean | void>): Promise<void> {
    const fault: PlayedFault = { kind, node, fromMs: this.nowMs(), untilMs: 0 };
    this.played.push(fault);
    const isDone = await run();
    fault.untilMs = this.nowMs();
    if (isDone === false) this.played.splice(this.played.indexOf(fault), 1);
  }
}
