/** Purging removes dropped entries from the log's files. Crashes are tested in sim/disks/erasure.test.ts. */
import { expect, test } from 'vitest';
import {
  checkpointAt,
  fetchAll,
  generationsOf,
  JOURNAL,
  makeNode,
  StorageWorld,
  textOf,
} from '../harness.js';

function truncatedLog() {
  const world = new StorageWorld();
  const log = makeNode(world, 1, 5);
  log.saveCheckpoint(1, checkpointAt(3));
  log.truncatePrefix(1, 3, 1);
  world.flush(log);
  return { world, log };
}

test('a purge reports a generation that it could not delete, and the next one leaves only live entries', () => {
  const { world, log } = truncatedLog();
  const { disk } = world;
  world.drain();
  disk.onSubmit = (what) => {
    if (what.startsWith('close /data/log/entries-')) disk.failNext('file', 'EIO');
  };
  expect(() => world.do((done) => log.purge(done))).toThrow('EIO');
  disk.onSubmit = null;
  world.do((done) => log.purge(done));
  const values = generationsOf(world).flatMap((path) => disk.storeRecords(path).map(({ value }) => value));
  const text = Buffer.concat([disk.fileBytes(JOURNAL) ?? Buffer.alloc(0), ...values]).toString('latin1');
  expect(text.match(/entry \d/g)).toEqual(['entry 4', 'entry 5']);
});

test('the log can be closed at any point of a purge', () => {
  for (let events = 0, isPurged = false; !isPurged; events++) {
    const { world, log } = truncatedLog();
    log.purge((error) => (isPurged = error === null));
    for (let i = 0; i < events; i++) world.loop.step(Infinity);
    world.do((done) => log.close(done));
    world.settle();
    expect(fetchAll(world, world.reopen(), 1, 4, 6).map(textOf)).toEqual(['entry 4', 'entry 5']);
  }
});
