/** Which node Sentinel clients are sent to (docs/design/clients.md#sentinel). The clusters are idle. */
import { expect, test } from 'vitest';
import { askRedis, sendRedis, show } from '../clients/resp-call.js';
import { encodeRequest, RespReplies } from '../clients/resp-replies.js';
import type { Machine } from '../world/cluster.js';
import { PlainWorld } from '../worlds/plain-world.js';

const ASK = ['SENTINEL', 'GET-MASTER-ADDR-BY-NAME', 'mymaster'];
const moreListeners = ['7529,routing=sentinel', '7530,routing=sentinel,auth=off', '7479,routing=moved'];
/** Indexes of a node's listeners. */
const [DATA, SENTINEL, OPEN_SENTINEL, CLUSTER] = [0, 1, 2, 3];
const addressOf = ({ settings }: Machine): string => settings.resp[DATA]?.address ?? '';
const sentinelOf = ({ settings }: Machine): string => settings.resp[SENTINEL]?.address ?? '';
const askSentinel = (world: PlainWorld, via: Machine, words: readonly string[]): string =>
  sendRedis(world, via, [words], SENTINEL)()[0] as string;
const wordsOf = (machine: Machine): string => addressOf(machine).replace(':', ' ');
const switchOf = (from: Machine, to: Machine): string =>
  `[message +switch-master mymaster ${wordsOf(from)} ${wordsOf(to)}]`;

function begin(seed: number) {
  const world = new PlainWorld(1, seed, { nodes: 3, moreListeners });
  world.run(15_000);
  const { machines } = world.cluster;
  const first = world.leaderOf(1);
  const others = machines.filter((machine) => machine !== first) as [Machine, Machine];
  const expectPrimary = (primary: Machine, asked = machines): void => {
    for (const via of asked) expect(askSentinel(world, via, ASK)).toBe(`[${wordsOf(primary)}]`);
  };
  expectPrimary(first);
  return { world, first, others, expectPrimary };
}

/** Returns what a subscriber has seen so far. */
function subscribe(world: PlainWorld, via: Machine, address = sentinelOf(via)): string[] {
  const events: string[] = [];
  const replies = new RespReplies();
  const stream = world.network.connectStream(world.loop.owner(), address, {
    onData: (bytes) => events.push(...replies.push(bytes).map(show)),
    onDrain: () => undefined,
    onClose: () => events.push('closed'),
  });
  stream.write(encodeRequest(['SUBSCRIBE', '+switch-master']));
  world.until('subscribed', 5_000, () => (events.pop() === undefined ? 'no answer' : null));
  return events;
}

test.each([1, 2, 3])('a dead primary is never named, and the new leader keeps the role (seed %i)', (seed) => {
  const { world, first, others, expectPrimary } = begin(seed);
  const events = subscribe(world, others[0]);
  world.cluster.crash(first, 'kill');
  expect(askSentinel(world, others[1], ASK)).not.toContain(wordsOf(first));
  world.run(4_000);
  const next = world.leaderOf(1);
  expectPrimary(next, others);
  world.cluster.start(first);
  world.run(15_000);
  expectPrimary(next);
  expect(events).toEqual([switchOf(first, next)]);
});

test('a primary that shuts down announces the switch before it closes connections', () => {
  const { world, first, others, expectPrimary } = begin(4);
  const events = subscribe(world, first);
  world.cluster.stop(first, () => undefined);
  world.run(4_000);
  expect(events).toEqual([switchOf(first, world.leaderOf(1)), 'closed']);
  expectPrimary(world.leaderOf(1), others);
});

test('a primary that is cut off names no node, and disconnects its clients', () => {
  const { world, first, others, expectPrimary } = begin(5);
  const events = subscribe(world, first);
  world.network.isolate(first.nodeId);
  const answers = sendRedis(world, first, [ASK, ['SENTINEL', 'MASTERS']], SENTINEL);
  world.run(2_750);
  expect(answers()).toEqual(['[]', '[]']); // a null array is shown as an empty one
  expect(events).toEqual(['closed']);
  expect(askSentinel(world, first, ['SENTINEL', 'MASTER', 'mymaster'])).toContain('NOQUORUM');
  world.run(2_000);
  const next = world.leaderOf(1);
  expectPrimary(next, others);
  world.network.heal();
  world.run(10_000);
  expectPrimary(next);
});

