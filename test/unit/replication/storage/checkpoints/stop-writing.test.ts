import '../../../../support/checked-buffers.js';
import { expect, test } from 'vitest';
import { BUFFERS } from '../../../../../src/foundation/base/index.js';
import { CONFIGURATION, StorageWorld } from '../harness.js';

test.each([1, 2, 5])('a node that stops after %i chunks of a checkpoint keeps no buffers', (stopsAfter) => {
  const world = new StorageWorld();
  const store = world.checkpoints();
  const { ownedCount } = BUFFERS;
  const meta = { group: 1, index: 9, term: 2, configuration: CONFIGURATION, stateHash: 'ff' };
  let chunkCount = 0;
  let isReleased = false;
  const stop = (): void => {
    store.stopWriting();
    expect([BUFFERS.ownedCount, isReleased]).toEqual([ownedCount, true]);
  };
  const next = (): Uint8Array => {
    expect(isReleased).toBe(false);
    if (++chunkCount === stopsAfter) world.ports.timers.soon(stop);
    return new Uint8Array(1_100_000);
  };
  const error = world.wait<Error | null>((done) =>
    store.write(meta, { next, release: () => void (isReleased = true) }, (failure) => done(null, failure)),
  );
  expect(error).toMatchObject({ code: 'ABORTED' });
  expect(BUFFERS.ownedCount).toBe(ownedCount);
});
