/** Blocking commands on real nodes in simulated time: order across nodes, outages, idle clients, and shutdown. */
import { expect, test } from 'vitest';

import { Prng } from '../../../src/foundation/base/index.js';
import { CLAIM_MS } from '../../../src/server/gateway/blocking/wait-queues.js';
import { HOLD_MS_MAX } from '../../../src/server/gateway/blocking/waiters-first.js';
import type { ByteStream } from '../../../src/foundation/ports/index.js';
import { whatIsAwake } from '../checks/converge.js';
import { askRedis, show } from '../clients/resp-call.js';
import { encodeRequest, RespReplies } from '../clients/resp-replies.js';
import type { Machine } from '../world/cluster.js';
import { PlainWorld } from '../worlds/plain-world.js';

/** The null array, as `show` prints it. */
const NIL = '[]';

class Client {
  readonly replies: string[] = [];
  readonly stream: ByteStream;
  isClosed = false;

  constructor(world: PlainWorld, via: Machine, onReply: (reply: string) => void = () => undefined) {
    const parser = new RespReplies();
    this.stream = world.network.connectStream(world.loop.owner(), via.settings.resp[0]?.address ?? '', {
      onData: (bytes) => {
        for (const reply of parser.push(bytes).map(show)) {
          this.replies.push(reply);
          onReply(reply);
        }
      },
      onDrain: () => undefined,
      onClose: () => (this.isClosed = true),
    });
  }

  send(command: string): this {
    this.stream.write(encodeRequest(command.split(' ')));
    return this;
  }
}

/** With three shards, the keys b, c and a are in shards 1, 2 and 3. */
class BlockingWorld extends PlainWorld {
  get machines(): [Machine, Machine, Machine] {
    return this.cluster.machines as [Machine, Machine, Machine];
  }

  /** Returns shard 1's leader and the two other nodes. */
  get roles(): [Machine, Machine, Machine] {
    const leader = this.leaderOf(1);
    return [leader, ...(this.machines.filter((machine) => machine !== leader) as [Machine, Machine])];
  }

  block(via: Machine, command: string): Client {
    const client = new Client(this, via).send(command);
    this.run(60);
    return client;
  }

  call(via: Machine, command: string): string {
    return askRedis(this, via, command.split(' '));
  }

  /** The client's next reply. */
  reply(client: Client, msMax = 100): string {
    this.until('a reply', msMax, () => (client.replies.length > 0 ? null : 'none'));
    return client.replies.shift() as string;
  }

  blockedAt(via: Machine): number {
    return Number(/blocked_clients:(\d+)/.exec(this.call(via, 'INFO clients'))?.[1]);
  }

  get lastIndex(): number | undefined {
    return this.cluster.status(this.leaderOf(1))?.replicas.find(({ group }) => group === 1)?.lastIndex;
  }
}

test('clients on three nodes are served in the order in which they blocked, even after a leader change', () => {
  const world = new BlockingWorld(1, 1, { nodes: 4 });
  const leader = world.leaderOf(1);
  const others = world.cluster.machines.filter((machine) => machine !== leader);
  const vias = [2, 0, 1, 1, 2, 0].map((at) => others[at] as Machine);
  const clients = vias.map((via) => world.block(via, 'BLPOP q 0'));
  const local = world.block(leader, 'BLPOP q 0');
  clients.forEach((client, i) => {
    if (i === 3) {
      world.cluster.crash(leader, 'kill');
      world.run(4000);
    }
    world.call(others[0] as Machine, `RPUSH q ${i}`);
    expect(world.reply(client)).toBe(`[q ${i}]`);
  });
  expect(local.replies).toEqual([]);
});

