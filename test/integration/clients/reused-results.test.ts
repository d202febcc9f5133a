/** Large commands and results pass between nodes and shards in reused buffers, which are overwritten when released. */
import '../../support/checked-buffers.js';
import { randomBytes } from 'node:crypto';
import { Redis } from 'ioredis';
import { expect, onTestFinished, test } from 'vitest';
import { BUFFERS, RESULT_BUFFERS } from '../../../src/foundation/base/index.js';
import { testCluster } from '../../../src/roots/testing.js';

const SIZES = [10_000, 30_000, 20_000, 200_000, 700_000, 1_048_570, 2_000_000, 2_097_100, 3_000_000];
const KEYS = SIZES.map((bytes) => `key ${bytes}`);

/** With one replica, a node has to ask the others for most keys. */
test.each([
  { nodes: 1, shards: 1 },
  { nodes: 3, shards: 4, replicas: 1 },
])('pipelines of large values return what was written, and leak no buffer: %j', async (options) => {
  const owned = [BUFFERS.ownedCount, RESULT_BUFFERS.ownedCount];
  const cluster = await testCluster(options);
  onTestFinished(() => cluster.close());
  const redis = new Redis(cluster.redisUrl);
  onTestFinished(() => redis.disconnect());
  const readAll = async (): Promise<(Buffer | null)[]> => {
    const reads = await Promise.all([redis.mgetBuffer(KEYS), ...KEYS.map((key) => redis.getBuffer(key))]);
    return reads.flat();
  };
  for (const round of ['plain', 'compressed', 'plain', 'compressed']) {
    const values = SIZES.map((bytes) =>
      round === 'plain' ? randomBytes(bytes) : Buffer.alloc(bytes, `${round} ${bytes} `),
    );
    const writes = Promise.all(values.map((value, i) => redis.set(KEYS[i] as string, value)));
    // The first reads follow the writes through the log.
    const reads = [...(await readAll()), ...(await readAll())];
    await writes;
    expect(reads.map((read, i) => read?.equals(values[i % SIZES.length] as Buffer))).toEqual(
      reads.map(() => true),
    );
  }
  const unread = readAll().catch(() => undefined);
  await Promise.race([redis.ping().catch(() => undefined), cluster.ready()]);
  redis.disconnect();
  await unread;
  // `close` would kill the nodes, which leaves the buffers of their latest entries as garbage.
  for (const node of cluster.nodes) await cluster.stop(node);
  await cluster.close();
  await expect.poll(() => [BUFFERS.ownedCount, RESULT_BUFFERS.ownedCount]).toEqual(owned);
});
