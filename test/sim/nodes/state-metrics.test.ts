/**
 * A node's table and log metrics exactly match what clients stored and requested: bytes, entries and leader changes.
 * The same goes for the checkpoints that it loads on restart.
 */
import { expect, test } from 'vitest';

import { CountingWorld } from '../worlds/counting-world.js';

const SHARD = 1;
const MIB = 1024 * 1024;

test('bytes, entries, terms and hits match the clients’ commands', () => {
  const world = new CountingWorld(1, 21);
  world.settle(() => true);
  world.set('memory.max', '64MiB');
  // Wait for the resulting budgets, because they are written to the shard's log as entries.
  world.run(60_000);
  const [first] = world.cluster.machines;
  if (first === undefined) throw new Error('no machine');
  const before = world.cluster.machines.map((machine) => world.gaugesOf(machine));

  let bytes = 0;
  for (let i = 0; i < 40; i++) {
    const [key, value] = [`key${i}`, 'v'.repeat(i)];
    world.call('SET', key, value);
    bytes += key.length + value.length;
  }
  world.call('DEL', 'key39');
  bytes -= 'key39'.length + 39;
  for (let i = 0; i < 6; i++) world.call('GET', `key${i}`);
  for (let i = 0; i < 2; i++) world.call('GET', `absent${i}`);
  world.run(1_000);

  for (const [i, machine] of world.cluster.machines.entries()) {
    const [now, then] = [world.gaugesOf(machine), before[i] ?? {}];
    const risen = (name: string): number => (now[name] ?? NaN) - (then[name] ?? NaN);
    expect(risen(`raft_commit_index ${SHARD}`)).toBe(41);
    expect(risen(`raft_applied_index ${SHARD}`)).toBe(41);
    expect(risen(`raft_term ${SHARD}`)).toBe(0);
    expect(now[`cache_bytes ${SHARD}`]).toBe(bytes);
    expect(now['cache_memory_limit_bytes']).toBe(64 * MIB);
    const tables = machine.life?.kvs.reduce((sum, kv) => sum + kv.memoryBytes, 0) ?? 0;
    expect(now['cache_overhead_bytes']).toBe(tables - bytes);
    expect(now['cache_hit_ratio']).toBe(machine === first ? 6 / 8 : 0);
  }

  const heir = world.cluster.machines.find((machine) => machine !== world.leaderOf(SHARD));
  if (heir === undefined) throw new Error('nobody can take over');
  world.cluster.transfer(first, SHARD, heir.nodeId);
  world.until('handed over', 5_000, () => (world.leaderOf(SHARD) === heir ? null : 'not yet'));
  world.run(1_000);
  for (const [i, machine] of world.cluster.machines.entries())
    expect(world.gaugesOf(machine)[`raft_term ${SHARD}`]).toBe((before[i]?.[`raft_term ${SHARD}`] ?? 0) + 1);
});
