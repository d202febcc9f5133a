/** The rule that turns compression off, in a simulated cluster: nested prefixes, the shards' part, and an upgrade. */
import { expect, test } from 'vitest';
import { KNOWN_VERSIONS } from '../../../src/foundation/base/index.js';
import type { Kv } from '../../../src/shard/kv/index.js';
import { DoctorWorld } from '../worlds/doctor-world.js';
import { nodeUnderTest } from '../worlds/node-under-test.js';

const PAGE = '<li>a product</li>'.repeat(200);

/** Writes a page to the key, and says whether it is stored compressed. */
function compresses(world: DoctorWorld, key: string): boolean {
  expect(world.ask(['SET', key, PAGE]).join()).toContain('OK');
  return world.number('MEMORY', 'USAGE', key) < PAGE.length;
}

test('the option covers longer prefixes, and the shards get only the rules that they need', async () => {
  const replicas: Kv[] = [];
  const world = await DoctorWorld.settled(2, 1, {
    compressedBytesMin: 1024,
    createNode: (ports, settings, onRaft, onKv, kvOptions) =>
      nodeUnderTest(null)(
        ports,
        settings,
        onRaft,
        (...given) => {
          replicas.push(given[0]);
          onKv(...given);
        },
        kvOptions,
      ),
  });
  const ruleCounts = (): number[] => replicas.map(({ rules }) => rules.list.length);
  await world.json("rules set 'sécret:*' --compress off");
  await world.json("rules set 'sécret:page:*' --max-memory 1mb");
  await world.json("rules set 'cart:*' --max-memory 1mb --compress off");
  world.run(5_000);
  const keys = ['sécret:', 'sécret:page:1', 'cart:1', 'sécret', 'page:sécret:'];
  expect(keys.filter((key) => compresses(world, key))).toEqual(['sécret', 'page:sécret:']);
  const { out } = await world.quorate('rules list');
  expect(out).toMatch(/^sécret:\* +- +- +off +- +- +- +- +active$/m);
  expect(out).toMatch(/^cart:\* +- +- +off +1.0 MiB +3.5 KiB +1 +\d+ % +active$/m);
  expect(ruleCounts()).toEqual([2, 2, 2, 2, 2, 2]);

  expect((await world.quorate("rules set 'cart:*' --max-memory 1mb")).err).toContain('may be compressed');
  expect((await world.quorate("rules set 'cart:*' --compress on")).err).toContain('compress: expected off');
  await world.json("rules set 'cart:*' --compress off");
  await world.json("rules remove 'sécret:*'");
  world.run(5_000);
  expect(['sécret:page:1', 'cart:1'].filter((key) => compresses(world, key))).toEqual(['sécret:page:1']);
  expect(ruleCounts()).toEqual([1, 1, 1, 1, 1, 1]);
});

test('the option is rejected before version 8, and a read-only cluster has it before any value is compressed', async () => {
  let versions = { ...KNOWN_VERSIONS, max: 7 };
  const world = await DoctorWorld.settled(2, 2, {
    compressedBytesMin: 1024,
    createNode: (...given) => nodeUnderTest(null, { versions })(...given),
  });
  versions = KNOWN_VERSIONS;
  for (const machine of world.three) world.restart(machine);
  world.run(10_000);
  const rule = "rules set 'secret:*' --compress off";
  expect((await world.quorate(rule)).err).toContain('compress=off needs cluster version 8');
  expect(await world.json('rules list')).toMatchObject({ rules: [] });
  expect(compresses(world, 'page:1')).toBe(false);

  await world.json('config set readOnly upgrading --yes');
  await world.json('upgrade finish --yes');
  expect(world.ask(['SET', 'secret:1', PAGE]).join()).toContain('READONLY');
  await world.json(rule);
  await world.json('config reset readOnly');
  world.run(5_000);
  expect([compresses(world, 'secret:1'), compresses(world, 'page:1')]).toEqual([false, true]);
});
