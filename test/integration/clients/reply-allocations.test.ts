/** Counts the bytes of all new `ArrayBuffer`s, including those of Node.js, while a node serves large values. */
import { expect, onTestFinished, test } from 'vitest';
import { BUFFERS } from '../../../src/foundation/base/index.js';
import { testCluster } from '../../../src/roots/testing.js';
import { bytesAllocatedBy, connectTo } from '../../support/allocations.js';
import { fillerOf } from '../../support/filler.js';

test('the count includes buffers that have been collected', async () => {
  let allocatedBytes = 0;
  const bytes = await bytesAllocatedBy(async () => {
    for (let i = 0; i < 2000; i++) allocatedBytes += Buffer.alloc(200_000).length;
  });
  expect(bytes).toBeGreaterThan(0.95 * allocatedBytes);
});

const KEYS = ['a', 'b', 'c', 'd', 'e', 'f', 'g', 'h'];
/** A node in a test doesn't size the pool, as a server process does. */
const SERVER_POOL_BYTES = 64 * 1024 * 1024;
const READ_BYTES = 100_000_000;

test.each([
  { command: 'GET', bytes: 200_000, depth: 1 },
  { command: 'GET', bytes: 200_000, depth: 8 },
  { command: 'GET', bytes: 1_000_000, depth: 1 },
  { command: 'GET', bytes: 2_000_000, depth: 2 },
  { command: 'GET', bytes: 8_000_000, depth: 1 },
  { command: 'MGET', bytes: 400_000, depth: 8 },
  { command: 'GET', bytes: 200_000, depth: 8, shards: 4 },
  { command: 'MGET', bytes: 200_000, depth: 8, shards: 4 },
])('reads allocate at most 0.1 bytes for each byte: %j', async ({ command, bytes, depth, shards = 1 }) => {
  const { keptBytesMax } = BUFFERS;
  BUFFERS.keptBytesMax = SERVER_POOL_BYTES;
  onTestFinished(() => void (BUFFERS.keptBytesMax = keptBytesMax));
  const cluster = await testCluster({ nodes: 1, shards });
  onTestFinished(() => cluster.close());
  const ask = await connectTo(cluster.redisUrl);
  const keys = KEYS.slice(0, depth);
  const value = `$${bytes}\r\n${fillerOf(bytes)}\r\n`;
  for (const key of keys)
    await ask(Buffer.from(`*3\r\n$3\r\nSET\r\n$1\r\n${key}\r\n${value}`), '+OK\r\n'.length);
  const isOne = command === 'MGET';
  const request = Buffer.from(
    isOne ? `MGET ${keys.join(' ')}\r\n` : keys.map((key) => `GET ${key}\r\n`).join(''),
  );
  const replyBytes = depth * value.length + (isOne ? `*${depth}\r\n`.length : 0);
  const read = async (totalBytes: number): Promise<void> => {
    for (let left = totalBytes; left > 0; left -= replyBytes) await ask(request, replyBytes);
  };
  await read(READ_BYTES / 10);
  expect((await bytesAllocatedBy(() => read(READ_BYTES))) / READ_BYTES).toBeLessThan(0.1);
});
