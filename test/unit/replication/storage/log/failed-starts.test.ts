/** Repeated failed starts, as happen on a full disk. */
import { expect, it } from 'vitest';

import type { OrderedStore } from '../../../../../src/foundation/ports/index.js';
import { openLogStore } from '../../../../../src/replication/storage/index.js';
import { Prng } from '../../../../../src/foundation/base/index.js';
import { SeededEntropy } from '../../../../sim/world/ports.js';
import { fetchAll, DIRECTORY, makeEntries, makeNode, STORE, StorageWorld } from '../harness.js';

/** The opening drain writes its entries, and then finds no space for the state. */
function startOnFullDisk(world: StorageWorld): string | undefined {
  world.endLife('kill');
  const open = world.disk.openStore(world.owner);
  const noSpace: OrderedStore['write'] = (_batch, _sync, done) =>
    world.timers.soon(() => done(Object.assign(new Error('no space'), { code: 'ENOSPC' })));
  return world.outcome((done) =>
    openLogStore(
      {
        ...world.ports,
        logSizes: world.logSizes,
        entropy: new SeededEntropy(new Prng(1)),
        sync: true,
        openStore: (path, opened) =>
          open(path, (error, store) =>
            opened(error, store && path === STORE ? Object.assign(store, { write: noSpace }) : store),
          ),
      },
      done,
    ),
  ).error?.code;
}

it('each start deletes the generation that a failed one left', () => {
  const world = new StorageWorld();
  makeNode(world, 1, 5);
  for (let start = 0; start < 3; start++) expect(startOnFullDisk(world)).toBe('ENOSPC');
  const names = world.wait<string[]>((done) => world.ports.files.list(`${DIRECTORY}/log`, done));
  expect(names.filter((name) => name.startsWith('entries-'))).toHaveLength(1);
  expect(fetchAll(world, world.reopen(), 1, 1, 6)).toEqual(makeEntries(1, 5));
});
