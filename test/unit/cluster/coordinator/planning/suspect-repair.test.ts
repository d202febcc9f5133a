/**
 * The next step in replacing a suspect replica, which depends only on the configuration, and how often a quiesced group
 * is queried.
 */
import { expect, test } from 'vitest';
import {
  nextStep,
  supersededOf,
  SuspectRepair,
} from '../../../../../src/cluster/coordinator/planning/suspect-repair.js';
import type { Configuration } from '../../../../../src/replication/raft/index.js';
import { TestHosts } from '../../../../support/loop/hosts.js';
import { quietLogger } from '../../../../support/loop/world.js';

/** Replica N of three is on node N. Replica 2 is suspect. */
const BEFORE: Configuration = {
  version: 1,
  highestId: 3,
  voters: [1, 2, 3],
  outgoing: [],
  learners: [],
  learnersNext: [],
  autoLeave: false,
  homes: [1, 2, 3].map((id) => ({ replica: id, node: id })),
};
const BEGUN: Configuration = {
  ...BEFORE,
  version: 2,
  highestId: 4,
  learners: [4],
  homes: [...BEFORE.homes, { replica: 4, node: 2 }],
};

test('adds a learner on the same node, then exchanges the two in one change', () => {
  expect(nextStep(BEFORE, 2)).toEqual({ expectedVersion: 1, addLearners: [{ replica: 4, node: 2 }] });
  expect(nextStep(BEGUN, 2)).toEqual({ expectedVersion: 2, promote: [4], remove: [2] });
});

test('a successor that is suspect itself is replaced first', () => {
  expect(nextStep(BEGUN, 4)).toEqual({
    expectedVersion: 2,
    addLearners: [{ replica: 5, node: 2 }],
    remove: [4],
  });
});

test('a new leader sees in the configuration that an exchange was begun', () => {
  expect(supersededOf(BEFORE)).toBe(0);
  expect(supersededOf(BEGUN)).toBe(2);
  // A learner on another node has nothing to do with the suspect replica.
  expect(supersededOf({ ...BEGUN, homes: [...BEFORE.homes, { replica: 4, node: 4 }] })).toBe(0);
});

test('a suspect learner is replaced in one change, or only removed when its successor exists', () => {
  const before: Configuration = { ...BEFORE, voters: [1, 2], learners: [3] };
  expect(nextStep(before, 3)).toEqual({
    expectedVersion: 1,
    addLearners: [{ replica: 4, node: 3 }],
    remove: [3],
  });
  const during = {
    ...before,
    version: 2,
    learners: [3, 4],
    homes: [...before.homes, { replica: 4, node: 3 }],
  };
  expect(nextStep(during, 3)).toEqual({ expectedVersion: 2, addLearners: [], remove: [3] });
});

test('a group quiesces while the successor’s node is down, although the exchange is not finished', () => {
  const hosts = new TestHosts(3);
  hosts.addGroup(1);
  hosts.start();
  const leader = hosts.leader(1);
  const away = hosts.node((leader.id % 3) + 1);
  const rest = hosts.nodes.filter((node) => node !== away);
  const repair = new SuspectRepair(leader.host, quietLogger);
  const { id: from } = away.replica(1);
  const { term, configuration } = leader.replica(1).raft;
  const told = {
    type: 'suspect',
    from,
    to: leader.id,
    term,
    configurationVersion: configuration.version,
  } as const;
  expect(leader.replica(1).step(told)).toBe('taken');
  repair.onSuspect(leader.replica(1));
  repair.poll();
  hosts.peers.isolate(away.id);
  const isQuiet = (): boolean => rest.every((node) => node.replica(1).raft.quiesced);
  hosts.world.until(() => leader.replica(1).configuration.learners.length === 1, 'a learner was added');
  hosts.world.until(isQuiet, 'quiet without it');
  for (let i = 0; i < 10; i++) {
    repair.poll();
    expect(isQuiet()).toBe(true);
    hosts.world.run(1000);
  }
  hosts.peers.healAll();
  hosts.world.until(() => !leader.replica(1).raft.quiesced, 'woken by its return', 1000);
});