test('one push of several elements serves that many clients, and a client with a count takes its elements first', () => {
  const world = new BlockingWorld(1, 2);
  const [a, b, c] = world.machines;
  const clients = [
    world.block(b, 'BZMPOP 0 1 z MIN COUNT 3'),
    world.block(a, 'BZPOPMIN z 0'),
    world.block(c, 'BZPOPMAX z 0'),
    world.block(a, 'BZPOPMIN z 0'),
  ] as const;
  world.call(a, 'ZADD z 1 a 2 b');
  expect(world.reply(clients[0])).toBe('[z [[a 1] [b 2]]]');
  world.call(a, 'ZADD z 1 a 2 b');
  expect([world.reply(clients[1]), world.reply(clients[2])]).toEqual(['[z a 1]', '[z b 2]']);
  world.run(500);
  expect([clients[3].replies, world.blockedAt(a)]).toEqual([[], 1]);
});

const PUSH_SCRIPT = "EVAL redis.call('lpush',KEYS[1],'x') 1 b";
const DEL_SCRIPT = "EVAL redis.call('del',KEYS[1]) 1 b";

/** Each case is a blocking command, its reply, and commands that make the key b ready and then remove what they added. */
const SIGNALS: [string, string, string[]][] = [
  ...[
    'DEL b',
    'DEL a b c',
    'LPOP b',
    'LTRIM b 1 0',
    'SET b 1',
    'EXPIRE b 0',
    'RENAME b {b}2',
    'FLUSHALL',
    DEL_SCRIPT,
  ].map((removal): [string, string, string[]] => ['BLPOP b 0', '[b x]', ['LPUSH b x', removal]]),
  ['BLPOP a b c 0', '[b x]', [PUSH_SCRIPT, 'DEL b']],
  ['BLPOP b 0', '[b x]', [PUSH_SCRIPT, DEL_SCRIPT]],
  ['BLPOP b 0', '[b x]', ['MULTI', 'LPUSH b x', 'EXEC', 'MULTI', 'DEL b', 'EXEC']],
  ['BLPOP b 0', '[b x]', ['MULTI', 'LPUSH b x', 'SET a 1', 'EXEC', 'DEL b']],
  ['BLPOP b 0', '[b x]', ['LPUSH {b}2 x', 'RENAME {b}2 b', 'DEL b']],
  ['BLMOVE b {b}2 LEFT LEFT 0', 'x', ['LPUSH b x', 'DEL b']],
  ['BLMOVE b a LEFT LEFT 0', 'x', ['LPUSH b x', 'DEL b']],
  ['BZPOPMIN b 0', '[b x 1]', ['ZADD b 1 x', 'ZREM b x']],
  ['XREAD BLOCK 0 STREAMS b $', '[[b [[1-0 [f v]]]]]', ['XADD b 1-0 f v', 'XDEL b 1-0']],
];

test.each([
  ['pipelined', true],
  ['one by one', false],
])(
  'BL8 a blocked client is served before later commands that are sent %s, on any nodes',
  (_, isPipelined) => {
    const world = new BlockingWorld(3, 15);
    const [leader, follower, third] = world.roles;
    for (const [waitsOn, sendsOn] of [
      [follower, leader],
      [leader, follower],
      [follower, third],
    ] as const) {
      for (const [command, reply, commands] of SIGNALS) {
        const client = world.block(waitsOn, command);
        const rest = [...commands];
        const sendNext = (): void =>
          rest.splice(0, isPipelined ? Infinity : 1).forEach((each) => sender.send(each));
        const sender: Client = new Client(world, sendsOn, sendNext);
        sendNext();
        // Less than a claim lasts, so nothing has waited for a timeout.
        world.run(90);
        expect([commands, client.replies, sender.replies.length]).toEqual([
          commands,
          [reply],
          commands.length,
        ]);
        world.call(leader, 'FLUSHALL');
      }
    }
  },
);

