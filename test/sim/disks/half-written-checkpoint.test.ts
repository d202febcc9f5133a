/** If a crash interrupts a replica's first checkpoint, the partial file is deleted at the next start. */
import { expect, test } from 'vitest';
import { WORLD } from '../world/loop.js';
import { PlainWorld } from '../worlds/plain-world.js';

const DIRECTORY = '/data/checkpoints/g1';

test('a temporary file is deleted although its replica has no checkpoint yet', () => {
  const world = new PlainWorld(1, 3);
  const machine = world.leaderOf(1);
  world.cluster.crash(machine, 'kill');
  const files = machine.disk.files(WORLD);
  const list = (): string[] => {
    let found = ['no answer'];
    files.list(DIRECTORY, (_, names) => (found = names));
    world.run(500);
    return found;
  };
  files.makeDirectory(DIRECTORY, () =>
    files.open(`${DIRECTORY}/tmp-5`, 'create', (_, file) => file?.close(() => undefined)),
  );
  world.run(500);
  expect(list()).toEqual(['tmp-5']);
  world.cluster.start(machine);
  world.run(2_000);
  expect(list()).toEqual([]);
});
