/** Messages that are published inside a shard: their order across nodes, and how often they arrive after faults. */
import { expect, test } from 'vitest';
import { NumberSender, NumberSubscriber } from '../clients/message-clients.js';
import { askRedis, sendRedis, show } from '../clients/resp-call.js';
import { encodeRequest, RespReplies } from '../clients/resp-replies.js';
import { A, B, C, TransactionWorld } from '../transactions/transaction-world.js';
import type { Machine } from '../world/cluster.js';
import { PlainWorld } from '../worlds/plain-world.js';

const COUNT = ['EVAL', "redis.call('PUBLISH', 'numbers', redis.call('INCR', KEYS[1]))", '1', 'count'];
/** Delays that differ enough for one link to overtake several others. */
const UNEVEN = { delayMs: [0.1, 8] } as const;

const upTo = (last: number): number[] => Array.from({ length: last }, (_, i) => i + 1);

function subscribe(world: PlainWorld, machines: readonly Machine[]): NumberSubscriber[] {
  const subscribers = machines.map((machine) => new NumberSubscriber(world, machine, 'numbers'));
  world.run(500);
  return subscribers;
}

/** Stops the senders, and returns how often `COUNT` has run. */
function finish(world: PlainWorld, senders: readonly NumberSender[], via: Machine): number {
  for (const sender of senders) sender.stop();
  world.run(3000);
  return Number(askRedis(world, via, ['GET', 'count']));
}

test("PS5 scripts' messages arrive in the order of the writes, whichever nodes the publishers use", () => {
  const world = new PlainWorld(1, 1, { nodes: 4, network: UNEVEN });
  const { machines } = world.cluster;
  const subscribers = subscribe(world, machines);
  const senders = machines.map((machine) => new NumberSender(world, machine, 3, () => COUNT));
  world.run(500);
  const count = finish(world, senders, machines[0] as Machine);
  expect(count).toBeGreaterThan(500);
  for (const { receivedNumbers } of subscribers) expect(receivedNumbers).toEqual(upTo(count));
});

test.each([1, 2, 3])(
  'PS5 each message arrives once while leaders are killed and transferred (seed %i)',
  (seed) => {
    const world = new PlainWorld(1, seed, { nodes: 5, network: UNEVEN });
    const { cluster } = world;
    const holders = cluster.machines.filter((each) =>
      cluster.status(each)?.replicas.some(({ group }) => group === 1),
    );
    const others = cluster.machines.filter((each) => !holders.includes(each));
    const subscribers = subscribe(world, others);
    const senders = others.map((machine) => new NumberSender(world, machine, 10, () => COUNT));
    for (let round = 0; round < 2; round++) {
      world.run(200);
      const from = world.leaderOf(1);
      cluster.transfer(from, 1, (holders.find((each) => each !== from) as Machine).nodeId);
      world.run(1000);
      const victim = world.leaderOf(1);
      cluster.crash(victim, 'kill');
      world.run(1500);
      cluster.start(victim);
      world.run(1500);
    }
    const count = finish(world, senders, others[0] as Machine);
    expect(count).toBeGreaterThan(500);
    for (const { receivedNumbers } of subscribers) expect(receivedNumbers).toEqual(upTo(count));
  },
);

test('PS5 a new subscriber gets no old messages from a new leader, or from a log that is replayed', () => {
  const world = new PlainWorld(1, 4);
  const { cluster } = world;
  const leader = world.leaderOf(1);
  const via = cluster.machines.find((each) => each !== leader) as Machine;
  subscribe(world, [leader]);
  for (let i = 0; i < 3; i++) askRedis(world, via, COUNT);
  cluster.crash(leader, 'kill');
  const [afterFailover] = subscribe(world, [via]);
  world.run(3000);
  askRedis(world, via, COUNT);
  expect(afterFailover?.receivedNumbers).toEqual([4]);

  for (const machine of cluster.machines) if (machine !== leader) cluster.crash(machine, 'kill');
  cluster.start(via);
  world.run(2000);
  const [afterRestart] = subscribe(world, [via]);
  for (const machine of cluster.machines) if (machine !== via) cluster.start(machine);
  world.run(5000);
  askRedis(world, via, COUNT);
  world.run(100);
  expect(afterRestart?.receivedNumbers).toEqual([5]);
});

test("PS1 a connection's messages stay in order when it pipelines scripts and PUBLISH", () => {
  const world = new PlainWorld(1, 5, { nodes: 4, network: UNEVEN });
  const subscribers = subscribe(world, world.cluster.machines);
  const via = world.cluster.machines.find((each) => each !== world.leaderOf(1)) as Machine;
  const script = "redis.call('PUBLISH', 'numbers', ARGV[1])";
  const sender = new NumberSender(world, via, 2, (number) =>
    number % 3 === 0 ? ['PUBLISH', 'numbers', String(number)] : ['EVAL', script, '1', 'k', String(number)],
  );
  world.run(200);
  sender.stop();
  world.run(5000);
  for (const { receivedNumbers } of subscribers) expect(receivedNumbers).toEqual(upTo(sender.sent));
});

