/** What `quorate doctor` and `quorate status` say about limits that lie ahead, and about unused cores. */
import { afterEach, expect, test, vi } from 'vitest';
import { encodeUtf8, slotOfKey } from '../../../src/foundation/base/index.js';
import type { LimitUsage } from '../../../src/foundation/ports/index.js';
import { DoctorWorld } from '../worlds/doctor-world.js';

afterEach(() => void vi.unstubAllEnvs());

async function smallWorld(memory: string): Promise<DoctorWorld> {
  const world = await DoctorWorld.settled(1, 1);
  world.set('internal.loadWindowMs', '6000');
  world.set('shards.splitBytes', '4mb');
  world.set('memory.max', memory);
  return world;
}

/** Adds 50 kB per second to a list. */
function push(world: DoctorWorld, key: string, seconds: number): void {
  for (let i = 0; i < 2 * seconds; i++) {
    world.ask(['RPUSH', key, ...Array<string>(25).fill('j'.repeat(1000))]);
    world.run(500);
  }
}

async function firstLimit(world: DoctorWorld): Promise<LimitUsage> {
  return (JSON.parse((await world.quorate('status --json')).out) as { firstLimit: LimitUsage }).firstLimit;
}

test('finding slot_filling: a growing placement is reported with its time left, but not in its next cycle', async () => {
  const world = await smallWorld('16mb');
  await world.json('place bullmq --yes');
  push(world, 'bull:mail', 25);
  const finding = await world.find('slot_filling');
  expect(finding.severity).toBe('problem');
  expect(finding.what).toMatch(
    /^the placement of bull:\*: it will fill the memory of node \d in about [345]m/,
  );
  expect(world.pageAt(world.three[0].settings.http)).toMatch(/slot_seconds_left\{slot="\d+"\} \d{3}\n/);
  expect((await world.quorate('status')).out).toMatch(/^first limit: .*, reached in about [456] min$/m);

  for (const seconds of [10, 20]) {
    world.ask(['DEL', 'bull:mail']);
    await world.untilGone('slot_filling');
    push(world, 'bull:mail', seconds);
    expect(await world.examine()).toEqual([]);
    expect((await firstLimit(world)).secondsLeft).toBeUndefined();
  }
});

test('a slot gets only the memory that other data leaves, and is reported again after it has filled that', async () => {
  const world = await smallWorld('4mb');
  for (let i = 0; i < 20; i++) world.fill(`k${i}:`, 100, 1000);
  for (let rise = 0; rise < 2; rise++) {
    push(world, 'jobs', 20);
    expect((await world.find('slot_filling')).what).toMatch(/in about \d+s, .* of at most 1[4-6]\d\dk/i);
    push(world, 'jobs', 8);
    world.ask(['DEL', 'jobs']);
    await world.untilGone('slot_filling');
  }
});

test('a shard that stays too large is a limit, although automatic splits are on', async () => {
  const world = await smallWorld('8gb');
  for (const { disk } of world.three) disk.freeBytes = 2 ** 40;
  world.set('shards.autoPlace', 'off');
  world.set('shards.splitBytes', '1mb');
  world.ask(['EVAL', "redis.call('INCR', KEYS[1]) redis.call('INCR', 'a')", '1', 'foo']);
  for (let i = 0; i < 25; i++) world.fill(`k${i}:`, 100, 1000);
  expect(await firstLimit(world)).toMatchObject({ kind: 'shard', shard: 1 });
});

test('a placement is named only to users who may read it', async () => {
  const world = await smallWorld('8gb');
  for (const { disk } of world.three) disk.freeBytes = 2 ** 40;
  await world.json('place bullmq --yes');
  push(world, 'bull:mail', 10);
  expect(await firstLimit(world)).toMatchObject({ kind: 'slot', prefix: 'bull:', max: 3.5 * 2 ** 30 });
  world.ask(['ACL', 'SETUSER', 'eve', 'on', '>pw', '+quorate|metrics', '+quorate|status']);
  vi.stubEnv('QUORATE_USER', 'eve');
  vi.stubEnv('QUORATE_PASSWORD', 'pw');
  expect(await firstLimit(world)).toMatchObject({ kind: 'slot', prefix: '' });
  world.set('memory.max', '16mb');
  push(world, 'bull:mail', 10);
  expect(JSON.stringify(await world.find('slot_filling'))).not.toContain('bull');
  world.ask(['ACL', 'SETUSER', 'eve', '-quorate|metrics']);
  expect(await firstLimit(world)).toBeNull();
});

test('one long list is found among many small keys, until it shrinks', async () => {
  const world = await smallWorld('16mb');
  for (let i = 0; i < 20; i++) world.fill(`k${i}:`, 1000);
  push(world, 'jobs', 32);
  const { what } = await world.find('slot_filling');
  expect(what).toMatch(new RegExp(`^slot ${slotOfKey(encodeUtf8('jobs'))}: .* holds 1[5-9]\\d\\dk`, 'i'));
  world.ask(['LTRIM', 'jobs', '0', '20']);
  await world.untilGone('slot_filling');
});

test('a cache that fills up and evicts is not heading for a limit', async () => {
  const world = await smallWorld('2mb');
  world.set('eviction.policy', 'lru');
  for (let i = 0; i < 24; i++) {
    world.fill(`{tag}${i}:`, 100, 1000);
    world.run(1000);
    expect(await firstLimit(world)).toMatchObject({ kind: 'disk', growthPerHour: 0 });
  }
  await world.find('keys_evicted');
});

test('finding cores_idle: more processes are suggested only if the node is busy and they would fit', async () => {
  const world = await DoctorWorld.settled(1, 1);
  const adviceWith = async (utilization: number, idle: number, max: number): Promise<string | undefined> => {
    const gauges = { event_loop_utilization: utilization, idle_cores: idle, processes_max: max };
    for (const [name, value] of Object.entries(gauges))
      world.three[1].life?.metrics.gaugeValue(name, 'As the process measures it', () => value);
    return (await world.examine())?.find(({ kind }) => kind === 'cores_idle')?.next;
  };
  expect(await adviceWith(0.95, 2.8, 8)).toContain('--processes 4');
  expect(await adviceWith(0.95, 7, 2)).toContain('--processes 2');
  expect(await adviceWith(0.95, 7, 1)).toBeUndefined();
  expect(await adviceWith(0.95, 0.4, 8)).toBeUndefined();
  expect(await adviceWith(0.5, 7, 8)).toBeUndefined();
});
