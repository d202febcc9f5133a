import { expect, test } from 'vitest';
import { LeaderBalance } from '../../../../../src/cluster/coordinator/index.js';
import type { TestNode } from '../../../../support/loop/hosts.js';
import { TestHosts } from '../../../../support/loop/hosts.js';

function balanced(hosts: TestHosts, preferredLeader: (group: number) => number): void {
  const unused = { pauseMsMax: () => 200, onPause: () => undefined, isPaused: () => false };
  const all = hosts.nodes.map(({ host }) => new LeaderBalance({ host, preferredLeader, ...unused }));
  const poll = (): void => {
    for (const [i, balance] of all.entries()) balance.poll((hosts.nodes[i] as TestNode).clock.monoMs());
    hosts.world.timers.after(250, poll);
  };
  poll();
}

/** Three nodes with one group, and the node that leads it. */
function oneGroup(): { hosts: TestHosts; leader: TestNode } {
  const hosts = new TestHosts(3);
  hosts.addGroup(1);
  hosts.start();
  return { hosts, leader: hosts.leader(1) };
}

test('leaderships return to the preferred replicas, one at a time', () => {
  const hosts = new TestHosts(3);
  for (let group = 1; group <= 6; group++) hosts.addGroup(group);
  hosts.start();
  for (let group = 1; group <= 6; group++) hosts.leader(group);
  const preferred = (group: number): number => (group % 3) + 1;
  balanced(hosts, preferred);
  hosts.world.until(
    () => [1, 2, 3, 4, 5, 6].every((group) => hosts.node(preferred(group)).replica(group).serves),
    'every preferred replica leads',
    60_000,
  );
  const terms = (): number[] => [1, 2, 3, 4, 5, 6].map((group) => hosts.node(1).replica(group).raft.term);
  const before = terms();
  hosts.world.run(30_000);
  expect(terms()).toEqual(before);
});

test('a preferred replica that is down gets no leadership', () => {
  const { hosts, leader } = oneGroup();
  const away = (leader.id % 3) + 1;
  hosts.peers.isolate(away);
  balanced(hosts, () => away);
  const { term } = leader.replica(1).raft;
  hosts.world.run(30_000);
  expect(hosts.leader(1).id).toBe(leader.id);
  expect(leader.replica(1).raft.term).toBe(term);
});

test('a restarted node gets its leaderships back once it has run for a while', () => {
  const { hosts, leader } = oneGroup();
  const away = (leader.id % 3) + 1;
  hosts.peers.isolate(away);
  balanced(hosts, () => away);
  hosts.world.run(30_000);
  hosts.bootNumber = (node) => (node === away ? 2 : 1);
  hosts.peers.healAll();
  hosts.world.run(9_000);
  expect(leader.replica(1).serves).toBe(true);
  hosts.world.until(() => hosts.node(away).replica(1).serves, 'it leads again', 5_000);
});

test('a preferred replica that does not take over is retried with increasing delays', () => {
  const { hosts, leader } = oneGroup();
  const preferred = (leader.id % 3) + 1;
  const { raft } = hosts.node(preferred).replica(1);
  const step = raft.step.bind(raft);
  let asked = 0;
  raft.step = (message) => {
    if (message.type !== 'timeout_now') return step(message);
    asked++;
    return 'taken';
  };
  balanced(hosts, () => preferred);
  hosts.world.run(85_000);
  const first = asked;
  expect(first).toBeGreaterThan(0);
  hosts.world.run(250_000);
  expect(asked).toBeLessThan(2 * first);
  expect(hosts.leader(1).id).toBe(leader.id);
});

test('a new leadership is not transferred for a while', () => {
  const { hosts, leader } = oneGroup();
  balanced(hosts, () => (leader.id % 3) + 1);
  hosts.world.run(8000);
  expect(leader.replica(1).serves).toBe(true);
});

test('a node that is being drained transfers several leaderships at a time, each to the preferred replica', () => {
  const hosts = new TestHosts(3);
  const groups = Array.from({ length: 20 }, (_, i) => i + 1);
  for (const group of groups) hosts.addGroup(group);
  hosts.start();
  for (const group of groups) hosts.leader(group);
  const preferred = (group: number): number => (hosts.evictsLeaders.size === 0 ? 1 : 2 + (group % 2));
  balanced(hosts, preferred);
  const first = hosts.node(1);
  const led = (): number => groups.filter((group) => first.replica(group).serves).length;
  hosts.world.until(() => led() === groups.length, 'node 1 leads all', 60_000);
  hosts.world.run(1000);
  const terms = (): number[] => groups.map((group) => first.replica(group).raft.term);
  const before = terms();
  hosts.evictsLeaders.add(1);
  let [left, most] = [led(), 0];
  hosts.world.until(
    () => {
      most = Math.max(most, left - led());
      left = led();
      return groups.every((group) => hosts.node(preferred(group)).replica(group).serves);
    },
    'the others lead all',
    2000,
  );
  expect(most).toBeLessThanOrEqual(8);
  hosts.world.run(30_000);
  expect(terms()).toEqual(before.map((term) => term + 1));
});

test('a node leads no group while it is low on disk, and gets its leaderships back afterward', () => {
  const hosts = new TestHosts(3);
  const groups = [1, 2, 3];
  for (const group of groups) hosts.addGroup(group);
  hosts.start();
  for (const group of groups) hosts.leader(group);
  const short = hosts.leader(1);
  const leads = (node: TestNode): number => groups.filter((group) => node.replica(group).serves).length;
  hosts.freeBytes = (node) => (node === short.id ? -1 : Infinity);
  balanced(hosts, () => short.id);
  const othersLead = (): boolean =>
    groups.every((group) => hosts.nodes.some((node) => node !== short && node.replica(group).serves));
  hosts.world.until(othersLead, 'others lead every group', 2000);
  const terms = (): number[] => groups.map((group) => short.replica(group).raft.term);
  const before = terms();
  hosts.world.run(20_000);
  expect(terms()).toEqual(before); // no transfer was tried, since it would make writes wait
  hosts.freeBytes = () => Infinity;
  hosts.world.until(() => leads(short) === groups.length, 'it leads again', 60_000);
});

test('when all nodes are low on disk, leaderships stay where they are', () => {
  const { hosts, leader } = oneGroup();
  hosts.freeBytes = () => -1;
  let asked = 0;
  const { raft } = leader.replica(1);
  const transfer = raft.transferLeader.bind(raft);
  raft.transferLeader = (to) => (asked++, transfer(to));
  balanced(hosts, () => leader.id);
  hosts.world.run(60_000);
  expect(leader.replica(1).serves).toBe(true);
  expect(asked).toBeLessThan(3);
});
