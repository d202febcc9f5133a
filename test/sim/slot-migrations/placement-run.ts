/** Interrupts a placement change at random, under writes of all types. The model is a single shard without faults. */
import assert from 'node:assert/strict';

import { META_GROUP, must, Prng } from '../../../src/foundation/base/index.js';
import { openSlotMigration } from '../../../src/cluster/meta/index.js';
import { ReshardingWorld } from '../worlds/resharding-world.js';

const KEY_COUNT = 600;
/** For each type: how to add elements, how to change the value in another way, and how to read it. */
const TYPES: readonly (readonly [string, (element: string) => string[], string, string])[] = [
  ['APPEND', (e) => [e], 'SETRANGE 3 x', 'GET'],
  ['RPUSH', (e) => [e], 'LPOP', 'LRANGE 0 -1'],
  ['HSET', (e) => [e, 'v'], 'HINCRBY n 1', 'HGETALL'],
  ['SADD', (e) => [e], 'SADD x', 'SMEMBERS'],
  ['ZADD', (e) => ['1', e], 'ZPOPMIN', 'ZRANGE 0 -1'],
  ['XADD 1-*', (e) => ['f', e], 'XTRIM MAXLEN 1', 'XRANGE - +'],
];

const typeOf = (key: number) => must(TYPES[key % TYPES.length], 'a type');

function commandOn(key: number, text: string): string[] {
  const [name = '', ...rest] = text.split(' ');
  return [name, `key:${key}`, ...rest];
}

/** Returns the number of attempts. */
export function runPlacement(seed: number): number {
  const random = new Prng(seed);
  const below = (count: number): number => random.u32() % count;
  const world = new ReshardingWorld(3, seed, undefined, { nodes: 3 });
  const history: [string[][], string[]][] = [];
  let database = 0;
  const ask = (commands: string[][]): void => {
    commands.unshift(['SELECT', `${database}`]);
    history.push([commands, world.ask(...commands)]);
  };
  const add = (key: number, count = 1): string[] => {
    const elements = Array.from({ length: count }, () => `${random.u32()}`.padEnd(400, '.'));
    return [...commandOn(key, typeOf(key)[0]), ...elements.flatMap(typeOf(key)[1])];
  };
  const write = (): string[] => {
    const key = below(below(8) === 0 ? TYPES.length : KEY_COUNT);
    const text = [typeOf(key)[2], `EXPIREAT ${9e9 + below(1000)}`, 'DEL'][below(4)];
    return text === undefined || (text === 'DEL' && key < TYPES.length) ? add(key) : commandOn(key, text);
  };
  const place = (action: 'add' | 'remove', shard: number): number => {
    const request = { action, prefix: 'key:', shard, noWait: true };
    world.cluster.call(world.leaderOf(META_GROUP), 'place', request, () => undefined);
    world.stepUntil('a plan', 10_000, () => openSlotMigration(world.state) !== undefined);
    return must(openSlotMigration(world.state), 'a plan').id;
  };

  // Adding a placement has several sources, and removing one has several targets.
  const action = seed % 2 === 0 ? 'remove' : 'add';
  if (action === 'remove') world.finish(place('add', 2));
  const keys = Array.from({ length: KEY_COUNT }, (_, key) => key);
  ask(keys.map((key) => add(key, key > 0 && key < TYPES.length ? 200 : 1)));
  world.set('shards.copyBytesPerSecondMax', '24kb');
  const id = place(action, 1);
  for (let faults = 0; ; faults++) {
    for (let rounds = 6 + below(10); rounds > 0; rounds--) {
      ask(Array.from({ length: 8 }, write));
      world.run(below(300));
    }
    if (faults === 4) break;
    if (below(3) === 0) {
      ask([['SWAPDB', '0', '1']]);
      database ^= 1;
      continue;
    }
    // A pop is undone if its node crashes before it confirms the delivery.
    world.run(500);
    // Shard 2 is always a source, so each of the first faults ends an attempt.
    const machine = world.leaderOf([2, META_GROUP, 1, 3][below(faults < 3 ? 2 : 4)] ?? META_GROUP);
    world.cluster.crash(machine, below(2) === 0 ? 'kill' : 'power');
    world.run(900);
    world.cluster.start(machine);
    world.run(1000);
  }
  world.set('shards.copyBytesPerSecondMax', '256kb');
  world.stepUntil('the end', 120_000, () => {
    assert.doesNotMatch(world.plan(id)?.slotMigration?.note ?? '', /differed/);
    return world.plan(id)?.state !== 'running';
  });
  const { state, slotMigration } = world.finish(id);
  assert.equal(state, 'done');
  ask([['DBSIZE'], ...keys.flatMap((key) => [commandOn(key, typeOf(key)[3]), commandOn(key, 'EXPIRETIME')])]);
  if (world.cluster.failure !== null) throw new Error(String(world.cluster.failure));

  const model = new ReshardingWorld(1, seed, undefined, { nodes: 1 });
  for (const [commands, replies] of history)
    model
      .ask(...commands)
      .forEach((reply, i) =>
        assert.equal(
          replies[i],
          reply,
          `wrong reply to ${commands[i]?.slice(0, 2).join(' ')}: ${replies[i]?.slice(0, 80)}`,
        ),
      );
  return slotMigration?.attempts ?? 0;
}
