/** Addresses that lead to no node or to the wrong node are reported immediately, and again while the problem lasts. */
import { expect, test } from 'vitest';
import type {
  ControlClient,
  HelloResponse,
  Instance,
  Logger,
} from '../../../../src/foundation/ports/index.js';
import {
  AddressProblems,
  checkAdvertisedAddress,
  STILL_STARTING,
} from '../../../../src/cluster/membership/addresses.js';
import { describeLoading } from '../../../../src/foundation/base/index.js';
import { SeedNodes } from '../../../../src/cluster/membership/seed-nodes.js';
import type { AddressRecord } from '../../../../src/replication/codec/index.js';
import { ControlNet, TestServer } from '../../../support/loop/control.js';
import { makeInstance, makeState } from '../../../support/loop/meta.js';
import { LoopWorld, quietLogger } from '../../../support/loop/world.js';

/** The responses to `hello`, by address. Calls to other addresses fail. */
type Replies = Map<string, Partial<HelloResponse>>;

class Addresses {
  readonly world = new LoopWorld();
  readonly told: string[] = [];
  readonly replies: Replies = new Map();
  readonly failures = new Map<string, string>();
  readonly asked: string[] = [];
  readonly logger: Logger = {
    ...quietLogger,
    warn: (_event, fields) => void this.told.push(String(fields?.['reason'])),
  };
  readonly problems = new AddressProblems(this.world.clock, this.logger);
  readonly client: ControlClient = {
    call: (address, _method, _request, _deadlineMs, done) => {
      this.asked.push(address);
      const reply = this.replies.get(address);
      this.world.timers.after(1, () => {
        const message = this.failures.get(address) ?? `${address}: refused`;
        if (reply === undefined) done({ code: 'UNAVAILABLE', message }, null);
        else done(null, { self: makeInstance(1), clusterId: 'cluster-a', waiting: [], ...reply } as never);
      });
    },
  };
}

function seedsOf(world: Addresses, join: readonly string[]) {
  const learnt: AddressRecord[] = [];
  const ends: string[] = [];
  const facts = { hasMetaLeader: false, silentNodes: [2, 3] };
  const seeds = new SeedNodes({
    self: makeInstance(1),
    settings: { join: [...join], data: '/data' },
    view: { state: makeState(3) },
    book: { learn: (record) => void learnt.push(record) },
    controlClient: world.client,
    clock: world.world.clock,
    addressProblems: world.problems,
    silentNodes: () => facts.silentNodes,
    checkMembership: () => undefined,
    hasMetaLeader: () => facts.hasMetaLeader,
    fatal: (_reason, message) => void ends.push(message),
  });
  const poll = (ms: number): void => {
    for (let i = 0; i < ms / 250; i++) {
      seeds.poll(world.world.clock.monoMs());
      world.world.run(250);
    }
  };
  return { seeds, learnt, ends, facts, poll };
}

test('a problem is logged at once, again after a minute, and when it changes', () => {
  const { world, problems, told } = new Addresses();
  for (let i = 0; i < 130; i++) {
    problems.note('a:1', 'rejected');
    world.run(1000);
  }
  expect(told).toEqual(['rejected', 'rejected', 'rejected']);
  problems.note('a:1', 'no answer');
  expect([told.at(-1), problems.list()]).toEqual(['no answer', ['no answer']]);
  problems.clear('a:1');
  expect(problems.list()).toEqual([]);
});

test('a server without a cluster names the --join addresses that don’t answer', () => {
  const world = new LoopWorld();
  const net = new ControlNet(world);
  const server = new TestServer(net, 1, [2, 3]);
  void new TestServer(net, 2, []);
  world.run(5000);
  expect(server.problems.list()).toEqual([expect.stringMatching(/^--join .*127\.0\.0\.1:7603/)]);
  void new TestServer(net, 3, []);
  world.run(5000);
  expect(server.problems.list()).toEqual([]);
});

test('a member calls its --join addresses until it is in contact with all members', () => {
  const world = new Addresses();
  const { addresses, ...rest } = makeInstance(2);
  const moved: Instance = {
    ...rest,
    addresses: { ...addresses, peer: 'new:7650' },
    profile: { ...rest.profile, bootNumber: 4 },
  };
  world.replies.set('new:7600', { self: moved });
  const { learnt, facts, poll } = seedsOf(world, ['new:7600', 'gone:7600', makeInstance(1).addresses.grpc]);
  poll(1000);
  expect(learnt).toEqual([{ node: 2, bootNumber: 4, addresses: moved.addresses }]);
  expect(world.problems.list()).toEqual(['--join gone:7600: refused']);
  facts.hasMetaLeader = true;
  world.asked.length = 0;
  poll(4000);
  expect(world.asked).toEqual(['new:7600', 'gone:7600', 'new:7600', 'gone:7600']); // a node may be gone permanently
  facts.silentNodes = [];
  world.asked.length = 0;
  poll(4000);
  expect([world.asked, world.problems.list()]).toEqual([[], []]);
});

test('a failed call names its --join address, and a node that is starting or loading is no problem', () => {
  const world = new Addresses();
  const { poll } = seedsOf(world, ['b:7600']);
  const loading = describeLoading('the node', { loadedBytes: 13, totalBytes: 100, leftSeconds: 2 });
  for (const message of [STILL_STARTING, loading]) {
    world.failures.set('b:7600', 'busy');
    poll(1000);
    expect(world.problems.list()).toEqual(['--join b:7600: busy']);
    world.failures.set('b:7600', message);
    poll(1000);
    expect(world.problems.list()).toEqual([]);
  }
});

test('a member exits if a --join address belongs to another cluster at startup, but not later', () => {
  const world = new Addresses();
  const { seeds, ends, poll, learnt } = seedsOf(world, ['b:7600']);
  poll(1000);
  world.replies.set('b:7600', { clusterId: 'cluster-b' });
  poll(2000);
  expect([ends, learnt]).toEqual([[], []]);
  expect(world.problems.list()).toEqual(['--join b:7600 belongs to another cluster, cluster-b']);
  seeds.start();
  world.world.run(1000);
  expect(ends).toEqual([
    expect.stringContaining('/data belongs to cluster cluster-a, but b:7600 belongs to cluster cluster-b'),
  ]);
});

test('a node whose advertised address does not lead to it reports that until it does', () => {
  const { world, problems, client, replies } = new Addresses();
  const self = makeInstance(1);
  const address = self.addresses.grpc;
  checkAdvertisedAddress({ self, client, timers: world.timers, problems, isStopped: () => false });
  world.run(100);
  const told = 'but this node advertises that address (--advertise-host)';
  expect(problems.list()).toEqual([`${address}: refused, ${told}`]);
  replies.set(address, { self: makeInstance(2) });
  world.run(6000);
  expect(problems.list()).toEqual([`a different node responds at ${address}, ${told}`]);
  replies.set(address, { self });
  world.run(6000);
  expect(problems.list()).toEqual([]);
});