test('a command in flight on a primary that is cut off gets a closed connection, not an error', () => {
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

test('a paused primary is replaced, and does not name itself when it resumes', () => {
  const { world, first, others, expectPrimary } = begin(6);
  const events = subscribe(world, others[0]);
  const onDataPort = subscribe(world, others[0], addressOf(others[0]));
  world.cluster.pause(first);
  world.run(4_000);
  const next = others.find((other) => world.cluster.leaders(1).includes(other)) as Machine;
  expect(events).toEqual([switchOf(first, next)]);
  expect(onDataPort.filter((event) => event !== 'closed')).toEqual([]);
  world.cluster.resume(first);
  expect(askSentinel(world, first, ASK)).not.toContain(wordsOf(first));
  world.run(3_000);
  expectPrimary(next);
});

test('the primary stays through a leader change, a broken link, and faults of other nodes', () => {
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

test('SENTINEL lists the other Sentinels, even dead ones, and explains what it rejects', () => {
  const { world, first, others } = begin(8);
  const ask = (...words: string[]): string => askSentinel(world, first, ['SENTINEL', ...words]);
  world.cluster.crash(others[0], 'kill');
  world.run(3_000);
  expect(ask('SENTINELS', 'mymaster').match(/ip \S+ port \d+/g)).toEqual(
    others.map((other) => `ip ${sentinelOf(other).replace(':', ' port ')}`),
  );
  expect(ask('MASTERS')).toContain(`runid ${ask('MYID')} flags master`);
  expect(ask('MASTERS')).toContain('num-other-sentinels 2 quorum 2');
  expect(ask('CKQUORUM', 'mymaster')).toMatch(/^OK/);
  expect(ask('MASTER', 'mymaster2')).toContain("master name is 'mymaster'");
  expect(ask('GET-MASTER-ADDR-BY-NAME', 'mymaster2')).toBe('[]');
  expect(ask('FAILOVER', 'mymaster')).toContain('SENTINEL FAILOVER is not supported');
});

test.each([
  [1, 0],
  [3, 1],
  [5, 2],
])(
  'with %i replicas, WAIT reports %i, and no reply counts a server that it does not list',
  (replicas, count) => {
    const world = new PlainWorld(1, 12, { nodes: replicas, replicas, moreListeners });
    const primary = world.leaderOf(1);
    for (const listener of [DATA, CLUSTER]) {
      const commands = [['INFO', 'replication'], ['WAIT', String(count), '0'], ['ROLE']];
      const [info, wait, role] = sendRedis(world, primary, commands, listener)();
      expect(info).toContain('connected_slaves:0\r\nmaster_failover_state');
      expect([wait, role]).toEqual([String(count), '[master 0 []]']);
    }
    expect(askSentinel(world, primary, ['SENTINEL', 'MASTERS'])).toContain(' num-slaves 0 ');
    expect(askSentinel(world, primary, ['SENTINEL', 'REPLICAS', 'mymaster'])).toBe('[]');
    expect(askSentinel(world, primary, ['INFO'])).toContain(
      `master0:name=mymaster,status=ok,address=${addressOf(primary)},slaves=0,sentinels=${replicas}\r\n`,
    );
  },
);

test('with auth=off, a Sentinel client needs no password, and stays connected when the data gets one', () => {
  const { world, first } = begin(13);
  const events = subscribe(world, first, first.settings.resp[OPEN_SENTINEL]?.address);
  expect(askRedis(world, first, ['CONFIG', 'SET', 'requirepass', 'a-long-password'])).toBe('OK');
  world.run(40_000); // longer than a client may take to log in
  expect(events).toEqual([]);
  expect(askSentinel(world, first, ASK)).toMatch(/^NOAUTH/);
  const commands = [
    ASK,
    ['HELLO'],
    ['AUTH', 'anything'],
    ['AUTH', 'default', 'a-long-password'],
    ['GET', 'k'],
  ];
  expect(sendRedis(world, first, commands, OPEN_SENTINEL)()).toEqual([
    `[${wordsOf(first)}]`,
    expect.stringContaining('mode sentinel'),
    'OK',
    'OK',
    expect.stringMatching(/^ERR unknown command/),
  ]);
});

test('SESSION NODES puts the leader first and a lost node last, whose SESSION HEALTH fails', () => {
  const { world, first, others } = begin(10);
  const [lost, other] = others;
  world.network.isolate(lost.nodeId);
  world.run(4_000);
  expect(askRedis(world, other, ['SESSION', 'NODES'])).toBe(
    `[${[first, other, lost].map((each) => `[${addressOf(each)} ]`).join(' ')}]`,
  );
  expect(askRedis(world, other, ['SESSION', 'HEALTH'])).toBe('OK');
  expect(askRedis(world, lost, ['SESSION', 'HEALTH'])).toMatch(/^TRYAGAIN/);
});

test('SENTINEL needs a login and a permission, SESSION NODES a login, and SESSION HEALTH neither', () => {
  const { world, first } = begin(11);
  const askOn = (listener: number, ...commands: string[]): string[] =>
    sendRedis(
      world,
      first,
      commands.map((command) => command.split(' ')),
      listener,
    )();
  const ask = (...commands: string[]): string[] => askOn(DATA, ...commands);
  const users = { admin: '~* &* +@all', named: '+sentinel', category: '+@connection', other: '+get' };
  for (const [user, rules] of Object.entries(users))
    expect(ask(`ACL SETUSER ${user} on >a-long-password ${rules}`)).toEqual(['OK']);
  expect(ask('AUTH admin a-long-password', 'ACL SETUSER default off')).toEqual(['OK', 'OK']);
  const askAs = (user: string): string =>
    [
      ...askOn(SENTINEL, `AUTH ${user} a-long-password`, ASK.join(' ')),
      ...ask(`AUTH ${user} a-long-password`, 'SESSION NODES', 'SESSION HEALTH').slice(1),
    ]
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
  const world = new PlainWorld(1, 9, { nodes: 1, replicas: 1, moreListeners });
  const only = world.leaderOf(1);
  expect(askSentinel(world, only, ASK)).toBe(`[${wordsOf(only)}]`);
});
