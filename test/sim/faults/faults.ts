/**
 * Runs a fault plan (fault-plan.ts) against a cluster. Every fault ends on its own and may overlap with others. `stop`
 * ends all faults, repairs links, disks and clocks, and restarts every machine.
 *
 * To add a fault, name it in fault-plan.ts, and write its action here. The action must use only its own generator, and
 * either undo itself or be undone by `repair`. Disk faults are in disk-faults.ts, and precisely timed faults are in
 * strikes.ts.
 */
import type { Prng } from '../../../src/foundation/base/index.js';
import { Administrators } from './administrators.js';
import { DiskFaults } from './disk-faults.js';
import type { ClockStep } from './expiry-bounds.js';
import type { FaultKind, PlannedFault } from './fault-plan.js';
import { CLOCK_OFFSET_MS_MAX, type FaultWorld } from './fault-world.js';
import { SlotMigrationFaults } from './slot-migration-faults.js';
import { changeMembers } from './membership-faults.js';
import { AddressFaults } from './address-faults.js';
import { mayLosePower, Strikes } from './strikes.js';
import type { CrashKind, Machine } from '../world/cluster.js';
import { WORLD } from '../world/loop.js';
import type { SimNetworkOptions } from '../world/network.js';

/** The possible sizes of a `clock_jump`. */
const JUMPS_MS = [1_500, 60_000, 3_600_000, 315_360_000_000] as const;
/** The possible sizes of a step that affects all clocks. */
const STEPS_MS = [-86_400_000, -3_600_000, 3_600_000, 86_400_000] as const;
/** The fraction of a client's streams that break when it is partitioned. */
const STREAM_BREAKS = 0.3;
/** How long a rolling restart waits for a node to be ready before it moves to the next. */
const READY_MS_MAX = 3_000;

export class Faults {
  partitions = 0;
  clientCuts = 0;
  /** The periods in which all clocks were off, in simulated milliseconds. */
  readonly clockSteps: ClockStep[] = [];
  /** The faults that were injected. */
  readonly played: PlannedFault[] = [];
  private stopped = false;
  /** Corrects all clocks. Null while they are correct. */
  private endStep: (() => void) | null = null;
  /** The machine that is kept down while its node is removed. */
  private absent: Machine | null = null;
  private readonly strikes: Strikes;
  private readonly disks: DiskFaults;
  private readonly addresses: AddressFaults;
  private readonly administrators: Administrators;
  private readonly slotMigrations: SlotMigrationFaults;
  /** The network as it was before any fault. */
  private readonly quality: SimNetworkOptions;
  /** Machines that are deliberately down, with the number of faults that keep each down. */
  private readonly downs = new Map<Machine, number>();
  /** One-way cuts as 'from>to', with the number of faults that cause each. */
  private readonly cuts = new Map<string, number>();

  constructor(
    private readonly world: FaultWorld,
    private readonly plan: readonly PlannedFault[],
  ) {
    this.quality = { ...world.network.options };
    this.strikes = new Strikes(world);
    this.administrators = new Administrators(world);
    this.slotMigrations = new SlotMigrationFaults(world, this.administrators, {
      crash: (machines, prng, downMs) => this.crash(machines, prng, downMs),
      isolate: (machines, durationMs) => this.separate(machines, durationMs),
      freeze: (machine, durationMs) => this.pause(machine, durationMs),
      later: (delayMs, run) => this.later(delayMs, run),
    });
    this.addresses = new AddressFaults(world);
    this.disks = new DiskFaults(world, (delayMs, run) => this.later(delayMs, run));
  }

  start(): void {
    for (const fault of this.plan) {
      this.later(fault.atMs, () => {
        this.played.push(fault);
        this.world.loop.note(`fault ${fault.number} ${fault.kind}`);
        this.act(fault.kind, fault.prng);
      });
    }
  }

  afterEvent(): void {
    this.slotMigrations.afterEvent();
  }

  /** Stops injecting faults and repairs everything. */
  stop(): void {
    this.stopped = true;
    this.strikes.stop();
    this.slotMigrations.stop();
    this.repair();
    this.administrators.rest();
  }

