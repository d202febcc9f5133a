/**
 * Bootstrapping a cluster (docs/design/cluster.md#creating-a-cluster), with servers whose calls are delayed or lost.
 */
import { expect, test } from 'vitest';
import type { VersionRange } from '../../../../src/foundation/base/index.js';
import { ControlNet, TestServer } from '../../../support/loop/control.js';
import { makeInstance } from '../../../support/loop/meta.js';
import { LoopWorld } from '../../../support/loop/world.js';

/** Servers 1 to `count`, each with all others in its `--join`. */
function servers(count: number, seed = 1): { net: ControlNet; all: TestServer[]; world: LoopWorld } {
  const world = new LoopWorld(seed);
  const net = new ControlNet(world);
  const numbers = Array.from({ length: count }, (_, i) => i + 1);
  const all = numbers.map((i) => new TestServer(net, i, numbers));
  return { net, all, world };
}

function at(all: readonly TestServer[], i: number): TestServer {
  const server = all[i - 1];
  if (server === undefined) throw new Error(`no server ${i}`);
  return server;
}

function clusters(all: readonly TestServer[]): string[] {
  return [...new Set(all.map((server) => server.member?.clusterId ?? 'none'))];
}

test('init on one server creates one cluster from all waiting servers', () => {
  const { all, world } = servers(3);
  const outcome = at(all, 2).init();
  world.until(() => outcome.length > 0, 'init is answered');
  const clusterId = at(all, 2).member?.clusterId;
  expect(outcome).toEqual([
    {
      clusterId,
      nodes: [1, 2, 3].map((i) => ({ id: i, addresses: makeInstance(i).addresses })),
      shards: 4,
      replicas: 3,
    },
  ]);
  expect(clusters(all)).toEqual([clusterId]);
  expect(all.map((server) => server.member?.nodeId)).toEqual([1, 2, 3]);
  expect(at(all, 1).member?.state).toEqual(at(all, 3).member?.state);
});

test('nothing happens without an init', () => {
  const { all, world } = servers(3);
  world.run(30_000);
  expect(clusters(all)).toEqual(['none']);
});

test('servers that know only one address find each other through it', () => {
  const world = new LoopWorld();
  const net = new ControlNet(world);
  const all = [new TestServer(net, 1, []), new TestServer(net, 2, [1]), new TestServer(net, 3, [1])];
  const outcome = at(all, 3).init();
  world.until(() => outcome.length > 0, 'init is answered');
  expect(clusters(all)).toHaveLength(1);
  expect(at(all, 3).member?.state.nodes).toHaveLength(3);
});

test('a server that is started during the wait is included', () => {
  const { net, all, world } = servers(2);
  const outcome = at(all, 1).init({ waitMs: 5000 });
  world.run(2000);
  expect(outcome).toEqual([]);
  all.push(new TestServer(net, 3, [1, 2]));
  world.until(() => outcome.length > 0, 'init is answered');
  expect(outcome[0]).toMatchObject({ replicas: 3 });
});

test('with too few servers, init names the missing ones and says what to do', () => {
  const world = new LoopWorld();
  const net = new ControlNet(world);
  const server = new TestServer(net, 1, [1, 2, 3]);
  const outcome = server.init({ waitMs: 1000 });
  world.run(900);
  expect(outcome).toEqual([]);
  world.until(() => outcome.length > 0, 'init is answered', 2000);
  expect(outcome[0]).toMatch(/^UNAVAILABLE: 3 replicas need 3 nodes, but found only 1/);
  expect(outcome[0]).toContain('127.0.0.1:7602, 127.0.0.1:7603');
  expect(outcome[0]).toContain('--allow-fewer');
  const again = server.init({ waitMs: 500 });
  world.run(1000);
  expect(again).toHaveLength(1);
  expect(server.becoming).toBeNull();
});

test('with --allow-fewer the available servers create the cluster once the wait is over', () => {
  const world = new LoopWorld();
  const net = new ControlNet(world);
  const server = new TestServer(net, 1, [2, 3]);
  const other = new TestServer(net, 2, [1]);
  const outcome = server.init({ allowFewer: true, waitMs: 1000 });
  world.run(900);
  expect(outcome).toEqual([]);
  world.until(() => outcome.length > 0, 'init is answered');
  expect(outcome[0]).toMatchObject({ replicas: 2, shards: 4 });
  expect(server.member?.state.replicas).toBe(3);
  expect(other.member?.clusterId).toBe(server.member?.clusterId);
});

