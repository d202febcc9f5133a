/** A rejected split reveals the prefix of the linked keys only to a user who may read them. */
import { afterEach, expect, test, vi } from 'vitest';

import { ReshardingWorld } from '../worlds/resharding-world.js';

afterEach(() => void vi.unstubAllEnvs());

test('a rejection and a dry run hide a prefix that the user may not read', async () => {
  const world = new ReshardingWorld(1, 1);
  world.set('shards.autoPlace', 'off');
  world.ask(['EVAL', "return redis.call('INCR', 'acme:b')", '1', 'acme:a']);
  for (const [user, keys, shown] of [
    ['ann', '~acme:*', /prefix acme: in shard 1/],
    ['eve', '~other:*', /^(?!.*acme).*keys that you don't have permission to read/s],
  ] as const) {
    world.ask(['ACL', 'SETUSER', user, 'on', '>pw', keys, '+get', '+quorate|manage', '+quorate|status']);
    world.run(1000);
    vi.stubEnv('QUORATE_USER', user);
    vi.stubEnv('QUORATE_PASSWORD', 'pw');
    for (const flag of ['--yes', '--dry-run'])
      expect(JSON.stringify(await world.quorate(`shard split 1 ${flag}`))).toMatch(shown);
  }
});
