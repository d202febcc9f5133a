/** Which node Sentinel clients are sent to (docs/decisions/0143-sentinel.md). The clusters are idle. */
import { expect, test } from 'vitest';
import { askRedis, sendRedis, show } from '../clients/resp-call.js';
import { encodeRequest, RespReplies } from '../clients/resp-replies.js';
import type { Machine } from '../world/cluster.js';
import { PlainWorld } from '../worlds/plain-world.js';

const ASK = ['SENTINEL', 'GET-MASTER-ADDR-BY-NAME', 'mymaster'];
const addressOf = ({ settings }: Machine): string => settings.resp[0]?.address ?? '';
const wordsOf = (machine: Machine): string => addressOf(machine).replace(':', ' ');
const switchOf = (from: Machine, to: Machine): string =>
  `[message +switch-master mymaster ${wordsOf(from)} ${wordsOf(to)}]`;

function begin(seed: number) {
  const world = new PlainWorld(1, seed, { nodes: 3 });
  world.run(15_000);
  const { machines } = world.cluster;
  const first = world.leaderOf(1);
  const others = machines.filter((machine) => machine !== first) as [Machine, Machine];
  const expectPrimary = (primary: Machine, asked = machines): void => {
    for (const via of asked) expect(askRedis(world, via, ASK)).toBe(`[${wordsOf(primary)}]`);
  };
  expectPrimary(first);
  return { world, first, others, expectPrimary };
}

/** Returns what a subscriber has seen so far. */
function subscribe(world: PlainWorld, via: Machine): string[] {
  const events: string[] = [];
  const replies = new RespReplies();
  const stream = world.network.connectStream(world.loop.owner(), addressOf(via), {
    onData: (bytes) => events.push(...replies.push(bytes).map(show)),
    onDrain: () => undefined,
    onClose: () => events.push('closed'),
  });
  stream.write(encodeRequest(['SUBSCRIBE', '+switch-master']));
  world.until('subscribed', 5_000, () => (events.pop() === undefined ? 'no answer' : null));
  return events;
}

test.each([1, 2, 3])(
  'E405 a dead primary is never named, and the new leader keeps the role (seed %i)',
  (seed) => {
    const { world, first, others, expectPrimary } = begin(seed);
    const events = subscribe(world, others[0]);
    world.cluster.crash(first, 'kill');
    expect(askRedis(world, others[1], ASK)).not.toContain(wordsOf(first));
    world.run(4_000);
    const next = world.leaderOf(1);
    expectPrimary(next, others);
    world.cluster.start(first);
    world.run(15_000);
    expectPrimary(next);
    expect(events).toEqual([switchOf(first, next)]);
  },
);

test('E405 a primary that shuts down announces the switch before it closes connections', () => {
  const { world, first, others, expectPrimary } = begin(4);
  const events = subscribe(world, first);
  world.cluster.stop(first, () => undefined);
  world.run(4_000);
  expect(events).toEqual([switchOf(first, world.leaderOf(1)), 'closed']);
  expectPrimary(world.leaderOf(1), others);
});

test('E406 a primary that is cut off names no node, and disconnects its clients', () => {
  const { world, first, others, expectPrimary } = begin(5);
  const events = subscribe(world, first);
  world.network.isolate(first.nodeId);
  const answers = sendRedis(world, first, [ASK, ['SENTINEL', 'MASTERS']]);
  world.run(2_750);
  expect(answers()).toEqual(['[]', '[]']); // a null array is shown as an empty one
  expect(events).toEqual(['closed']);
  expect(askRedis(world, first, ['SENTINEL', 'MASTER', 'mymaster'])).toContain('NOQUORUM');
  world.run(2_000);
  const next = world.leaderOf(1);
  expectPrimary(next, others);
  world.network.heal();
  world.run(10_000);
  expectPrimary(next);
});

test('E406 a command in flight on a primary that is cut off gets a closed connection, not an error', () => {
  const { world, first } = begin(5);
  const events: string[] = [];
  world.network.isolate(first.nodeId);
  const stream = world.network.connectStream(world.loop.owner(), addressOf(first), {
    onData: () => events.push('reply'),
    onDrain: () => undefined,
    onClose: () => events.push('closed'),
  });
  world.run(1_000);
  stream.write(encodeRequest(['SET', 'k', 'v']));
  world.run(10_000);
  expect(events).toEqual(['closed']);
});

