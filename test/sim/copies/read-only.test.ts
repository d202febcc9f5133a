/** The `readOnly` setting and the writer that it exempts, on real nodes in simulated time. */
import { expect, test } from 'vitest';
import { encodeUtf8 } from '../../../src/foundation/base/index.js';
import { BulkClient, type KeyState } from '../../../src/client/index.js';
import { playing, type CacheWorld } from '../worlds/cache-world.js';

function setReadOnly(world: CacheWorld, value: string, expected = ''): Promise<string | undefined> {
  const { client } = world.network.control(world.loop.owner());
  const address = world.cluster.machines.find(({ life }) => life !== null)?.settings.grpc ?? '';
  return new Promise((resolve) =>
    client.call(
      address,
      'config',
      { action: 'set', name: 'readOnly', value, expected },
      10_000,
      (failure, reply) => resolve(failure?.code ?? reply?.settings[0]?.value),
    ),
  );
}

const state = (key: string, value: string, database = 0): KeyState => ({
  database,
  key: encodeUtf8(key),
  value: encodeUtf8(value),
  expiresAtMs: 0,
});

test(
  'I1 I2 client writes are rejected with the reason, and the writer is rejected once clients may write, even under a new leader',
  playing(async (cache, world) => {
    const bulk = new BulkClient(cache);
    await setReadOnly(world, 'a restore is in progress [writer 7]');
    while ((await bulk.hasWriter(7)).includes(false)) await world.sleep(50);
    await expect(cache.set('a', 'client')).rejects.toMatchObject({
      code: 'READ_ONLY',
      message: 'a restore is in progress',
    });
    expect(await bulk.write([state('a', 'copied'), state('a', 'other', 3)], 7)).toEqual([]);
    await expect(bulk.write([state('a', 'stranger')], 8)).rejects.toMatchObject({ code: 'READ_ONLY' });
    expect(await bulk.read(3, [encodeUtf8('a')])).toEqual([state('a', 'other', 3)]);

    expect(await setReadOnly(world, 'off', 'another reason')).toBe('a restore is in progress [writer 7]');
    expect(await setReadOnly(world, 'off', 'a restore is in progress [writer 7]')).toBe('off');
    world.cluster.crash(world.leaderOf(world.shardOfKey('a')), 'kill');
    while (
      !(await cache.set('a', 'client').then(
        () => true,
        () => false,
      ))
    )
      await world.sleep(10);
    await expect(bulk.write([state('a', 'late')], 7)).rejects.toMatchObject({ code: 'READ_ONLY' });
    expect(await bulk.read(0, [encodeUtf8('a')])).toEqual([state('a', 'client')]);
  }),
);

test(
  'a reason that could inject a line break into a reply is rejected',
  playing(async (_, world) => expect(await setReadOnly(world, 'a\r\n+OK')).toBe('INVALID_ARGUMENT'), {
    shards: 1,
  }),
);
