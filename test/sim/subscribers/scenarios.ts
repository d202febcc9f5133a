/** Faults after which a subscriber must have every message or be closed, and faults that must close nobody (docs/design/reads.md#pubsub). */
import assert from 'node:assert/strict';

import { Prng } from '../../../src/foundation/base/index.js';
import { LogDamage } from '../faults/log-damage.js';
import type { Machine } from '../world/cluster.js';
import { PlainWorld } from '../worlds/plain-world.js';
import { ScriptedClient } from '../worlds/proxy-world.js';
import { SubscriberWorld, type Source } from './subscriber-world.js';

const RESUBSCRIBE_MS = 1_000;

/** A subscriber on `b` is frozen, and `a` confirms messages without it. */
function skipFrozenNode(seed: number) {
  const world = new SubscriberWorld(seed);
  const [a, b, c] = world.rotated(seed);
  const subscriber = world.subscribe(b);
  world.untilConfirmed();
  world.cluster.pause(b);
  world.run(2_500);
  const publisher = world.publish(a, 'publish');
  return { world, a, b, c, subscriber, publisher };
}

/** The last messages of a shard are sent while the link to the subscriber's node is down. */
function missTail(seed: number, source: Source, frozenMs: number) {
  const world = new SubscriberWorld(seed);
  const [a, b] = world.rotated(seed);
  const subscriber = world.subscribe(b, source === 'keyspace' ? 'keyspace' : 'channel');
  world.untilConfirmed();
  world.cluster.pause(b);
  world.run(7_000);
  world.publish(a, source, source === 'keyspace' ? 0.25 : 100);
  world.run(source === 'keyspace' ? 550 : 300);
  world.stopPublishers();
  world.run(frozenMs);
  world.cluster.resume(b);
  world.check();
  return subscriber;
}

