/** Successful checkpoint loads are counted, and timed from the call to the callback. Failed loads aren't. */
import { expect, test } from 'vitest';
import type { SnapshotLoader } from '../../../../../src/foundation/ports/index.js';
import type { CheckpointPointer, CheckpointStore } from '../../../../../src/replication/storage/index.js';
import { CONFIGURATION, StorageWorld } from '../harness.js';

const GROUP = 3;
const LOADER: SnapshotLoader = { push: () => undefined, finish: () => undefined, drop: () => undefined };

function written(world: StorageWorld, store: CheckpointStore, index: number): CheckpointPointer {
  const chunks = Array.from({ length: index }, () => new Uint8Array(50_000));
  const source = { next: () => chunks.pop() ?? null, release: () => undefined };
  const meta = { group: GROUP, index, term: 1, configuration: CONFIGURATION, stateHash: '0123456789abcdef' };
  return world.wait<CheckpointPointer | null>((done) =>
    store.write(meta, source, (error, pointer) => done(error, pointer)),
  ) as CheckpointPointer;
}

test('every load is counted, with its duration', () => {
  const world = new StorageWorld(4);
  world.open();
  const store = world.checkpoints();
  const pointers = [written(world, store, 2), written(world, store, 30)];
  const seconds = world.metrics.histogram('snapshot_load_duration_seconds', '');
  let tookMs = 0;
  for (const pointer of [...pointers, ...pointers]) {
    const sinceMs = world.loop.now();
    world.wait((done) => store.load(GROUP, pointer, LOADER, done));
    tookMs += world.loop.now() - sinceMs;
  }
  expect(tookMs).toBeGreaterThan(0);
  expect([seconds.count, world.counter('snapshots_loaded_total')]).toEqual([4, 4]);
  expect(seconds.sum).toBeCloseTo(tookMs / 1000, 9);
  const missing = { index: 99, term: 1, file: 'nothing' };
  expect(world.outcome((done) => store.load(GROUP, missing, LOADER, done)).error?.code).toBe(
    'MISSING_CHECKPOINT',
  );
  expect(seconds.count).toBe(4);
});
