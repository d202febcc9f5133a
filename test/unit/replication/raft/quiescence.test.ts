/**
 * Quiescence in the Raft core (docs/design/raft.md#idle-groups): when a replica quiesces, what it rejects while
 * quiesced, and what wakes it.
 */
import { expect, test } from 'vitest';
import { encodeUtf8 } from '../../../../src/foundation/base/index.js';
import type { Message, Raft } from '../../../../src/replication/raft/index.js';
import {
  makeConfiguration,
  makeEntries,
  makeFollower,
  makeMessage,
  sent,
} from '../../../support/raft/builders.js';
import { RaftCluster } from '../../../support/raft/cluster.js';

const IDS = [1, 2, 3];
const ELECTION_TICKS = 10;
const QUIESCE_TICKS = 4;
const OPTIONS = {
  quiesceTicks: QUIESCE_TICKS,
  electionTicks: ELECTION_TICKS,
  preVote: true,
  checkQuorum: true,
  sendCommitEagerly: false,
};

/** Ticks the replicas like a host that has no pending work. */
function run(cluster: RaftCluster, ticks: number, gone: readonly number[] = []): void {
  for (let i = 0; i < ticks; i++) {
    for (const { raft } of cluster.replicas.values()) {
      raft?.tick(true);
      raft?.quiesce((id) => gone.includes(id));
    }
    cluster.settle();
  }
}

/** Replica 1 is the leader, and all replicas are up to date. */
function makeLed(voters = IDS): RaftCluster {
  const cluster = new RaftCluster(makeConfiguration(voters), () => OPTIONS);
  cluster.raft(1).campaign();
  cluster.settle();
  expect(cluster.raft(1).leaderReady).toBe(true);
  return cluster;
}

function makeAsleep(voters = IDS): RaftCluster {
  const cluster = makeLed(voters);
  run(cluster, 20);
  expect(asleep(cluster)).toEqual(voters);
  return cluster;
}

function asleep(cluster: RaftCluster): number[] {
  return cluster.ids().filter((id) => cluster.at(id).raft?.quiesced === true);
}

function types(messages: readonly Message[]): string[] {
  return messages.map((message) => message.type);
}

test('a group without work quiesces, and neither ticks nor sends messages from then on', () => {
  const cluster = makeAsleep();
  const before = cluster.ids().map((id) => cluster.raft(id).status());
  for (let i = 0; i < 200; i++) {
    for (const id of IDS) {
      cluster.raft(id).tick(true);
      cluster.raft(id).quiesce(() => false);
      expect(cluster.raft(id).hasReady()).toBe(false);
    }
  }
  expect(cluster.ids().map((id) => cluster.raft(id).status())).toEqual(before);
});

test('a group of one replica quiesces, too', () => {
  expect(asleep(makeAsleep([1]))).toEqual([1]);
});

test('with quiesceTicks 0 no leader offers to quiesce, and no follower agrees', () => {
  const cluster = new RaftCluster(makeConfiguration(IDS), (id) => ({
    ...OPTIONS,
    quiesceTicks: id === 2 ? 0 : QUIESCE_TICKS,
  }));
  cluster.raft(1).campaign();
  cluster.settle();
  run(cluster, 100);
  expect(asleep(cluster)).not.toContain(1);
  cluster.raft(1).transferLeader(2);
  cluster.settle();
  expect(cluster.raft(2).role).toBe('leader');
  run(cluster, 100);
  expect(asleep(cluster)).toEqual([]);
});

test('a host with other work keeps its group awake: a skipped tick restarts the idle time', () => {
  const cluster = makeLed();
  for (let i = 0; i < 100; i++) {
    for (const id of IDS) {
      cluster.raft(id).tick(true);
      if (i % QUIESCE_TICKS !== 0) cluster.raft(id).quiesce(() => false);
    }
    cluster.settle();
  }
  expect(asleep(cluster)).toEqual([]);
});

test('lost offers and lost answers are repeated with the next heartbeat', () => {
  const cluster = makeLed();
  for (let i = 0; i < 60 && asleep(cluster).length < 3; i++) {
    for (const id of IDS) {
      cluster.raft(id).tick(true);
      cluster.raft(id).quiesce(() => false);
      while (cluster.raft(id).hasReady()) cluster.take(id);
    }
    // Every other heartbeat round is lost, either the request or the response.
    if (i % 4 === 1) cluster.network = cluster.network.filter((message) => message.type !== 'heartbeat');
    for (const message of cluster.network.splice(0)) cluster.deliver(message);
    for (const id of IDS) while (cluster.raft(id).hasReady()) cluster.take(id);
    if (i % 8 === 3) cluster.network = [];
    cluster.settle();
  }
  expect(asleep(cluster)).toEqual(IDS);
});