test("PUBLISH doesn't overtake a script's backlog of messages, on the leader or another node", () => {
  const world = new PlainWorld(1, 5);
  const { machines } = world.cluster;
  const subscribers = subscribe(world, machines);
  const leader = world.leaderOf(1);
  const script = `local filler = string.rep('x', 2 ^ 20)
    for i = ARGV[1], ARGV[1] + 2 do redis.call('PUBLISH', 'other', filler) redis.call('PUBLISH', 'numbers', i) end`;
  [leader, machines.find((each) => each !== leader) as Machine].forEach((via, i) => {
    const sender = new NumberSender(world, via, 2, (number) => {
      if (number === 1) return ['EVAL', script, '1', 'k', String(4 * i + 1)];
      return number === 2 ? ['PUBLISH', 'numbers', String(4 * i + 4)] : ['PING'];
    });
    world.run(50);
    sender.stop();
    world.run(1000);
  });
  for (const { receivedNumbers } of subscribers) expect(receivedNumbers).toEqual(upTo(8));
});

test("PUBLISH doesn't overtake the messages of an earlier script or transaction across shards", () => {
  const world = new PlainWorld(3, 8, { network: UNEVEN });
  const { machines } = world.cluster;
  const subscribers = subscribe(world, machines);
  let number = 0;
  const script = (...keys: string[]): string[] => [
    'EVAL',
    `redis.call('PUBLISH', 'numbers', ${++number})`,
    String(keys.length),
    ...keys,
  ];
  for (const via of machines) {
    for (const commandsOf of [
      () => [script('a', 'b')],
      () => [['MULTI'], script('b'), ['INCR', 'a'], ['EXEC']],
      // This transaction runs in a shard that isn't the script's.
      () => [['MULTI'], script('c'), ['COPY', 'b', 'a'], ['EXEC']],
    ]) {
      sendRedis(world, via, [...commandsOf(), ['PUBLISH', 'numbers', String(++number)]])();
      world.run(200);
    }
  }
  for (const { receivedNumbers } of subscribers) expect(receivedNumbers).toEqual(upTo(number));
});

test("PUBLISH doesn't overtake a script that its batch has run in another client's shard", () => {
  const world = new TransactionWorld(1);
  const { cluster } = world;
  const via = world.leaderOf(1);
  expect([via, world.leaderOf(3)]).not.toContain(world.leaderOf(2));
  const subscribers = subscribe(world, [via]);
  // A batch runs in the shard that has the most bytes.
  askRedis(world, via, ['SET', B, 'x'.repeat(1000)]);
  const script = `for i = 1, 6 do redis.call('PUBLISH', 'other', string.rep('x', 2 ^ 20)) end
    redis.call('PUBLISH', 'numbers', 1)`;
  cluster.pause(via);
  sendRedis(world, via, [['EVAL', "return redis.call('INCR', KEYS[2])", '2', B, C]]);
  const replies = sendRedis(world, via, [
    ['EVAL', script, '2', A, C],
    ['PUBLISH', 'numbers', '2'],
  ]);
  world.run(20);
  world.network.setQuality({ delayMs: [5, 5] });
  cluster.resume(via);
  replies();
  world.run(1000);
  expect(via.life?.metrics.sum('cross_shard_batched_total')).toBe(2);
  expect(subscribers[0]?.receivedNumbers).toEqual([1, 2]);
});

test('PS6 PUBLISH in a transaction arrives in the order of the writes, and counts its receivers', () => {
  const world = new PlainWorld(1, 7, { nodes: 4, network: UNEVEN });
  const { machines } = world.cluster;
  const subscribers = subscribe(world, machines);
  const published: number[] = [];
  const receivers = new Set<string>();
  for (const [at, machine] of machines.entries()) {
    let number = 1000 * at;
    const parser = new RespReplies();
    const onData = (bytes: Uint8Array): void => {
      for (const reply of parser.push(bytes).map(show)) {
        const [, count, position] = /^\[(\S+) (\d+)\]$/.exec(reply) ?? [];
        if (count === undefined) continue;
        published[Number(position) - 1] = number;
        receivers.add(count);
        if (number % 1000 < 20) sendNext();
      }
    };
    const handlers = { onData, onDrain: () => undefined, onClose: () => undefined };
    const stream = world.network.connectStream(
      world.loop.owner(),
      machine.settings.resp[0]?.address ?? '',
      handlers,
    );
    const sendNext = (): void => {
      for (const words of [['MULTI'], ['PUBLISH', 'numbers', String(++number)], ['INCR', 'count'], ['EXEC']])
        stream.write(encodeRequest(words));
    };
    sendNext();
  }
  world.run(3000);
  expect([published.length, ...receivers]).toEqual([80, '4']);
  for (const { receivedNumbers } of subscribers) expect(receivedNumbers).toEqual(published);
});

test('PS5 a script across shards publishes once, whichever of its keys it changes', () => {
  const world = new PlainWorld(3, 6);
  const [first, second] = world.cluster.machines as [Machine, Machine];
  const [subscriber] = subscribe(world, [second]);
  for (const [at, write] of [
    "redis.call('INCR', KEYS[1])",
    "redis.call('INCR', KEYS[2])",
    '',
    'error(1)',
  ].entries()) {
    askRedis(world, first, ['EVAL', `redis.call('PUBLISH', 'numbers', ${at + 1}) ${write}`, '2', 'a', 'b']);
    world.run(100);
  }
  expect(subscriber?.receivedNumbers).toEqual([1, 2, 3]);
});