test('BL8 each of several signals in one pipeline reaches a client, and the pipeline stays in order', () => {
  const world = new BlockingWorld(1, 16);
  const clients = [0, 1, 2, 1].map((at) => world.block(world.machines[at] as Machine, 'BLPOP q 0'));
  const sender = new Client(world, world.roles[1]);
  for (let i = 0; i < 5; i++) sender.send(`LPUSH q ${i}`).send('DEL q').send('INCR n').send('GET n');
  world.run(200);
  expect(clients.map(({ replies }) => replies[0])).toEqual(['[q 0]', '[q 1]', '[q 2]', '[q 3]']);
  expect(sender.replies.join(' ')).toBe('1 0 1 1 1 0 2 2 1 0 3 3 1 0 4 4 1 1 5 5');
});

test('BL8 a removal waits only briefly for unresponsive clients, and delays no other key', () => {
  const world = new BlockingWorld(1, 17);
  const [leader, paused, other] = world.roles;
  for (let i = 0; i < 50; i++) new Client(world, paused).send('BRPOP q 0');
  world.run(100);
  world.cluster.pause(paused);
  const sender = new Client(world, other).send('LPUSH q x').send('DEL q');
  world.run(50);
  expect([world.reply(new Client(world, leader).send('SET k 1'), 20), ...sender.replies]).toEqual([
    'OK',
    '1',
  ]);
  world.run(HOLD_MS_MAX);
  expect(sender.replies).toEqual(['1', '1']);
});

test('BL8 held commands run once and in order after the leader steps down', () => {
  const world = new BlockingWorld(1, 18);
  const [leader, paused, other] = world.roles;
  world.block(paused, 'BRPOP q 0');
  world.cluster.pause(paused);
  const sender = new Client(world, other).send('LPUSH q x').send('LPOP q').send('INCR n');
  world.run(20);
  world.cluster.transfer(leader, 1, other.nodeId);
  world.run(40);
  sender.send('INCR n');
  world.run(1000);
  expect([world.leaderOf(1).nodeId, ...sender.replies]).toEqual([other.nodeId, '1', 'x', '1', '2']);
});

test.each([[['LPUSH q x', 'EXPIRE q 60']], [["EVAL redis.call('exists',KEYS[1]) 1 q"]]])(
  'a pipeline of %j shares log entries although the key has waiters',
  (commands) => {
    const world = new BlockingWorld(1, 19);
    const [leader, follower] = world.roles;
    for (let i = 0; i < 20; i++) new Client(world, follower).send('BRPOP q 0');
    world.run(100);
    const before = world.lastIndex as number;
    const sender = new Client(world, leader);
    for (let i = 0; i < 20; i++) for (const command of commands) sender.send(command);
    world.run(90);
    expect(sender.replies).toHaveLength(20 * commands.length);
    expect((world.lastIndex as number) - before).toBeLessThan(10);
  },
);

test('BL10 a new pop gets the element after those of the waiting clients, from its first key that has one', () => {
  const world = new BlockingWorld(1, 23);
  const [leader, follower] = world.roles;
  const waiter = world.block(follower, 'BLPOP high 0');
  const sender = new Client(world, leader)
    .send('RPUSH low 3')
    .send('RPUSH high 1 2')
    .send('BLPOP high low 0');
  world.run(90);
  expect([waiter.replies, sender.replies]).toEqual([['[high 1]'], ['1', '2', '[high 2]']]);
});

test('BL10 the readers of one consumer group do not hold up those of another', () => {
  const world = new BlockingWorld(1, 24);
  const [leader, paused] = world.roles;
  for (const group of ['g1', 'g2']) world.call(leader, `XGROUP CREATE s ${group} $ MKSTREAM`);
  world.block(paused, 'XREADGROUP GROUP g1 c BLOCK 0 STREAMS s >');
  world.cluster.pause(paused);
  const sender = new Client(world, leader)
    .send('XADD s 1-0 f v')
    .send('XREADGROUP GROUP g2 c BLOCK 0 STREAMS s >');
  world.run(CLAIM_MS / 2);
  expect(sender.replies).toEqual(['1-0', '[[s [[1-0 [f v]]]]]']);
});

