/** Counts the bytes of all new `ArrayBuffer`s, including those of Node.js. */
import { once } from 'node:events';
import { connect } from 'node:net';
import v8 from 'node:v8';
import { onTestFinished } from 'vitest';

// Otherwise another thread would free the dead buffers, after their collection has been measured.
v8.setFlagsFromString('--no-concurrent-array-buffer-sweeping');

/** What is allocated is either still there, or was freed by a collection. */
export async function bytesAllocatedBy(work: () => Promise<void>): Promise<number> {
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
export async function connectTo(
  url: string,
): Promise<(request: Buffer, replyBytes: number) => Promise<void>> {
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
