/** Goal: a group keeps a leader even if a round trip takes longer than its timeouts, and is then as quick as before. */
import { expect, test } from 'vitest';
import { Prng } from '../../../../../src/foundation/base/index.js';
import type { Message } from '../../../../../src/replication/raft/index.js';
import { makeConfiguration } from '../../../../support/raft/builders.js';
import { RaftCluster } from '../../../../support/raft/cluster.js';

const ELECTION_TICKS = 6;

/** Three voters, whose messages take `delayTicks` each. */
class SlowGroup {
  readonly cluster: RaftCluster;
  delayTicks = 0;
  private now = 0;
  private inFlight: { message: Message; due: number }[] = [];

  constructor(seed: number) {
    const prng = new Prng(seed);
    this.cluster = new RaftCluster(makeConfiguration([1, 2, 3]), () => ({
      preVote: true,
      checkQuorum: true,
      electionTicks: ELECTION_TICKS,
      random: (limit) => prng.below(limit),
    }));
  }

  /** Returns for how many of the ticks there was a leader that had committed an entry of its own. */
  run(ticks: number): number {
    const { cluster } = this;
    let servedTicks = 0;
    for (const end = this.now + ticks; this.now < end; this.now++) {
      for (const { raft } of cluster.replicas.values()) raft?.tick(true);
      for (let moved = true; moved;) {
        for (const [id, replica] of cluster.replicas) while (replica.raft?.hasReady()) cluster.take(id);
        for (const message of cluster.network.splice(0))
          this.inFlight.push({ message, due: this.now + this.delayTicks });
        const arrived = this.inFlight.filter(({ due }) => due <= this.now);
        this.inFlight = this.inFlight.filter(({ due }) => due > this.now);
        for (const { message } of arrived) cluster.deliver(message);
        moved = arrived.length > 0;
      }
      const leader = cluster.leader();
      if (leader !== null && leader.termAt(leader.commit) === leader.term) servedTicks++;
    }
    return servedTicks;
  }

  /** Crashes the leader, and returns the ticks until another replica campaigns. */
  ticksToCampaign(): number {
    const { cluster } = this;
    const { id, term } = cluster.leader()!;
    cluster.crash(id);
    const others = cluster.ids().filter((other) => other !== id);
    let ticks = 0;
    for (; others.every((other) => cluster.raft(other).role === 'follower'); ticks++) {
      if (cluster.raft(others[0]!).term > term) break;
      this.run(1);
    }
    return ticks;
  }
}

const SEEDS = Array.from({ length: 20 }, (_, i) => i + 1);

test.each([3, 4, 6])('two of three replicas keep a leader if each message takes %i ticks', (delayTicks) => {
  for (const seed of SEEDS) {
    const group = new SlowGroup(seed);
    group.delayTicks = delayTicks;
    group.cluster.crash(3);
    group.run(400);
    expect(group.run(400), `seed ${seed}`).toBe(400);
  }
});

test('once a leader has lasted, its failure is noticed as quickly as before', () => {
  for (const seed of SEEDS) {
    const group = new SlowGroup(seed);
    group.delayTicks = 6;
    group.run(400);
    expect(group.cluster.leader()!.term).toBeGreaterThan(1);
    group.delayTicks = 0;
    group.run(8 * ELECTION_TICKS);
    expect(group.ticksToCampaign(), `seed ${seed}`).toBeLessThan(2 * ELECTION_TICKS);
  }
});
