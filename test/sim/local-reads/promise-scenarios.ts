/**
 * Scenarios for what a node adds to the leases of its Raft cores: their clock, their allowance for drift, and the promise
 * record on its disk (docs/design/reads.md#leases). The cores themselves are attacked in mutants/lease-arena.ts.
 */
import assert from 'node:assert/strict';

import type { NodeSettings } from '../../../src/foundation/settings/index.js';
import type { Machine } from '../world/cluster.js';
import { PROMISE_MS, ROUND_TRIP_MS, TICK_MS, type ReadWorld } from './read-world.js';
import { Stage } from './stage.js';

/** A promise of this many ticks outlasts a restart, a resume, and an election with the default timeout. */
const LONG_TICKS = 80;
const LONG_PROMISE_MS = LONG_TICKS * TICK_MS;

function restartWith(world: ReadWorld, machine: Machine, raft: Partial<NodeSettings['raft']>): void {
  world.cluster.crash(machine, 'kill');
  Object.assign(machine.settings.raft, raft);
  world.start(machine);
  world.until('ready', 10_000, () => (world.cluster.ready ? null : 'not ready'));
}

/** The leader's lease rests on a long promise of `follower`. The third node, `rival`, has the default election timeout. */
class PromiseStage extends Stage {
  readonly leader: Machine;
  readonly rival: Machine;

  constructor(seed: number, sync: boolean) {
    super(seed, 'lease', { electionTicks: LONG_TICKS, sync });
    const { world, follower } = this;
    this.leader = world.leader;
    this.rival = world.followers.find((machine) => machine !== follower) as Machine;
    restartWith(world, this.rival, { electionTicks: PROMISE_MS / TICK_MS });
    // The rival has started with a long promise.
    this.readAtLeader(LONG_PROMISE_MS + PROMISE_MS);
  }

  /** Reads keep the group from quiescing. */
  readAtLeader(durationMs: number): void {
    const connection = this.world.connect(this.leader);
    for (let ms = 0; ms < durationMs; ms += PROMISE_MS) {
      this.world.run(PROMISE_MS);
      connection.ask('GET a');
    }
    if (!this.leaderHasLease) throw new Error('the leader has no lease');
  }

  private get leaderHasLease(): boolean {
    const raft = this.world.raftOf(this.leader);
    raft.noteTime(this.leader.clock.monoMs());
    return raft.leaseIndex() !== 0;
  }

  isolateLeader(): void {
    this.world.network.isolate(this.leader.nodeId);
  }

  /** Waits until the other two have elected a leader. */
  expectPromiseKept(): void {
    const { world } = this;
    const isReplaced = (): boolean => world.cluster.leaders(1).some((machine) => machine !== this.leader);
    world.until('a new leader', 10 * LONG_PROMISE_MS, () => (isReplaced() ? null : 'none'));
    assert.ok(!this.leaderHasLease, 'a leader was elected while the old one had its lease');
  }

  restartVoter(): void {
    this.isolateLeader();
    this.world.cluster.crash(this.follower, 'kill');
    this.world.start(this.follower);
  }

  /** A read throws at the voter, so its node reloads the replica, as it does with a halted one. */
  reloadVoter(): void {
    const { world, follower } = this;
    world.checkers.allowsMachineFailures = true;
    const raft = world.raftOf(follower);
    world.kvOf(follower).read = () => {
      this.isolateLeader();
      throw new TypeError('planted bug');
    };
    world.connect(follower).send(['GET a']);
    world.stepUntil('a reload', 1000, () => world.raftOf(follower) !== raft);
  }

  /** Both followers lose power while `log.sync` is off, so their replicas are suspect until they resume. */
  losePower(): void {
    for (const machine of [this.follower, this.rival]) this.world.cluster.crash(machine, 'power');
  }
}

function withPromise(scenario: (stage: PromiseStage) => void, sync = true): (seed: number) => void {
  return (seed) => {
    const stage = new PromiseStage(seed, sync);
    scenario(stage);
    stage.expectPromiseKept();
  };
}

