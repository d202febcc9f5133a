/** A blocking command's reply may be as large as that of any other command (docs/design/guarantees.md, C8). */
import { expect, test } from 'vitest';

import { WRITE_GRACE_MS } from '../../../src/foundation/base/index.js';
import { OUTPUT_BYTES_MAX } from '../../support/drain-workload.js';
import { sendRedis } from '../clients/resp-call.js';
import { gauge, TinyWorld } from './run.js';

test('a long blocking pop over HTTP is requeued unless its whole response is written', async () => {
  const world = new TinyWorld(1, 1, OUTPUT_BYTES_MAX, 100_000);
  const via = world.leaderOf(1);
  const elements = Array.from({ length: 150 }, (_, i) => `${i}`.padEnd(400, '.'));
  sendRedis(world, via, [['RPUSH', 'q', ...elements]])();
  const items = [
    { type: 'string', value: 'q' },
    { type: 'array', items: elements.map((value) => ({ type: 'string', value })) },
  ];
  const body = `${JSON.stringify({ type: 'array', items })}\n`;
  const pop = async (pauseMs: number, lengthMax?: number): Promise<unknown[]> => {
    const reply = await world.play(() =>
      world.post(via, 'BLMPOP 0 1 q LEFT COUNT 150'.split(' '), pauseMs, lengthMax),
    );
    await world.play(() => world.sleep(1000));
    return [reply, world.number('LLEN', 'q'), gauge(world, 'client_memory_bytes')];
  };
  // The client leaves at the start, before the last part, during it, and after it.
  for (const length of [1, body.length - 500, body.length - 1, body.length])
    expect(await pop(1, length)).toEqual(['aborted', 150, 0]);
  expect(await pop(2 * WRITE_GRACE_MS)).toEqual(['aborted', 150, 0]);
  expect(await pop(1)).toEqual([body, 0, 0]);
});

test.each([1, 3])('a blocking XREAD of many short streams in %i shards is streamed', async (shards) => {
  // Each stream is below the 32 KiB of a long result, and together they exceed the limit on a whole result.
  const world = new TinyWorld(shards, 1, 1024 * 1024);
  const via = world.leaderOf(1);
  const keys = Array.from({ length: 200 }, (_, i) => `s${i}`);
  sendRedis(
    world,
    via,
    keys.map((key) => ['XADD', key, '1', 'f', key.padEnd(17_000, '.')]),
  )();
  const streams = ['STREAMS', ...keys, '$', ...keys.slice(1).map(() => '0')];
  const pending = world.pipeline(via, [['XREAD', 'BLOCK', '0', ...streams]], 50);
  world.stepUntil('a shard streams its result', 1000, () => gauge(world, 'streamed_results') > 0);
  const [reply] = await world.play(() => pending);
  expect(reply?.match(/s\d+(?=\.)/g)).toEqual(keys.slice(1));
  world.run(1000);
  expect([gauge(world, 'streamed_results'), gauge(world, 'client_memory_bytes')]).toEqual([0, 0]);
});

test.each([
  ['finishes', 3],
  ['requeues', 150],
])('a node that shuts down %s a pop of %i elements for a slow client', async (fate, count) => {
  const world = new TinyWorld(1, 1, OUTPUT_BYTES_MAX, 100_000);
  const via = world.leaderOf(1);
  sendRedis(world, via, [['RPUSH', 'q', ...Array.from({ length: count }, () => '.'.repeat(400))]])();
  const isDelivered = await world.play(async () => {
    let isWritten = false;
    const command = `BLMPOP 0 1 q LEFT COUNT ${count}`.split(' ');
    void world.post(via, command, 1000).then((body) => (isWritten = body !== 'aborted'));
    await world.sleep(500);
    await new Promise<void>((resolve) => world.cluster.stop(via, () => resolve()));
    return isWritten;
  });
  const left = sendRedis(world, world.leaderOf(1), [['LLEN', 'q']])();
  expect([isDelivered, Number(left[0])]).toEqual(fate === 'finishes' ? [true, 0] : [false, count]);
});