test.each([1, 2, 50])(
  'BL11 a short timeout outlasts %i unresponsive clients that were in line first',
  (count) => {
    const world = new BlockingWorld(1, 25);
    const [leader, paused, other] = world.roles;
    for (let i = 0; i < count; i++) new Client(world, paused).send('BLPOP q 0');
    world.run(100);
    world.cluster.pause(paused);
    const sender = new Client(world, other).send('RPUSH q job').send('BLPOP q 0.01');
    world.run(CLAIM_MS * (2 + Math.log2(count)));
    expect([...sender.replies, world.call(leader, 'LLEN q')]).toEqual(['1', '[q job]', '0']);
  },
);

test('BL11 a short timeout ends soon after the clients ahead have taken the elements', () => {
  const world = new BlockingWorld(1, 26);
  const [, follower, other] = world.roles;
  const waiters = [0, 1].map(() => world.block(follower, 'BLPOP q 0'));
  const sender = new Client(world, other).send('RPUSH q job').send('BLPOP q 0.01');
  world.run(90);
  expect([...waiters, sender].map(({ replies }) => replies)).toEqual([['[q job]'], [], ['1', NIL]]);
});

test('BL11 during an outage, a client behind others times out after two seconds, and takes nothing', () => {
  const world = new BlockingWorld(1, 28);
  const [leader, paused, other] = world.roles;
  for (let i = 0; i < 2; i++) world.block(paused, 'BLPOP q 0');
  world.cluster.pause(paused);
  const sender = new Client(world, other).send('RPUSH q job').send('BLPOP q 0.01');
  world.run(CLAIM_MS / 2);
  for (const machine of [leader, paused]) world.cluster.crash(machine, 'kill');
  world.run(1500);
  expect(sender.replies.splice(0)).toEqual(['1']);
  expect(world.reply(sender, 1000)).toBe(NIL);
  world.cluster.start(leader);
  expect(world.reply(sender.send('BLPOP q 0'), 20_000)).toBe('[q job]');
});

test.each([
  ['a backlog', 1000, 1],
  ['bursts', 25, 40],
])('workers that queue behind each other share log entries during %s', (_, jobsPerPush, pushCount) => {
  const world = new BlockingWorld(1, 27);
  const served = Array.from({ length: 50 }, () => 0);
  served.forEach((_, i) => {
    const worker: Client = new Client(world, world.machines[i % 3] as Machine, () => {
      served[i] = (served[i] as number) + 1;
      worker.send('BLPOP q 0');
    }).send('BLPOP q 0');
  });
  world.run(100);
  const before = world.lastIndex as number;
  let pushesLeft = pushCount;
  const push = (): void => void (pushesLeft-- > 0 && producer.send(`RPUSH q${' job'.repeat(jobsPerPush)}`));
  const producer: Client = new Client(world, world.roles[1], push);
  push();
  world.until('served', 5000, () => (served.reduce((a, b) => a + b) === 1000 ? null : 'jobs are left'));
  expect((world.lastIndex as number) - before).toBeLessThan(250);
  expect(Math.min(...served)).toBeGreaterThan(10);
});

test('a push at any moment after the command is sent serves the client', () => {
  const world = new BlockingWorld(1, 3);
  const [leader, follower] = world.roles;
  const producer = new Client(world, leader);
  for (let events = 0; events < 60; events++) {
    const client = new Client(world, follower).send('BRPOP q 0');
    for (let i = 0; i < events; i++) world.loop.step(Infinity);
    producer.send(`LPUSH q ${events}`);
    expect(world.reply(client)).toBe(`[q ${events}]`);
  }
});

test('a client is served while its node has no link to the leader, and so gets no wake-up', () => {
  const world = new BlockingWorld(1, 4);
  const [leader, follower] = world.roles;
  const client = world.block(follower, 'BRPOP q 0');
  world.network.cut(leader.nodeId, follower.nodeId);
  world.call(leader, 'LPUSH q job');
  expect(world.reply(client, 15_000)).toBe('[q job]');
});

