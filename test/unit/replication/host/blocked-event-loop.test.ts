/**
 * After the event loop was blocked, timers fire late and before the sockets are read. The test simulates the
 * loop.
 */
import { expect, test, vi } from 'vitest';
import { MetricsRegistry } from '../../../../src/foundation/base/index.js';
import { RaftFrameWriter } from '../../../../src/replication/codec/index.js';
import { Replica } from '../../../../src/replication/group/index.js';
import { Host } from '../../../../src/replication/host/index.js';
import { createKv } from '../../../../src/shard/kv/index.js';
import type { Timers } from '../../../../src/foundation/ports/index.js';
import { createRaft, type Message } from '../../../../src/replication/raft/index.js';
import { MemoryCheckpointStore, MemoryLogStore } from '../../../support/loop/stores.js';
import { LoopWorld, quietLogger, throwingFatal } from '../../../support/loop/world.js';
import { makeEntries, makeInitial, makeMessage, makeOptions } from '../../../support/raft/builders.js';
import { raftHeader } from '../../../support/raft/header.js';

const ELECTION_TICKS = 5;

class ManualTimers implements Timers {
  readonly due: (() => void)[] = [];
  readonly turns: (() => void)[] = [];
  afterEvent?: (run: () => void) => void;

  after(_delayMs: number, run: () => void): () => void {
    this.due.push(run);
    return () => undefined;
  }

  soon(run: () => void): void {
    this.turns.push(run);
  }

  /** Fires the due timers as Node does, before any socket is read. */
  fire(): void {
    for (const run of this.due.splice(0)) run();
  }

  turn(): void {
    for (let i = 0; i < 100 && this.turns.length > 0; i++) for (const run of this.turns.splice(0)) run();
  }
}

interface Follower {
  timers: ManualTimers;
  world: LoopWorld;
  host: Host;
  replica: Replica;
  /** Delivers a heartbeat from the leader. With `quiesce`, the heartbeat offers to quiesce the group. */
  heartbeat: (quiesce?: boolean) => void;
  /** Delivers an empty frame from the leader's node. */
  sign: () => void;
}

function follower(flush = (): void => undefined): Follower {
  const timers = new ManualTimers();
  const world = new LoopWorld();
  const host = new Host({
    nodeId: 1,
    bootNumber: 1,
    tickMs: 10,
    diskStallMs: 1000,
    snapshotBytesPerSecond: 1 << 30,
    hasRoomFor: () => true,
    usesLeases: () => false,
    isOutsideLeaderZones: () => false,
    heartbeatTicks: 2,
    electionTicks: ELECTION_TICKS,
    clock: world.clock,
    timers,
    logger: quietLogger,
    metrics: new MetricsRegistry(),
    store: new MemoryLogStore((run) => run()),
    checkpoints: new MemoryCheckpointStore((run) => run()),
    peers: {
      start: () => undefined,
      setAddress: () => undefined,
      setLastStart: () => undefined,
      setVersions: () => undefined,
      send: () => true,
      sendLarge: () => true,
      largeFramesQueued: () => 0,
      flush,
      stop: () => undefined,
    },
    observer: null,
    fatal: throwingFatal,
    nodeOf: (_group, replica: number) => replica,
    machines: () => new Map(),
    mapVersion: () => 1,
    isStopping: () => false,
    evictsLeaders: () => false,
    onRoleChange: () => undefined,
    onMapVersion: () => undefined,
    onUnknownReplica: () => undefined,
    onConfiguration: () => undefined,
    onRemoved: () => undefined,
    onMachineFailed: () => {
      throw new Error('a state machine threw');
    },
    onSuspectFollower: () => undefined,
  });
  const voters = [1, 2, 3];
  const hardState = { term: 1, vote: 2, commit: 1 };
  const options = makeOptions(1, {
    electionTicks: ELECTION_TICKS,
    random: () => 0,
    preVote: true,
    quiesceTicks: 1,
  });
  const replica = new Replica({
    group: 1,
    id: 1,
    raft: createRaft(options, makeInitial(voters, makeEntries([1]), { hardState, appliedIndex: 1 })),
    machine: createKv({ hashSeed: 1, valueBytesMax: 100, firstSlot: 0, lastSlot: 16383 }),
    appliedIndex: 1,
    suspect: null,
    checkpointLimits: { bytes: 1 << 30, entries: 1 << 30, logBytesMax: Infinity },
    host,
    logger: quietLogger,
  });
  host.addReplica(replica);
  host.start();
  const frame = (message: Message | null): void => {
    const writer = new RaftFrameWriter();
    writer.begin(raftHeader({ node: 2, wallMs: world.clock.wallMs() }));
    if (message !== null) writer.add(1, message);
    host.onRaftFrame(2, writer.finish());
  };
  const heartbeat = (quiesce = false): void =>
    frame(makeMessage('heartbeat', { from: 2, to: 1, term: 1, commit: 1, quiesce }));
  heartbeat();
  timers.turn();
  return { timers, world, host, replica, heartbeat, sign: () => frame(null) };
}

test('silence for an election timeout makes a follower campaign', () => {
  const { timers, replica } = follower();
  for (let i = 0; i < ELECTION_TICKS + 1; i++) {
    timers.fire();
    timers.turn();
  }
  expect(replica.raft.role).toBe('precandidate');
});