test('a follower agrees only if its log ends at the offered index, in the leader’s term, and is applied', () => {
  const offer = (commit: number): Message => makeMessage('heartbeat', { term: 2, commit, quiesce: true });
  const reply = (raft: Raft, commit: number): boolean => {
    raft.step(offer(commit));
    const response = sent(raft).find((message) => message.type === 'heartbeat_response');
    return response?.type === 'heartbeat_response' && response.quiesced;
  };
  const follower = (terms: readonly number[], applied: number): Raft =>
    makeFollower(IDS, makeEntries(terms), OPTIONS, {
      hardState: { term: 2, vote: 2, commit: applied },
      appliedIndex: applied,
    });

  const whole = follower([1, 2], 2);
  expect(reply(whole, 2)).toBe(true);
  expect(whole.quiesced).toBe(true);
  expect(reply(follower([1, 2], 1), 2)).toBe(false);
  expect(reply(follower([1, 2, 2], 2), 2)).toBe(false);
  expect(reply(follower([1], 1), 1)).toBe(false);
  // These entries are from another leader, so a matching index proves nothing.
  expect(reply(follower([1, 1], 2), 2)).toBe(false);
});

test('a dead follower does not keep the group awake; a live one that lags does', () => {
  const cluster = makeLed();
  cluster.isolate(3);
  cluster.raft(1).propose(encodeUtf8('x'));
  cluster.settle();
  run(cluster, 30);
  expect(cluster.raft(1).quiesced).toBe(false);
  run(cluster, 30, [3]);
  expect(asleep(cluster)).toEqual([1, 2]);
});

test('a follower that is silent for twenty election timeouts does not keep the group awake', () => {
  const cluster = makeLed();
  cluster.at(3).crash();
  run(cluster, 19 * ELECTION_TICKS);
  expect(cluster.raft(1).quiesced).toBe(false);
  run(cluster, 4 * ELECTION_TICKS);
  expect(asleep(cluster)).toEqual([1, 2]);
});

test('a leader that reaches no quorum steps down instead of quiescing', () => {
  const cluster = makeLed();
  cluster.isolate(1);
  run(cluster, 3 * ELECTION_TICKS, [2, 3]);
  expect(cluster.raft(1).quiesced).toBe(false);
  expect(cluster.raft(1).role).not.toBe('leader');
});

test.each([
  ['a proposal', (raft: Raft): unknown => raft.propose(encodeUtf8('x'))],
  ['a read', (raft: Raft): unknown => raft.readIndex(7)],
  ['a transfer', (raft: Raft): unknown => raft.transferLeader(2)],
  ['its host', (raft: Raft): unknown => raft.wake(false)],
])('%s wakes the leader, and the leader wakes the others', (_what, act) => {
  const cluster = makeAsleep();
  const { term } = cluster.raft(1);
  act(cluster.raft(1));
  expect(cluster.raft(1).quiesced).toBe(false);
  cluster.settle();
  expect(asleep(cluster)).toEqual([]);
  run(cluster, 40);
  expect(asleep(cluster)).toEqual(IDS);
  expect(cluster.raft(2).term - term).toBe(cluster.raft(1).role === 'leader' ? 0 : 1);
});

test('a write and a read on a quiesced group complete in one round trip', () => {
  const cluster = makeAsleep();
  const { commit } = cluster.raft(1);
  cluster.raft(1).propose(encodeUtf8('x'));
  cluster.raft(1).readIndex(7);
  cluster.settle();
  expect(cluster.raft(1).commit).toBe(commit + 1);
  expect(cluster.at(1).reads).toEqual([{ kind: 'confirmed', context: 7, index: commit }]);
});