test('blocked clients on a paused node lose their turn to the next client', () => {
  const world = new BlockingWorld(1, 5);
  const [leader, paused, other] = world.roles;
  for (let i = 0; i < 50; i++) new Client(world, paused).send('BRPOP q 0');
  world.run(100);
  const client = world.block(other, 'BRPOP q 0');
  world.cluster.pause(paused);
  world.call(leader, 'LPUSH q job');
  expect(world.reply(client, 1000)).toBe('[q job]');
});

test('without a quorum, clients get nil rather than an error at their timeouts, and the remaining clients are served later', () => {
  const world = new BlockingWorld(1, 6);
  const [leader, follower, third] = world.roles;
  world.call(leader, 'RPUSH busy 1');
  const busy = world.block(follower, 'BLPOP busy 0');
  expect(world.reply(busy)).toBe('[busy 1]');
  const before = [
    world.block(follower, 'BLPOP q 3'),
    world.block(follower, 'BLMOVE m n LEFT LEFT 0'),
  ] as const;
  for (const machine of [leader, third]) world.cluster.crash(machine, 'kill');
  world.run(1500);
  const during = [world.block(follower, 'BZPOPMIN z 8'), world.block(follower, 'BRPOP q 0')] as const;
  busy.send('BLPOP busy 0');
  expect(world.reply(before[0], 1500)).toBe(NIL);
  expect(world.blockedAt(follower)).toBe(4);
  expect(world.reply(during[0], 7000)).toBe(NIL);
  world.run(20_000);
  for (const machine of [leader, third]) world.cluster.start(machine);
  world.run(5000);
  for (const key of ['m', 'q', 'busy']) world.call(leader, `RPUSH ${key} job`);
  expect([before[1], during[1], busy].map((client) => world.reply(client))).toEqual([
    'job',
    '[q job]',
    '[busy job]',
  ]);
});

test('an attempt whose response is delayed past the timeout still delivers its element', () => {
  const world = new BlockingWorld(1, 7);
  const [leader, follower, third] = world.roles;
  const client = world.block(follower, 'BRPOPLPUSH q active 0.3');
  const before = world.lastIndex as number;
  new Client(world, leader).send('LPUSH q job');
  world.stepUntil('the try is in the log', 100, () => (world.lastIndex as number) >= before + 2);
  world.network.cutOneWay(leader.nodeId, follower.nodeId);
  world.run(400);
  expect([client.replies, world.call(third, 'LRANGE active 0 -1')]).toEqual([[], '[job]']);
  world.cluster.crash(leader, 'kill');
  expect(world.reply(client, 10_000)).toBe('job');
});

test('a client that disconnects while parked or during an attempt consumes nothing', () => {
  const world = new BlockingWorld(1, 8);
  const [leader, follower] = world.roles;
  const producer = new Client(world, leader);
  const parked = world.block(follower, 'BLPOP q 0');
  parked.stream.destroy();
  world.run(20);
  expect(world.blockedAt(follower)).toBe(0);
  const [trying, next] = [world.block(follower, 'BLPOP q 0'), world.block(leader, 'BLPOP q 0')];
  const before = world.lastIndex as number;
  producer.send('LPUSH q job');
  world.stepUntil('the try is in the log', 100, () => (world.lastIndex as number) >= before + 2);
  trying.stream.destroy();
  expect(world.reply(next, 500)).toBe('[q job]');
});

test('XREAD with $ returns an entry that is added during an election, and so does XREADGROUP', () => {
  const world = new BlockingWorld(1, 13);
  const [leader, follower, third] = world.roles;
  world.call(leader, 'XADD s 1-0 old v');
  world.call(leader, 'XGROUP CREATE s g $');
  const commands = ['XREAD BLOCK 0 STREAMS s $', 'XREADGROUP GROUP g c BLOCK 0 STREAMS s >'];
  const clients = commands.map((command) => world.block(follower, command));
  world.cluster.crash(leader, 'kill');
  world.run(50);
  expect(world.call(third, 'XADD s 2-0 new v')).toBe('2-0');
  expect(clients.map((client) => world.reply(client, 1000))).toEqual(
    commands.map(() => '[[s [[2-0 [new v]]]]]'),
  );
});