test('a repeated init on the same server is rejected while the first is in progress', () => {
  const { all, world } = servers(3);
  const first = at(all, 1).init();
  const second = at(all, 1).init();
  expect(second).toEqual([expect.stringMatching(/^ALREADY_INITIALIZED/)]);
  world.until(() => first.length > 0, 'the first is answered');
  expect(clusters(all)).toHaveLength(1);
});

test('two concurrent inits create one cluster, and the lower instance id wins', () => {
  const { all, world } = servers(2);
  const lower = at(all, 1).init({ replicas: 2 });
  const higher = at(all, 2).init({ replicas: 2 });
  world.until(() => lower.length > 0 && higher.length > 0, 'both are answered');
  expect(clusters(all)).toHaveLength(1);
  expect(lower[0]).toMatchObject({ replicas: 2 });
  expect(higher[0]).toMatch(/^ALREADY_INITIALIZED/);
});

test('an init that arrives while the server is becoming a member is rejected', () => {
  const { all, world } = servers(3);
  for (const server of all) server.becomeMs = 500;
  const first = at(all, 1).init();
  world.until(() => at(all, 2).becoming !== null, 'server 2 is told of its cluster');
  expect(at(all, 2).member).toBeNull();
  expect(at(all, 2).init()).toEqual([expect.stringMatching(/^ALREADY_INITIALIZED/)]);
  world.until(() => first.length > 0, 'the first is answered');
});

test('a server that joined by itself answers the bootstrap node’s genesis once it is a member', () => {
  const { net, all, world } = servers(3);
  at(all, 2).becomeMs = 3000; // longer than a call takes
  net.lose = (_, to, method) => (method === 'bootstrap' && to === at(all, 2).address ? lost() : null);
  let genesisCalls = 0;
  // The first reply is lost. The second call arrives while the server is becoming a member.
  const lost = (): 'reply' | null => (at(all, 1).becoming !== null && genesisCalls++ === 0 ? 'reply' : null);
  const outcome = at(all, 1).init();
  world.until(() => outcome.length > 0, 'init is answered', 10_000);
  expect(clusters(all)).toHaveLength(1);
  expect(genesisCalls).toBe(2);
});

test('two inits among four servers create at most one cluster, whatever messages are lost or late', () => {
  for (let seed = 1; seed <= 40; seed++) {
    const { net, all, world } = servers(4, seed);
    const { prng } = world;
    net.latencyMs = () => prng.below(300);
    net.lose = () => (prng.chance(0.15) ? (prng.chance(0.5) ? 'request' : 'reply') : null);
    const request = { waitMs: 20_000, replicas: prng.pick([2, 4]) };
    world.run(prng.below(1000));
    const [a, b] = prng.shuffle([1, 2, 3, 4]) as [number, number];
    const outcomes = [at(all, a).init(request)];
    world.run(prng.below(400));
    outcomes.push(at(all, b).init(request));
    world.run(60_000);
    for (const outcome of outcomes) expect(outcome, `seed ${seed}`).toHaveLength(1);
    net.lose = () => null;
    world.run(60_000);
    // When calls are lost, the wait may end without a cluster. Then another init is enough.
    if (at(all, a).becoming === null) at(all, a).init(request);
    world.run(60_000);
    const founded = new Set(all.map((server) => server.becoming?.clusterId ?? 'none'));
    expect(founded.size, `seed ${seed}: ${[...founded].join(' ')}`).toBe(1);
    expect(founded.has('none'), `seed ${seed}`).toBe(false);
    expect(new Set(all.map((server) => server.becoming?.nodeId)).size).toBe(4);
  }
});

test('a claimed server rejects another bootstrap node until the claim is released', () => {
  const { all } = servers(1);
  const { waiting } = at(all, 1);
  const replies: string[] = [];
  const found = (step: 'claim' | 'release', initiator: number): void => {
    const request = {
      step,
      initiator: makeInstance(initiator),
      nodeId: 0,
      state: new Uint8Array(0),
      declared: [],
    };
    waiting.onBootstrap(request, (_, response) => replies.push(response?.accepted === true ? 'yes' : 'no'));
  };
  found('claim', 5);
  found('claim', 6);
  found('claim', 5);
  found('release', 6);
  found('claim', 6);
  found('release', 5);
  found('claim', 6);
  expect(replies).toEqual(['yes', 'no', 'yes', 'yes', 'no', 'yes', 'yes']);
});

