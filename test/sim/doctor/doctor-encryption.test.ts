/** Turning on encryption and rotating the master key, one node at a time, as `status` and `doctor` show it. */
import { expect, test } from 'vitest';

import { contentsOf, dataKeysOn } from '../../support/encryption.js';
import { DoctorWorld } from '../worlds/doctor-world.js';

test('finding encryption_off, encryption_unfinished: nodes that get a key encrypt their old files', async () => {
  const world = await DoctorWorld.settled(2, 1, { checkpointEntries: 16 });
  const keys = Array.from({ length: 40 }, (_, i) => world.fill(`marker-${i}-`, 2)).flat();
  const contents = world.contents(keys);
  const [first] = world.three;
  const status = async (): Promise<string[]> =>
    (await world.quorate('status')).out.match(/^encryption.*/gm) ?? [];
  expect(await status()).toEqual([]);

  first.masterKeys = [1];
  world.restart(first);
  expect((await world.find('encryption_unfinished', 20)).what).toMatch(/not encrypted yet/);
  await world.untilGone('encryption_unfinished');
  await world.find('encryption_off');
  expect(await status()).toEqual([
    expect.stringMatching(/node 1: on/),
    expect.stringMatching(/nodes 2.* 3: off/),
  ]);
  expect(world.three.map(({ disk }) => contentsOf(disk).includes('marker'))).toEqual([false, true, true]);

  const before = dataKeysOn(first.disk, [1]);
  for (const machine of world.three) {
    machine.masterKeys = [2, 1];
    world.restart(machine);
  }
  await world.untilGone('encryption_off', 'encryption_unfinished');
  expect(await status()).toEqual([expect.stringMatching(/^encryption at rest: on, master key \w{16}$/)]);
  expect((await world.quorate('node show')).out).toMatch(/encryption: on/);
  expect(dataKeysOn(first.disk, [1])).toBeNull();
  expect(dataKeysOn(first.disk, [2])?.secrets).not.toContainEqual(before?.secrets[0]);
  for (const machine of world.three) {
    expect(contentsOf(machine.disk).includes('marker')).toBe(false);
    world.cluster.crash(machine, 'power');
  }
  for (const machine of world.three) world.cluster.start(machine);
  await world.untilGone();
  expect(world.contents(keys)).toBe(contents);
});
