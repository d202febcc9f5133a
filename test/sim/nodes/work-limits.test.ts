/** The `work.*` cluster settings, on real nodes in simulated time. */
import { expect, test } from 'vitest';
import { playing, type CacheWorld } from '../worlds/cache-world.js';

function configure(world: CacheWorld, name: string, value: string): Promise<string | undefined> {
  const { client } = world.network.control(world.loop.owner());
  const address = world.cluster.machines.find(({ life }) => life !== null)?.settings.grpc ?? '';
  return new Promise((resolve) =>
    client.call(address, 'config', { action: 'set', name, value }, 10_000, (failure, reply) =>
      resolve(failure?.code ?? reply?.settings[0]?.value),
    ),
  );
}

test(
  'K10 a changed work limit reaches the shard, and holds under a new leader',
  playing(async (cache, world) => {
    const script = "for i = 1, 1500000 do end return redis.call('INCR', KEYS[1])";
    const run = (): Promise<unknown> => cache.eval(script, { keys: ['a'] });
    expect(await run()).toBe(1);

    expect(await configure(world, 'work.stepsMax', '999')).toBe('INVALID_ARGUMENT');
    expect(await configure(world, 'work.stepsMax', '1000000')).toBe('1000000');
    await world.sleep(2000);
    await expect(run()).rejects.toThrow('work.stepsMax');
    world.cluster.crash(world.leaderOf(world.shardOfKey('a')), 'kill');
    await expect(run()).rejects.toThrow('work.stepsMax');

    await configure(world, 'work.stepsMax', '100000000');
    await world.sleep(2000);
    expect(await run()).toBe(2);
  }),
);
