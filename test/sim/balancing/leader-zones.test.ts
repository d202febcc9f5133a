/** Leaders stay where the operator wants them, and each transfer is an event (docs/design/cluster.md#leaders). */
import { expect, test } from 'vitest';
import { ZoneWorld } from '../worlds/zone-world.js';

const THREE = ['a', 'b', 'c'];

/** The groups that the events with this text name, once for each mention. The meta group is 0. */
function groupsIn(events: readonly string[], text: RegExp): number[] {
  const lists = events.filter((event) => text.test(event)).map((event) => event.split(' over ')[1] ?? '');
  const groups = lists.join().replaceAll('the meta group', '0').match(/\d+/g) ?? [];
  return groups.map(Number).sort((a, b) => a - b);
}

test('leaders move into the zones once, are spread evenly there, and disturb no writer', async () => {
  const world = new ZoneWorld(8, 1, ['a', 'b', 'b', 'c', 'c']);
  world.calm();
  await world.transfers();
  const [terms, outside] = [world.terms, [1, 4, 5].flatMap((node) => world.ledBy(node))];
  world.write(() => 100);
  world.set('leader.zones', 'b');
  world.calm();
  expect(world.counts).toEqual([0, 4, 4, 0, 0]);
  expect([2, 3]).toContain(world.leaderOf(0).nodeId);
  expect(Math.max(...world.terms.map((term, i) => term - (terms[i] ?? 0)))).toBe(1);
  const text = /^node [145] is outside leader\.zones, so it asked node [23] to take over/;
  expect(groupsIn(await world.transfers(), text)).toEqual(outside.sort((a, b) => a - b));
  world.checkWriters();

  await world.json('config reset leader.zones');
  world.calm();
  expect(Math.min(...world.counts)).toBe(1);
});

test('a declared cluster and a new shard start with their leaders in the zones', async () => {
  const world = new ZoneWorld(4, 2, THREE, 'c');
  expect(world.ledBy(3)).toEqual([0, 1, 2, 3, 4]);
  expect(world.leaderOf(world.split(1)).nodeId).toBe(3);
  world.calm();
  expect(await world.transfers()).toEqual([]);
});

test.each(['on', 'off'])(
  'leaders fall back to the other zones and return, with balancing %s',
  (balancing) => {
    const world = new ZoneWorld(12, 3, THREE);
    world.set('balance.load', balancing);
    world.set('leader.zones', 'a');
    world.calm();
    world.cluster.crash(world.three[0], 'kill');
    world.calm();
    expect(world.ask(['SET', 'key', 'value']).join()).toContain('OK');
    world.cluster.start(world.three[0]);
    world.calm();
    expect(world.ledBy(1)).toHaveLength(13);
  },
);

test('while one of the zones is down, the other one has all leaders', () => {
  const world = new ZoneWorld(12, 4, THREE, 'a,b');
  world.cluster.crash(world.three[0], 'kill');
  world.run(3000);
  expect(world.ledBy(3)).not.toEqual([]);
  world.calm();
  expect(world.counts).toEqual([0, 12, 0]);
  world.cluster.start(world.three[0]);
  world.calm();
  expect(world.counts).toEqual([6, 6, 0]);
});

test('a node that shuts down hands over within the zones, and both ways are events', async () => {
  const world = new ZoneWorld(4, 5, THREE, 'a,b');
  world.calm();
  const led = world.ledBy(1);
  let isStopped = false;
  world.cluster.stop(world.three[0], () => (isStopped = true));
  world.until('stopped', 30_000, () => (isStopped ? null : 'it is running'));
  world.run(3000);
  expect(world.ledBy(3)).toEqual([]);
  expect(groupsIn(await world.transfers(), /^node 1 is shutting down, so node 2 took over/)).toEqual(led);
  world.cluster.start(world.three[0]);
  world.calm();
  const back = /^node 2 is not the preferred leader, so it asked node 1 to take over/;
  expect(groupsIn(await world.transfers(), back)).toEqual(led);
});

test('a drained node hands over within the zones, with events', async () => {
  const world = new ZoneWorld(4, 6, ['a', 'a', 'b', 'c'], 'a');
  world.calm();
  const led = world.ledBy(1);
  await world.json('node drain 1 --yes');
  world.calm();
  expect(world.counts).toEqual([0, 4, 0, 0]);
  expect(groupsIn(await world.transfers(), /^node 1 is being drained/)).toEqual(led);
});

test('a manual transfer lasts while balancing is off, also through restarts', async () => {
  const world = new ZoneWorld(6, 7, THREE);
  world.calm();
  await world.json('config set balance.load off');
  const groups = world.ledBy(1);
  expect(groups).toContain(0);
  for (const shard of groups.slice(1))
    expect(await world.json(`shard transfer ${shard} --to 2`)).toMatchObject({ temporary: false });
  world.cluster.transfer(world.three[0], 0, 2);
  world.calm();
  expect(world.counts).toEqual([0, 4, 2]);
  expect(groupsIn(await world.transfers(), /^node 1 got a request from an administrator/)).toEqual(groups);
  for (const machine of world.three) world.restart(machine);
  world.calm();
  expect([world.counts, world.leaderOf(0).nodeId]).toEqual([[0, 4, 2], 2]);

  world.set('balance.load', 'on');
  world.calm();
  expect(world.counts).toEqual([2, 2, 2]);
});

test('while balancing is on, a manual transfer says that it is temporary, and its end is an event', async () => {
  const world = new ZoneWorld(3, 8, THREE);
  world.calm();
  const [shard] = world.ledBy(3);
  expect((await world.quorate(`shard transfer ${shard} --to 2`)).out).toContain('will return');
  world.calm();
  expect((await world.transfers()).at(-1)).toBe(
    `node 2 is not the preferred leader, so it asked node 3 to take over shard ${shard}`,
  );
});

test('a manual transfer out of the zones is rejected, unless they are down', async () => {
  const world = new ZoneWorld(1, 9, THREE, 'a');
  world.calm();
  expect((await world.quorate('shard transfer 1 --to 2')).err).toContain('node 2 is outside leader.zones');
  expect((await world.quorate('shard transfer 1')).err).toContain('no other node in leader.zones');
  world.cluster.crash(world.three[0], 'kill');
  world.calm();
  expect(await world.json('shard transfer 1')).toMatchObject({ temporary: true });
});

test("a manual transfer that the meta group can't record isn't reported as lasting", async () => {
  const world = new ZoneWorld(4, 10, ['a', 'b', 'c', 'd']);
  world.set('balance.load', 'off');
  world.calm();
  // Nodes 3 and 4 are a majority of this shard, but not of the meta group.
  const shard = world.cluster.shardIds.find(
    (id) => world.shard(id).replicas.filter(({ node }) => node > 2).length === 2,
  );
  for (const node of [1, 2]) world.cluster.crash(world.machineOf(node), 'kill');
  world.run(5000);
  const { code, err } = await world.quorate(`shard transfer ${shard}`);
  expect(code).not.toBe(0);
  expect(err).toContain(`now leads shard ${shard}, but that may not last`);
});

test("the move of a leader's replica keeps the leadership in the zones, with an event", async () => {
  const world = new ZoneWorld(1, 11, ['a', 'b', 'c', 'a'], 'a');
  world.calm();
  const from = world.leaderOf(1).nodeId;
  await world.json(`shard migrate 1 --from ${from} --to ${5 - from}`);
  world.calm();
  expect(world.leaderOf(1).nodeId).toBe(5 - from);
  expect(groupsIn(await world.transfers(), /^node [14] is giving up its replica/)).toEqual([1]);
});