test('a quiesced follower rejects votes and prevotes; a leader that receives a vote request wakes and reasserts leadership', () => {
  const cluster = makeAsleep();
  const { term, lastIndex } = cluster.raft(2);
  for (const pre of [true, false]) {
    cluster
      .raft(2)
      .step(makeMessage('vote', { from: 3, to: 2, term: term + 1, lastIndex, lastTerm: term, pre }));
    expect(cluster.raft(2).hasReady()).toBe(false);
    expect(cluster.raft(2).quiesced).toBe(true);
  }
  // Replica 3 wakes up and receives no messages.
  cluster.raft(3).wake(false);
  while (cluster.raft(3).role === 'follower') cluster.raft(3).tick(true);
  cluster.settle();
  expect(cluster.raft(1).quiesced).toBe(false);
  expect(cluster.raft(3).role).toBe('follower');
  expect(cluster.raft(3).leader).toBe(1);
  run(cluster, 20);
  expect(asleep(cluster)).toEqual(IDS);
  expect(cluster.raft(1).term).toBe(term);
});

test('followers that learn that their leader is gone campaign within one election timeout', () => {
  const cluster = makeAsleep();
  cluster.at(1).crash();
  for (const id of [2, 3]) cluster.raft(id).wake(true);
  run(cluster, ELECTION_TICKS, [1]);
  expect(cluster.leader()?.leaderReady).toBe(true);
  run(cluster, 20, [1]);
  expect(asleep(cluster)).toEqual([2, 3]);
});

test('a follower that merely wakes gives its leader a whole election timeout', () => {
  const cluster = makeAsleep();
  cluster.raft(2).wake(false);
  for (let i = 0; i < ELECTION_TICKS - 1; i++) cluster.raft(2).tick(true);
  expect(cluster.raft(2).role).toBe('follower');
});

test('CheckQuorum restarts when the leader wakes, and ignores earlier messages', () => {
  const cluster = makeAsleep();
  run(cluster, 1000);
  cluster.isolate(1);
  cluster.raft(1).wake(false);
  cluster.settle();
  for (let i = 0; i < ELECTION_TICKS - 1; i++) cluster.raft(1).tick(true);
  expect(cluster.raft(1).role).toBe('leader');
  cluster.raft(1).tick(true);
  expect(cluster.raft(1).role).toBe('follower');
});

test('late agreements don’t wake a leader, any other answer does', () => {
  const cluster = makeAsleep();
  const { term } = cluster.raft(1);
  const response = (quiesced: boolean): Message =>
    makeMessage('heartbeat_response', { from: 2, to: 1, term, quiesced });
  cluster.raft(1).step(response(true));
  expect(cluster.raft(1).quiesced).toBe(true);
  expect(cluster.raft(1).hasReady()).toBe(false);
  cluster.raft(1).step(response(false));
  expect(cluster.raft(1).quiesced).toBe(false);
  expect(types(sent(cluster.raft(1)))).toContain('heartbeat');
});

test('a higher term wakes every replica that receives it', () => {
  for (const id of [1, 2]) {
    const cluster = makeAsleep();
    const { term } = cluster.raft(id);
    cluster.raft(id).step(makeMessage('append_response', { from: 3, to: id, term: term + 5 }));
    expect(cluster.raft(id).quiesced).toBe(false);
    expect(cluster.raft(id).role).toBe('follower');
    expect(cluster.raft(id).leader).toBe(0);
  }
});

test('a message of a new leader wakes a follower of the old one, and the new leader’s offer quiesces it again', () => {
  const cluster = makeAsleep();
  const raft = cluster.raft(3);
  const { commit, lastIndex } = raft;
  const term = raft.term + 1;
  raft.step(makeMessage('heartbeat', { from: 2, to: 3, term, commit }));
  expect(raft.quiesced).toBe(false);
  expect(raft.leader).toBe(2);
  // It has no entries from the new leader's term yet.
  raft.step(makeMessage('heartbeat', { from: 2, to: 3, term, commit, quiesce: true }));
  expect(raft.quiesced).toBe(false);
  const entries = [{ index: lastIndex + 1, term, kind: 2 as const, data: new Uint8Array(0) }];
  raft.step(
    makeMessage('append', {
      from: 2,
      to: 3,
      term,
      prevIndex: lastIndex,
      prevTerm: term - 1,
      commit: lastIndex + 1,
      entries,
    }),
  );
  cluster.settle();
  raft.step(makeMessage('heartbeat', { from: 2, to: 3, term, commit: lastIndex + 1, quiesce: true }));
  expect(raft.quiesced).toBe(true);
});
