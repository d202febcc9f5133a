/** An idle node does the same small amount of work, however many clients wait on it (docs/design/requests.md#idle-nodes). */
import { expect, test } from 'vitest';

import { whatIsAwake } from '../checks/converge.js';
import { PlainWorld } from '../worlds/plain-world.js';
import { BALANCER, ProxyWorld, type ScriptedClient } from '../worlds/proxy-world.js';

const MINUTE_MS = 60_000;
/** Leaders have moved to their preferred nodes, and the proxy has stopped ticking. */
const SETTLED_MS = 20_000;

/** Connects `count` clients of each kind. The blocked ones are returned. */
function connectWaiting(world: ProxyWorld, address: string | undefined, count: number): ScriptedClient[] {
  world.connect(address).ask('XGROUP CREATE s g $ MKSTREAM');
  return Array.from({ length: count }, (_, i) => {
    world.connect(address).send('PING');
    world.connect(address).send(`SUBSCRIBE channel${i}`);
    world.connect(address).send(`XREADGROUP GROUP g consumer${i} BLOCK 0 STREAMS s >`);
    world.connect(address).send(`BZPOPMIN z${i} 3600`);
    const blocked = world.connect(address);
    blocked.send(`BLPOP a${i} b${i} c${i} d${i} 0`);
    return blocked;
  });
}

/** Events are timers, turns and deliveries of messages. */
function eventsInAMinute(world: PlainWorld): number {
  const lastIndexes = (): unknown =>
    world.cluster.machines.map((machine) => world.cluster.status(machine)?.replicas.map((r) => r.lastIndex));
  const [before, indexes] = [world.loop.eventsRun, lastIndexes()];
  world.run(MINUTE_MS);
  expect([whatIsAwake(world.cluster), lastIndexes()]).toEqual([null, indexes]);
  return world.loop.eventsRun - before;
}

test.each(['a node', 'the proxy'])(
  'BL6 idle, blocked and subscribed clients of %s add no timers, messages or log entries, and are still served',
  (via) => {
    const [few = 0, many = 0] = [2, 60].map((count) => {
      const world = new ProxyWorld();
      const address = via === 'a node' ? world.cluster.addresses[0] : undefined;
      const blocked = connectWaiting(world, address, count);
      world.run(SETTLED_MS);
      const events = eventsInAMinute(world);
      // One connection asks for the list of nodes.
      expect(world.sidecar.proxy.active.size).toBeLessThanOrEqual(1);
      world.connect(address).ask('RPUSH c1 x');
      expect(blocked[1]?.take(1)).toEqual(['[c1 x]']);
      return events;
    });
    expect(Math.abs(many - few)).toBeLessThan(60);
  },
);

test.each([
  ['its nodes', {}],
  ['a load balancer', { seeds: [BALANCER] }],
])('the proxy moves a long-idle client away from a paused node, if it was given %s', (_, options) => {
  const world = new ProxyWorld(options);
  world.connect().ask('PING');
  const client = world.connect();
  client.send('BLPOP q 0');
  world.run(SETTLED_MS);
  const [links, paused] = [world.links.length, world.usedMachine];
  expect(world.sidecar.proxy.active.size).toBeLessThanOrEqual(1);
  world.cluster.pause(paused);
  world.until('moved', 2500, () => (world.links.length > links ? null : 'not yet'));
  world.connect().ask('RPUSH q x');
  expect(client.take(1)).toEqual(['[q x]']);
});

test('an idle node on its own has fewer than 30 events per second', () => {
  const world = new PlainWorld(2, 1, { nodes: 1 });
  world.run(SETTLED_MS);
  expect(eventsInAMinute(world) / 60).toBeLessThan(30);
});

test('idle nodes notice a silent peer after four election timeouts, wherever in a long tick it stops', () => {
  const world = new PlainWorld(1, 2);
  for (let offsetMs = 0; offsetMs < 250; offsetMs += 50) {
    world.run(SETTLED_MS + offsetMs);
    expect(whatIsAwake(world.cluster)).toBeNull();
    const leader = world.leaderOf(1);
    world.cluster.pause(leader);
    // The limit is 1,200 ms from the last heartbeat, and is checked on the next tick.
    world.until('noticed', 1250, () => (whatIsAwake(world.cluster) === null ? 'all are quiesced' : null));
    world.cluster.resume(leader);
  }
});
