/** Membership changes: which are rejected, which are appended, and how they affect leaders, reads and new members. */
import { expect, test } from 'vitest';
import {
  isJoint,
  NO_CONFIGURATION,
  type Configuration,
  type Raft,
} from '../../../../../src/replication/raft/index.js';
import {
  isJoint as joint,
  leaveJoint,
  planChange,
} from '../../../../../src/replication/raft/configuration.js';
import {
  acknowledge,
  makeConfiguration,
  makeFollower,
  makeLeader,
  makeMessage,
  sent,
  settle,
} from '../../../../support/raft/builders.js';
import { RaftCluster } from '../../../../support/raft/cluster.js';

const IDS = [1, 2, 3];
/** Once set, replica 3 is recreated as a replica that lost data on disk. */
let isLost = false;

function planned(current: Configuration, change: Omit<Parameters<typeof planChange>[1], 'expectedVersion'>) {
  const result = planChange(current, { expectedVersion: current.version, ...change });
  if (!result.ok) throw new Error(result.problem);
  return result.configuration;
}

test('adding or removing one voter needs no joint configuration, replacing one does', () => {
  const current = makeConfiguration(IDS, { learners: [4, 5] });
  expect(isJoint(planned(current, { promote: [4] }))).toBe(false);
  expect(isJoint(planned(current, { remove: [3] }))).toBe(false);
  expect(isJoint(planned(current, { demote: [3] }))).toBe(false);
  expect(isJoint(planned(current, { addLearners: [{ replica: 6, node: 6 }], remove: [4, 5] }))).toBe(false);
  expect(isJoint(planned(current, { promote: [4], remove: [3] }))).toBe(true);
  expect(isJoint(planned(current, { promote: [4, 5] }))).toBe(true);
});

test('a made-up configuration is superseded by the same members under a higher version', () => {
  const current = makeConfiguration(IDS, { learners: [4] });
  const madeUp = { version: current.version + 7, highestId: current.highestId + 2 };
  expect(planned(current, { supersedes: madeUp })).toEqual({
    ...current,
    version: madeUp.version + 1,
    highestId: madeUp.highestId,
  });
  expect(planChange(current, { expectedVersion: current.version })).toMatchObject({ ok: false });
});

test('several members are replaced at once; a voter that becomes a learner votes until the joint configuration ends', () => {
  const current = makeConfiguration(IDS, { learners: [4, 5] });
  const entered = planned(current, { promote: [4, 5], demote: [2], remove: [3] });
  expect(entered).toMatchObject({
    version: 2,
    voters: [1, 4, 5],
    outgoing: IDS,
    learners: [],
    learnersNext: [2],
    autoLeave: true,
    homes: [1, 2, 3, 4, 5].map((id) => ({ replica: id, node: id })),
  });
  const left = leaveJoint(entered);
  expect(joint(left)).toBe(false);
  expect(left).toMatchObject({
    version: 3,
    voters: [1, 4, 5],
    learners: [2],
    learnersNext: [],
    highestId: 5,
  });
  expect(left.homes.map(({ replica }) => replica)).toEqual([1, 2, 4, 5]);
});

test('a node has one vote: a replica is added by the same change that removes the node’s old replica', () => {
  const current = planned(makeConfiguration(IDS), { addLearners: [{ replica: 4, node: 2 }] });
  expect(planChange(current, { expectedVersion: 2, promote: [4] })).toEqual({
    ok: false,
    problem: 'replicas 4 and 2 would both be voters on node 2; remove replica 2 in the same change',
  });
  expect(planned(current, { promote: [4], remove: [2] }).voters).toEqual([1, 3, 4]);
  expect(planned(current, { promote: [4], demote: [2] }).voters).toEqual([1, 3, 4]);
});

test('a new member can’t have an id that the group ever used', () => {
  const current = makeConfiguration([1, 2], { highestId: 7 });
  const change = { expectedVersion: 1, addLearners: [{ replica: 7, node: 3 }] };
  expect(planChange(current, change)).toEqual({
    ok: false,
    problem: 'replica id 7 was already used; choose an id above 7',
  });
});