test('a claim whose bootstrap node died is forgotten after 15 s', () => {
  const { all, world } = servers(1);
  const { waiting } = at(all, 1);
  const replies: boolean[] = [];
  const claim = (initiator: number): void =>
    waiting.onBootstrap(
      {
        step: 'claim',
        initiator: makeInstance(initiator),
        nodeId: 0,
        state: new Uint8Array(0),
        declared: [],
      },
      (_, response) => replies.push(response?.accepted === true),
    );
  claim(5);
  world.run(14_000);
  claim(6);
  world.run(2000);
  claim(6);
  expect(replies).toEqual([true, false, true]);
});

test('a bootstrap node that has decided, and is about to be a member, accepts no other claim', () => {
  const { all, world } = servers(1);
  const server = at(all, 1);
  server.becomeMs = 500; // a slow disk
  server.init({ replicas: 1, waitMs: 0, allowFewer: true });
  world.until(() => server.becoming !== null, 'it decided');
  expect(server.member).toBeNull();
  const replies: boolean[] = [];
  server.waiting.onBootstrap(
    {
      step: 'claim',
      initiator: makeInstance(0, 'a-lower-instance'),
      nodeId: 0,
      state: new Uint8Array(0),
      declared: [],
    },
    (_, response) => replies.push(response?.accepted === true),
  );
  expect(replies).toEqual([false]);
});

test('a bootstrap node that has not decided yields to another bootstrap attempt', () => {
  const { all } = servers(1);
  const server = at(all, 1);
  const outcome = server.init({ replicas: 3, waitMs: 5000 });
  const replies: boolean[] = [];
  const claim = (initiator: ReturnType<typeof makeInstance>): void =>
    server.waiting.onBootstrap(
      { step: 'claim', initiator, nodeId: 0, state: new Uint8Array(0), declared: [] },
      (_, response) => replies.push(response?.accepted === true),
    );
  claim(makeInstance(9, 'z-higher'));
  expect(outcome).toEqual([]);
  claim(makeInstance(9, 'a-lower'));
  expect(replies).toEqual([false, true]);
  expect(outcome).toEqual([expect.stringContaining('127.0.0.1:7609')]);
});

test('--single creates a one-node cluster immediately', () => {
  const { net, world } = servers(0);
  const server = new TestServer(net, 1, [], undefined, undefined, { shards: 8, replicas: 1 });
  world.run(50);
  expect(server.member).toMatchObject({ nodeId: 1 });
  expect(server.member?.state.shards).toHaveLength(8);
  expect(server.member?.state.nodes).toHaveLength(1);
});

test('a new server joins a cluster that it finds, under the next id', () => {
  const { net, all, world } = servers(3);
  const outcome = at(all, 1).init();
  world.until(() => outcome.length > 0, 'init is answered');
  const joiner = new TestServer(net, 4, [1]);
  world.until(() => joiner.member !== null, 'it joined');
  expect(joiner.member).toMatchObject({ nodeId: 4, clusterId: at(all, 1).member?.clusterId });
});

test('a server that repeats a join whose answer was lost gets the same id', () => {
  const { net, all, world } = servers(3);
  const outcome = at(all, 1).init();
  world.until(() => outcome.length > 0, 'init is answered');
  let joins = 0;
  net.lose = (_from, _to, method) => (method === 'join' && ++joins <= 3 ? 'reply' : null);
  const joiner = new TestServer(net, 4, [1]);
  world.until(() => joiner.member !== null, 'it joined', 60_000);
  expect(joins).toBeGreaterThan(3);
  expect(joiner.member?.nodeId).toBe(4);
  expect(at(all, 1).member?.state.nodes).toHaveLength(4);
});

