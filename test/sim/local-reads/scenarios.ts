/**
 * Scripted scenarios for reads at followers (docs/design/reads.md#linearizable-reads). Most of them hang a follower's disk, so
 * that it receives entries but applies none. local-read-mutants.ts shows that each scenario can fail.
 */
import assert from 'node:assert/strict';

import { must } from '../../../src/foundation/base/index.js';
import type { CacheClient } from '../../../src/client/index.js';
import type { Machine } from '../world/cluster.js';
import { CacheWorld } from '../worlds/cache-world.js';
import { runUnderFaults } from './faults-run.js';
import { NEIGHBOR_SCENARIOS } from './neighbor-scenarios.js';
import { ORDER_SCENARIOS } from './order-scenarios.js';
import { PROMISE_SCENARIOS } from './promise-scenarios.js';
import { ROUND_TRIP_MS, SIX_NODES, type Connection, type ReadWorld } from './read-world.js';
import { SHARD_SCENARIOS } from './shard-scenarios.js';
import { holdBack, inBothModes, Stage } from './stage.js';

/** Each write, a read whose result it changes, and the new result. */
const CHANGES: readonly [readonly string[], string, string][] = [
  [['SET a 1'], 'GET a', '1'],
  [['MSET c 1 a 1'], 'MGET b a', '[0 1]'],
  [['MULTI', 'INCR c', 'INCR a', 'EXEC'], 'GET a', '1'],
  [["EVAL redis.call('set',ARGV[1],1) 1 c a"], 'GET a', '1'],
  [['MULTI', "EVAL redis.call('set',ARGV[1],1) 1 c a", 'EXEC'], 'GET a', '1'],
  [['FLUSHDB'], 'GET a', '(nil)'],
  [['SWAPDB 0 1'], 'GET a', '(nil)'],
  [['SET c 1'], 'DBSIZE', '4'],
  [['SET a 1'], 'SORT_RO list BY nosort GET *', '[1]'],
  [['SET a 1'], "EVAL_RO return\tredis.call('get',ARGV[1]) 1 b a", '1'],
  // This entry is too large to be examined.
  [[`SET a ${'v'.repeat(1_100_000)}`], 'STRLEN a', '1100000'],
];

function unappliedWrites(stage: Stage): void {
  for (const [writes, read, expected] of CHANGES) {
    stage.setUp('MSET a 0 b 0', 'RPUSH list a');
    stage.whileHung(() => {
      stage.writer.ask(...writes);
      stage.expectRead(read, expected, writes.join());
    });
  }
}

function evictedKeys(stage: Stage): void {
  const { world, writer } = stage;
  world.set('eviction.policy', 'lru');
  const hasBudget = (): boolean => world.leader.life?.kvs.at(-1)?.budget.itemsMax !== 0;
  world.until('a budget', 30_000, () => (hasBudget() ? null : 'none'));
  const keys = Array.from({ length: 200 }, (_, i) => `key${i}`);
  stage.setUp(...keys.map((key) => `SET ${key} 0`));
  const remaining = keys.filter((key) => writer.ask(`EXISTS ${key}`) === '1');
  stage.whileHung(() => {
    writer.ask(...keys.slice(0, 100).map((key) => `SET new${key} 0`));
    const replies = writer.begin(...remaining.map((key) => `EXISTS ${key}`))();
    const evicted = must(remaining[replies.indexOf('0')], 'an evicted key');
    stage.expectRead(`EXISTS ${evicted}`, '0', 'its eviction');
  });
}

/** The follower's clock is behind, so only an entry's timestamp tells it that a key has expired. */
function expiredKeys(seed: number): void {
  const stage = new Stage(seed, 'quorum');
  const { follower, writer } = stage;
  for (const [write, read] of [
    [['SET a 0 PX 300'], 'GET a'],
    [['HSET a f 0 g 0', 'HPEXPIRE a 300 FIELDS 1 f'], 'HGET a f'],
  ] as const) {
    stage.setUp(...write);
    stage.whileHung(() => {
      follower.clock.wallOffsetMs = -40;
      while (writer.ask(read) === '0');
      stage.expectRead(read, '(nil)', 'it had expired');
    });
    follower.clock.wallOffsetMs = 0;
  }
}

/** The follower's clock is ahead, so a key expires there first. */
function fastFollowerClock(seed: number): void {
  const stage = new Stage(seed, 'quorum');
  stage.setUp('SET a 0 PX 300');
  stage.follower.clock.wallOffsetMs = 40;
  while (stage.reader.ask('GET a') === '0');
  assert.equal(stage.writer.ask('GET a'), '(nil)', 'a key came back after it had expired');
}

/** The read waits at the follower for two round trips and 2 ms, and takes two more round trips through the leader. */
function lateRead(seed: number): void {
  const stage = new Stage(seed, 'quorum');
  stage.setUp('SET a 0');
  stage.whileHung(() => {
    stage.writer.ask('SET a 1');
    stage.reader.send(['GET a']);
    stage.world.run(6 * ROUND_TRIP_MS);
    assert.equal(stage.reader.pendingCount, 0, "a read kept waiting for the follower's disk");
  });
}