test('a node that shuts down requeues a pop that is unwritten when its listener closes', async () => {
  const world = new TinyWorld(1, 1);
  const via = world.leaderOf(1);
  // The listener closes only at the timeout, and the requeue follows. By default, the node would count as hung by then.
  Object.assign(via.settings.shutdown, { timeoutMs: 10_000 });
  sendRedis(world, via, [['RPUSH', 'q', 'a']])();
  await world.play(() => world.post(via, ['LPOP', 'q'], 0, 0));
  expect(world.number('LLEN', 'q')).toBe(0);
  await world.play(() => new Promise<void>((resolve) => world.cluster.stop(via, () => resolve())));
  expect(Number(sendRedis(world, world.leaderOf(1), [['LLEN', 'q']])()[0])).toBe(1);
});

test('a blocking XREAD that fails closes the results that it already has', () => {
  const world = new TinyWorld(3, 1, 1024 * 1024);
  const via = world.leaderOf(1);
  const entries = Array.from({ length: 20 }, () => ['XADD', 'a', '*', 'f', '.'.repeat(10_000)]);
  sendRedis(world, via, [...entries, ['SET', '{a}s', 'v']])();
  const [reply] = sendRedis(world, via, ['XREAD BLOCK 0 STREAMS a {a}s b c 0 0 0 0'.split(' ')])();
  world.run(1000);
  expect([reply, gauge(world, 'streamed_results')]).toEqual([expect.stringContaining('WRONGTYPE'), 0]);
});

test('a blocking XREAD returns the entries that it has found, even if reading them outlasts its timeout', async () => {
  const world = new TinyWorld(3, 1, 1024 * 1024);
  const via = world.leaderOf(1);
  const keys = Array.from({ length: 200 }, (_, i) => `s${i}`);
  sendRedis(
    world,
    via,
    keys.map((key) => ['XADD', key, '1', 'f', key.padEnd(17_000, '.')]),
  )();
  world.network.setQuality({ delayMs: [90, 95] });
  const command = ['XREAD', 'BLOCK', '1', 'STREAMS', ...keys, ...keys.map(() => '0')];
  const [reply] = await world.play(() => world.pipeline(via, [command], 0));
  expect(reply?.match(/s\d+(?=\.)/g)).toEqual(keys);
});

test.each(['BLMPOP 0 1 q LEFT COUNT 2000', 'LPOP q 2000'])(
  'a node that shuts down requeues a long pop that a Redis client has not read: %s',
  async (command) => {
    const world = new TinyWorld(1, 1, 1024 * 1024);
    const via = world.leaderOf(1);
    sendRedis(world, via, [['RPUSH', 'q', ...Array.from({ length: 2000 }, () => '.'.repeat(400))]])();
    void world.pipeline(via, [command.split(' ')], 600_000);
    world.run(500);
    expect(world.number('LLEN', 'q')).toBe(0);
    await world.play(() => new Promise<void>((resolve) => world.cluster.stop(via, () => resolve())));
    expect(Number(sendRedis(world, world.leaderOf(1), [['LLEN', 'q']])()[0])).toBe(2000);
  },
);

test('a node that shuts down leaves time to requeue a long pop before its timeout', () => {
  const world = new TinyWorld(1, 1, 1024 * 1024, 16 * 1024 * 1024);
  const via = world.leaderOf(1);
  for (let i = 0; i < 16; i++) sendRedis(world, via, [['RPUSH', 'q', '.'.repeat(512 * 1024)]])();
  void world.pipeline(via, [['LPOP', 'q', '16']], 600_000);
  world.run(500);
  expect(world.number('LLEN', 'q')).toBe(0);
  Object.assign(via.settings.shutdown, { timeoutMs: 2000 });
  world.cluster.stop(via, () => undefined);
  // Without the pop, its client would be disconnected only after 1,500 ms.
  world.run(1400);
  expect(Number(sendRedis(world, world.leaderOf(1), [['LLEN', 'q']])()[0])).toBe(16);
});
