/** Counts the bytes of all new `ArrayBuffer`s, including those of Node.js, while a node serves large values. */
import { once } from 'node:events';
import { connect } from 'node:net';
import v8 from 'node:v8';
import { expect, onTestFinished, test } from 'vitest';
import { testCluster } from '../../../src/roots/testing.js';

// Otherwise another thread would free the dead buffers, after their collection has been measured.
v8.setFlagsFromString('--no-concurrent-array-buffer-sweeping');

/** What is allocated is either still there, or was freed by a collection. */
async function bytesAllocatedBy(work: () => Promise<void>): Promise<number> {
  const profiler = new v8.GCProfiler();
  const before = v8.getHeapStatistics().external_memory;
  profiler.start();
  await work();
  let bytes = v8.getHeapStatistics().external_memory - before;
  for (const { beforeGC, afterGC } of profiler.stop().statistics)
    bytes += beforeGC.heapStatistics.externalMemory - afterGC.heapStatistics.externalMemory;
  return bytes;
}

/** The client reads into one buffer, so that it adds nothing to the count. */
async function connectTo(url: string): Promise<(request: Buffer, replyBytes: number) => Promise<void>> {
  let missingBytes = 0;
  const callback = (count: number): boolean => {
    if ((missingBytes -= count) === 0) socket.emit('replied');
    return true;
  };
  const socket = connect({
    host: '127.0.0.1',
    port: Number(new URL(url).port),
    onread: { buffer: Buffer.alloc(65_536), callback },
  });
  onTestFinished(() => void socket.destroy());
  await once(socket, 'connect');
  return async (request, replyBytes) => {
    missingBytes = replyBytes;
    socket.write(request);
    await once(socket, 'replied');
  };
}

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