  private act(kind: FaultKind, prng: Prng): void {
    switch (kind) {
      case 'crash':
        return this.crash(this.anyUp(prng), prng, prng.between(20, 800));
      case 'long_crash':
        // Long enough for the other nodes to truncate the entries that this node lacks, so that it needs a snapshot.
        return this.crash(this.anyUp(prng), prng, prng.between(2_000, 5_000));
      case 'crash_all':
        return this.crash(this.up(), prng, prng.between(20, 600), 'power');
      case 'stop':
        return this.stopGracefully(this.anyUp(prng)[0], prng.between(20, 1_000));
      case 'rolling_restart':
        return this.rollingRestart(prng.shuffle([...this.world.cluster.machines]), prng.between(10, 300));
      case 'pause':
        return this.pause(this.anyUp(prng)[0], prng.between(50, prng.chance(0.2) ? 6_500 : 1_000));
      case 'partition':
        return this.partition(prng);
      case 'one_way':
        return this.oneWay(prng);
      case 'isolate_leader':
        return this.isolateLeader(prng);
      case 'cut_client':
        return this.cutClient(prng);
      case 'bad_network':
        return this.badNetwork(prng);
      case 'clock':
        return this.moveClock(prng);
      case 'clock_jump':
        return this.jumpClock(prng);
      case 'clock_drift':
        return this.driftClock(prng);
      case 'clocks_step':
        return this.stepClocks(prng);
      case 'transfer':
        return this.transfer(prng);
      case 'membership':
        return changeMembers(this.world, prng);
      case 'remove_node':
        return this.removeAbsent(prng);
      case 'administer':
        return this.administrators.act(prng);
      case 'crash_coordinator':
        return this.crash(this.world.cluster.leaders(0), prng, prng.between(20, 800));
      case 'change_addresses':
        return this.changeAddresses(prng);
      case 'strike_election':
        return this.strikes.election(prng);
      case 'strike_acknowledgement':
        return this.strikes.acknowledgement(prng);
      case 'slot_migration':
        return this.slotMigrations.begin(prng);
      case 'strike_slot_migration':
        return this.slotMigrations.strike(prng);
      default:
        return this.disks.act(kind, prng, (machine, downMs) => this.crash([machine], prng, downMs));
    }
  }

  // ---- processes ------------------------------------------------------------------------------------------------

  private crash(machines: readonly Machine[], prng: Prng, downMs: number, kind?: CrashKind): void {
    const { cluster } = this.world;
    for (const machine of machines) {
      const drawn = kind ?? prng.pick(['kill', 'power'] as const);
      cluster.crash(machine, this.mayLosePower(machine) ? drawn : 'kill');
      this.keepDown(machine);
    }
    this.later(downMs, () => {
      for (const machine of machines) this.release(machine);
    });
  }

  /** Without fsync, the other machines must lose nothing, so that all acknowledged writes survive. */
  private mayLosePower(machine: Machine): boolean {
    return mayLosePower(this.world.swarm, machine);
  }

  private changeAddresses(prng: Prng): void {
    const machines = this.addresses.choose(prng).filter((machine) => machine !== this.absent);
    if (machines.length === 0) return;
    this.crash(machines, prng, prng.between(20, 1_500));
    this.addresses.change(machines, prng);
  }

  /**
   * Removes a node while it is down, one node at a time. The node returns some time after the removal finishes or
   * fails. If the faults end first, it stays down until `endAbsence`, because moving its replicas takes seconds. If
   * there is a weak disk, its node is chosen, because otherwise a group could lose two of three replicas.
   */
  private removeAbsent(prng: Prng): void {
    const { cluster, checkers, swarm } = this.world;
    const drawn = this.anyUp(prng)[0];
    const machine = swarm.weakMachine === null ? drawn : cluster.machines[swarm.weakMachine];
    if (machine === undefined || machine.life === null || machine.nodeId === 0 || this.absent !== null)
      return;
    this.absent = machine;
    const node = machine.nodeId;
    const end = (): void => {
      if (this.absent !== machine || this.stopped) return;
      this.absent = null;
      this.release(machine);
    };
    const look = (): void => {
      if (checkers.truth.isRemoved(node)) this.later(prng.between(20, 2_000), end);
      else if (this.absent === machine) this.later(50, look);
    };
    const kind = prng.pick(['kill', 'power'] as const);
    cluster.crash(machine, this.mayLosePower(machine) ? kind : 'kill');
    this.keepDown(machine);
    this.administrators.remove(prng, node, end);
    look();
  }

  /** Call after `stop`, once the cluster has finished any node removal. */
  endAbsence(): void {
    if (this.absent !== null) this.world.cluster.start(this.absent);
    this.absent = null;
  }

  private stopGracefully(machine: Machine | undefined, downMs: number): void {
    if (machine === undefined) return;
    const { cluster, loop } = this.world;
    this.keepDown(machine);
    // Doesn't use `later`, because a machine that is still stopping when the schedule ends must be restarted too.
    cluster.stop(machine, () => loop.schedule(WORLD, 0, () => this.startIfFree(machine)));
    this.later(downMs, () => this.release(machine));
  }

