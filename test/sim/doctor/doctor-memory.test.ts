/** The verdict follows the state of the memory, and the advice about it cures the cause without losing keys. */
import { afterEach, expect, test, vi } from 'vitest';

import { MACHINE_LABEL } from '../../../src/foundation/base/index.js';
import type { Finding } from '../../../src/operations/doctor.js';
import { DoctorWorld } from '../worlds/doctor-world.js';

afterEach(() => void vi.unstubAllEnvs());

let keyCount = 0;

function write(world: DoctorWorld, prefix: string, keys: number, bytes = 4000): number {
  const commands = Array.from({ length: keys }, () => ['SET', `${prefix}${keyCount++}`, 'x'.repeat(bytes)]);
  return world.ask(...commands).filter((reply) => reply.includes('OOM')).length;
}

/** Writes until no shard accepts any more. */
function fill(world: DoctorWorld, prefix: string, bytes = 4000): void {
  for (let round = 0; write(world, prefix, 30, bytes) < 30; round++) {
    expect(round).toBeLessThan(100);
    world.run(500);
  }
}

async function healthOf(world: DoctorWorld): Promise<string> {
  return (JSON.parse((await world.quorate('status --json')).out) as { health: string }).health;
}

async function expectCured(world: DoctorWorld, prefix: string, bytes = 4000): Promise<void> {
  world.run(4_000);
  expect((await world.examine())?.filter(({ severity }) => severity !== 'notice')).toEqual([]);
  expect(write(world, prefix, 4, bytes)).toBe(0);
}

async function limited(shards: number): Promise<DoctorWorld> {
  keyCount = 0;
  const world = await DoctorWorld.settled(shards, 1);
  world.set('memory.max', '1mb');
  world.run(5_000);
  return world;
}

const CURES: Record<string, (world: DoctorWorld, finding: Finding) => unknown> = {
  'the command': (world, finding) => world.follow(finding),
  eviction: (world, finding) => world.followChoice(finding),
  deletions: (world) => world.ask(['DEL', ...Array.from({ length: 60 }, (_, i) => `row:${i}`)]),
};
const CASES = [1, 4].flatMap((shards) => Object.keys(CURES).map((cure) => [shards, cure] as const));

test.each(CASES)(
  'finding memory_full: %i idle shards stay full until room is made by %s',
  async (shards, cure) => {
    const world = await limited(shards);
    write(world, 'sess:', 10);
    fill(world, 'row:');
    world.run(70_000);
    expect(await healthOf(world)).toBe('failing');
    const finding = await world.find('memory_full');
    expect(finding.what).toMatch(/; row:\* holds about 8\d\d\.\d KiB$/);
    expect(finding.next).toContain("eviction for them with `quorate rules set 'row:*' --evict lfu");
    expect(finding.commands).toEqual([expect.stringMatching(/^quorate config reset memory\.max /)]);
    expect(write(world, 'row:', 10)).toBeGreaterThan(0);
    await CURES[cure]?.(world, finding);
    await expectCured(world, 'row:');
    expect(world.number('EXISTS', ...Array.from({ length: 10 }, (_, i) => `sess:${i}`))).toBe(10);
  },
);

test('errors that have just stopped are only a notice', async () => {
  const world = await limited(1);
  fill(world, 'row:');
  for (let i = 0; i < 5; i++) {
    expect(write(world, 'row:', 1)).toBe(1);
    world.run(1_000);
  }
  expect(await world.find('commands_failing')).toMatchObject({ severity: 'problem' });
  await world.follow(await world.find('memory_full'));
  await expectCured(world, 'row:');
  expect(await world.find('commands_failing')).toMatchObject({ severity: 'notice' });
});

test('memory is full before any write is rejected, and after a failover', async () => {
  const world = await limited(1);
  world.set('memory.maxItems', '20');
  world.run(5_000);
  expect(write(world, 'row:', 19)).toBe(0);
  expect(await healthOf(world)).toBe('healthy');
  expect(write(world, 'row:', 1)).toBe(0);
  world.restart(world.leaderOf(1));
  expect((await world.find('memory_full')).commands).toEqual([
    expect.stringContaining('reset memory.maxItems '),
  ]);
});

/** One server with two processes, each of which has one of the two shards. */
async function twoProcesses(limit: string, value: string): Promise<DoctorWorld> {
  keyCount = 0;
  const world = new DoctorWorld(2, 1, { nodes: 2, replicas: 1 });
  for (const machine of world.cluster.machines)
    world.restart(machine, { label: [`${MACHINE_LABEL}a`], processes: 2 });
  world.set(limit, value);
  world.run(10_000);
  expect(world.leaderOf(1)).not.toBe(world.leaderOf(2));
  return world;
}

