/** Counts the bytes of all new `ArrayBuffer`s, including those of Node.js, while a node serves large values. */
import { expect, onTestFinished, test } from 'vitest';
import { testCluster } from '../../../src/roots/testing.js';
import { bytesAllocatedBy, connectTo } from '../../support/allocations.js';

test('the count includes buffers that have been collected', async () => {
  let allocatedBytes = 0;
  const bytes = await bytesAllocatedBy(async () => {
    for (let i = 0; i < 2000; i++) allocatedBytes += Buffer.alloc(200_000).length;
  });
  expect(bytes).toBeGreaterThan(0.95 * allocatedBytes);
});

test.each([1, 8])(
  'GETs of 200 KB, %i at a time, allocate at most 0.1 bytes for each byte that they read',
  async (depth) => {
    const cluster = await testCluster({ nodes: 1 });
    onTestFinished(() => cluster.close());
    const ask = await connectTo(cluster.redisUrl);
    const value = `$200000\r\n${'v'.repeat(200_000)}\r\n`;
    await ask(Buffer.from(`*3\r\n$3\r\nSET\r\n$1\r\nk\r\n${value}`), '+OK\r\n'.length);
    const gets = Buffer.from('GET k\r\n'.repeat(depth));
    const read = async (count: number): Promise<void> => {
      for (let i = 0; i < count; i += depth) await ask(gets, depth * value.length);
    };
    await read(80);
    const ratio = (await bytesAllocatedBy(() => read(800))) / (800 * value.length);
    expect(ratio).toBeLessThan(0.1);
  },
);