test('E406 a paused primary is replaced, and does not name itself when it resumes', () => {
  const { world, first, others, expectPrimary } = begin(6);
  const events = subscribe(world, others[0]);
  world.cluster.pause(first);
  world.run(4_000);
  const next = others.find((other) => world.cluster.leaders(1).includes(other)) as Machine;
  expect(events).toEqual([switchOf(first, next)]);
  world.cluster.resume(first);
  expect(askRedis(world, first, ASK)).not.toContain(wordsOf(first));
  world.run(3_000);
  expectPrimary(next);
});

test('E407 the primary stays through a leader change, a broken link, and faults of other nodes', () => {
  const { world, first, others, expectPrimary } = begin(7);
  const events = subscribe(world, first);
  const [other] = others;
  for (const change of [
    () => world.network.cut(first.nodeId, other.nodeId),
    () => world.network.isolate(other.nodeId),
  ]) {
    change();
    world.run(8_000);
    world.network.heal();
    world.run(8_000);
    expectPrimary(first);
  }
  world.cluster.transfer(world.leaderOf(1), 1, other.nodeId);
  world.until('the transfer', 5_000, () => (world.cluster.leaders(1).includes(other) ? null : 'not yet'));
  expectPrimary(first);
  world.cluster.crash(other, 'kill');
  world.run(8_000);
  expect(events).toEqual([]);
});

test('SENTINEL lists the nodes, works in a transaction, and explains what it rejects', () => {
  const { world, first, others } = begin(8);
  const ask = (...words: string[]): string => askRedis(world, first, ['SENTINEL', ...words]);
  for (const list of ['REPLICAS', 'SLAVES', 'SENTINELS'])
    expect(ask(list, 'mymaster').match(/ip \S+ port \d+/g)).toEqual(
      others.map((other) => `ip ${addressOf(other).replace(':', ' port ')}`),
    );
  expect(ask('MASTERS')).toContain(`runid ${ask('MYID')} flags master`);
  expect(ask('CKQUORUM', 'mymaster')).toMatch(/^OK/);
  expect(ask('MASTER', 'mymaster2')).toContain("master name is 'mymaster'");
  expect(ask('FAILOVER', 'mymaster')).toContain('SENTINEL FAILOVER is not supported');
  expect(sendRedis(world, first, [['MULTI'], ASK, ['EXEC']])()[2]).toBe(`[[${wordsOf(first)}]]`);
});

test('SESSION NODES puts the leader first and a lost node last, whose SESSION HEALTH fails', () => {
  const { world, first, others } = begin(10);
  const [lost, other] = others;
  world.network.isolate(lost.nodeId);
  world.run(4_000);
  expect(askRedis(world, other, ['SESSION', 'NODES'])).toBe(
    `[${[first, other, lost].map(addressOf).join(' ')}]`,
  );
  expect(askRedis(world, other, ['SESSION', 'HEALTH'])).toBe('OK');
  expect(askRedis(world, lost, ['SESSION', 'HEALTH'])).toMatch(/^TRYAGAIN/);
});

test('SENTINEL needs a login and a permission, SESSION NODES a login, and SESSION HEALTH neither', () => {
  const { world, first } = begin(11);
  const ask = (...commands: string[]): string[] =>
    sendRedis(
      world,
      first,
      commands.map((command) => command.split(' ')),
    )();
  const users = { admin: '~* &* +@all', named: '+sentinel', category: '+@connection', other: '+get' };
  for (const [user, rules] of Object.entries(users))
    expect(ask(`ACL SETUSER ${user} on >a-long-password ${rules}`)).toEqual(['OK']);
  expect(ask('AUTH admin a-long-password', 'ACL SETUSER default off')).toEqual(['OK', 'OK']);
  const askAs = (user: string): string =>
    ask(`AUTH ${user} a-long-password`, ASK.join(' '), 'SESSION NODES', 'SESSION HEALTH')
      .map((reply) => (reply.startsWith('[') ? 'list' : reply.split(' ')[0]))
      .join(' ');
  expect(['nobody', 'named', 'category', 'other'].map(askAs)).toEqual([
    'WRONGPASS NOAUTH NOAUTH OK',
    'OK list list OK',
    'OK list list OK',
    'OK NOPERM list OK',
  ]);
});

test('a single node names itself', () => {
  const world = new PlainWorld(1, 9, { nodes: 1, replicas: 1 });
  const only = world.leaderOf(1);
  expect(askRedis(world, only, ASK)).toBe(`[${wordsOf(only)}]`);
});
