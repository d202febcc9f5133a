/** Label values as long as a DNS name, which need cluster version 8. */
import { expect, test } from 'vitest';
import { KNOWN_VERSIONS } from '../../../src/foundation/base/index.js';
import { nodeSettingsSchema } from '../../../src/foundation/settings/index.js';
import { DoctorWorld } from '../worlds/doctor-world.js';
import { nodeUnderTest } from '../worlds/node-under-test.js';

const longValue = (end: number): string => String(end).padStart(253, 'a');
const labelsOf = (node: number): string[] => [`zone=${longValue(node)}`, `host=${longValue(node)}`];

test('a value can have 253 characters, but no more', () => {
  expect(nodeSettingsSchema.safeParse({ label: labelsOf(1) }).success).toBe(true);
  expect(nodeSettingsSchema.safeParse({ label: [`host=a${longValue(1)}`] }).error?.message).toContain('253');
});

test('long values reach the other nodes whole, and their last character counts', () => {
  const world = new DoctorWorld(1, 1);
  for (const machine of world.three) world.restart(machine, { label: labelsOf(machine.nodeId) });
  world.set('leader.zones', longValue(2));
  const { nodes } = world.settle(({ shards }) => shards.every(({ leader }) => leader === 2));
  expect(nodes.map(({ labels }) => labels)).toEqual([1, 2, 3].map(labelsOf));
});

test('before the upgrade is finished, a node with a long value stops and says why', () => {
  const world = new DoctorWorld(1, 2, {
    createNode: nodeUnderTest(null, { versions: { ...KNOWN_VERSIONS, max: 7 } }),
  });
  world.restart(world.three[0], { label: [`host=${'a'.repeat(64)}`] });
  expect(() => world.restart(world.three[1], { label: [`host=${'a'.repeat(65)}`] })).toThrow('it is down');
  expect(world.cluster.failure).toMatch(/label host has more than 64 characters.*quorate upgrade finish/);
});