/** An internal command undoes a pop whose client has gone. */
function requeuedPop(stage: Stage): void {
  const { world, writer, reader } = stage;
  const other = world.followers[1];
  stage.setUp('RPUSH list job');
  const worker = world.connect(other);
  worker.ask('LPOP none');
  world.delay(other, 30);
  worker.send(['LPOP list']);
  world.run(1);
  worker.close();
  while (reader.ask('LLEN list') === '1');
  stage.whileHung(() => {
    while (writer.ask('LLEN list') === '0');
    stage.expectRead('LLEN list', '1', 'the pop was undone');
  });
}

/** The disk hangs at each step of a cross-shard write. */
function crossShardWrites(stage: Stage): void {
  const { world, writer } = stage;
  for (let hangAtMs = 0; hangAtMs < 12; hangAtMs += 1.5) {
    for (const key of ['a', 'b']) {
      stage.setUp('MSET a 0 b 0');
      const replies = writer.begin('MSET a 1 b 1');
      world.run(hangAtMs);
      stage.whileHung(() => {
        assert.deepEqual(replies(), ['OK']);
        stage.expectRead(`GET ${key}`, '1', 'MSET a 1 b 1');
      });
    }
  }
}

/** Lets the others elect a leader while `minority` is cut off. Returns a connection to that leader. */
function electWithout(world: ReadWorld, minority: readonly Machine[]): Connection {
  const majority = world.cluster.machines.filter((machine) => !minority.includes(machine));
  const leader = () => majority.find((machine) => world.raftOf(machine).leaderReady);
  world.stepUntil('a new leader', 10_000, () => leader() !== undefined);
  return world.connect(must(leader(), 'leader'));
}

function cutOff(world: ReadWorld, minority: readonly Machine[]): void {
  for (const { nodeId } of minority)
    for (const other of world.cluster.machines)
      if (!minority.includes(other)) world.network.cut(nodeId, other.nodeId);
}

/** Appends entries that the leader can't commit. */
function appendUncommitted(world: ReadWorld, leader: Machine): void {
  for (let i = 0; i < 6; i++) {
    world.connect(leader).send([`SET lost${i} 1`]);
    world.run(3);
  }
}

/** A former leader gets a read index from its successor, while its log still has other entries up to that index. */
function divergedLog(seed: number): void {
  const { world, writer } = new Stage(seed, 'quorum');
  const former = world.leader;
  writer.ask('SET a 0');
  const reader = world.connect(former);
  cutOff(world, [former]);
  appendUncommitted(world, former);
  assert.equal(electWithout(world, [former]).ask('SET a 1'), 'OK');
  const raft = world.raftOf(former);
  holdBack(raft, 'append');
  world.network.heal();
  world.stepUntil('it follows', 5000, () => raft.role === 'follower' && raft.leader !== 0);
  world.run(200);
  assert.equal(reader.ask('GET a'), '1', 'a follower judged a read by entries that were never committed');
}

/** A holder has examined entries that a new leader then replaces. */
function replacedEntries(seed: number): void {
  const stage = new Stage(seed, 'lease', { nodes: 5 });
  const { world, follower } = stage;
  const minority = [world.leader, follower];
  stage.setUp('SET a 0');
  cutOff(world, minority);
  appendUncommitted(world, world.leader);
  stage.expectRead('GET a', '0', 'writes of other keys');
  const writer = electWithout(world, minority);
  world.network.heal();
  const raft = world.raftOf(follower);
  const { term } = raft;
  world.stepUntil('its entries are replaced', 5000, () => raft.termAt(raft.lastIndex) > term);
  world.run(20);
  stage.whileHung(() => {
    writer.ask('SET a 1');
    stage.expectRead('GET a', '1', 'SET a 1');
  });
}

/** A read is held up at the follower, and its connection then writes the same key. */
function readThenWrite(stage: Stage): void {
  const { world, writer, reader } = stage;
  for (const gapMs of [0, 0.5, 3, 6.5, 7.5]) {
    stage.setUp('SET a 0');
    stage.whileHung(() => {
      writer.ask('SET a 1');
      const first = reader.begin('GET a');
      world.run(gapMs);
      const rest = reader.begin('GET a', 'SET a 2', 'GET a');
      assert.deepEqual([...first(), ...rest()], ['1', '1', 'OK', '2']);
    });
  }
}

