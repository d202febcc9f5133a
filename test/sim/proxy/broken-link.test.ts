/** Noticing a silent link takes longer than `limits.requestTimeoutMs`, so every command needs its extra time. */
import { expect, test } from 'vitest';

import { must } from '../../../src/foundation/base/index.js';
import { ProxyWorld } from '../worlds/proxy-world.js';

test.each([
  ['GET a', 'nil'],
  ['WATCH a', 'OK'],
  ['KEYS *', '[]'],
  ['DBSIZE', '0'],
])('%s waits until its node relays it to the leader', (command, reply) => {
  const world = new ProxyWorld({}, 1, undefined, { shards: 1 });
  const { cluster } = world;
  const client = world.connect();
  client.ask('GET a');
  const { usedMachine } = world;
  const leader = must(
    cluster.machines.find((machine) => machine !== usedMachine),
    'another node',
  );
  for (const machine of cluster.leaders(1)) cluster.transfer(machine, 1, leader.nodeId);
  world.run(300);
  client.ask('DEL a');
  world.network.cut(usedMachine.nodeId, leader.nodeId);
  client.replies.length = 0;
  client.send(command);
  world.run(9000);
  expect(client.replies).toEqual([reply]);
});
