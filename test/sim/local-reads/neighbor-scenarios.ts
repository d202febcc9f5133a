/** Scripted scenarios in which a node without a replica reads at a neighbor (docs/design/reads.md#neighbors). */
import assert from 'node:assert/strict';

import { must } from '../../../src/foundation/base/index.js';
import type { Machine } from '../world/cluster.js';
import { Load, LOCAL_MS, ReadWorld, ROUND_TRIP_MS, SIX_NODES } from './read-world.js';
import { holdBack, inBothModes, Stage } from './stage.js';

/** The wait for a silent neighbor, two rounds of the gateway's timer, and the leader's response. */
const DELAY_MS_MAX = 250 + 50 + 2 * ROUND_TRIP_MS;
/** Longer than a silent neighbor is skipped. */
const RETURN_MS = 11_000;

function expectAtMost(samples: readonly number[], ms: number, what: string): void {
  assert.ok(samples.length > 0, `${what}, no read was answered`);
  assert.ok(Math.max(...samples) <= ms, `${what}, a read took ${Math.max(...samples)} ms`);
}

/** Starts a fault, and returns a function that ends it. */
type Fault = (world: ReadWorld, neighbor: Machine) => () => void;

/** The node's reads leave its zone while its neighbor is unhealthy, and then return. */
function withFault(fault: Fault): (seed: number) => void {
  return (seed) => {
    const world = new ReadWorld(seed, 'lease', SIX_NODES);
    world.set('balance.load', 'off');
    const { machine, neighbors } = world.outsider;
    const writer = new Load(world, world.leader, 50, (count) => `SET other ${count}`);
    const reader = new Load(world, machine, 10, () => 'GET a');
    const readsDuring = (ms: number): number[] => {
      reader.take();
      world.run(ms);
      const samples = reader.take();
      assert.ok(samples.length >= ms / 10 - 1, `only ${samples.length} reads were answered in ${ms} ms`);
      return samples;
    };
    world.run(500);
    expectAtMost(readsDuring(200), ROUND_TRIP_MS / 2, 'before the fault');

    const end = fault(world, neighbors[0]);
    expectAtMost(readsDuring(600), DELAY_MS_MAX, 'when the fault began');
    const during = readsDuring(1000);
    expectAtMost(during, 2 * ROUND_TRIP_MS, 'during the fault');
    // Most reads don't try the neighbor first.
    expectAtMost(during.slice(0, 90), 1.5 * LOCAL_MS + ROUND_TRIP_MS, 'during the fault');

    end();
    world.run(RETURN_MS);
    expectAtMost(readsDuring(200), ROUND_TRIP_MS / 2, 'after the fault');
    assert.deepEqual([...reader.errors, ...writer.errors], []);
  };
}

/** The neighbor gets a read after the connection's later write, and responds before the leader does. */
function lateAtNeighbor(stage: Stage): void {
  const { world, reader, entry, follower } = stage;
  stage.setUp('SET a 0');
  world.delayLink(entry, follower, 20);
  world.delayLink(world.leader, entry, 40);
  assert.deepEqual(reader.begin('GET a', 'SET a 1', 'GET a')(), ['0', 'OK', '1']);
}

function longRead(bytes: number): string {
  return `EVAL_RO return{redis.call('get',KEYS[1]),string.rep('v',${bytes})} 1 a`;
}