  /** Restarts the machines in order, each once the previous one is ready or has timed out. */
  private rollingRestart(machines: readonly Machine[], downMs: number): void {
    const [machine, ...rest] = machines;
    if (machine === undefined) return;
    const { cluster, loop } = this.world;
    const continueWhenReady = (untilMs: number): void => {
      const isReady = cluster.status(machine)?.ready === true;
      if (isReady || loop.now() > untilMs) this.rollingRestart(rest, downMs);
      else this.later(20, () => continueWhenReady(untilMs));
    };
    this.stopGracefully(machine, downMs);
    this.later(downMs + 50, () => continueWhenReady(loop.now() + READY_MS_MAX));
  }

  /** Pauses the process as SIGSTOP would. On resuming, it handles everything that arrived in the meantime. */
  private pause(machine: Machine | undefined, durationMs: number): void {
    if (machine === undefined) return;
    const { cluster } = this.world;
    cluster.pause(machine);
    this.later(durationMs, () => cluster.resume(machine));
  }

  private transfer(prng: Prng): void {
    const { cluster } = this.world;
    const leading = this.up().flatMap((machine) =>
      (cluster.status(machine)?.replicas ?? [])
        .filter(({ role }) => role === 'leader')
        .map(({ group, configuration }) => ({ machine, group, configuration })),
    );
    if (leading.length === 0) return;
    const { machine, group, configuration } = prng.pick(leading);
    const others = configuration.homes.filter(({ node }) => node !== machine.nodeId);
    if (others.length > 0) cluster.transfer(machine, group, prng.pick(others).node);
  }

  // ---- network --------------------------------------------------------------------------------------------------

  /** Splits the cluster into two sides that can't reach each other. */
  private partition(prng: Prng): void {
    const machines = prng.shuffle([...this.world.cluster.machines]);
    const side = machines.slice(0, prng.between(1, machines.length - 1));
    this.separate(side, prng.between(100, 1_800));
  }

  /** Isolates a group's leader together with its clients, which must not read stale values. */
  private isolateLeader(prng: Prng): void {
    const { cluster } = this.world;
    const leaders = cluster.leaders(prng.pick(cluster.shardIds));
    if (leaders.length > 0) this.separate([prng.pick(leaders)], prng.between(300, 1_500));
  }

  private separate(side: readonly Machine[], durationMs: number): void {
    const pairs: [Machine, Machine][] = [];
    for (const a of side) {
      for (const b of this.world.cluster.machines) if (!side.includes(b)) pairs.push([a, b], [b, a]);
    }
    this.cut(pairs, durationMs);
  }

  /** Some machines can send but not receive, or the reverse. */
  private oneWay(prng: Prng): void {
    const { cluster } = this.world;
    const machine = prng.pick(cluster.machines);
    const isDeaf = prng.chance(0.5);
    const pairs: [Machine, Machine][] = [];
    for (const other of cluster.machines) {
      if (other === machine || prng.chance(0.2)) continue;
      pairs.push(isDeaf ? [other, machine] : [machine, other]);
    }
    this.cut(pairs, prng.between(100, 1_800));
  }

  private cut(pairs: readonly [Machine, Machine][], durationMs: number): void {
    const { network } = this.world;
    this.partitions++;
    for (const [from, to] of pairs) {
      const name = `${from.nodeId}>${to.nodeId}`;
      this.cuts.set(name, (this.cuts.get(name) ?? 0) + 1);
      network.cutOneWay(from.nodeId, to.nodeId);
    }
    this.later(durationMs, () => {
      for (const [from, to] of pairs) {
        const name = `${from.nodeId}>${to.nodeId}`;
        const left = (this.cuts.get(name) ?? 1) - 1;
        this.cuts.set(name, left);
        if (left === 0) network.healOneWay(from.nodeId, to.nodeId);
      }
    });
  }

  /** The cut is silent. The client must detect it, and its calls must still settle by their deadlines. */
  private cutClient(prng: Prng): void {
    const { network, clients } = this.world;
    if (clients.length === 0) return;
    const client = prng.pick(clients);
    network.hideClient(client);
    this.clientCuts++;
    this.later(prng.between(100, 4_000), () => network.showClient(client, STREAM_BREAKS));
  }

