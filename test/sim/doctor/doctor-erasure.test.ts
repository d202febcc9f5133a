/** The doctor's finding for a node that is late in erasing deleted values. */
import { expect, test } from 'vitest';
import { DoctorWorld } from '../worlds/doctor-world.js';

test('finding erasure_overdue: a node whose log is held for a backup is reported until it has erased', async () => {
  const world = await DoctorWorld.settled(1, 1);
  const [machine] = world.three;
  const keep = (logs: { shard: number; after: number }[]): void =>
    world.cluster.call(machine, 'backupKeep', { reader: 'a', logs }, () => undefined);
  keep([{ shard: 1, after: 1 }]);
  world.ask(['SET', 'key', 'value'], ['DEL', 'key']);
  await world.json('config set erase.withinMs 5s');
  const finding = await world.find('erasure_overdue');
  expect(finding.what).toContain(`node ${machine.nodeId}: its files may still hold deleted values`);
  keep([]);
  await world.follow(finding);
  await world.untilGone();
});