test('a server that missed the genesis finds the cluster, and joins under the id that it was given', () => {
  const { net, all, world } = servers(3);
  world.run(1000);
  const third = at(all, 3).address;
  net.lose = (_from, to, method) =>
    method === 'bootstrap' && to === third && at(all, 1).becoming !== null ? 'request' : null;
  at(all, 1).init();
  world.until(() => at(all, 3).member !== null, 'the third became a member', 60_000);
  expect(at(all, 3).member?.nodeId).toBe(3);
  expect(clusters(all)).toHaveLength(1);
});

test('hello lists the waiting servers, except those that have been silent for 5 s', () => {
  const { all, world } = servers(1);
  const { waiting } = at(all, 1);
  const hello = (from: number, clusterId = ''): string[] =>
    waiting.onHello({ from: makeInstance(from), clusterId }).waiting.map(({ instanceId }) => instanceId);
  hello(7);
  expect(hello(8)).toEqual(['instance-1', 'instance-7', 'instance-8']);
  world.run(4000);
  hello(8);
  world.run(1500);
  expect(hello(8)).toEqual(['instance-1', 'instance-8']);
  expect(hello(9, 'a-cluster'), 'a member waits for nothing').toEqual(['instance-1', 'instance-8']);
});

test('sends nothing after it has stopped', () => {
  const { net, all, world } = servers(2);
  world.run(1000);
  at(all, 1).waiting.end();
  world.run(500);
  const before = net.calls.filter((call) => call.from === at(all, 1).address).length;
  world.run(5000);
  expect(net.calls.filter((call) => call.from === at(all, 1).address)).toHaveLength(before);
});

/** Servers whose builds support these cluster versions. */
function builds(...known: VersionRange[]): { net: ControlNet; all: TestServer[]; world: LoopWorld } {
  const world = new LoopWorld(7);
  const net = new ControlNet(world);
  const numbers = known.map((_, i) => i + 1);
  return {
    net,
    world,
    all: known.map((versions, i) => new TestServer(net, i + 1, numbers, undefined, versions)),
  };
}

test('a cluster of mixed builds is created at the newest version that all of them support', () => {
  const { all, world } = builds({ min: 7, max: 9 }, { min: 7, max: 8 }, { min: 8, max: 15 });
  const outcome = at(all, 1).init();
  world.until(() => outcome.length > 0, 'init is answered');
  const { state } = at(all, 3).member ?? {};
  expect(state?.clusterVersion).toBe(8);
  expect(state?.shards.map(({ initialClusterVersion }) => initialClusterVersion)).toEqual([8, 8, 8, 8]);
  expect(state?.nodes.map(({ versions }) => versions.max)).toEqual([9, 8, 15]);
});

test('builds without a common version create no cluster, and init names each build’s versions', () => {
  const { all, world } = builds({ min: 7, max: 7 }, { min: 8, max: 9 }, { min: 7, max: 8 });
  const outcome = at(all, 1).init();
  world.until(() => outcome.length > 0, 'init is answered');
  expect(outcome[0]).toMatch(
    /^UNSUPPORTED_VERSION: .*no cluster version in common: .*:7601 supports 7, .*:7602 supports 8 to 9.*Start them all with the same build/,
  );
  expect(clusters(all)).toEqual(['none']);
});

test('a server with an older build that finds a cluster is rejected, and exits', () => {
  const { net, all, world } = builds({ min: 7, max: 8 }, { min: 7, max: 8 }, { min: 7, max: 8 });
  const outcome = at(all, 1).init();
  world.until(() => outcome.length > 0, 'init is answered');
  const late = new TestServer(net, 4, [2], undefined, { min: 7, max: 7 });
  world.until(() => late.rejections.length > 0, 'it is rejected');
  expect(late.rejections[0]).toMatch(
    /the cluster is at version 8, but the new node at .*:7604 supports 7; start it with a build/,
  );
  expect([late.member, at(all, 2).member?.state.nodes.length]).toEqual([null, 3]);
});

test('a server does not create a cluster with a build that has an older format', () => {
  const { all, world } = builds({ min: 7, max: 7 }, { min: 7, max: 7 }, { min: 1, max: 6 });
  const outcome = at(all, 1).init();
  world.until(() => outcome.length > 0, 'init is answered');
  expect(outcome[0]).toMatch(/^(UNAVAILABLE|UNSUPPORTED_VERSION)/);
  expect(clusters(all)).toEqual(['none']);
});
