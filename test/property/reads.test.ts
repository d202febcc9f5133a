/**
 * Goal: every read path sees all increments that were acknowledged before the read was sent (for a stale read, before
 * its bound), while links stall, leadership moves and clocks drift. Method: real hosts and replicas in virtual time,
 * with writers and readers on every replica. There is one counter that only grows, so a read must return at least the
 * highest value acknowledged when it was sent. As a control, the test must detect clocks that drift more than the
 * leases allow.
 */
import { expect, test } from 'vitest';
import { Consistency, Prng } from '../../src/foundation/base/index.js';
import { readFlags } from '../../src/replication/group/index.js';
import type { LeaseOptions } from '../../src/replication/raft/index.js';
import { getCommand, incrCommand, RecordingSink } from '../support/loop/commands.js';
import { TestHosts } from '../support/loop/hosts.js';
import { seedsToPlay } from '../support/runner/run-length.js';

const GROUP = 1;
/** Ten ticks of 10 ms; clocks may differ by a tenth. */
const LEASE: LeaseOptions = { promiseMs: 100, driftRatio: 0.1, startedAtMs: 0 };
const STEP_MS = 2;
const CYCLE_STEPS = 250;
const STEPS = 4 * CYCLE_STEPS;
const STALE_MS = 120;
/** A read in queue 0 belongs to no client's connection. */
const QUEUES = 8;

const WAYS = [Consistency.linearizable, Consistency.quorum, readFlags(Consistency.stale, STALE_MS)] as const;
type Way = (typeof WAYS)[number];

interface Counts {
  replied: Map<Way, number>;
  acknowledged: number;
  underLease: number;
}

class Load {
  readonly counts: Counts = { replied: new Map(), acknowledged: 0, underLease: 0 };
  /** The highest acknowledged number over time, oldest first. */
  private readonly history: { atMs: number; number: number }[] = [{ atMs: -Infinity, number: 0 }];
  private tokens = 0;

  constructor(private readonly hosts: TestHosts) {}

  private get now(): number {
    return this.hosts.world.loop.now();
  }

  private acknowledged(atMs: number): number {
    let at = this.history.length - 1;
    while ((this.history[at]?.atMs ?? -Infinity) > atMs) at--;
    return this.history[at]?.number ?? 0;
  }

  write(node: number): void {
    const replica = this.hosts.node(node).replica(GROUP);
    if (!replica.serves) return;
    const sink = new RecordingSink();
    sink.onLine = (line) => {
      const number = Number(/^\d+: (\d+)$/.exec(line)?.[1] ?? 0);
      if (number === 0) return;
      this.counts.acknowledged++;
      if (number > this.acknowledged(Infinity)) this.history.push({ atMs: this.now, number });
    };
    const command = incrCommand('n');
    replica.submitWrite(command, 0, command.length, sink, ++this.tokens);
  }

  read(node: number, way: Way): void {
    const replica = this.hosts.node(node).replica(GROUP);
    const askedMs = this.now;
    // The node enforces the bound with its own clock.
    const boundMs =
      way === readFlags(Consistency.stale, STALE_MS) ? STALE_MS / this.hosts.node(node).clock.rate : 0;
    const least = this.acknowledged(askedMs - boundMs);
    const sink = new RecordingSink();
    sink.onLine = (line) => {
      const match = /^\d+: (?:nil|"(\d+)")$/.exec(line);
      if (match === null) return;
      this.counts.replied.set(way, (this.counts.replied.get(way) ?? 0) + 1);
      const seen = Number(match[1] ?? 0);
      if (seen < least)
        throw new Error(`way ${way} at node ${node} showed ${seen}, ${least} was acknowledged`);
    };
    const command = getCommand('n');
    replica.submitRead(command, 0, command.length, sink, ++this.tokens, way, this.tokens % QUEUES);
  }
}

