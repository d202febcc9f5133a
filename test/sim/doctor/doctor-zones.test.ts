/** `quorate doctor` findings about `leader.zones`. Each test causes the problem and then follows the advice. */
import { expect, test } from 'vitest';
import { ZoneWorld } from '../worlds/zone-world.js';

test('finding leader_zone_unknown: the setting is corrected', async () => {
  const world = new ZoneWorld(3, 1, ['a', 'b', 'c']);
  const { out, err } = await world.quorate('config set leader.zones d');
  expect(out + err).toContain("no node is in zone d (the nodes' zones are a, b, c)");
  expect((await world.find('leader_zone_unknown')).commands[0]).toContain('config reset leader.zones');
  world.calm();
  expect(world.counts).toEqual([1, 1, 1]);
  world.set('leader.zones', 'd,b');
  await world.follow(await world.find('leader_zone_unknown'));
  await world.untilGone();
  world.calm();
  expect(world.counts).toEqual([0, 3, 0]);
});

test('finding leaders_outside_zones: more zones are named', async () => {
  const world = new ZoneWorld(4, 2, ['a', 'b', 'c', 'd'], 'a');
  await world.find('leaders_outside_zones');
  world.calm();
  expect(world.counts[0]).toBe(3);
  world.set('leader.zones', 'a,b');
  await world.untilGone();
});