test('a learner that never answered does not become a voter, so the quorum is not lost', () => {
  const cluster = new RaftCluster(makeConfiguration([1, 2], { learners: [3] }));
  cluster.isolate(3);
  const leader = cluster.raft(1);
  leader.campaign();
  cluster.settle();
  expect(leader.proposeChange({ expectedVersion: 1, promote: [3] })).toMatchObject({
    kind: 'rejected',
    reason: 'learner_behind',
  });
  expect(leader.proposeChange({ expectedVersion: 1, addLearners: [{ replica: 4, node: 4 }] }).kind).toBe(
    'appended',
  );
  cluster.settle();
  expect([leader.configuration.learners, leader.commit === leader.lastIndex]).toEqual([[3, 4], true]);
});

test('a learner that is far behind, or is being sent the state, is not promoted; caught up, it is', () => {
  const cluster = new RaftCluster(makeConfiguration([1], { learners: [2] }), () => ({ promotionLagMax: 2 }));
  const leader = cluster.raft(1);
  leader.campaign();
  cluster.settle();
  cluster.isolate(2);
  for (let i = 0; i < 5; i++) leader.propose(new Uint8Array(1));
  const promote = { expectedVersion: 1, promote: [2] };
  expect(leader.proposeChange(promote)).toMatchObject({ reason: 'learner_behind' });
  cluster.settle();
  cluster.compact(1, 4);
  cluster.heal();
  cluster.run(4);
  expect(leader.status().followers[0]?.state).toBe('snapshot');
  expect(leader.proposeChange(promote)).toMatchObject({ reason: 'learner_behind' });
  cluster.deliver(cluster.snapshotMessage(1, 2));
  leader.onSnapshotSent(2, cluster.at(1).applied.length, true);
  cluster.run(4);
  expect(leader.proposeChange(promote).kind).toBe('appended');
  cluster.run(4);
  expect(cluster.raft(2).configuration.voters).toEqual([1, 2]);
});

test('a snapshot whose configuration is older than the current one replaces the state but not the configuration', () => {
  const inForce = makeConfiguration([1, 2, 3, 4], { version: 6 });
  const raft = makeFollower(IDS, [], {}, { configuration: inForce });
  const snapshot = { index: 9, term: 1, configuration: makeConfiguration(IDS, { version: 3 }) };
  raft.step(makeMessage('snapshot', { snapshot }));
  expect(raft.ready().snapshot?.index).toBe(9);
  expect(raft.configuration).toBe(inForce);
});

test('a new member is not removed by configurations from before it joined', () => {
  const raft = makeFollower(IDS, [], { id: 9 }, { configuration: NO_CONFIGURATION });
  const snapshot = { index: 9, term: 1, configuration: makeConfiguration(IDS, { version: 3 }) };
  raft.step(makeMessage('snapshot', { to: 9, snapshot }));
  const ready = raft.ready();
  expect([ready.snapshot?.index, ready.removedFromVersion]).toEqual([9, 0]);
});

test('a learner is not counted: neither for a commit, nor for a vote, nor for a read', () => {
  const configuration = makeConfiguration(IDS, { learners: [4, 5] });
  const raft = makeFollower(IDS, [], {}, { configuration });
  raft.campaign();
  settle(raft);
  for (const from of [4, 5]) raft.step(makeMessage('vote_response', { from, term: 1 }));
  expect(raft.role).toBe('candidate');
  raft.step(makeMessage('vote_response', { from: 2, term: 1 }));
  settle(raft);
  for (const from of [4, 5]) acknowledge(raft, from);
  expect(raft.commit).toBe(0);
  acknowledge(raft, 2);
  settle(raft);
  raft.readIndex(1);
  settle(raft);
  const round = makeMessage('read_round_response', { from: 4, term: 1, round: 1 });
  raft.step(round);
  raft.step({ ...round, from: 5 });
  expect(settle(raft).flatMap((ready) => ready.reads)).toEqual([]);
  raft.step({ ...round, from: 2 });
  expect(settle(raft).flatMap((ready) => ready.reads)).toMatchObject([{ kind: 'confirmed', context: 1 }]);
});