test.each([1, 3])('a blocked XREAD of streams in %i shards returns a whole transaction', (shards) => {
  const world = new BlockingWorld(shards, 9);
  const [first, second] = world.machines;
  const reader = world.block(first, 'XREAD BLOCK 0 STREAMS a b c $ $ $');
  new Client(world, second).send('MULTI').send('XADD c 1-0 f v').send('XADD a 1-0 f v').send('EXEC');
  expect(world.reply(reader, 1000)).toBe('[[a [[1-0 [f v]]]] [c [[1-0 [f v]]]]]');
});

test('a pop on keys of several shards takes exactly one element, from the first key that has one', () => {
  const world = new BlockingWorld(3, 9);
  const [first, second] = world.machines;
  const client = world.block(first, 'BRPOP a b c 0');
  new Client(world, second).send('LPUSH b 1').send('LPUSH c 2');
  expect(['[b 1]', '[c 2]']).toContain(world.reply(client));
  world.run(500);
  expect(world.call(first, 'EXISTS b c')).toBe('1');
  for (const key of ['a', 'b', 'c']) world.call(first, `LPUSH ${key} x`);
  expect(world.call(first, 'BLMPOP 0 4 {a}none c a b LEFT')).toBe('[c [x]]');
});

test('a shard without a quorum does not stop a client from popping keys in other shards', () => {
  const world = new BlockingWorld(3, 14, { nodes: 7 });
  const { cluster } = world;
  const holdersOf = (shard: number): Machine[] =>
    cluster.machines.filter((each) => cluster.status(each)?.replicas.some(({ group }) => group === shard));
  const spared = holdersOf(3);
  const victims = holdersOf(1).sort((x, y) => Number(spared.includes(x)) - Number(spared.includes(y)));
  for (const victim of victims.slice(0, 2)) cluster.crash(victim, 'kill');
  world.run(4000);
  const via = world.leaderOf(3);
  world.call(via, 'RPUSH a 1');
  const client = world.block(via, 'BLPOP b a 1');
  expect(world.reply(client, 2000)).toBe('[a 1]');
  client.send('BLPOP b a 0');
  world.run(1000);
  world.call(via, 'RPUSH a 2');
  expect(world.reply(client)).toBe('[a 2]');
});

test('a blocked client follows its key to the shard of a new placement', () => {
  const world = new BlockingWorld(3, 10);
  const [first, second] = world.machines;
  const clients = ['a', 'b', 'c'].map((tag) => world.block(first, `BLPOP rq:{${tag}} 0`));
  let isPlaced = false;
  world.cluster.call(second, 'place', { action: 'add', prefix: 'rq:' }, (failure) => (isPlaced = !failure));
  world.until('placed', 5000, () => (isPlaced ? null : 'not yet'));
  for (const tag of ['a', 'b', 'c']) world.call(second, `LPUSH rq:{${tag}} job`);
  expect(clients.map((client) => world.reply(client, 600))).toEqual(
    ['a', 'b', 'c'].map((tag) => `[rq:{${tag}} job]`),
  );
});

