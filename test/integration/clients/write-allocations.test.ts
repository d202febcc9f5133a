/** Counts the bytes of all new `ArrayBuffer`s while large values are overwritten, with their logs and checkpoints. */
import { expect, onTestFinished, test } from 'vitest';
import { BUFFERS } from '../../../src/foundation/base/index.js';
import { memoryPlan } from '../../../src/foundation/settings/index.js';
import { testCluster } from '../../../src/roots/testing.js';
import { bytesAllocatedBy, connectTo } from '../../support/allocations.js';

const VALUE_BYTES = 200_000;
const KEYS = 48;
const DEPTH = 8;
/** Three nodes allocate more during their first overwrites, and afterwards in bursts, which a short count misjudges. */
const WARM_OVERWRITES = 14;
const COUNTED_OVERWRITES = 40;
const VALUE = `$${VALUE_BYTES}\r\n${'<li>item</li>'.repeat(VALUE_BYTES).slice(0, VALUE_BYTES)}\r\n`;
const PIPELINES = Array.from({ length: KEYS / DEPTH }, (_, i) =>
  Buffer.from(
    Array.from({ length: DEPTH }, (_, j) => `*3\r\n$3\r\nSET\r\n$3\r\n${i}:${j}\r\n${VALUE}`).join(''),
  ),
);

test.each([1, 3])(
  'SETs of 200 KB allocate at most 0.25 bytes for each byte, on each of %i nodes',
  async (nodes) => {
    // The nodes share this process's pool, which only a server sizes.
    const { keptBytesMax } = BUFFERS;
    BUFFERS.keptBytesMax = nodes * memoryPlan(256 * 1024 * 1024).poolBytesMax;
    onTestFinished(() => void (BUFFERS.keptBytesMax = keptBytesMax));
    const cluster = await testCluster({ nodes });
    onTestFinished(() => cluster.close());
    const ask = await connectTo((await cluster.leaderOf('key')).redisUrl);
    const overwrite = async (times: number): Promise<void> => {
      for (let i = 0; i < times; i++) for (const sets of PIPELINES) await ask(sets, DEPTH * '+OK\r\n'.length);
    };
    await overwrite(WARM_OVERWRITES);
    const bytes = await bytesAllocatedBy(() => overwrite(COUNTED_OVERWRITES));
    expect(bytes / (nodes * COUNTED_OVERWRITES * KEYS * VALUE_BYTES)).toBeLessThan(0.25);
  },
  180_000,
);
