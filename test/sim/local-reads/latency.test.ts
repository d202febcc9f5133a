/** What reads at followers cost, and what their leases cost writes (docs/design/reads.md#linearizable-reads). */
import { describe, expect, test } from 'vitest';
import type { Machine } from '../world/cluster.js';
import {
  Load,
  LOCAL_MS,
  MODES,
  PROMISE_MS,
  ReadWorld,
  ROUND_TRIP_MS,
  TICK_MS,
  type Mode,
} from './read-world.js';

const VALUE = 'v'.repeat(1024);
/** A write at the leader takes a round trip and an fsync, and may wait for the fsync before it. */
const WRITE_MS_MAX = LOCAL_MS + ROUND_TRIP_MS + 3;

const roundTripsOf = (ms: number): number => Math.round((ms - LOCAL_MS) / ROUND_TRIP_MS);
const quantileOf = (samples: readonly number[], ratio: number): number =>
  samples.toSorted((a, b) => a - b)[Math.floor(ratio * (samples.length - 1))] ?? Number.NaN;
const expectedRoundTrips = (mode: Mode): number => (mode === 'lease' ? 0 : 1);

/** Starts a reader at each node and a writer of another key at the leader, and lets the leases be granted. */
function underLoad(mode: Mode, nodes = 3) {
  const world = new ReadWorld(1, mode, { nodes });
  const { leader, followers } = world;
  const readers = new Map(
    world.cluster.machines.map((each) => [each, new Load(world, each, 5.3, () => 'GET a')]),
  );
  const writer = new Load(world, leader, 7.1, (count) => `SET other ${count}`);
  const readsAt = (machine: Machine): number[] => readers.get(machine)?.take() ?? [];
  const reset = (): void => [writer, ...readers.values()].forEach((load) => load.take());
  world.run(400);
  reset();
  return { world, leader, followers, readers, writer, readsAt, reset };
}

describe.each(MODES)('with reads: %s', (mode) => {
  test('C2c in three zones, values stay in their zone, and a read takes at most one round trip', () => {
    const world = new ReadWorld(1, mode, { shards: 3 });
    const { machines } = world.cluster;
    const admin = world.connect(world.leader);
    for (let i = 0; i < 30; i++) admin.ask(`SET read${i} ${VALUE}`);
    const bytesDuring = (ms: number): number => {
      const before = world.bytesBetweenNodes;
      world.run(ms);
      return world.bytesBetweenNodes - before;
    };
    // Each node gets one write for 19 reads.
    const writers = machines.map(
      (each) => new Load(world, each, 19, (count) => `SET written${count % 30} ${VALUE}`),
    );
    world.run(200);
    const writeBytes = bytesDuring(2000);
    const readers = machines.flatMap((each) =>
      Array.from({ length: 5 }, () => new Load(world, each, 5, (count) => `GET read${count % 30}`)),
    );
    const readBytes = bytesDuring(2000) - writeBytes;

    expect([...writers, ...readers].flatMap(({ errors }) => errors)).toEqual([]);
    const samples = readers.flatMap((reader) => reader.take());
    const returnedBytes = readers.reduce((sum, { replyBytes }) => sum + replyBytes, 0);
    expect(returnedBytes).toBeGreaterThan(5900 * VALUE.length);
    expect(readBytes).toBeLessThanOrEqual(returnedBytes / 5);
    expect(roundTripsOf(quantileOf(samples, 0.5))).toBe(expectedRoundTrips(mode));
    if (mode === 'lease') expect(quantileOf(samples, 0.95)).toBeLessThan(ROUND_TRIP_MS / 2);
  });

  test('C2c a follower whose disk hangs answers reads without waiting for writes to other keys', () => {
    const { world, followers, writer, readsAt } = underLoad(mode);
    world.hang(followers[0]);
    world.run(300);
    expect(new Set(readsAt(followers[0]).map(roundTripsOf))).toEqual(new Set([expectedRoundTrips(mode)]));
    expect(quantileOf(writer.take(), 1)).toBeLessThan(WRITE_MS_MAX);
  });

  test('C2c a follower forwards a read whose write it can’t apply after about one more round trip', () => {
    const { world, leader, followers } = underLoad(mode);
    const reader = world.connect(followers[0]);
    world.hang(followers[0]);
    world.connect(leader).ask('SET b 1');
    // Two round trips and 2 ms here, the timer's rounding, and at most two round trips for a forwarded read.
    expect(reader.time('GET b')).toBeLessThan(LOCAL_MS + 4 * ROUND_TRIP_MS + 3.1);
    expect(reader.ask('GET b')).toBe('1');
  });

  test('C2c a follower that gets no entries forwards reads at once, until it has caught up', () => {
    const { world, followers, readers, readsAt, reset } = underLoad(mode);
    const [follower] = followers;
    const raft = world.raftOf(follower);
    const step = raft.step.bind(raft);
    raft.step = (message) => (message.type === 'append' ? 'taken' : step(message));
    world.run(300);
    expect(Math.max(...readsAt(follower))).toBeLessThan(LOCAL_MS + 4 * ROUND_TRIP_MS + 3.1);
    world.run(100);
    expect(roundTripsOf(quantileOf(readsAt(follower), 0.9))).toBe(1 + expectedRoundTrips(mode));
    raft.step = step;
    world.run(4000);
    reset();
    world.run(100);
    expect(roundTripsOf(quantileOf(readsAt(follower), 1))).toBe(expectedRoundTrips(mode));
    expect(readers.get(follower)?.errors).toEqual([]);
  });

  test('a connection that always has reads pending returns to its own node after one was forwarded', () => {
    const world = new ReadWorld(1, mode);
    const [follower] = world.followers;
    const admin = world.connect(world.leader);
    const reader = new Load(world, follower, 0.3, () => 'GET a');
    const forwards = () => follower.life?.metrics.counter('forward_total', '').value ?? Number.NaN;
    world.run(200);
    const before = forwards();
    const resume = world.hang(follower);
    admin.ask('SET a 1');
    world.stepUntil('a read is forwarded', 100, () => forwards() > before);
    resume();
    world.run(20);
    const after = forwards();
    reader.take();
    world.run(100);
    expect(forwards()).toBe(after);
    expect(roundTripsOf(quantileOf(reader.take(), 1))).toBe(expectedRoundTrips(mode));
  });

  test('with five replicas, the leader runs a round for a follower that has no lease', () => {
    const { world, followers, writer, readsAt } = underLoad(mode, 5);
    world.run(300);
    for (const follower of followers)
      expect(roundTripsOf(quantileOf(readsAt(follower), 0.5))).toBe(2 * expectedRoundTrips(mode));
    expect(quantileOf(writer.take(), 1)).toBeLessThan(WRITE_MS_MAX);
  });

  test('a group quiesces once it has no readers, and the next read wakes it', () => {
    const { world, followers, readers, writer } = underLoad(mode);
    for (const load of [writer, ...readers.values()]) load.stop();
    const isQuiet = (): boolean => world.cluster.machines.every((machine) => world.raftOf(machine).quiesced);
    world.stepUntil('the group quiesces', 15 * PROMISE_MS, isQuiet);
    const { term } = world.raftOf(followers[0]);
    world.run(2000);
    expect(roundTripsOf(world.connect(followers[0]).time('GET a'))).toBe(1);
    world.stepUntil('the group quiesces again', 15 * PROMISE_MS, isQuiet);
    expect(world.raftOf(followers[0]).term).toBe(term);
  });
});

