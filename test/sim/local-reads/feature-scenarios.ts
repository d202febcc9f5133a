/**
 * Features that depend on what only the leader knows, or on its learning of a follower's reads
 * (docs/design/reads.md#linearizable-reads). nodes/follower-features.test.ts runs these scenarios.
 */
import assert from 'node:assert/strict';

import { encodeUtf8, must } from '../../../src/foundation/base/index.js';
import { show } from '../clients/resp-call.js';
import { startTier } from '../clients/rule-client.js';
import { FollowerWorld, STEADY } from './follower-world.js';
import type { Mode } from './read-world.js';

export const UNDECLARED = "EVAL_RO return(redis.call('get',ARGV[1])) 0 k";

/** A client reads k while it is being written. `mode` has the options of CLIENT TRACKING. */
export function trackedRead(reads: Mode, mode: string, read: readonly string[], layout = {}): void {
  const world = new FollowerWorld(reads, 1, { ...layout, network: { ...STEADY, delayMs: [0.2, 3] } });
  const { atLeader, atFollower, prng } = world;
  const target = mode === ' REDIRECT' ? world.open(world.leader) : atFollower;
  const id = mode === ' REDIRECT' ? ` ${target.ask('CLIENT ID')}` : '';
  target.ask(mode === ' REDIRECT' ? 'SUBSCRIBE __redis__:invalidate' : 'HELLO 3');
  atFollower.ask(`CLIENT TRACKING ON${mode}${id}`);
  let cached: string | null = null;
  target.onPush = () => (cached = null);
  let keptCount = 0;
  for (let round = 0; round < 300; round++) {
    world.follower.disk.slowSyncFactor = 1 + prng.below(8);
    atLeader.send(['INCR other']);
    world.run(prng.below(6));
    atLeader.send([`SET k ${round}`]);
    world.run(round % 10 === 0 ? 50 : prng.below(8));
    // Two connections have no order, so with REDIRECT, a reply counts only if no invalidation has overtaken it.
    cached = 'pending';
    atFollower.send(
      read,
      (reply) => (cached = target === atFollower || cached !== null ? show(reply) : null),
    );
    world.run(100);
    assert.ok([null, String(round)].includes(cached), `the client kept ${cached} after ${round} was written`);
    if (cached !== null) keptCount++;
    atLeader.ask('DEL k');
    world.run(30);
  }
  assert.ok(keptCount > 0);
}

/**
 * A tracking client reads b behind a slow write in another shard, and b changes before the replies are sent. Returns
 * what the client then has in its cache.
 */
function readBehindSlowWrite(reads: Mode, isTrackingOn: boolean): string | null {
  const world = new FollowerWorld(reads, 3);
  const { atLeader, atFollower } = world;
  const tracking = ['CLIENT TRACKING ON'];
  atFollower.ask('HELLO 3', ...(isTrackingOn ? tracking : []));
  world.prepare('SET b old');
  let cached: string | null = null;
  atFollower.onPush = () => (cached = null);
  const slow = world.leaderOf(3);
  world.cluster.pause(slow);
  atFollower.send(['SET a 1', ...(isTrackingOn ? [] : tracking), 'GET b'], (reply) => (cached = show(reply)));
  world.run(20);
  atLeader.send(['SET b new']);
  world.run(100);
  world.cluster.resume(slow);
  world.run(1000);
  return cached;
}

function eviction(reads: Mode, layout = {}): void {
  const world = new FollowerWorld(reads, 1, layout);
  world.set('eviction.policy', 'lru');
  world.set('memory.maxItems', '200');
  world.run(3000);
  const [hot, unused] = [world.fill('hot', 20), world.fill('unused', 20)];
  world.run(300);
  for (let round = 0; round < 30; round++) {
    for (const key of hot) world.locally(() => world.atFollower.ask(`GET ${key}`));
    world.run(300);
    world.prepare(`MSET ${Array.from({ length: 20 }, (_, i) => `new${round}:${i} v`).join(' ')}`);
  }
  assert.deepEqual(
    [hot, unused].map((keys) => world.number('EXISTS', ...keys)),
    [20, 0],
  );
}

