/**
 * A checkpoint that is being finished must survive a concurrent prune. Its file gets its final name shortly before the
 * caller is notified.
 */
import { expect, test, vi } from 'vitest';
import type { SnapshotSource } from '../../../../../src/foundation/ports/index.js';
import {
  openCheckpoints,
  type CheckpointMeta,
  type CheckpointPointer,
  type CheckpointStore,
} from '../../../../../src/replication/storage/index.js';
import { CONFIGURATION, DIRECTORY, StorageWorld } from '../harness.js';

const GROUP = 3;
const PLACE = `${DIRECTORY}/checkpoints/g${GROUP}`;
const OLDER = 60;
const NEWER = 70;
/** More events than it takes to finish a file. */
const EVENTS_MAX = 60;

function metaOf(index: number): CheckpointMeta {
  return { group: GROUP, index, term: 1, configuration: CONFIGURATION, stateHash: '0123456789abcdef' };
}

function oneChunk(): SnapshotSource {
  const chunks = [new Uint8Array(100)];
  return { next: () => chunks.pop() ?? null, release: () => undefined };
}

function writeNow(world: StorageWorld, store: CheckpointStore, index: number): CheckpointPointer {
  const pointer = world.wait<CheckpointPointer | null>((done) =>
    store.write(metaOf(index), oneChunk(), (error, written) => done(error, written)),
  );
  return pointer as CheckpointPointer;
}

/**
 * Calls `begin`, runs `events` events, prunes all files except the older checkpoint, and returns the remaining files.
 */
function filesAfter(events: number, begin: (world: StorageWorld, store: CheckpointStore) => void): string[] {
  const world = new StorageWorld(1);
  world.open();
  const store = world.checkpoints();
  const older = writeNow(world, store, OLDER);
  begin(world, store);
  for (let left = events; left > 0; left--) world.loop.step(world.loop.now() + 1000);
  world.do((done) => store.prune(GROUP, [older], done));
  world.settle();
  return world.disk.names(PLACE);
}

test('a checkpoint that is being written', () => {
  for (let events = 0; events < EVENTS_MAX; events++) {
    const left = filesAfter(events, (_world, store) => {
      store.write(metaOf(NEWER), oneChunk(), () => undefined);
    });
    expect([events, left]).toEqual([events, [`${OLDER}-1.ckpt`, `${NEWER}-1.ckpt`]]);
  }
});

test('a checkpoint that an earlier prune lists after a later prune has finished', () => {
  const world = new StorageWorld(1);
  world.open();
  const { ports } = world;
  const store = openCheckpoints(ports);
  const older = writeNow(world, store, OLDER);
  const list = vi.spyOn(ports.files, 'list').mockImplementationOnce(() => undefined);
  store.prune(GROUP, [older], () => undefined);
  const newer = writeNow(world, store, NEWER);
  world.do((done) => store.prune(GROUP, [newer, older], done));
  list.mock.calls[0]?.[1](null, world.disk.names(PLACE));
  world.settle();
  expect(world.disk.names(PLACE)).toEqual([older.file, newer.file]);
});

test('a checkpoint that is being received', () => {
  const sender = new StorageWorld(2);
  sender.open();
  const sent = sender.checkpoints();
  const pointer = writeNow(sender, sent, NEWER);
  const stream = sender.wait<Parameters<Parameters<CheckpointStore['openStream']>[2]>[1]>((done) =>
    sent.openStream(GROUP, pointer, done),
  );
  if (stream === null) throw new Error('no stream');
  const { bytes, crc } = stream;
  const file = sender.wait<Uint8Array>((done) => stream.read(0, new Uint8Array(bytes), done));
  for (let events = 0; events < EVENTS_MAX; events++) {
    const left = filesAfter(events, (world, store) => {
      const transfer = { group: GROUP, from: 31, index: NEWER, term: 1, bytes, crc };
      const receiver = world.wait<Parameters<Parameters<CheckpointStore['receive']>[1]>[1]>((done) =>
        store.receive(transfer, done),
      );
      world.do((done) => receiver?.write(0, file, done));
      receiver?.finish(() => undefined);
    });
    expect([events, left]).toEqual([events, [`${OLDER}-1.ckpt`, `${NEWER}-1.ckpt`]]);
  }
});