function play(
  seed: number,
  rates: readonly number[],
  lease: LeaseOptions | null,
  favoured: number | null = null,
): Counts {
  const prng = new Prng(seed);
  const hosts = new TestHosts(3, { seed, rates, raft: { lease, electionTicks: 10, heartbeatTicks: 2 } });
  hosts.addGroup(GROUP);
  hosts.start();
  hosts.leader(GROUP);
  const load = new Load(hosts);
  const { peers, world } = hosts;
  for (let step = 0; step < STEPS; step++) {
    const at = step % CYCLE_STEPS;
    if (at === 0) peers.latencyMs = () => 1;
    // A replica with a slow clock never wins an election, so leadership must be transferred to it.
    if (at === 20) transferLeadership(hosts, favoured ?? prng.between(1, 3));
    if (at === 80) disturb(hosts, prng);
    // A read that waits for a quorum holds up the later reads at its replica, which could have used a lease.
    const ways = step < CYCLE_STEPS ? WAYS : WAYS.filter((way) => way !== Consistency.quorum);
    for (const node of [1, 2, 3]) {
      if (prng.chance(0.4)) load.write(node);
      if (prng.chance(0.5)) load.read(node, prng.pick(ways));
    }
    world.run(STEP_MS);
  }
  for (const node of hosts.nodes) load.counts.underLease += node.count('raft_reads_total', { kind: 'lease' });
  return load.counts;
}

function transferLeadership(hosts: TestHosts, to: number): void {
  for (const node of hosts.nodes) node.replica(GROUP).raft.transferLeader(to);
}

/** Delays one node's frames in one or both directions. The node is usually the leader. */
function disturb(hosts: TestHosts, prng: Prng): void {
  const leader = hosts.nodes.find((node) => node.replica(GROUP).serves)?.id ?? 1;
  const victim = prng.chance(0.7) ? leader : prng.between(1, 3);
  const delayMs = prng.between(50, 700);
  const [isSlowFrom, isSlowTo] = prng.pick([
    [true, true],
    [true, true],
    [true, false],
    [false, true],
  ] as const);
  hosts.peers.latencyMs = (from, to) =>
    (isSlowFrom && from === victim) || (isSlowTo && to === victim) ? delayMs : 1;
}

/** The slowest rate is at least 0.91 times the fastest, which the leases allow. */
function drawRates(prng: Prng): number[] {
  return [1, 2, 3].map(() => 0.96 + prng.unit() * 0.09);
}

test('no read misses an acknowledged write, under leases and any clock drift that they allow', () => {
  const totals = new Map<Way, number>();
  let underLease = 0;
  // The minimum counts below are averages, which fewer seeds don't reach.
  const seeds = 8;
  for (let seed = 1; seed <= seeds; seed++) {
    const counts = play(seed, drawRates(new Prng(seed).stream('rates')), LEASE);
    expect(counts.acknowledged).toBeGreaterThan(100);
    underLease += counts.underLease;
    for (const [way, count] of counts.replied) totals.set(way, (totals.get(way) ?? 0) + count);
  }
  for (const way of WAYS) expect(totals.get(way)).toBeGreaterThan(63 * seeds);
  expect(underLease).toBeGreaterThan(63 * seeds);
});

test('without leases, any clock speed is safe and no read uses a lease', () => {
  for (let seed = 1; seed <= seedsToPlay(4); seed++) {
    const counts = play(seed, [0.4, 1, 1.2], null);
    expect([counts.underLease, counts.acknowledged > 100]).toEqual([0, true]);
  }
});

test('the test detects clocks that drift more than leases allow', () => {
  const plays = Array.from({ length: 20 }, (_, i) => () => play(i + 1, [0.3, 1, 1], LEASE, 1));
  const caught = plays.find((run) => {
    try {
      run();
      return false;
    } catch (error) {
      return /was acknowledged/.test((error as Error).message);
    }
  });
  expect(caught).toBeDefined();
});