/** The first round after a quiet period reaches a voter that hasn't looked at its clock meanwhile. */
function wakingVoter(stage: PromiseStage): void {
  const { world, follower, writer } = stage;
  const raft = world.raftOf(follower);
  world.until('quiesced', 60_000, () => (raft.quiesced ? null : 'awake'));
  world.run(LONG_PROMISE_MS);
  writer.ask('GET a');
  stage.isolateLeader();
  world.run(TICK_MS);
  raft.loseLeader(1);
}

function voterResumes(stage: PromiseStage): void {
  const { world, follower, rival } = stage;
  stage.isolateLeader();
  stage.losePower();
  for (const machine of [follower, rival]) world.start(machine);
}

/** The voter clears its record while it is suspect, because leases are off for a while. */
function resumedVoterRestarts(stage: PromiseStage): void {
  const { world, follower, rival, leader } = stage;
  // Nobody replaces a suspect replica while the shard has no leader.
  stage.losePower();
  world.until('no leader', 3 * LONG_PROMISE_MS, () => (world.cluster.leaders(1).length === 0 ? null : 'led'));
  world.start(follower);
  for (const mode of ['quorum', 'lease']) {
    let isSet = false;
    world.cluster.set('reads', mode, () => (isSet = true));
    world.until(`reads: ${mode}`, 30_000, () => (isSet ? null : 'not set'));
    world.run(LONG_PROMISE_MS);
  }
  world.start(rival);
  world.until('a leader', 30_000, () => (world.cluster.leaders(1).length === 1 ? null : 'none'));
  world.until('the former leader', 30_000, () => {
    if (world.cluster.leaders(1)[0] === leader) return null;
    world.cluster.transfer(leader, 1, leader.nodeId);
    return 'another';
  });
  stage.readAtLeader(2 * PROMISE_MS);
  stage.restartVoter();
}

function expectNoStaleRead(stage: Stage, reader = stage.reader): void {
  const { world, follower, writer } = stage;
  world.network.isolate(follower.nodeId);
  writer.send(['SET a 1']);
  const raft = world.raftOf(world.leader);
  const { commit } = raft;
  world.stepUntil('the commit', 2 * LONG_PROMISE_MS, () => raft.commit > commit);
  const replies = reader.begin('GET a');
  world.run(1);
  world.network.heal();
  // The read may also time out, because its request for a read index was lost.
  assert.match(replies().join(), /^(1$|TRYAGAIN)/, 'a lease was used after it had run out');
}

/** The holder's lease ends between two of its ticks. */
function rareTicks(seed: number): void {
  const stage = new Stage(seed, 'lease');
  const { world, follower, writer } = stage;
  restartWith(world, follower, { tickMs: 2000 });
  writer.ask('SET a 0');
  const reader = world.connect(follower);
  for (let i = 0; reader.time('GET a') >= ROUND_TRIP_MS; i++) {
    if (i === 100) throw new Error('the follower gets no lease');
    world.run(60);
  }
  expectNoStaleRead(stage, reader);
}

/** The holder's clock is almost as slow as leases allow. */
function slowHolder(seed: number): void {
  const stage = new Stage(seed, 'lease', { electionTicks: 30 });
  stage.follower.clock.setRate(0.91);
  stage.setUp('SET a 0');
  stage.setUp('SET a 0');
  expectNoStaleRead(stage);
}

/** By default, no read relies on a clock. */
function wrongClockRate(seed: number): void {
  const stage = new Stage(seed, 'quorum');
  stage.setUp('SET a 0');
  stage.setUp('SET a 0');
  stage.follower.clock.setRate(0.5);
  expectNoStaleRead(stage);
}

export const PROMISE_SCENARIOS = {
  voterRestarts: withPromise((stage) => stage.restartVoter()),
  voterIsReloaded: withPromise((stage) => stage.reloadVoter()),
  voterResumes: withPromise(voterResumes, false),
  resumedVoterRestarts: withPromise(resumedVoterRestarts, false),
  wakingVoter: withPromise(wakingVoter),
  rareTicks,
  slowHolder,
  wrongClockRate,
};
