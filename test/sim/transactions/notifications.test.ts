/** A request that copies values between shards gives one keyspace notification for each key (docs/guides/redis.md). */
import { expect, test } from 'vitest';

import { ProxyWorld } from '../worlds/proxy-world.js';

const PENDING = ['XGROUP CREATE K g 0 MKSTREAM', 'XADD K 1-1 f v', 'XREADGROUP GROUP g c STREAMS K >'];

test.each([
  ['expire', PENDING, ['PEXPIRE K 99999', 'XACK K g 1-1']],
  ['expire', PENDING, ['XACK K g 1-1', 'PEXPIRE K 99999']],
  ['persist', [...PENDING, 'PEXPIRE K 99999'], ['PERSIST K', 'XACK K g 1-1']],
  ['xadd', PENDING, ['XADD K 2-1 f v', 'XGROUP CREATE K h 0', 'XACK K g 1-1']],
  ['xgroup-create', PENDING, ['XGROUP CREATE K h 0', 'XACK K g 1-1']],
  ['expire', ['PFADD K a'], ['PEXPIRE K 99999', 'PFDEBUG TODENSE K']],
])("a change without a notification doesn't hide %s (%#)", (event, setup, commands) => {
  const world = new ProxyWorld();
  const [client, subscriber] = [world.connect(), world.connect()];
  client.ask('CONFIG SET notify-keyspace-events KA', 'SADD {a}from m');
  world.run(2000);
  // The key is in each of the two shards once.
  for (const key of ['{a}key', '{b}key']) {
    const withKey = (command: string): string => command.replace(' K', ` ${key}`);
    const channel = `__keyspace@0__:${key}`;
    client.ask(...setup.map(withKey));
    world.run(1000);
    subscriber.ask(`SUBSCRIBE ${channel}`);
    world.run(1000);
    subscriber.replies.length = 0;
    client.ask('MULTI', ...commands.map(withKey), 'SUNIONSTORE {b}to {a}from', 'EXEC');
    world.run(1000);
    expect(subscriber.replies).toEqual([`[message ${channel} ${event}]`]);
  }
});