test('CLIENT UNBLOCK, LIST and KILL reach a blocked client on another node', () => {
  const world = new BlockingWorld(1, 11);
  const [first, second] = world.machines;
  const client = world.block(first, 'CLIENT ID');
  const id = world.reply(client);
  expect(world.call(second, `CLIENT UNBLOCK ${id}`)).toBe('0');
  for (const [how, reply] of [
    ['TIMEOUT', NIL],
    ['ERROR', 'UNBLOCKED client unblocked via CLIENT UNBLOCK'],
  ]) {
    client.send('BLPOP q 0');
    world.run(50);
    expect(world.call(second, `CLIENT LIST ID ${id}`)).toMatch(/ flags=b .* cmd=blpop /);
    expect(world.call(second, `CLIENT UNBLOCK ${id} ${how}`)).toBe('1');
    expect(world.reply(client)).toBe(reply);
  }
  client.send('BLPOP q 0');
  world.run(50);
  expect(world.call(second, `CLIENT KILL ID ${id}`)).toBe('1');
  expect([world.call(second, 'LPUSH q job'), world.blockedAt(first)]).toEqual(['1', 0]);
  expect(world.call(second, 'LLEN q')).toBe('1');
});

test('10,000 idle clients write nothing and let their group quiesce, and their node shuts down within seconds', () => {
  const world = new BlockingWorld(1, 12);
  world.run(12_000);
  const [leader, follower] = world.roles;
  const before = world.lastIndex;
  const clients = Array.from({ length: 9_999 }, (_, i) =>
    new Client(world, follower).send(`BLPOP q${i % 100} 0`),
  );
  world.run(1000);
  expect(world.blockedAt(follower)).toBe(9_999);
  clients.push(world.block(leader, 'BLPOP q 0'));
  world.until('quiet', 10_000, () => whatIsAwake(world.cluster));
  for (let ms = 0; ms < 11_000; ms += 100) {
    world.run(100);
    expect(whatIsAwake(world.cluster)).toBeNull();
  }
  expect(world.lastIndex).toBe(before);
  let isStopped = false;
  world.cluster.stop(follower, () => (isStopped = true));
  world.until('stopped', 2000, () => (isStopped ? null : 'not yet'));
  world.run(100);
  expect(clients.filter(({ isClosed }) => isClosed)).toHaveLength(9_999);
  expect(clients.flatMap(({ replies }) => replies)).toEqual([]);
});

test.each([21, 22])(
  'workers get every job once and no error while leaders crash and links break (seed %i)',
  (seed) => {
    const world = new BlockingWorld(3, seed, { nodes: 5 });
    const prng = new Prng(seed);
    const homes = world.cluster.machines.slice(0, 2);
    const victims = world.cluster.machines.slice(2);
    const got: string[] = [];
    const commands = ['BRPOP a b c 0', 'BLPOP c b 0.05', 'BLMPOP 1 2 b a LEFT', 'BRPOPLPUSH a {a}done 2'];
    for (const [i, command] of [...commands, ...commands, ...commands].entries()) {
      const worker: Client = new Client(world, homes[i % 3 === 0 ? 0 : 1] as Machine, (reply) => {
        if (reply !== NIL) got.push(/job\d+/.exec(reply)?.[0] ?? reply);
        worker.send(command);
      }).send(command);
    }
    const producer = new Client(world, homes[0] as Machine);
    let jobs = 0;
    for (let round = 0; round < 6; round++) {
      const victim = victims[prng.below(victims.length)] as Machine;
      for (let step = 0; step < 60; step++) {
        if (step === 10 && round % 2 === 0) world.cluster.crash(victim, 'kill');
        if (step === 10 && round % 2 === 1) world.network.cut(victim.nodeId, (homes[1] as Machine).nodeId);
        for (let i = prng.below(4); i > 0; i--) producer.send(`LPUSH ${'abc'[prng.below(3)]} job${jobs++}`);
        world.run(prng.below(60));
      }
      world.network.heal();
      if (victim.life === null) world.cluster.start(victim);
      world.run(1500);
    }
    world.run(5000);
    const pushed = producer.replies.flatMap((reply, job) => (/^\d+$/.test(reply) ? [`job${job}`] : []));
    expect(pushed.length).toBeGreaterThan(jobs / 2);
    expect(got.filter((reply) => !reply.startsWith('job'))).toEqual([]);
    expect(new Set(got).size).toBe(got.length);
    expect(pushed.filter((job) => !got.includes(job))).toEqual([]);
  },
);
