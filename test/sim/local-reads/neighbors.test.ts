/** What crosses zones when there are more nodes than replicas (docs/design/reads.md#neighbors). */
import { expect, test } from 'vitest';
import { ForwardKind } from '../../../src/replication/codec/index.js';
import type { Machine } from '../world/cluster.js';
import { startSimProxy } from '../world/proxy.js';
import { Load, LOCAL_MS, ReadWorld, ROUND_TRIP_MS, SIX_NODES } from './read-world.js';

const VALUE = 'v'.repeat(1024);
const KEY_COUNT = 30;
const COMMAND_KINDS: readonly unknown[] = [ForwardKind.request, ForwardKind.response];

/** Returns the bytes that cross zones during `ms`: in total, and in frames of commands and their responses. */
function crossingDuring(world: ReadWorld, ms: number): { all: number; commands: number } {
  const bytes = { all: 0, commands: 0 };
  world.network.peerWorld.onSent = (channel, frame, from, to) => {
    if (world.areInOneZone(from, to)) return;
    bytes.all += frame.length;
    if (channel === 'forward' && COMMAND_KINDS.includes(frame[1])) bytes.commands += frame.length;
  };
  world.run(ms);
  world.network.peerWorld.onSent = null;
  return bytes;
}

function neighborReadsOf({ life }: Machine): number {
  return life?.metrics.counter('client_reads_total', '', { path: 'neighbor' }).value ?? Number.NaN;
}

test.each([
  ['lease', 6],
  ['lease', 9],
  ['quorum', 6],
] as const)(
  "C2d with reads: %s and %i nodes, clients' and proxies' reads stay in their zone",
  (mode, nodes) => {
    const world = new ReadWorld(1, mode, { ...SIX_NODES, nodes, shards: 6 });
    world.set('balance.load', 'off');
    const { machines, addresses } = world.cluster;
    const admin = world.connect(world.leader);
    for (let i = 0; i < KEY_COUNT; i++) admin.ask(`SET key${i} ${VALUE}`);
    const proxies = [0, 1, 2].map(
      (index) => startSimProxy(world, { seeds: addresses.slice(0, 1), zone: world.zoneOf(index) }).address,
    );
    const startReaders = (intervalMs: number): Load[] =>
      [...machines, ...proxies].map(
        (to) => new Load(world, to, intervalMs, (count) => `GET key${count % KEY_COUNT}`),
      );
    // These readers keep the leases, and with them the heartbeats, going.
    const slow = startReaders(50);
    world.run(2000);
    const before = crossingDuring(world, 500);
    const fast = startReaders(3);
    world.run(100);
    for (const reader of fast) reader.take();
    const during = crossingDuring(world, 500);

    expect([...slow, ...fast].flatMap(({ errors }) => errors)).toEqual([]);
    const samples = fast.flatMap((reader) => reader.take());
    expect(samples.length).toBeGreaterThan(160 * fast.length);
    expect(machines.filter((machine) => neighborReadsOf(machine) > 0).length).toBeGreaterThan(nodes / 2);
    expect([before.commands, during.commands]).toEqual([0, 0]);
    // A follower reports the hashes of the keys that it has read, or asks for a read index.
    expect((during.all - before.all) / samples.length).toBeLessThan(mode === 'lease' ? 5 : VALUE.length / 5);
    // From the client to the proxy, the node and the neighbor.
    expect(Math.max(...samples)).toBeLessThan(3.5 * LOCAL_MS + (mode === 'lease' ? 0 : 2 * ROUND_TRIP_MS));
  },
);

test('a connection that always has reads pending returns to its neighbor after a write', () => {
  const world = new ReadWorld(1, 'lease', SIX_NODES);
  const { machine } = world.outsider;
  const connection = world.connect(machine);
  world.every(
    () => 0.3,
    () => connection.send(['GET a']),
  );
  world.run(300);
  connection.send(['SET a 1']);
  expect(crossingDuring(world, 20).commands).toBeGreaterThan(0);
  expect(crossingDuring(world, 100).commands).toBe(0);
});
