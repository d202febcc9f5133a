/**
 * Large values on three hosts in simulated time: how often they are sent and read back, and how many fit in a log
 * write.
 */
import { describe, expect, it, vi } from 'vitest';
import { call, RecordingSink, setCommand } from '../../../support/loop/commands.js';
import { TestHosts, type TestNode } from '../../../support/loop/hosts.js';

const MIB = 1024 * 1024;
const VALUE_BYTES = 3 * MIB;
const LARGE = setCommand('large', 'x'.repeat(VALUE_BYTES));

function startHosts(groups: readonly number[]): TestHosts {
  const raft = { inflightBytesMax: 16 * MIB, uncommittedBytesMax: 64 * MIB, tailBytesMax: MIB };
  const hosts = new TestHosts(3, { remember: true, raft });
  for (const group of groups) hosts.addGroup(group);
  hosts.start();
  for (const group of groups) hosts.leader(group);
  return hosts;
}

function write(hosts: TestHosts, group: number, sink: RecordingSink, command = LARGE): void {
  hosts.leader(group).replica(group).submitWrite(command, 0, command.length, sink, group);
}

/** The size of each log write of the node from now on. */
function recordWrites({ store }: TestNode): number[] {
  const sizes: number[] = [];
  const flush = store.flush.bind(store);
  store.flush = (done) => {
    sizes.push(store.openBytes);
    flush(done);
  };
  return sizes;
}

describe('large values', () => {
  it('of many shards and clients at once are written one by one, and all arrive', () => {
    const groups = [1, 2, 3, 4];
    const hosts = startHosts(groups);
    // Everything arrives at this node during its first write.
    const slow = hosts.node((hosts.leader(1).id % 3) + 1);
    hosts.flushMs = (node) => (node === slow.id ? 100 : 2);
    const writes = hosts.nodes.map(recordWrites);
    const sink = new RecordingSink();
    for (const group of [1, 1, 1, ...groups]) write(hosts, group, sink);
    hosts.world.until(() => sink.lines.length === 7 && groups.every((g) => hosts.agree(g)), 'all is applied');
    expect(sink.lines.filter((line) => !line.endsWith(': ok'))).toEqual([]);
    // A write has at most one value from a peer and one from the node itself.
    expect(Math.max(...writes.flat())).toBeLessThan(2 * VALUE_BYTES + MIB);
  });

  it('are applied from memory, although they are larger than the tail of the log', () => {
    const hosts = startHosts([1]);
    const fetches = hosts.nodes.map(({ store }) => vi.spyOn(store, 'fetch'));
    const sink = new RecordingSink();
    write(hosts, 1, sink);
    hosts.world.until(() => sink.lines.length === 1 && hosts.agree(1), 'it is applied');
    expect(fetches.map((fetch) => fetch.mock.calls.length)).toEqual([0, 0, 0]);
  });

  it('are applied from memory, however large they are', () => {
    const hosts = startHosts([1]);
    const fetches = hosts.nodes.map(({ store }) => vi.spyOn(store, 'fetch'));
    const sink = new RecordingSink();
    write(hosts, 1, sink, call('exists', new Uint8Array(33 * MIB)));
    hosts.world.until(() => sink.lines.length === 1 && hosts.agree(1), 'it is applied');
    expect(fetches.map((fetch) => fetch.mock.calls.length)).toEqual([0, 0, 0]);
  });

  it('are not sent again with every heartbeat to a follower that is being probed', () => {
    const hosts = startHosts([1]);
    const leader = hosts.leader(1);
    hosts.world.until(() => hosts.agree(1), 'all have the first entry');
    hosts.flushMs = (node) => (node === leader.id ? 2 : 500);
    for (const { id } of hosts.nodes) if (id !== leader.id) leader.replica(1).raft.onUnreachable(id);
    const sink = new RecordingSink();
    write(hosts, 1, sink);
    hosts.world.until(() => sink.lines.length === 1 && hosts.agree(1), 'it is applied');
    expect(hosts.peers.frames.filter(({ bytes }) => bytes.length > VALUE_BYTES)).toHaveLength(2);
  });
});

describe('the tail of a log', () => {
  it('releases entries once all followers have them, and keeps them for a lagging follower', () => {
    const hosts = startHosts([1]);
    const leader = hosts.leader(1);
    const sink = new RecordingSink();
    const writeMany = (): void => {
      for (let i = 0; i < 20; i++) {
        write(hosts, 1, sink, setCommand(`k${i}`, 'x'.repeat(10_000)));
        hosts.world.run(20);
      }
    };
    const tailBytes = (node: TestNode): number => node.replica(1).raft.status().tailBytes;
    writeMany();
    expect(Math.max(...hosts.nodes.map(tailBytes))).toBeLessThan(40_000);
    hosts.peers.fill((leader.id % 3) + 1);
    writeMany();
    expect(tailBytes(leader)).toBeGreaterThan(200_000);
  });
});