function idleTimes(reads: Mode): void {
  const world = new FollowerWorld(reads);
  const { atLeader, atFollower } = world;
  const connections = world.cluster.machines.map((machine) => world.open(machine));
  const idleTimesOf = (key: string): number[] =>
    connections.flatMap((each) => [
      Number(each.ask(`OBJECT IDLETIME ${key}`)),
      Number(each.ask('MULTI', `OBJECT IDLETIME ${key}`, 'EXEC').slice(1, -1)),
      Number(each.ask(`EVAL_RO return(redis.call('OBJECT','IDLETIME',KEYS[1])) 1 ${key}`)),
    ]);
  world.prepare('MSET k 1 unused 1');
  for (const [reader, use] of [
    [atFollower, 'GET k'],
    [atFollower, 'TOUCH k'],
    [atLeader, 'GET k'],
  ] as const) {
    world.run(10_000);
    world.locally(() => reader.ask(use, 'EXISTS unused'));
    assert.ok(Number(reader.ask('OBJECT IDLETIME k')) <= 1);
    world.run(10_000);
    reader.ask(use);
    world.run(300);
    assert.ok(Math.max(...idleTimesOf('k')) <= 1);
    assert.ok(Math.min(...idleTimesOf('unused')) >= 20);
  }
}

function coldKey(reads: Mode): void {
  const world = new FollowerWorld(reads);
  world.until('the rule', 30_000, startTier(world.cluster, 'max-memory=4kb max-disk=1gb'));
  const keys = world.fill('key', 100, 200);
  world.run(20_000);
  const kv = must(world.leader.life?.kvs[0], 'shard');
  const key = must(
    keys.find((each) => kv.isCold(encodeUtf8(each))),
    'a cold key',
  );
  world.locally(() => world.atFollower.ask(`GET ${key}`));
  world.run(1000);
  assert.equal(kv.isCold(encodeUtf8(key)), true);
  world.locally(() => world.atFollower.ask(`GET ${key}`));
  world.run(1000);
  assert.equal(kv.isCold(encodeUtf8(key)), false);
}

function blockedRead(reads: Mode): void {
  const world = new FollowerWorld(reads);
  let reply = '';
  world.atFollower.send(['XREAD BLOCK 0 STREAMS s $'], (each) => (reply = show(each)));
  world.run(300);
  const hasReaders = world.follower.rafts.some((raft) => raft.hasReaders);
  assert.equal(hasReaders, false, 'a blocked client earned its node a lease');
  world.prepare('XADD s 1-1 f v', 'DEL s');
  assert.equal(reply, '[[s [[1-1 [f v]]]]]');
}

function readAcrossShards(reads: Mode): void {
  const world = new FollowerWorld(reads, 3);
  const { atLeader, atFollower } = world;
  world.prepare('MSET a 1 b 1');
  world.stallFollower();
  atLeader.ask('INCR {a}other', 'INCR {b}other');
  assert.equal(
    world.locally(() => atFollower.ask('MGET a b')),
    '[1 1]',
  );
  assert.equal(
    world.locally(() => atFollower.ask('MULTI', 'GET a', 'STRLEN b', 'EXEC')),
    '[1 1]',
  );
  atLeader.ask('MSET a 2 b 2');
  assert.equal(atFollower.ask('MGET a b'), '[2 2]');
}

/** All clocks were an hour ahead for a while, and the shard's time can't go back. */
function fastShardClock(reads: Mode): void {
  const world = new FollowerWorld(reads);
  for (const stepMs of [3_600_000, -3_600_000]) {
    for (const { clock } of world.cluster.machines) clock.wallOffsetMs += stepMs;
    world.run(3000);
    world.prepare('SET k 1 PX 60000');
  }
  const before = Number(world.atFollower.ask('PTTL k'));
  world.run(1000);
  assert.ok(Number(world.atFollower.ask('PTTL k')) < before - 500, "a key's time stood still");
}

export const FEATURE_SCENARIOS = {
  trackedScript: (reads: Mode) => trackedRead(reads, '', [UNDECLARED]),
  trackingBegins: (reads: Mode) => assert.equal(readBehindSlowWrite(reads, false), 'new'),
  lateReply: (reads: Mode) => assert.equal(readBehindSlowWrite(reads, true), null),
  eviction,
  idleTimes,
  coldKey,
  blockedRead,
  readAcrossShards,
  fastShardClock,
};
