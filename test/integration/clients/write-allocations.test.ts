/** Counts the bytes of all new `ArrayBuffer`s while large values are overwritten, with their logs and checkpoints. */
import { expect, onTestFinished, test } from 'vitest';
import { BUFFERS, Prng } from '../../../src/foundation/base/index.js';
import { memoryPlan } from '../../../src/foundation/settings/index.js';
import { testCluster } from '../../../src/roots/testing.js';
import { bytesAllocatedBy, connectTo } from '../../support/allocations.js';
import { pageOf } from '../../support/compressed-strings.js';
import { fillerOf } from '../../support/filler.js';

const VALUE_BYTES = 200_000;
const KEYS = 48;
const DEPTH = 8;
/** Three nodes allocate more during their first overwrites, and afterwards in bursts, which a short count misjudges. */
const WARM_OVERWRITES = 14;
const COUNTED_OVERWRITES = 40;
const VALUES = {
  plain: fillerOf(VALUE_BYTES),
  compressed: Buffer.from(pageOf(new Prng(1), VALUE_BYTES)).toString(),
};

function pipelinesOf(value: string): Buffer[] {
  const set = (key: string): string => `*3\r\n$3\r\nSET\r\n$3\r\n${key}\r\n$${VALUE_BYTES}\r\n${value}\r\n`;
  return Array.from({ length: KEYS / DEPTH }, (_, i) =>
    Buffer.from(Array.from({ length: DEPTH }, (_, j) => set(`${i}:${j}`)).join('')),
  );
}

test.each([
  ['plain', 1],
  ['plain', 3],
  ['compressed', 1],
] as const)(
  'SETs of 200 KB that are stored %s allocate at most 0.25 bytes for each byte, on each of %i nodes',
  async (form, nodes) => {
    const pipelines = pipelinesOf(VALUES[form]);
    // The nodes share this process's pool, which only a server sizes.
    const { keptBytesMax } = BUFFERS;
    BUFFERS.keptBytesMax = nodes * memoryPlan(256 * 1024 * 1024).poolBytesMax;
    onTestFinished(() => void (BUFFERS.keptBytesMax = keptBytesMax));
    const cluster = await testCluster({ nodes });
    onTestFinished(() => cluster.close());
    const ask = await connectTo((await cluster.leaderOf('key')).redisUrl);
    const overwrite = async (times: number): Promise<void> => {
      for (let i = 0; i < times; i++) for (const sets of pipelines) await ask(sets, DEPTH * '+OK\r\n'.length);
    };
    await overwrite(WARM_OVERWRITES);
    const bytes = await bytesAllocatedBy(() => overwrite(COUNTED_OVERWRITES));
    expect(bytes / (nodes * COUNTED_OVERWRITES * KEYS * VALUE_BYTES)).toBeLessThan(0.25);
  },
  180_000,
);
