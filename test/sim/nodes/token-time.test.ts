/** Tokens, and other things that expire, follow the cluster's time as keys do (docs/design/time.md). */
import { describe, expect, test } from 'vitest';
import { must } from '../../../src/foundation/base/index.js';
import { HOLD_MS, holdsOf } from '../../../src/cluster/meta/index.js';
import { askRedis } from '../clients/resp-call.js';
import { splitting } from '../slot-migrations/requests.js';
import { HOUR_MS, newWorld, OUTAGE_MS, type ClockWorld } from '../worlds/clock-world.js';

async function begin(): Promise<ClockWorld> {
  const world = newWorld();
  await world.json('user add web --write session:* --no-password');
  return world;
}

async function createToken(world: ClockWorld, index: number, name: string, ttl: string): Promise<string> {
  const at = world.at(index).settings.grpc;
  const { code, out } = await world.type(`quorate token create web ${name} --ttl ${ttl} --endpoint ${at}`);
  expect(code).toBe(0);
  world.run(500);
  return out.trim();
}

function accepts(world: ClockWorld, token: string, indexes = [0, 1, 2]): boolean[] {
  return indexes.map((index) => askRedis(world, world.at(index), ['AUTH', 'web', token]) === 'OK');
}

describe.each([2 * HOUR_MS, -2 * HOUR_MS])('with one clock off by %i ms', (offMs) => {
  test('every node accepts a token for its lifetime, wherever it was created', async () => {
    const world = await begin();
    const live = await createToken(world, 0, 'live', '1h');
    world.at(1).clock.wallOffsetMs = offMs;
    world.run(3000);
    const short = [await createToken(world, 0, 'here', '10s'), await createToken(world, 1, 'there', '10s')];
    for (const token of [live, ...short]) expect(accepts(world, token)).toEqual([true, true, true]);
    world.run(10_000);
    for (const token of short) expect(accepts(world, token)).toEqual([false, false, false]);
    expect(accepts(world, live)).toEqual([true, true, true]);
  });

  test('tokens keep their time when that node restarts while another is down', async () => {
    const world = await begin();
    const [live, short] = [await createToken(world, 0, 'a', '1h'), await createToken(world, 0, 'b', '30s')];
    world.cluster.crash(world.at(2), 'kill');
    world.at(1).clock.wallOffsetMs = offMs;
    world.restartTogether([1], OUTAGE_MS);
    expect(accepts(world, live, [0, 1])).toEqual([true, true]);
    expect(accepts(world, short, [0, 1])).toEqual([false, false]);
  });

  test('a hold that was granted by that node lasts its usual time', () => {
    const world = newWorld();
    const index = world.cluster.machines.indexOf(world.leaderOf(0));
    const hold = { action: 'take', id: 'restore' } as const;
    const holds = () => holdsOf(must(world.checkers.truth.state, 'state'));
    world.at(index).clock.wallOffsetMs = offMs;
    world.run(600);
    world.cluster.call(world.at(index), 'holdSlotMigrations', hold, () => undefined);
    world.run(10_000);
    const trueMs = world.at((index + 1) % 3).clock.wallMs();
    expect(holds().map(({ untilMs }) => untilMs > trueMs && untilMs < trueMs + HOLD_MS)).toEqual([true]);
    world.beginSlotMigration(splitting(1));
    world.run(10_000);
    expect(holds()).toHaveLength(1);
  });
});

test('a token that expired while all nodes were down stays expired, although no majority of the clocks agrees', async () => {
  const world = await begin();
  const [live, short] = [await createToken(world, 0, 'a', '1h'), await createToken(world, 0, 'b', '45s')];
  world.at(1).clock.wallOffsetMs = 2 * HOUR_MS;
  world.restartTogether([0, 1, 2], OUTAGE_MS, 2);
  const made = await createToken(world, 1, 'c', '10s');
  expect(accepts(world, short, [0, 1])).toEqual([false, false]);
  for (const token of [live, made]) expect(accepts(world, token, [0, 1])).toEqual([true, true]);
  world.run(10_000);
  expect(accepts(world, made, [0, 1])).toEqual([false, false]);
});
