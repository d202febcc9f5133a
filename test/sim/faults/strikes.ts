/**
 * Precisely timed faults. A random crash rarely falls in the few milliseconds between a promise and its fsync, so these
 * faults widen that window with slow disks and then strike inside it. A correct node is unaffected.
 *
 * - `election`: The group's leader is killed while the other disks are slow. As soon as a new leader A appears, A is
 *   killed and every voter loses power. The old leader and the voters restart without A. A voter that sent its vote
 *   before it was durable can now vote again in A's term, which produces two leaders in one term.
 * - `acknowledgement`: The followers' disks are slow under load, and then all machines lose power at once. All restart
 *   except one leader. A follower that acknowledged before its fsync now lacks entries that the leader committed.
 */
import type { Prng } from '../../../src/foundation/base/index.js';
import type { SafetyCheckers } from '../checks/checkers.js';
import type { FaultWorld } from './fault-world.js';
import type { Swarm } from '../random-runs/swarm.js';
import type { Machine } from '../world/cluster.js';
import { WORLD } from '../world/loop.js';

const SLOWNESS = 150;
/** How long a strike waits for the event that triggers it. */
const TRIGGER_TIMEOUT_MS = 2_500;

export class Strikes {
  private stopped = false;
  /** Only one strike runs at a time, because a second strike would disturb the timing of the first. */
  private busy = false;
  private readonly checkers: SafetyCheckers;

  constructor(private readonly world: FaultWorld) {
    this.checkers = world.checkers;
  }

  stop(): void {
    this.stopped = true;
    this.checkers.onLeader = null;
  }

  election(prng: Prng): void {
    const { cluster, loop } = this.world;
    const group = prng.pick(cluster.shardIds);
    const old = cluster.leaders(group)[0];
    if (this.busy || old === undefined || cluster.machines.some((m) => m.life === null)) return;
    this.busy = true;
    const others = cluster.machines.filter((m) => m !== old);
    // The candidate must be fast and its voters slow. The roles aren't known in advance, so one random node keeps a
    // fast disk.
    const fast = prng.pick(others);
    for (const machine of others) if (machine !== fast) machine.disk.slowFactor = SLOWNESS;
    cluster.crash(old, 'kill');
    let struck = false;
    this.checkers.onLeader = (node) => {
      const winner = cluster.ofNode(node);
      if (struck || winner === null || winner === old) return;
      struck = true;
      // Strike right after this event rather than inside the node's own call.
      loop.schedule(WORLD, 0, () => this.strikeElection(old, winner, prng));
    };
    this.later(TRIGGER_TIMEOUT_MS, () => {
      if (!struck) this.finish();
    });
  }

  private strikeElection(old: Machine, winner: Machine, prng: Prng): void {
    const { cluster } = this.world;
    this.checkers.onLeader = null;
    if (this.stopped) return;
    cluster.crash(winner, 'kill');
    for (const machine of cluster.machines) if (machine !== old) this.losePower(machine);
    this.later(prng.between(1, 50), () => {
      for (const machine of cluster.machines) {
        machine.disk.slowFactor = 1;
        if (machine !== winner) cluster.start(machine);
      }
      this.later(prng.between(1_000, 2_500), () => this.finish());
    });
  }

  acknowledgement(prng: Prng): void {
    const { cluster } = this.world;
    const leader = cluster.leaders(prng.pick(cluster.shardIds))[0];
    if (this.busy || leader === undefined || cluster.machines.some((m) => m.life === null)) return;
    this.busy = true;
    for (const machine of cluster.machines) if (machine !== leader) machine.disk.slowFactor = SLOWNESS;
    this.later(prng.between(50, 500), () => {
      for (const machine of cluster.machines) this.losePower(machine);
      this.later(prng.between(1, 100), () => {
        for (const machine of cluster.machines) {
          machine.disk.slowFactor = 1;
          if (machine !== leader) cluster.start(machine);
        }
        this.later(prng.between(1_000, 2_500), () => this.finish());
      });
    });
  }

  /** Ends the strike and lets all machines run again. */
  private finish(): void {
    this.busy = false;
    this.checkers.onLeader = null;
    for (const machine of this.world.cluster.machines) {
      machine.disk.slowFactor = 1;
      this.world.cluster.start(machine);
    }
  }

  private later(delayMs: number, run: () => void): void {
    this.world.loop.schedule(WORLD, delayMs, () => {
      if (!this.stopped) run();
    });
  }

  private losePower(machine: Machine): void {
    this.world.cluster.crash(machine, mayLosePower(this.world.swarm, machine) ? 'power' : 'kill');
  }
}

/** Without fsync, only the weak machine may lose power, so that all acknowledged writes survive. */
export function mayLosePower({ sync, weakMachine }: Swarm, { index }: Machine): boolean {
  return sync || index === weakMachine;
}