/** The first of two reads goes to the leader, and a write of both keys arrives at about the same time. */
function readsInOrder(cause: 'unapplied' | 'expired'): (stage: Stage) => void {
  return (stage) => {
    const { world, writer, reader } = stage;
    for (const gapMs of [0, 0.3, 2.4]) {
      for (const writeAtMs of [0.4, 1.5, 2.6]) {
        stage.setUp('MSET a 0 b 0');
        const race = (): void => {
          let second = (): string[] => [];
          const first = reader.begin('MGET short a');
          world.after(gapMs, () => (second = reader.begin('GET b')));
          world.after(writeAtMs, () => writer.send(['MSET a 2 b 2']));
          world.run(3);
          const replies = [...first(), ...second()].join(', ');
          assert.doesNotMatch(replies, /2\], 0/, `a read went back in time: ${replies}`);
        };
        if (cause === 'expired') {
          writer.ask('SET short 0 PX 12');
          reader.ask('GET short');
          world.run(12);
          race();
        } else
          stage.whileHung(() => {
            writer.ask('SET a 1');
            race();
          });
      }
    }
  };
}

interface SdkStage {
  readonly world: CacheWorld;
  readonly holder: Machine;
  readonly writer: CacheClient;
  readonly reader: CacheClient;
}

/** An SDK client at the leader has set a to 0, and one at a lease holder reads it. */
function atHolder(scenario: (stage: SdkStage) => Promise<void>): (seed: number) => Promise<void> {
  return (seed) => {
    const world = new CacheWorld({ seed, shards: 1, reads: 'lease' });
    const leader = world.leaderOf(1);
    const holder = must(
      world.cluster.machines.find((machine) => machine !== leader),
      'follower',
    );
    const connectTo = ({ settings }: Machine) => {
      const transport = world.network.cacheTransport(world.loop.owner(), () => settings.grpc);
      return world.connect({ deadline: '1m', breaker: false }, { transport });
    };
    return world.play(async () => {
      const [writer, reader] = [await connectTo(leader), await connectTo(holder)];
      await writer.set('a', 0);
      for (let i = 0; i < 5; i++) {
        await reader.get('a');
        await world.sleep(60);
      }
      await scenario({ world, holder, writer, reader });
    });
  };
}

/** The holder's clock is far too slow for leases, but a `quorum` read relies on no clock. */
async function quorumRead({ world, holder, writer, reader }: SdkStage): Promise<void> {
  holder.clock.setRate(0.02);
  world.network.isolate(holder.nodeId);
  await writer.set('a', 1);
  assert.equal(await reader.get('a'), 0, 'the holder has lost its lease');
  const read = reader.get('a', { consistency: 'quorum' });
  await world.sleep(25);
  // This one may use the lease, but must not confirm the earlier one with it.
  const later = reader.get('a');
  await world.sleep(25);
  holder.clock.setRate(0);
  world.network.heal();
  assert.equal(await read, 1, 'a quorum read relied on a lease');
  await later;
}

/** A lease's read index is known sooner than the leader's, and may be higher. */
async function mixedLevels({ world, writer, reader }: SdkStage): Promise<void> {
  const { prng } = world;
  for (const { disk } of world.cluster.machines) disk.slowSyncFactor = 5;
  for (let round = 0; round < 150; round++) {
    const write = writer.increment('a');
    const reads: Promise<unknown>[] = [];
    for (let i = 0; i < 4; i++) {
      await world.sleep(2 * prng.unit());
      reads.push(reader.get('a', { consistency: prng.pick(['quorum', 'linearizable']) }));
    }
    const values = (await Promise.all(reads)).map(Number);
    assert.deepEqual(
      values,
      values.toSorted((a, b) => a - b),
      `reads went back in time: ${values.join()}`,
    );
    await write;
  }
}

export const LOCAL_READ_SCENARIOS = {
  unappliedWrites: inBothModes(unappliedWrites),
  evictedKeys: inBothModes(evictedKeys, { itemsMax: 100 }),
  expiredKeys,
  fastFollowerClock,
  lateRead,
  requeuedPop: inBothModes(requeuedPop),
  crossShardWrites: inBothModes(crossShardWrites, { shards: 2 }),
  divergedLog,
  replacedEntries,
  readThenWrite: inBothModes(readThenWrite),
  readsBehindUnapplied: inBothModes(readsInOrder('unapplied')),
  readsBehindExpired: inBothModes(readsInOrder('expired')),
  quorumReadAtHolder: atHolder(quorumRead),
  mixedLevelsAtHolder: atHolder(mixedLevels),
  ...ORDER_SCENARIOS,
  ...PROMISE_SCENARIOS,
  ...SHARD_SCENARIOS,
  ...NEIGHBOR_SCENARIOS,
  readThenWriteAtNeighbor: inBothModes(readThenWrite, SIX_NODES),
  readsBehindUnappliedAtNeighbor: inBothModes(readsInOrder('unapplied'), SIX_NODES),
  readsBehindExpiredAtNeighbor: inBothModes(readsInOrder('expired'), SIX_NODES),
  crossShardWritesAtNeighbor: inBothModes(crossShardWrites, { ...SIX_NODES, shards: 2 }),
  underFaults: (seed: number) => runUnderFaults(seed),
  neighborsUnderFaults: (seed: number) => runUnderFaults(seed, SIX_NODES),
};