export const SUBSCRIBER_SCENARIOS = {
  /** The only node that skipped the subscriber dies, at some point after its first message. */
  senderDiesAfterSkipping(seed: number): void {
    for (const confirmedCount of [1, 12]) {
      const { world, a, b, subscriber, publisher } = skipFrozenNode(seed);
      world.stepUntil('confirmed', 10_000, () => publisher.confirmed.length >= confirmedCount);
      world.run(confirmedCount > 1 ? 3_000 : 0);
      world.cluster.crash(a, 'kill');
      world.cluster.resume(b);
      world.check();
      assert.ok(subscriber.isClosed);
    }
  },

  /** Nobody remembers that the subscriber was skipped. */
  witnessesRestart(seed: number): void {
    const { world, a, b, c } = skipFrozenNode(seed);
    world.run(5_000);
    world.stopPublishers();
    for (const machine of [a, c]) world.cluster.crash(machine, 'kill');
    for (const machine of [a, c]) world.cluster.start(machine);
    world.run(1_000);
    world.cluster.resume(b);
    world.check();
  },

  /** A node that is cut off confirms neither a message nor a subscription, and the others keep their subscribers. */
  senderIsCutOff(seed: number): void {
    const world = new SubscriberWorld(seed);
    const [a, b] = world.rotated(seed);
    const [near] = [world.subscribe(a), world.subscribe(b)];
    world.untilConfirmed();
    const publisher = world.publish(a, 'publish');
    world.run(500);
    world.network.isolate(a.nodeId);
    world.run(3_500);
    const late = world.subscribe(a);
    world.run(8_000);
    assert.deepEqual([near.isClosed, late.isClosed, late.confirmedMs], [true, true, Infinity]);
    assert.match(publisher.errors[0] ?? '', /OUTCOMEUNKNOWN/);
    world.network.heal();
    world.run(3_000);
    world.check();
    world.checkConnected([b]);
  },

  /** The first subscriber of a node arrives just after the publisher's node has stopped hearing from it. */
  subscribesBehindCut(seed: number): void {
    const world = new SubscriberWorld(seed);
    const [a, b] = world.rotated(seed);
    world.run(4_000);
    world.publish(a, 'publish', 50);
    world.run(100);
    world.network.cut(a.nodeId, b.nodeId);
    world.subscribe(b, 'channel', true);
    world.run(500 + 500 * (seed % 8));
    world.cluster.crash(a, 'kill');
    world.check();
    assert.ok(world.subscribers.some(({ isClosed, confirmedMs }) => !isClosed && confirmedMs < Infinity));
  },

  /** The leader still has the messages and the changes, which are more than it repeats unasked. */
  tailIsDelivered(seed: number): void {
    for (const source of ['script', 'keyspace'] as const) assert.ok(!missTail(seed, source, 0).isClosed);
  },

  tailIsLost(seed: number): void {
    assert.ok(missTail(seed, 'script', 11_000).isClosed);
  },

  /** The change feed is too short, which concerns only the subscribers of keyspace notifications. */
  changesAreLost(seed: number): void {
    const world = new SubscriberWorld(seed, { bytesMax: 4096, eventsMax: 64 });
    const [a, b] = world.rotated(seed);
    const subscribers = [world.subscribe(b, 'keyspace'), world.subscribe(b, 'pattern')];
    world.untilConfirmed();
    world.publish(a, 'keyspace');
    world.fill('{one}', 200);
    world.check();
    assert.deepEqual(
      subscribers.map(({ isClosed }) => isClosed),
      [true, false],
    );
  },

  /** The subscriber's node reaches the majority, but not the leader, which goes on publishing. */
  leaderIsOutOfReach(seed: number): void {
    const world = new SubscriberWorld(seed);
    const a = world.leaderOf(1);
    const b = world.rotated(seed).find((each) => each !== a) as Machine;
    world.subscribe(b);
    world.untilConfirmed();
    world.network.cut(a.nodeId, b.nodeId);
    // Together, the publishers' keys are in both shards.
    for (let i = 0; i < 4; i++) world.publish(a, 'script');
    world.run(2_000);
    world.check();
  },

  /** A publisher behind the proxy loses its replies and then its node. */
  publisherMoves(seed: number): void {
    const world = new SubscriberWorld(seed);
    const publisher = world.publish('proxy', seed % 2 === 0 ? 'publish' : 'transaction', 50);
    world.run(500);
    const others = world.cluster.machines.filter((each) => each !== world.usedMachine);
    for (const machine of others) world.subscribe(machine);
    world.untilConfirmed();
    world.replyBytesLeft = 0;
    world.run(300);
    world.failOver();
    world.check();
    world.checkConnected(others);
    assert.deepEqual(publisher.errors, []);
  },

  /** Each node in turn is killed or stopped, and comes back. */
  othersRestart(seed: number): void {
    const world = new SubscriberWorld(seed);
    world.subscribeEverywhere();
    world.publishEverywhere();
    for (const [i, victim] of world.rotated(seed).entries()) {
      world.run(RESUBSCRIBE_MS);
      world.untilConfirmed();
      const open = world.subscribers.filter(({ isClosed }) => !isClosed);
      const isProxyThere = world.links.some(({ address }) => address === victim.settings.resp[0]?.address);
      if (i === 1) stop(world, victim);
      else world.cluster.crash(victim, 'kill');
      world.run(i === 0 ? 6_000 : 100);
      world.restart(victim);
      world.run(RESUBSCRIBE_MS);
      const others = world.cluster.machines.filter((each) => each !== victim);
      world.checkConnected(isProxyThere ? others : [...others, 'proxy'], open);
    }
    world.check();
    for (const { source, errors, waitedMsMax } of world.publishers)
      if (source === 'publish') assert.deepEqual([errors, waitedMsMax < 3_000], [[], true]);
  },

  /** Shards split and merge, leaders change, and a link breaks for a moment. */
  shardsChange(seed: number): void {
    const world = new SubscriberWorld(seed);
    const [a, b] = world.rotated(seed);
    world.subscribeEverywhere();
    world.publishEverywhere();
    const added = world.split(1);
    world.run(1_000);
    world.cluster.transfer(world.leaderOf(added), added, (world.leaderOf(added) === a ? b : a).nodeId);
    const burst = [world.publish(a, 'publish', 2), world.publish(a, 'script', 2)];
    world.run(20);
    world.network.cut(a.nodeId, b.nodeId);
    world.run(20);
    world.network.heal();
    for (const publisher of burst) publisher.isStopped = true;
    world.run(1_000);
    world.merge(1, added);
    world.run(1_000);
    world.check();
    world.checkConnected([...world.cluster.machines, 'proxy']);
  },

  /** A node that has lost a part of its log takes the time of day as its boot number. */
  senderHasLostBatches(seed: number): void {
    const world = new SubscriberWorld(seed);
    const [a, b] = world.rotated(seed);
    world.run(2_000);
    world.cluster.crash(a, 'kill');
    a.isDamaged = true;
    assert.ok(new LogDamage(a.disk, a.masterKeys).loseSomeBatch(new Prng(seed)));
    world.restart(a);
    const subscriber = world.subscribe(b);
    world.untilConfirmed();
    const publisher = world.publish(a, 'publish');
    world.run(1_000);
    assert.ok(publisher.confirmed.length > 0, 'PUBLISH got no reply');
    world.cluster.pause(b);
    world.run(7_000);
    world.cluster.resume(b);
    world.check();
    assert.deepEqual([publisher.errors, subscriber.isClosed], [[], true]);
  },

  /** A node joins and gets a subscriber while the sender is frozen. The sender then publishes before it has the new map. */
  senderLacksNewMember(seed: number): void {
    const world = new SubscriberWorld(seed);
    const a = world.rotated(seed).find((each) => each !== world.leaderOf(0)) as Machine;
    const client = connect(world, a);
    client.ask('PING');
    world.cluster.pause(a);
    client.send('PUBLISH news early');
    const added = world.cluster.add();
    world.until('joined', 30_000, () => (world.cluster.status(added)?.nodeId ? null : 'no member'));
    world.run(500);
    const subscriber = world.subscribe(added);
    world.untilConfirmed();
    client.send('PUBLISH news late');
    world.run(100);
    assert.ok(!subscriber.isClosed);
    world.cluster.resume(a);
    assert.match(client.take(2).join(), /^\d,\d$/);
    world.run(3_000);
    assert.ok(subscriber.isClosed || subscriber.received.includes('late'), 'it missed a message');
  },

  /** The subscriber's node stalls for less than the time limit, just before its next keep-alive is due. */
  subscriberStalls(seed: number): void {
    const world = new PlainWorld(1, seed, { nodes: 7, replicas: 1, network: { keepAliveMs: 1_000 } });
    // Nodes that share a group exchange heartbeats much more often.
    const { machines } = world.cluster;
    const b = machines.find((each) => world.cluster.status(each)?.replicas.length === 0) as Machine;
    const clients = machines.filter((each) => each !== b).map((each) => connect(world, each));
    const subscriber = connect(world, b);
    subscriber.ask('SUBSCRIBE news');
    for (let idleMs = 3_000; idleMs < 4_000; idleMs += 400) {
      world.run(idleMs);
      world.cluster.pause(b);
      for (const client of clients) client.send('PUBLISH news m');
      world.run(1_900);
      world.cluster.resume(b);
      for (const client of clients) assert.deepEqual(client.take(1), ['1']);
    }
    world.run(2_000);
    assert.ok(!subscriber.isClosed, 'a subscriber was closed');
  },

  /** A node is gone without refusing connections, and the sender's event loop stalls again and again. */
  senderStalls(seed: number): void {
    const world = new SubscriberWorld(seed);
    const [a, b] = world.rotated(seed);
    world.cluster.pause(b);
    world.run(8_000);
    const publisher = world.publish(a, 'publish');
    for (let i = 0; i < 4; i++) {
      world.cluster.pause(a);
      world.run(800);
      world.cluster.resume(a);
      world.run(700);
    }
    assert.deepEqual(publisher.errors, []);
    assert.ok(publisher.confirmed.length > 20, 'PUBLISH got no reply');
  },

  /** Nobody can publish while a cluster's only node is frozen, as in a debugger. */
  onlyNodeIsFrozen(seed: number): void {
    const world = new PlainWorld(1, seed, { nodes: 1 });
    const [machine] = world.cluster.machines as [Machine];
    const client = connect(world, machine);
    client.ask('SUBSCRIBE news');
    world.run(100);
    world.cluster.pause(machine);
    world.run(70_000);
    world.cluster.resume(machine);
    world.run(2_000);
    assert.ok(!client.isClosed, 'a subscriber was closed');
  },

  /** Kills, freezes and partitions of random lengths, which overlap. The last ones may never end. */
  randomFaults(seed: number): void {
    const world = new SubscriberWorld(seed);
    const { cluster, network } = world;
    const prng = new Prng(seed);
    const frozen = new Set<Machine>();
    world.subscribeEverywhere();
    world.publishEverywhere();
    for (let step = 0; step < 8; step++) {
      const [a, b] = world.rotated(prng.below(3));
      const fault = prng.below(7);
      if (a.life === null) cluster.start(a);
      else if (frozen.delete(a)) cluster.resume(a);
      else if (fault === 0) cluster.crash(a, 'kill');
      else if (fault === 1) {
        frozen.add(a);
        cluster.pause(a);
      } else if (fault === 2) network.cut(a.nodeId, b.nodeId);
      else if (fault === 3) network.cutOneWay(a.nodeId, b.nodeId);
      else if (fault === 4) network.isolate(a.nodeId);
      else network.heal();
      world.run(prng.below(prng.chance(0.5) ? 500 : 5_000));
    }
    world.stopPublishers();
    for (const machine of frozen) cluster.resume(machine);
    if (prng.chance(0.5)) network.heal();
    world.run(4_000);
    world.check();
  },
} satisfies Record<string, (seed: number) => void>;

function connect(world: PlainWorld, { settings }: Machine): ScriptedClient {
  return new ScriptedClient(world, settings.resp[0]?.address ?? '');
}

function stop(world: SubscriberWorld, machine: Machine): void {
  let isStopped = false;
  world.cluster.stop(machine, () => (isStopped = true));
  world.until('stopped', 60_000, () => (isStopped ? null : 'running'));
}