test('C2a `reads` can be changed under load', () => {
  const { world, followers, readers, writer, readsAt, reset } = underLoad('quorum');
  for (const mode of ['lease', 'quorum', 'lease', 'quorum'] as const) {
    world.set('reads', mode);
    world.run(PROMISE_MS);
    expect(quantileOf(writer.take(), 1)).toBeLessThan(2 * WRITE_MS_MAX);
    reset();
    world.run(100);
    for (const follower of followers)
      expect(new Set(readsAt(follower).map(roundTripsOf))).toEqual(new Set([expectedRoundTrips(mode)]));
  }
  expect([writer, ...readers.values()].flatMap(({ errors }) => errors)).toEqual([]);
});

test.each(['killed', 'paused', 'cut off'])(
  'a holder that is %s delays writes once, by at most a lease',
  (fault) => {
    const { world, followers, writer } = underLoad('lease');
    const [holder] = followers;
    if (fault === 'killed') world.cluster.crash(holder, 'power');
    else if (fault === 'paused') world.cluster.pause(holder);
    else world.network.isolate(holder.nodeId);
    world.run(PROMISE_MS + TICK_MS + WRITE_MS_MAX);
    const longestMs = quantileOf(writer.take(), 1);
    expect(longestMs).toBeGreaterThan(TICK_MS);
    expect(longestMs).toBeLessThan(PROMISE_MS + TICK_MS);
    world.run(2000);
    expect(quantileOf(writer.take(), 1)).toBeLessThan(WRITE_MS_MAX);
    expect(writer.errors).toEqual([]);
  },
);

test('a holder that becomes distant stops slowing writes, and gets a lease again when it is near', () => {
  const { world, followers, writer, readsAt, reset } = underLoad('lease');
  const [distant, near] = followers;
  world.delay(distant, 20);
  world.run(1000);
  expect(quantileOf(writer.take(), 1)).toBeLessThan(WRITE_MS_MAX + 2 * 20 + ROUND_TRIP_MS);
  reset();
  world.run(3000);
  expect(quantileOf(writer.take(), 1)).toBeLessThan(WRITE_MS_MAX);
  expect(roundTripsOf(quantileOf(readsAt(near), 1))).toBe(0);
  world.delay(distant, 0);
  world.run(1500);
  reset();
  world.run(100);
  expect(roundTripsOf(quantileOf(readsAt(distant), 1))).toBe(0);
});

test('a holder that shuts down gracefully doesn’t delay writes', () => {
  const { world, followers, writer } = underLoad('lease');
  let hasExited = false;
  world.cluster.stop(followers[0], () => (hasExited = true));
  world.stepUntil('the node exits', 30_000, () => hasExited);
  world.run(2 * PROMISE_MS);
  expect(quantileOf(writer.take(), 1)).toBeLessThan(WRITE_MS_MAX);
  expect(writer.errors).toEqual([]);
});

test.each(['killed', 'cut off'])(
  'a leader that is %s is replaced once the promises have run out',
  (fault) => {
    const failoverMsOf = (mode: Mode): number => {
      const { world, leader, followers } = underLoad(mode);
      const writer = world.connect(followers[0]);
      const beginMs = world.loop.now();
      if (fault === 'killed') world.cluster.crash(leader, 'kill');
      else world.network.isolate(leader.nodeId);
      world.stepUntil('a new leader', 5000, () => followers.some((each) => world.raftOf(each).leaderReady));
      expect(writer.ask('SET a 1')).toBe('OK');
      return world.loop.now() - beginMs;
    };
    const [quorumMs, leaseMs] = MODES.map(failoverMsOf) as [number, number];
    expect(leaseMs).toBeLessThan(Math.max(quorumMs, PROMISE_MS) + 2 * TICK_MS);
  },
);
