/** WATCH under random faults (watch-run.ts), and the life of its markers (docs/design/transactions.md#watch). */
import { expect, test } from 'vitest';

import { MARKER_LEASE_MS } from '../../../src/shard/kv/index.js';
import type { ShardState } from '../../../src/shard/kv/state/shard-state.js';
import { seedsToPlay } from '../../support/runner/run-length.js';
import { ProxyWorld } from '../worlds/proxy-world.js';
import { runWatches } from './watch-run.js';

test.each(Array.from({ length: seedsToPlay(1, 40) }, (_, i) => i + 1))(
  'EXEC returns nil if a watched key has changed, and commits otherwise (seed %i)',
  (seed) => {
    const { committed, aborted } = runWatches(seed);
    expect(Math.min(committed, aborted)).toBeGreaterThan(10);
  },
);

function markerCount(world: ProxyWorld): number {
  const counts = world.cluster.machines.flatMap(({ life }) =>
    (life?.kvs ?? []).map((kv) => [...(kv as unknown as { state: ShardState }).state.watches.all()].length),
  );
  return counts.reduce((sum, count) => sum + count, 0) / world.cluster.machines.length;
}

test('a watch outlasts the lease of its markers, also if its connection moves while it is idle', () => {
  const world = new ProxyWorld();
  const moved = world.connect();
  moved.ask('WATCH a');
  const other = world.cluster.machines.findIndex((machine) => machine !== world.usedMachine);
  const direct = world.connect(world.cluster.addresses[other]);
  direct.ask('WATCH b');
  world.failOver();
  world.run(MARKER_LEASE_MS + 10_000);
  for (const client of [moved, direct]) expect(client.ask('MULTI', 'SET c 1', 'EXEC')[2]).toBe('[OK]');
});

test('a watch outlasts a step of all clocks, also just before its renewal', () => {
  const world = new ProxyWorld();
  const client = world.connect(world.cluster.addresses[0]);
  client.ask('WATCH a');
  world.run(55_000);
  for (const { clock } of world.cluster.machines) clock.wallOffsetMs = 3_600_000;
  for (let i = 0; i < 12; i++) {
    world.ask(['SET', '{a}other', '1']);
    world.run(10_000);
  }
  expect(client.ask('MULTI', 'SET c 1', 'EXEC')[2]).toBe('[OK]');
});

test.each([190_000, 555_000])('a watch outlasts %i ms without a majority', (outageMs) => {
  const world = new ProxyWorld();
  const { cluster } = world;
  const client = world.connect(cluster.addresses[0]);
  client.ask('WATCH a');
  world.run(55_000);
  client.ask('SET {a}other 1');
  for (const machine of cluster.machines.slice(1)) cluster.crash(machine, 'kill');
  world.run(outageMs);
  for (const machine of cluster.machines.slice(1)) cluster.start(machine);
  for (let i = 0; i < 14; i++) {
    world.run(5000);
    client.ask('SET {a}other 1');
  }
  expect(client.ask('MULTI', 'SET c 1', 'EXEC')[2]).toBe('[OK]');
});

test.each([false, true])('markers are removed however a watch ends (proxy: %s)', (usesProxy) => {
  const world = new ProxyWorld();
  const connect = () => world.connect(usesProxy ? undefined : world.cluster.addresses[0]);
  for (const ending of ['UNWATCH', 'RESET', 'MULTI,DISCARD', 'MULTI,EXEC', 'MULTI,NOPE,EXEC', 'QUIT']) {
    const client = connect();
    client.ask('WATCH a b c');
    world.run(500);
    expect(markerCount(world), ending).toBe(3);
    client.ask(...ending.split(','));
    world.run(1000);
    expect(markerCount(world), ending).toBe(0);
  }
});

test('WATCH of a missing key works in a read-only cluster', () => {
  const world = new ProxyWorld();
  world.set('readOnly', 'a standby [writer 7]');
  world.run(1000);
  const replies = world.connect().ask('SET a 1', 'WATCH a', 'MULTI', 'GET a', 'EXEC');
  expect(replies).toEqual([expect.stringMatching(/^READONLY/), 'OK', 'OK', 'QUEUED', '[nil]']);
});

test('a restored watch needs the permission for its keys', () => {
  const world = new ProxyWorld();
  const client = world.connect();
  client.ask('ACL SETUSER alice on >a-long-password ~* +@all');
  world.run(500);
  client.ask('AUTH alice a-long-password', 'WATCH secret');
  world.ask(['ACL', 'SETUSER', 'alice', 'resetkeys', '~own*'], ['SET', 'secret', '1']);
  world.run(500);
  world.failOver();
  expect(client.ask('MULTI', 'SET own 1', 'EXEC')[2]).toMatch(/^EXECABORT/);
  expect(client.ask('GET own')).toEqual(['nil']);
});