  private badNetwork(prng: Prng): void {
    const worse: Partial<SimNetworkOptions> = {
      loss: prng.unit() * 0.15,
      duplicate: prng.unit() * 0.15,
      reorder: prng.unit() * 0.3,
      resetChance: prng.chance(0.5) ? prng.unit() * 0.02 : 0,
      streamResetChance: prng.chance(0.5) ? prng.unit() * 0.01 : 0,
      delayMs: [0.2, prng.between(2, 60)],
    };
    Object.assign(this.world.network.options, worse);
    this.later(prng.between(300, 3_000), () => this.goodNetwork());
  }

  // ---- clocks ---------------------------------------------------------------------------------------------------

  private moveClock(prng: Prng): void {
    // Skip this during a step. Undoing the step would leave this clock off by the whole step, which exceeds the expiry
    // bounds.
    if (this.endStep !== null) return;
    prng.pick(this.world.cluster.machines).clock.wallOffsetMs = smallOffset(prng);
  }

  /** One wall clock at a time is far off for a while, so the majority is still correct. */
  private jumpClock(prng: Prng): void {
    const { machines } = this.world.cluster;
    if (machines.some((m) => Math.abs(m.clock.wallOffsetMs) > CLOCK_OFFSET_MS_MAX)) return;
    const { clock } = prng.pick(machines);
    const offsetMs = prng.pick(JUMPS_MS) * (prng.chance(0.6) ? 1 : -1);
    clock.wallOffsetMs = offsetMs;
    const back = smallOffset(prng);
    this.later(prng.between(100, 5_000), () => {
      clock.wallOffsetMs = back;
    });
  }

  /** The time service that all nodes use is wrong for a while. */
  private stepClocks(prng: Prng): void {
    const { loop, cluster } = this.world;
    if (cluster.machines.some(({ clock }) => Math.abs(clock.wallOffsetMs) > CLOCK_OFFSET_MS_MAX)) return;
    const offsetMs = prng.pick(STEPS_MS);
    const step = { fromMs: loop.now(), untilMs: Infinity, offsetMs };
    this.clockSteps.push(step);
    for (const { clock } of cluster.machines) clock.wallOffsetMs += offsetMs;
    this.endStep = () => {
      for (const { clock } of cluster.machines) clock.wallOffsetMs -= offsetMs;
      step.untilMs = loop.now();
      this.endStep = null;
    };
    this.later(prng.between(100, 5_000), () => this.endStep?.());
  }

  /** A monotonic clock drifts by up to 5%, as it can under a busy hypervisor. */
  private driftClock(prng: Prng): void {
    const { clock } = prng.pick(this.world.cluster.machines);
    clock.setRate(0.95 + prng.unit() * 0.1);
    this.later(prng.between(500, 5_000), () => clock.setRate(0));
  }

  // ---- helpers --------------------------------------------------------------------------------------------------

  private up(): Machine[] {
    return this.world.cluster.machines.filter((m) => m.life !== null);
  }

  /** Returns one running machine, or an empty list if all are down. */
  private anyUp(prng: Prng): Machine[] {
    const up = this.up();
    return up.length === 0 ? [] : [prng.pick(up)];
  }

  private keepDown(machine: Machine): void {
    this.downs.set(machine, (this.downs.get(machine) ?? 0) + 1);
  }

  private release(machine: Machine): void {
    this.downs.set(machine, (this.downs.get(machine) ?? 1) - 1);
    this.startIfFree(machine);
  }

  private startIfFree(machine: Machine): void {
    if (machine === this.absent) return;
    if (this.stopped || (this.downs.get(machine) ?? 0) === 0) this.world.cluster.start(machine);
  }

  /** Skipped once the schedule ends, when `repair` does the remaining work. */
  private later(delayMs: number, run: () => void): void {
    this.world.loop.schedule(WORLD, delayMs, () => {
      if (!this.stopped) run();
    });
  }

  private goodNetwork(): void {
    Object.assign(this.world.network.options, this.quality);
  }

  private repair(): void {
    const { cluster, network, clients, swarm } = this.world;
    network.heal();
    for (const client of clients) network.showClient(client, STREAM_BREAKS);
    this.goodNetwork();
    this.disks.repair();
    this.endStep?.();
    for (const machine of cluster.machines) {
      if (Math.abs(machine.clock.wallOffsetMs) > CLOCK_OFFSET_MS_MAX) machine.clock.wallOffsetMs = 0;
      machine.clock.setRate(0);
      cluster.resume(machine);
      if (machine.index === swarm.weakMachine && swarm.isWeakLeftOut) cluster.leaveOut(machine);
      if (machine !== this.absent) cluster.start(machine);
    }
  }
}

function smallOffset(prng: Prng): number {
  return prng.between(-CLOCK_OFFSET_MS_MAX, CLOCK_OFFSET_MS_MAX);
}