test('no replica campaigns before it has applied all committed entries; a timeout_now message waits for that', () => {
  const make = (): Raft => {
    const raft = makeFollower(IDS, [], {}, {});
    const entries = [{ index: 1, term: 1, kind: 0, data: new Uint8Array(1) } as const];
    raft.step(makeMessage('append', { commit: 1, entries }));
    const ready = raft.ready();
    raft.onPersisted(ready.number);
    expect([raft.commit, raft.status().applied]).toEqual([1, 0]);
    return raft;
  };
  const idle = make();
  idle.campaign();
  expect(idle.role).toBe('follower');
  const ordered = make();
  ordered.step(makeMessage('timeout_now'));
  expect(ordered.role).toBe('follower');
  ordered.ready();
  ordered.onApplied(1);
  expect(ordered.role).toBe('candidate');
});

test('a suspect follower reports itself to the leader, and never counts for a quorum', () => {
  const raft = makeLeader(IDS, [], { checkQuorum: true });
  raft.step(makeMessage('suspect', { from: 2, term: raft.term }));
  const status = raft.status().followers.find(({ id }) => id === 2);
  expect([status?.suspect, status?.recentlyActive]).toEqual([true, false]);
  expect(raft.proposeChange({ expectedVersion: 1, demote: [2] })).toMatchObject({ reason: 'not_ready' });
  expect(sent(raft)).toEqual([]);
});

test('if the leader crashes after any message of a joint change, the next leader completes the change, or it never happened', () => {
  const outcomes = new Set<string>();
  for (let delivered = 0; delivered <= 40; delivered++) {
    const cluster = new RaftCluster(makeConfiguration(IDS, { learners: [4, 5] }));
    const leader = cluster.raft(1);
    leader.campaign();
    cluster.settle();
    leader.proposeChange({ expectedVersion: 1, promote: [4, 5], remove: [1, 2] });
    // Deliver one message at a time, and process each Ready immediately.
    for (let i = 0; i < delivered; i++) {
      for (const id of cluster.ids()) while (cluster.raft(id).hasReady()) cluster.take(id);
      const message = cluster.network.shift();
      if (message === undefined) break;
      cluster.deliver(message);
    }
    cluster.crash(1);
    cluster.run(60);
    const next = cluster.leader();
    expect([delivered, next !== null && next.leaderReady]).toEqual([delivered, true]);
    const { configuration } = next as Raft;
    outcomes.add(configuration.voters.join());
    expect([delivered, isJoint(configuration)]).toEqual([delivered, false]);
    for (const id of configuration.voters) {
      if (id !== 1) expect(cluster.raft(id).configuration).toEqual(configuration);
    }
  }
  // After an early crash the group is unchanged. After a later one the change is complete.
  expect([...outcomes].sort()).toEqual(['1,2,3', '3,4,5']);
});

test('a change made on the wrong side of a partition never takes effect', () => {
  const cluster = new RaftCluster(makeConfiguration(IDS, { learners: [4] }));
  const old = cluster.raft(1);
  old.campaign();
  cluster.settle();
  cluster.isolate(1);
  expect(old.proposeChange({ expectedVersion: 1, remove: [2] }).kind).toBe('appended');
  cluster.run(4);
  cluster.raft(2).campaign();
  cluster.run(4);
  expect(cluster.raft(2).proposeChange({ expectedVersion: 1, promote: [4] }).kind).toBe('appended');
  cluster.run(4);
  expect([old.configuration.version, cluster.raft(2).configuration.voters]).toEqual([1, [1, 2, 3, 4]]);
  cluster.heal();
  cluster.run(20);
  for (const id of cluster.ids()) expect(cluster.raft(id).configuration.voters).toEqual([1, 2, 3, 4]);
});

test('a suspect replica that gets no messages reports itself, which wakes a quiesced leader', () => {
  const cluster = new RaftCluster(makeConfiguration(IDS), (id) => ({
    quiesceTicks: 2,
    suspect: id === 3 && isLost,
  }));
  const leader = cluster.raft(1);
  leader.campaign();
  cluster.settle();
  for (let i = 0; i < 20 && !leader.quiesced; i++) {
    for (const id of IDS) cluster.raft(id).tick(true);
    leader.quiesce(() => false);
    cluster.settle();
  }
  expect(leader.quiesced).toBe(true);
  cluster.crash(3);
  isLost = true;
  cluster.create(3, cluster.at(3).disk);
  cluster.run(40);
  isLost = false;
  expect([leader.role, leader.term, leader.quiesced]).toEqual(['leader', 1, false]);
  expect(leader.status().followers.find(({ id }) => id === 3)?.suspect).toBe(true);
});