/** A read passes one whose long result is being fetched. Then the connection writes, or the neighbor dies. */
function longResultAtNeighbor(seed: number): void {
  for (const [after, event, expected] of [
    [['GET a'], 'write', /^\[0 v+, 0, OK$/],
    [['GET a'], 'crash', /^CLUSTERDOWN .*, 0$/],
    [[], 'crash', /^\[1 v+$/],
  ] as const) {
    const stage = new Stage(seed, 'lease', SIX_NODES);
    const { world, writer, reader, entry, follower } = stage;
    stage.setUp('SET a 0');
    reader.ask(longRead(1_100_000));
    world.delayLink(follower, entry, 30);
    const reads = reader.begin(longRead(1_100_000), ...after);
    world.run(45);
    writer.ask('SET a 1');
    if (event === 'crash') world.cluster.crash(follower, 'kill');
    const write = event === 'write' ? reader.begin('SET b 1') : () => [];
    assert.match([...reads(), ...write()].map((reply) => reply.slice(0, 40)).join(', '), expected);
  }
}

/** A read that can't run again outlasts a pause of the neighbor that has its long result. */
function pausedWithLongResult(seed: number): void {
  const stage = new Stage(seed, 'lease', SIX_NODES);
  const { world, reader, entry, follower } = stage;
  stage.setUp('SET a 0');
  reader.ask(longRead(1_100_000));
  world.delayLink(follower, entry, 30);
  const reads = reader.begin(longRead(1_100_000), 'GET a');
  world.run(45);
  world.cluster.pause(follower);
  world.run(400);
  world.cluster.resume(follower);
  const replies = reads().map((reply) => reply.slice(0, 80));
  assert.match(replies.join(', '), /^\[0 v+, 0$/);
}

/** The reader's node pauses while it fetches a long result, and runs its timers before it gets the next slice. */
function pausedWhileFetching(seed: number): void {
  const stage = new Stage(seed, 'lease', SIX_NODES);
  const { world, writer, reader, entry, follower } = stage;
  stage.setUp('SET a 0');
  reader.ask(longRead(2_200_000));
  world.delayLink(follower, entry, 100);
  const read = reader.begin(longRead(2_200_000));
  world.run(290);
  world.delayLink(follower, entry, 330);
  world.run(30);
  world.delayLink(follower, entry, 0);
  world.cluster.pause(entry);
  writer.send(['SET a 1']);
  world.run(305);
  world.cluster.resume(entry);
  assert.equal(read()[0]?.slice(0, 4), '[0 v', 'the read ran again');
}

/** The node returns to a neighbor that had been silent, while a connection still has reads at its other, slow one. */
function changedNeighbor(seed: number): void {
  const stage = new Stage(seed, 'quorum', { nodes: 6, replicas: 5, zones: 2 }, (world) => {
    const spare = must(
      world.cluster.machines.find((machine) => !world.hasReplica(machine)),
      'a node without a replica',
    );
    const far = world.cluster.machines.find(({ index }) => world.zoneOf(index) !== world.zoneOf(spare.index));
    world.set('balance.load', 'off');
    world.cluster.transfer(world.leader, 1, must(far, 'a node in the other zone').nodeId);
    world.run(1000);
  });
  const { world, writer, reader, entry } = stage;
  const { neighbors } = world.outsider;
  stage.setUp('SET a 0');
  const hasRead = ({ life }: Machine): boolean => life?.metrics.sum('follower_reads_total') !== 0;
  const first = must(neighbors.find(hasRead), 'the first neighbor');
  const second = must(
    neighbors.find((each) => each !== first),
    'the second neighbor',
  );
  world.cluster.pause(first);
  reader.ask('GET a');
  world.cluster.resume(first);
  world.delayLink(entry, second, 100);
  world.run(9500);
  const values: number[] = [];
  const samples: number[] = [];
  world.every(
    () => 10,
    () => {
      writer.send(['INCR a']);
      reader.send(['GET a'], (reply, tookMs) => (values.push(Number(reply)), samples.push(tookMs)));
    },
  );
  world.run(1200);
  assert.ok(must(samples[0], 'a read') > 100, 'the second neighbor got no reads');
  expectAtMost(samples.slice(-10), 4 * ROUND_TRIP_MS, 'in the end');
  assert.deepEqual(
    values,
    values.toSorted((a, b) => a - b),
    'a read went back in time',
  );
}

/** The neighbor withdraws a read, and answers the next one before the node has learned of that. */
function withdrawnAtNeighbor(stage: Stage): void {
  const { world, writer, reader, entry, follower } = stage;
  stage.setUp('SET a 0');
  world.delayLink(follower, entry, 40);
  const first = reader.begin('MULTI', 'GET a', 'OBJECT IDLETIME a', 'EXEC');
  world.run(10);
  const second = reader.begin('GET a');
  world.run(10);
  writer.ask('SET a 1');
  assert.deepEqual([first().at(-1), ...second()], ['[1 0]', '1']);
}

/** The neighbor's replica moves to the reader's node, or to the third node of their zone. */
function movedFromNeighbor(seed: number): void {
  for (const isToReader of [true, false]) {
    const { world, entry, follower } = new Stage(seed, 'lease', { ...SIX_NODES, nodes: 9 });
    world.set('rebalance', 'manual');
    const third = world.cluster.machines.find(
      (machine) => machine !== follower && world.areInOneZone(machine.nodeId, entry.nodeId),
    );
    const to = (isToReader ? entry : must(third, 'a third node')).nodeId;
    const reader = new Load(world, entry, 1, () => 'GET a');
    const move = { action: 'migrate', group: 1, from: follower.nodeId, to } as const;
    world.cluster.call(entry, 'manage', { ...move, dryRun: false, forwarded: false }, () => undefined);
    world.stepUntil('the move', 20_000, () => !world.hasReplica(follower));
    world.run(1000);
    expectAtMost(reader.take(), 4 * ROUND_TRIP_MS, 'during the move');
    world.run(100);
    expectAtMost(reader.take(), ROUND_TRIP_MS / 2, 'after the move');
    assert.deepEqual(reader.errors, []);
  }
}

/** A steady stream of reads doesn't hold up the neighbor's shutdown. */
function stoppingNeighbor(seed: number): void {
  const { world, entry, follower } = new Stage(seed, 'quorum', SIX_NODES);
  const reader = new Load(world, entry, 1, () => 'GET a');
  world.run(100);
  world.cluster.stop(follower, () => undefined);
  world.run(1000);
  assert.ok(follower.life === null, 'the neighbor is still shutting down');
  expectAtMost(reader.take(), 4 * ROUND_TRIP_MS, 'during the shutdown');
  assert.deepEqual(reader.errors, []);
}

/** The reader's node pauses, and runs its timers before it gets the neighbor's response. */
function pausedBesideNeighbor(seed: number): void {
  const stage = new Stage(seed, 'lease', SIX_NODES);
  const { world, reader, entry, follower } = stage;
  stage.setUp('SET a 0');
  world.delayLink(follower, entry, 305);
  const read = reader.begin('GET a');
  world.run(2);
  world.delayLink(follower, entry, 0);
  world.cluster.pause(entry);
  world.run(300);
  world.cluster.resume(entry);
  read();
  world.run(50);
  expectAtMost([reader.time('GET a')], ROUND_TRIP_MS / 2, 'after the pause');
}

export const NEIGHBOR_SCENARIOS = {
  lateAtNeighbor: inBothModes(lateAtNeighbor, SIX_NODES),
  withdrawnAtNeighbor: inBothModes(withdrawnAtNeighbor, SIX_NODES),
  longResultAtNeighbor,
  pausedWithLongResult,
  pausedWhileFetching,
  changedNeighbor,
  movedFromNeighbor,
  stoppingNeighbor,
  pausedBesideNeighbor,
  deadNeighbor: withFault((world, neighbor) => {
    world.cluster.crash(neighbor, 'kill');
    return () => world.start(neighbor);
  }),
  pausedNeighbor: withFault(({ cluster }, neighbor) => {
    cluster.pause(neighbor);
    return () => cluster.resume(neighbor);
  }),
  slowNeighbor: withFault((world, neighbor) => {
    const { machine } = world.outsider;
    world.delayLink(neighbor, machine, 400);
    return () => world.delayLink(neighbor, machine, 0);
  }),
  cutOffNeighbor: withFault(({ network }, neighbor) => {
    network.isolate(neighbor.nodeId);
    return () => network.heal();
  }),
  laggingNeighbor: withFault((world, neighbor) => holdBack(world.raftOf(neighbor), 'append').end),
};