test('a tick that fires before pending heartbeats are read starts no election', () => {
  const { timers, replica, heartbeat } = follower();
  for (let i = 0; i < 50; i++) {
    for (let k = 0; k < ELECTION_TICKS - 1; k++) {
      timers.fire();
      timers.turn();
    }
    // This tick would trigger the timeout. Its timer fires, then the socket is read, and then the turn runs.
    timers.fire();
    heartbeat();
    timers.turn();
    expect(replica.raft.role).toBe('follower');
  }
});

test('ticks missed in a stall count once', () => {
  const { timers, replica } = follower();
  for (let i = 0; i < ELECTION_TICKS - 2; i++) {
    timers.fire();
    timers.fire();
    timers.fire(); // three periods passed without a turn
    timers.turn();
  }
  expect(replica.raft.role).toBe('follower');
});

/** Advances time by one tick, and runs the event loop. */
function passTick({ timers, world }: Follower): void {
  world.run(10);
  timers.fire();
  timers.turn();
}

test('a stall wakes no quiesced group while frames from its leader’s node wait in the socket', () => {
  const node = follower();
  const { timers, world, replica } = node;
  node.heartbeat(true);
  timers.turn();
  expect(replica.raft.quiesced).toBe(true);
  for (let i = 0; i < 100; i++) {
    // The timers fire first, long after the node's silence timeout. Then the socket is read.
    world.run(1500);
    timers.fire();
    if (i % 2 === 0) node.sign();
    timers.turn();
    if (i % 2 === 1) node.sign(); // or only after the turn, since a late tick marks no node as down
    for (let k = 0; k < ELECTION_TICKS - 1; k++) passTick(node);
    node.sign();
    expect(replica.raft.quiesced).toBe(true);
  }
});

test.each([
  ['four election timeouts', 4, false],
  ['one election timeout while its link is down', 1, true],
])(
  'silence from the leader’s node for %s wakes a quiesced follower, which campaigns',
  (_what, factor, isDown) => {
    const node = follower();
    node.heartbeat(true);
    node.timers.turn();
    if (isDown) node.host.onLinkDown(2, 'raft');
    for (let i = 0; i < factor * ELECTION_TICKS - 1; i++) passTick(node);
    expect(node.replica.raft.quiesced).toBe(true);
    for (let i = 0; i < 3; i++) passTick(node);
    expect(node.replica.raft.role).toBe('precandidate');
  },
);

/** A follower whose timers support `afterEvent`, like a real server's. */
function followerWithEarlyTurns(): Follower & { endEvent: () => number } {
  const node = follower();
  const jobs: (() => void)[] = [];
  node.timers.afterEvent = (run) => void jobs.push(run);
  return { ...node, endEvent: () => jobs.splice(0).map((run) => run()).length };
}

test('after a short turn, the frames of one read get one turn right after it', () => {
  const { timers, replica, heartbeat, endEvent } = followerWithEarlyTurns();
  const step = vi.spyOn(replica, 'step');
  heartbeat();
  heartbeat();
  expect(step).toHaveBeenCalledTimes(0);
  expect(endEvent()).toBe(1);
  expect(step).toHaveBeenCalledTimes(2);
  expect(timers.turns).toHaveLength(0);
});

test('after a long turn, a frame waits until all sockets are read', () => {
  const { timers, world, replica, heartbeat, endEvent } = followerWithEarlyTurns();
  const step = vi.spyOn(replica, 'step').mockImplementationOnce(() => (world.run(1), 'taken'));
  heartbeat();
  expect(endEvent()).toBe(1);

  heartbeat();
  expect(endEvent()).toBe(0);
  timers.turn();
  expect(step).toHaveBeenCalledTimes(2);

  heartbeat();
  expect(endEvent()).toBe(1);
});

test('a frame starts no early turn while a tick is due, since other sockets may hold heartbeats', () => {
  const { timers, replica, heartbeat, endEvent } = followerWithEarlyTurns();
  const tick = vi.spyOn(replica, 'tick');
  timers.fire();
  heartbeat();
  expect(endEvent()).toBe(0);
  expect(tick).toHaveBeenCalledTimes(0);
  timers.turn();
  expect(tick).toHaveBeenCalledTimes(1);
});

test.each(['local', 'forwarded'])(
  'lone %s requests get early turns, until requests arrive together',
  (kind) => {
    const { timers, host, replica, endEvent } = followerWithEarlyTurns();
    const send = vi.fn();
    const countEarlyTurns = (iterations: number, requestsEach: number): number => {
      let count = 0;
      for (let i = 0; i < iterations; i++) {
        for (let k = 0; k < requestsEach; k++) {
          if (kind === 'local') host.markDirty(replica);
          else host.atTurnEnd(send);
          count += endEvent();
        }
        timers.turn();
      }
      return count;
    };
    expect(countEarlyTurns(20, 2)).toBe(0);
    expect(send).toHaveBeenCalledTimes(kind === 'local' ? 0 : 20);
    expect(countEarlyTurns(8, 1)).toBe(0);
    expect(countEarlyTurns(32, 1)).toBe(30);
    expect(countEarlyTurns(10, 64)).toBeLessThan(16);
  },
);

test('frames are written during their turn, unless commands were recently forwarded', () => {
  const flush = vi.fn();
  const node = follower(flush);
  const countEarlyWrites = (): number => {
    flush.mockClear();
    node.heartbeat();
    node.timers.turn();
    return flush.mock.calls.length;
  };
  expect(countEarlyWrites()).toBe(1);
  node.host.atTurnEnd(() => undefined);
  expect(countEarlyWrites()).toBe(0);
  passTick(node);
  expect(countEarlyWrites()).toBe(0);
  passTick(node);
  expect(countEarlyWrites()).toBe(1);
});
