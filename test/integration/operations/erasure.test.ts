/** Searches the files of real nodes for deleted values. The deadline itself is tested in the simulator. */
import { expect, it, onTestFinished } from 'vitest';

import { createNodes, Sandbox, startCluster, until } from '../../../chaos/processes/process-cluster.js';
import { allMarkers, marker, MarkerCluster, type Fate } from '../../support/markers.js';

it('no file contains a deleted value after erasure, and every live value is still there', async () => {
  const sandbox = new Sandbox();
  onTestFinished(() => sandbox.close());
  const nodes = await createNodes(sandbox, 3, ['--internal-ballast-bytes', '0']);
  await startCluster(sandbox, nodes, 1, ['--replicas', '2']);
  const cluster = new MarkerCluster(nodes);
  const foundIn = (place: string, fate: Fate): string[] => {
    const found = cluster.find(fate).filter(({ file }) => file.includes(place));
    return [...new Set(found.map((each) => each.marker))].sort();
  };
  await cluster.writeMarkers();
  await cluster.removeMarkers();

  // The control: without erasure, the search finds deleted values in every kind of file.
  expect(foundIn('/checkpoints/', 'dead')).toEqual(allMarkers('dead'));
  for (const place of ['/log/journal', '/log/entries-', '/cold/'])
    await until(() => foundIn(place, 'dead').length > 0, `${place} has a deleted value`);

  expect(await cluster.quorate('erase')).toMatchObject({ erased: true, nodes: { length: 3 } });
  expect(cluster.find('dead')).toEqual([]);

  await cluster.quorate('config set erase.withinMs 2s');
  await cluster.send([['SET', 'cold:later', marker('dead', 'later').padEnd(3000)]]);
  await until(() => foundIn('/checkpoints/', 'dead').length > 0, 'a checkpoint has the new value');
  await cluster.send([['GETDEL', 'cold:later']]);
  await until(() => cluster.find('dead').length === 0, 'the new value is erased');

  expect(foundIn('/checkpoints/', 'live')).toEqual(allMarkers('live'));
  await cluster.quorate('shard verify all');
});