async function isFull(world: DoctorWorld): Promise<boolean | undefined> {
  return (await world.examine())?.some(({ kind }) => kind === 'memory_full');
}

// `{a}` and `{b}` are in different shards.
test.each([
  ['memory.max', '1mb'],
  ['memory.maxItems', '200'],
])("a server's processes together reach %s before any write is rejected", async (limit, value) => {
  const world = await twoProcesses(limit, value);
  expect(write(world, '{a}:', 100)).toBe(0);
  do {
    write(world, '{b}:', 1);
    expect(world.number('DBSIZE')).toBe(keyCount);
    world.run(1_000);
  } while (!(await isFull(world)));
  world.run(40_000);
  expect(await healthOf(world)).toBe('failing');
  write(world, '{b}:', 1);
  expect(world.number('DBSIZE')).toBe(keyCount - 1);
  world.ask(['DEL', ...Array.from({ length: 60 }, (_, i) => `{a}:${i}`)]);
  // After a wait in vain, the shard rejects writes until the other one's next report has raised its budget.
  world.run(7_000);
  expect(await isFull(world)).toBe(false);
  write(world, '{b}:', 20);
  expect(world.number('DBSIZE')).toBe(keyCount - 61);
});

test("memory is not full while a server's other process can evict", async () => {
  const world = await twoProcesses('memory.max', '1mb');
  await world.json('rules set {a}:* --evict lru --yes');
  expect(write(world, '{a}:', 300)).toBe(0);
  for (let round = 0; round < 30; round++) {
    expect(write(world, '{b}:', 5)).toBe(0);
    world.run(600);
    expect(await isFull(world)).toBe(false);
  }
});

test('values that are a large part of the memory fill it, but one that is too large does not', async () => {
  const world = await limited(1);
  write(world, 'small:', 100);
  expect(write(world, 'huge:', 1, 600_000)).toBe(1);
  world.run(1_000);
  expect(await healthOf(world)).toBe('healthy');
  world.ask(['FLUSHALL']);
  expect(write(world, 'row:', 10, 120_000)).toBeGreaterThan(0);
  world.run(70_000);
  expect(await healthOf(world)).toBe('failing');
  world.ask(['DEL', 'row:101']);
  world.run(500);
  expect(await healthOf(world)).toBe('healthy');
});

test('memory is not full while shards take it from each other, or while they evict', async () => {
  const world = await limited(4);
  for (let round = 0; round < 30; round++) {
    if (round === 8) world.set('eviction.policy', 'lru');
    expect(write(world, round < 20 ? '{one}:' : 'row:', 20)).toBe(0);
    expect((await world.examine())?.map(({ kind }) => kind)).not.toContain('memory_full');
    world.run(300);
  }
});

test("finding memory_full: a follower's own limit is named, and the cluster's isn't reset in vain", async () => {
  const world = await limited(2);
  world.set('memory.maxItems', '100');
  world.restart(world.three[2], { memory: { max: 0, maxItems: 40 } });
  world.run(40_000);
  fill(world, 'row:', 10);
  world.run(70_000);
  const finding = await world.find('memory_full');
  expect(finding.what).toMatch(/ on node 3;/);
  expect(finding.next).toContain('a higher --memory-max-items');
  await world.follow(finding);
  expect(world.number('DBSIZE')).toBeGreaterThan(35);
  world.restart(world.three[2], { memory: { max: 0, maxItems: 0 } });
  world.run(5_000);
  await expectCured(world, 'row:', 10);
});

test('finding memory_full, keys_evicted: pages that nobody reads may go, and a rule that keeps them is named', async () => {
  const world = await limited(2);
  world.set('eviction.policy', 'lfu');
  await world.json('rules set sess:* --evict never');
  write(world, 'sess:', 5);
  for (let round = 0; round < 20; round++) expect(write(world, 'page:', 100)).toBe(0);
  const findings = (await world.examine()) ?? [];
  expect(findings.map(({ kind }) => kind)).toEqual(['keys_evicted']);
  for (const finding of findings) await world.follow(finding);
  expect(write(world, 'page:', 100) + write(world, 'sess:', 5)).toBe(0);

  await world.json('rules set page:* --ttl 1h --evict never --yes');
  fill(world, 'sess:');
  const finding = await world.find('memory_full');
  expect(finding.what).toContain("the rule 'page:*' --ttl 1h --evict never holds ");
  expect(finding.next).toContain("'page:*' --ttl 1h --evict lfu");
  await world.followChoice(finding);
  await expectCured(world, 'sess:');
});

