import { expect, test } from 'vitest';
import { LeaderBalance, ShutdownTransfers } from '../../../../../src/cluster/coordinator/index.js';
import type { TestNode } from '../../../../support/loop/hosts.js';
import { TestHosts } from '../../../../support/loop/hosts.js';

const GROUPS = Array.from({ length: 30 }, (_, i) => i + 1);
const POLL_MS = 5;

/** Node 1 leads all groups. They are quiesced, since there are no clients. */
function ledByOne(): { hosts: TestHosts; one: TestNode } {
  const hosts = new TestHosts(3);
  for (const group of GROUPS) hosts.addGroup(group);
  hosts.start();
  const one = hosts.node(1);
  for (const group of GROUPS) {
    one.replica(group).raft.campaign();
    one.host.markDirty(one.replica(group));
  }
  hosts.world.until(() => ledBy(one).length === GROUPS.length, 'node 1 leads every group', 5000);
  hosts.world.run(1000);
  return { hosts, one };
}

function ledBy(node: TestNode): number[] {
  return GROUPS.filter((group) => node.replica(group).serves);
}

/** Returns the time until the node leads nothing that others could lead. */
function transferAll({ world }: TestHosts, node: TestNode): number {
  const transfers = new ShutdownTransfers(node.host);
  const beginMs = node.clock.monoMs();
  for (let polls = 0; !transfers.poll(); polls++) {
    expect(polls).toBeLessThan(1000);
    world.run(POLL_MS);
  }
  return node.clock.monoMs() - beginMs;
}

test('a node transfers all of its leaderships evenly to the other nodes, many at a time', () => {
  const { hosts, one } = ledByOne();
  const tookMs = transferAll(hosts, one);
  expect(ledBy(one)).toEqual([]);
  hosts.world.until(
    () => ledBy(hosts.node(2)).length + ledBy(hosts.node(3)).length === GROUPS.length,
    'all lead',
    100,
  );
  expect(ledBy(hosts.node(2))).toHaveLength(GROUPS.length / 2);
  // Sequential transfers would take about ten milliseconds each.
  expect(tookMs).toBeLessThan(GROUPS.length * 2);
});

test('no leadership goes to a node that is also stopping, and the node doesn’t wait if all nodes are', () => {
  const { hosts, one } = ledByOne();
  hosts.stopping.add(2).add(3);
  expect(transferAll(hosts, one)).toBe(0);
  expect(ledBy(one)).toHaveLength(GROUPS.length);
  hosts.stopping.delete(2);
  transferAll(hosts, one);
  hosts.world.until(() => ledBy(hosts.node(2)).length === GROUPS.length, 'node 2 leads all', 100);
});

test('another replica is asked when the first one does not take the leadership', () => {
  const { hosts, one } = ledByOne();
  hosts.peers.isolate(2);
  transferAll(hosts, one);
  hosts.world.until(() => ledBy(hosts.node(3)).length === GROUPS.length, 'node 3 leads all', 1000);
});

test('a stopping node gets no leadership back, even if it is the preferred leader', () => {
  const { hosts, one } = ledByOne();
  hosts.stopping.add(1);
  transferAll(hosts, one);
  const balances = [2, 3].map(
    (id) =>
      new LeaderBalance({
        host: hosts.node(id).host,
        preferredLeader: () => 1,
        onPause: () => undefined,
        isPaused: () => false,
      }),
  );
  const poll = (): void => {
    for (const balance of balances) balance.poll(one.clock.monoMs());
    hosts.world.timers.after(250, poll);
  };
  poll();
  hosts.world.run(10_000);
  expect(ledBy(one)).toEqual([]);
  hosts.stopping.delete(1);
  hosts.world.until(() => ledBy(one).length === GROUPS.length, 'it has them back', 60_000);
});
