/**
 * Idle nodes with many groups quiesce. When a node dies, returns, or restarts before its failure is detected, every
 * group has a leader within 5 s and quiesces again soon after.
 */
import { expect, test } from 'vitest';
import { whatIsAwake, whatIsMissing } from '../checks/converge.js';
import { PlainWorld } from '../worlds/plain-world.js';

const GROUPS = 64;
const LED_MS_MAX = 5_000;
const QUIET_MS_MAX = 30_000;
/** Longer than the delay before a new leader may transfer leadership, plus one pass over all groups. */
const BALANCED_MS = 12_000;
/** How leaders confirm reads. With leases, heartbeat rounds continue until the group quiesces. */
const READS = ['quorum', 'lease'] as const;

class QuietWorld extends PlainWorld {
  constructor(shards: number, seed: number, reads: 'lease' | 'quorum') {
    super(shards, seed, { reads });
    this.untilQuiet();
  }

  /** Runs until every group has a leader on a running machine, and no running follower tracks an older leader. */
  untilLed(): number {
    return this.until('led', LED_MS_MAX, () => {
      const up = this.cluster.machines.filter((machine) => machine.life !== null);
      const statuses = up.map((machine) => this.cluster.status(machine));
      for (let group = 0; group <= this.cluster.options.shards; group++) {
        const replicas = statuses.flatMap(
          (status) => status?.replicas.filter((r) => r.group === group) ?? [],
        );
        const term = Math.max(...replicas.map((replica) => replica.term));
        if (!replicas.some((replica) => replica.role === 'leader' && replica.term === term))
          return `group ${group}`;
      }
      return null;
    });
  }

  /**
   * Runs until all groups are quiesced, leaders are on their preferred nodes, and there has been no recent election.
   */
  untilQuiet(): void {
    let elections = -1;
    let sinceMs = 0;
    this.until('quiet', QUIET_MS_MAX, () => {
      if (this.checkers.elections !== elections) sinceMs = this.loop.now();
      elections = this.checkers.elections;
      return this.loop.now() - sinceMs < BALANCED_MS ? 'leaders still change' : whatIsAwake(this.cluster);
    });
  }

  /** Counts the events in ten idle seconds, during which nothing else may happen. */
  quietEvents(): number {
    const elections = this.checkers.elections;
    const before = this.loop.eventsRun;
    this.loop.runUntil(this.loop.now() + 10_000);
    expect(this.checkers.elections).toBe(elections);
    expect(whatIsAwake(this.cluster)).toBe(null);
    return this.loop.eventsRun - before;
  }
}

test.each(READS)(
  'quiesced groups cause no events, and all have a leader within 5 s after a full power loss (reads: %s)',
  (reads) => {
    const world = new QuietWorld(GROUPS, 85, reads);
    const events = world.quietEvents();
    // The number of ticks, node heartbeats, and gossip and housekeeping timers doesn't depend on the number of groups.
    expect(Math.abs(events - new QuietWorld(4, 85, reads).quietEvents())).toBeLessThan(events / 20);
    const { cluster } = world;
    for (const machine of cluster.machines) cluster.crash(machine, 'power');
    for (const machine of cluster.machines) cluster.start(machine);
    world.until('up', LED_MS_MAX, () => (cluster.ready ? null : 'not ready'));
    world.untilLed();
    world.untilQuiet();
    expect(whatIsMissing(cluster)).toBe(null);
  },
);

test.each(READS)(
  'if a leader’s node restarts within one heartbeat, its groups have leaders within 5 s and quiesce again (reads: %s)',
  (reads) => {
    const world = new QuietWorld(GROUPS, 111, reads);
    const { cluster, loop } = world;
    for (const kind of ['kill', 'power'] as const) {
      const machine = world.leaderOf(1);
      cluster.crash(machine, kind);
      loop.runUntil(loop.now() + 1);
      cluster.start(machine);
      world.until('up', LED_MS_MAX, () => (cluster.ready ? null : 'not ready'));
      world.untilLed();
      world.untilQuiet();
      expect(whatIsMissing(cluster)).toBe(null);
    }
    world.quietEvents();
  },
);

test.each(READS)(
  'if a follower’s node dies, all groups have leaders within 5 s and quiesce, and it catches up on return (reads: %s)',
  (reads) => {
    const world = new QuietWorld(GROUPS, 1111, reads);
    const { cluster } = world;
    const dead = world.leaderOf(2);
    cluster.crash(dead, 'power');
    world.until('somebody noticed', LED_MS_MAX, () =>
      whatIsAwake(cluster) === null ? 'all are asleep' : null,
    );
    world.untilLed();
    world.untilQuiet();
    world.quietEvents();
    cluster.start(dead);
    world.until('converged', QUIET_MS_MAX, () => whatIsMissing(cluster));
    world.untilQuiet();
    world.quietEvents();
  },
);