test.each(['quorate:', "it's:", '-x:', '\x1b[2J:'])('eviction is not advised for %j', async (prefix) => {
  const world = await limited(1);
  fill(world, prefix);
  const { what, next } = await world.find('memory_full');
  expect(next).toContain('eviction');
  expect(next).not.toContain('rules set');
  expect(what).not.toContain('\x1b');
});

test.each([4000, 36_000])(
  'finding prefix_full: an idle prefix with values of %i bytes stays full',
  async (bytes) => {
    const world = await limited(2);
    await world.json('rules set row:* --max-memory 400kb');
    world.run(2_000);
    fill(world, 'row:', bytes);
    world.run(70_000);
    expect(await healthOf(world)).toBe('failing');
    expect((await world.quorate('rules list')).out).toContain('full in 2 shards');
    world.ask(['FLUSHALL']);
    await expectCured(world, 'row:', bytes);

    // Twice the limit would now leave no memory for the other keys.
    write(world, 'sess:', 80);
    fill(world, 'row:', bytes);
    const finding = await world.find('prefix_full');
    expect(finding.commands.join()).not.toContain('rules set');
    await world.followChoice(finding);
    await expectCured(world, 'row:', bytes);
  },
);

test.each([
  ['a prefix', 'rules set img:* --max-memory 400kb --evict never', 4, 88_000],
  ['the memory', 'rules set img:* --evict never', 7, 120_000],
])('large values fill %s before any write is rejected', async (_, command, keys, bytes) => {
  const world = await limited(1);
  await world.json(command);
  world.run(2_000);
  expect(write(world, 'img:', keys - 1, bytes)).toBe(0);
  expect(await healthOf(world)).toBe('healthy');
  expect(write(world, 'img:', 1, bytes)).toBe(0);
  world.run(1_000);
  expect(await healthOf(world)).toBe('failing');
  expect(write(world, 'img:', 1, bytes)).toBe(1);
});

test.each([
  ['a prefix', 'rules set img:* --max-memory 400kb --evict never', 175_000],
  ['the memory', 'rules set img:* --evict never', 390_000],
])('two huge keys do not fill %s while ordinary ones fit', async (_, command, bytes) => {
  const world = await limited(1);
  await world.json(command);
  world.run(2_000);
  for (const size of [bytes, bytes, 100, 100, 100]) {
    expect(write(world, 'img:', 1, size)).toBe(0);
    world.run(1_000);
    expect(await healthOf(world)).toBe('healthy');
  }
});

test('a prefix that evicts is not filled by large values', async () => {
  const world = await limited(1);
  await world.json('rules set img:* --max-memory 400kb --evict lru --yes');
  world.run(2_000);
  for (let i = 0; i < 6; i++) {
    expect(write(world, 'img:', 1, 120_000)).toBe(0);
    expect(await healthOf(world)).toBe('healthy');
  }
});

test('finding too_few_replicas: more copies are not advised if they would fill the memory', async () => {
  const world = await DoctorWorld.settled(3, 1);
  world.set('replicas', '1');
  world.run(60_000);
  world.set('memory.max', '1mb');
  world.run(5_000);
  expect((await world.find('too_few_replicas')).commands).toHaveLength(1);
  expect(write(world, 'row:', 300)).toBe(0);
  expect(await world.find('too_few_replicas')).toMatchObject({
    next: expect.stringContaining('lack the memory'),
    commands: [],
  });
});

test('`top --prefixes` shows what uses the memory without any rule, but only names that the user may read', async () => {
  const world = await DoctorWorld.settled(2, 1);
  world.fill('page:', 90, 1000);
  world.fill('\x1bsess:', 10, 1000);
  world.fill('plain', 1);
  const { out } = await world.quorate('top --prefixes --once --limit 2');
  expect(out).toMatch(
    /^about 101 keys in .*\n.*\npage:\* +\S+ KiB +90 % +90 .*\n"\\x1bsess:"\* .*\n\(1 more\) /,
  );
  expect(await world.json('top --prefixes --once')).toMatchObject({
    prefixes: [{ prefix: 'page:', keys: 90 }, { keys: 10 }, { keys: 1 }],
  });
  expect((await world.quorate('top --prefixes --keys')).code).toBe(2);
  world.ask(['ACL', 'SETUSER', 'eve', 'on', '>pw', '+quorate|metrics', '+quorate|status']);
  vi.stubEnv('QUORATE_USER', 'eve');
  vi.stubEnv('QUORATE_PASSWORD', 'pw');
  expect((await world.quorate('top --prefixes --once')).out).toMatch(/^(?![^]*page:)[^]*\(hidden\)/);
});
