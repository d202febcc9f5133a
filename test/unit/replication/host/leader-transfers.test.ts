/**
 * Goal: whatever triggers a leader transfer, leadership never goes to a suspect replica or to a node that would reject
 * it.
 * Method: real hosts with node 1 as the leader. Each case makes another node ineligible for a different reason.
 */
import { describe, expect, it } from 'vitest';
import type { LeaderTransferRequest } from '../../../../src/replication/host/index.js';
import { ELECTION_MS, TestHosts, type TestNode } from '../../../support/loop/hosts.js';

const REASONS: readonly LeaderTransferRequest['reason'][] = [
  'balance',
  'clock',
  'disk',
  'disk_full',
  'drain',
  'move',
  'request',
  'shutdown',
];

/** Node 1 leads the group. */
function ledByOne(nodes = 3, suspect = 0): { hosts: TestHosts; one: TestNode } {
  const hosts = new TestHosts(nodes);
  const voters = hosts.nodes.map(({ id }) => id);
  for (const node of hosts.nodes)
    node.addReplica(1, voters, undefined, node.id === suspect ? 'its log is damaged' : null);
  hosts.start();
  const one = hosts.node(1);
  one.replica(1).raft.campaign();
  one.host.markDirty(one.replica(1));
  hosts.world.until(() => one.replica(1).serves, 'node 1 leads');
  hosts.world.run(500);
  return { hosts, one };
}

/** Makes the node's replica ignore requests to take over leadership. */
function ignoreTransfers(node: TestNode): void {
  const { raft } = node.replica(1);
  const step = raft.step.bind(raft);
  raft.step = (message) => (message.type === 'timeout_now' ? 'taken' : step(message));
}

function begin(node: TestNode, request: LeaderTransferRequest): number {
  return node.host.leaderTransfers.begin(node.replica(1), request);
}

describe.each(REASONS)('a transfer for the reason %s', (reason) => {
  it('never goes to a suspect replica, even if it is requested by name', () => {
    const { one } = ledByOne(3, 2);
    expect(begin(one, { reason, to: 2 })).toBe(0);
    expect(begin(one, { reason })).toBe(3);
  });

  it.each([
    ['is stopping', (hosts: TestHosts) => void hosts.stopping.add(2)],
    [
      'is low on disk space',
      (hosts: TestHosts) => (hosts.freeBytes = (node) => (node === 2 ? -1 : Infinity)),
    ],
    ['has a wrong clock', (hosts: TestHosts) => (hosts.node(2).clock.wallOffsetMs = 60_000)],
    ['is down', (hosts: TestHosts) => hosts.peers.isolate(2)],
  ])('never goes to a node that %s', (_, spoil) => {
    const { hosts, one } = ledByOne();
    spoil(hosts);
    hosts.world.run(1500);
    expect(begin(one, { reason, to: 2 })).toBe(0);
    expect(begin(one, { reason })).toBe(3);
  });

  it('goes to a node that would transfer it again only when there is no other', () => {
    const { hosts, one } = ledByOne();
    hosts.evictsLeaders.add(2);
    hosts.stopping.add(3);
    expect(begin(one, { reason, mustKeep: true })).toBe(0);
    hosts.stopping.delete(3);
    expect(begin(one, { reason, preferred: 2 })).toBe(3);
    const other = ledByOne();
    other.hosts.evictsLeaders.add(2);
    other.hosts.stopping.add(3);
    expect(begin(other.one, { reason })).toBe(2);
  });
});

it('only one transfer is in progress at a time, and it is counted by reason', () => {
  const { one } = ledByOne();
  expect(begin(one, { reason: 'move', except: [2] })).toBe(3);
  expect(begin(one, { reason: 'shutdown' })).toBe(0);
  expect(one.count('leaderships_given_up_total', { reason: 'move' })).toBe(1);
  expect(one.count('leaderships_given_up_total')).toBe(1);
});

it('a replica that did not take over is retried with increasing delays', () => {
  const { hosts, one } = ledByOne(2);
  ignoreTransfers(hosts.node(2));
  const triedAtMs: number[] = [];
  const beganMs = one.clock.monoMs();
  while (one.clock.monoMs() - beganMs < 100_000) {
    if (begin(one, { reason: 'move' }) !== 0) triedAtMs.push(one.clock.monoMs());
    hosts.world.run(50);
  }
  const waits = triedAtMs.slice(1).map((atMs, i) => Math.round((atMs - (triedAtMs[i] as number)) / 1000));
  expect(waits).toEqual([1, 2, 4, 8, 16, 32]);
  // A node that is shutting down doesn't wait for the delay.
  hosts.world.run(1000);
  expect(begin(one, { reason: 'shutdown' })).toBe(2);
});

it('another replica is asked at once when one did not take the leadership', () => {
  const { hosts, one } = ledByOne();
  ignoreTransfers(hosts.node(2));
  expect(begin(one, { reason: 'shutdown', to: 2 })).toBe(2);
  hosts.world.run(2 * ELECTION_MS);
  expect(begin(one, { reason: 'shutdown' })).toBe(3);
  hosts.world.until(() => hosts.node(3).replica(1).serves, 'node 3 leads');
});
