/** Counts the bytes of new `ArrayBuffer`s while a table with large values is overwritten, checkpointed and loaded. */
import '../../support/checked-buffers.js';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { promisify } from 'node:util';
import { expect, onTestFinished, test } from 'vitest';
import { nodeFiles } from '../../../src/adapters/disk/node-files.js';
import { crc32 } from '../../../src/adapters/hashes.js';
import { lz4CompressorWithThread, systemClock, systemTimers } from '../../../src/adapters/index.js';
import { BUFFERS, MetricsRegistry, Prng } from '../../../src/foundation/base/index.js';
import { openCheckpoints, type CheckpointPointer } from '../../../src/replication/storage/index.js';
import { createKv } from '../../../src/shard/kv/index.js';
import { bytesAllocatedBy } from '../../support/allocations.js';
import { CONFIGURATION, StorageWorld } from '../../unit/replication/storage/harness.js';
import { applyTo, cmd, DEFAULTS, encodeEntry } from '../../unit/shard/kv/kv-driver.js';

const MIB = 1024 * 1024;
const OPTIONS = { ...DEFAULTS, valueBytesMax: 4 * MIB };

function valueOf(kind: string, bytes: number, prng: Prng): Uint8Array {
  if (kind === 'random') return new Uint8Array(bytes).map(() => prng.below(256));
  const rows = Array.from({ length: 2000 }, (_, id) => ({ id, balance: prng.below(1e9), isActive: true }));
  return Buffer.alloc(bytes, JSON.stringify(rows));
}

// The last state is large enough to be compressed in the thread.
test.each([
  [50, 'text', 200_000],
  [50, 'random', 200_000],
  [10, 'random', 1_040_000],
  [45, 'text', 2_000_000],
])('checkpoints of %i %s values of %i bytes reuse their buffers', async (keyCount, kind, valueBytes) => {
  const directory = mkdtempSync(join(tmpdir(), 'quorate-allocations-'));
  onTestFinished(() => rmSync(directory, { recursive: true, force: true }));
  const store = openCheckpoints({
    ...new StorageWorld().ports,
    clock: systemClock,
    timers: systemTimers,
    metrics: new MetricsRegistry(),
    directory,
    files: nodeFiles,
    crc32,
    compressor: lz4CompressorWithThread(),
  });
  // The smallest node's pool has about this size.
  BUFFERS.keptBytesMax = 11 * MIB;
  const { ownedCount } = BUFFERS;
  const prng = new Prng(1);
  const kv = createKv(OPTIONS);
  const entry = encodeEntry(1_000_000, [cmd.set('key:?', valueOf(kind, valueBytes, prng))]);
  const keyAt = Buffer.from(entry).indexOf('key:?') + 4;
  let index = 0;
  const set = (key: number): void => {
    entry[keyAt] = key;
    applyTo(kv, entry, ++index);
    while (kv.isApplying) kv.continueApply();
  };
  let pointer: CheckpointPointer | null = null;
  let stateHash = '';
  const checkpoint = async (): Promise<void> => {
    stateHash = kv.stateHash();
    const meta = { group: 1, index, term: 1, configuration: CONFIGURATION, stateHash };
    const written = promisify(store.write.bind(store, meta, kv.snapshot()))() as Promise<CheckpointPointer>;
    for (let left = 20; left > 0; left--) await nextTurn(set(prng.below(keyCount)));
    pointer = await written;
  };
  for (let key = 0; key < keyCount; key++) set(key);
  await checkpoint();

  // A slice's size depends on timing, so any one checkpoint may be the first to need a buffer of some size.
  let writtenBytes = Infinity;
  for (let left = 4; left > 0; left--)
    writtenBytes = Math.min(writtenBytes, await bytesAllocatedBy(checkpoint));
  const copy = createKv(OPTIONS);
  const loader = copy.loader();
  const load = promisify(store.load.bind(store, 1, pointer as unknown as CheckpointPointer));
  // Without a table to fill, loading allocates only the buffers that it reads into.
  const readBytes = await bytesAllocatedBy(async () => {
    await load({ push: () => undefined, finish: () => undefined, drop: () => undefined });
  });
  expect(writtenBytes).toBeLessThan(0.01 * keyCount * valueBytes);
  expect(readBytes).toBeLessThan(12 * MIB);
  await load(loader);
  expect(copy.stateHash()).toBe(stateHash);
  expect(BUFFERS.ownedCount).toBe(ownedCount);
});
