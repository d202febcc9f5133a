/**
 * Which followers get a snapshot. A follower whose stream failed is forgotten once the log has what it needs.
 */
import { expect, test, vi } from 'vitest';
import { must } from '../../../../../src/foundation/base/index.js';
import { BUSY_REASONS } from '../../../../../src/replication/codec/index.js';
import type { CheckpointPace } from '../../../../../src/replication/storage/index.js';
import { RecordingSink, setCommand } from '../../../../support/loop/commands.js';
import { ReplicaUnderTest } from '../../../../support/loop/replica.js';

const SLOW = 2;

/** The follower needs a snapshot, and one is being sent. */
function withSlowFollower(): ReplicaUnderTest {
  const t = new ReplicaUnderTest([1, SLOW, 3], {}, null, { bytes: 1 << 30, entries: 5 }).lead();
  const { replica, world } = t;
  const { streams } = replica.checkpoints;
  const sink = new RecordingSink();
  for (let token = 1; token <= 20; token++) {
    const command = setCommand('a', `${token}`);
    replica.submitWrite(command, 0, command.length, sink, token);
    t.turn();
    t.host.persist();
    t.step('append_response', { from: 3, index: replica.raft.lastIndex });
    t.settle();
    world.run(10);
  }
  const { firstIndex, lastIndex } = replica.raft.status();
  t.step('append_response', { from: SLOW, index: lastIndex, reject: true });
  t.settle();
  world.run(10);
  expect(firstIndex).toBeGreaterThan(2);
  expect(streams.status()).toMatchObject([{ to: SLOW, state: 'streaming' }]);
  return t;
}

test('a follower whose stream was interrupted, and that turns out to need no snapshot, no longer keeps the group busy', () => {
  const t = withSlowFollower();
  const { replica, world } = t;
  const { streams } = replica.checkpoints;
  streams.onLinkDown(SLOW);
  // An earlier response arrives. The follower had all entries, and only its responses were late.
  t.step('append_response', { from: SLOW, index: replica.raft.lastIndex });
  t.settle();
  streams.tick(world.clock.monoMs());
  expect(streams.isBusy).toBe(false);
  expect(streams.status()).toEqual([]);
});

test('a busy receiver never counts as a permanent rejection, but a receiver without free space does', () => {
  const t = withSlowFollower();
  const { replica, world } = t;
  const { streams } = replica.checkpoints;
  let transfer = 0;
  const reject = (reason: string): void => {
    for (let i = 0; i < 40; i++) {
      transfer++;
      must(streams.senderOf(transfer), 'a stream').onFrame({ kind: 'done', transfer, ok: false, reason });
      world.run(6_000);
      streams.streamTo(SLOW);
      world.run(10);
    }
  };
  reject(BUSY_REASONS.tooMany);
  expect(streams.status()).toMatchObject([{ rejection: '' }]);
  reject('no room');
  expect(streams.status()).toMatchObject([{ rejection: 'no room' }]);
});

test('a checkpoint that is far behind is not sent; a new one is written first, once', () => {
  const t = new ReplicaUnderTest([1, SLOW, 3], {}, null, { bytes: 1 << 30, entries: 1 << 30 }).lead();
  const { replica, world } = t;
  const { streams } = replica.checkpoints;
  const write = (count: number): number => {
    for (let i = 0; i < count; i++) {
      const command = setCommand('a', 'x'.repeat(1024 * 1024));
      replica.submitWrite(command, 0, command.length, new RecordingSink(), i);
      t.turn();
      t.host.persist();
      t.step('append_response', { from: 3, index: replica.raft.lastIndex });
      t.settle();
      world.run(10);
    }
    return replica.appliedIndex;
  };
  write(1);
  replica.checkpoints.start();
  world.run(10);
  const applied = write(5);
  streams.streamTo(SLOW);
  expect(streams.status()).toMatchObject([{ to: SLOW, state: 'waiting' }]);
  // The same amount is written again. Waiting for a fully current checkpoint would never end.
  write(5);
  expect(streams.status()).toMatchObject([{ to: SLOW, state: 'streaming', index: applied }]);
  // Retries don't write a new checkpoint either, because a receiver may reject them for minutes.
  const { written } = replica.checkpoints;
  must(streams.senderOf(1), 'a stream').onFrame({ kind: 'done', transfer: 1, ok: false, reason: 'no room' });
  streams.streamTo(SLOW);
  world.run(1_000);
  expect(replica.checkpoints.written).toBe(written);
});

test('a checkpoint request is served if a snapshot has overtaken the checkpoint in progress', () => {
  const t = new ReplicaUnderTest([1], {}, null, { bytes: 1 << 30, entries: 1 << 30 }).lead();
  const { replica, world, host } = t;
  const { checkpoints } = replica;
  const write = (): void => {
    const command = setCommand('a', 'x');
    replica.submitWrite(command, 0, command.length, new RecordingSink(), 0);
    t.settle();
  };
  const slow = vi.spyOn(host.checkpoints, 'write').mockImplementationOnce(() => undefined);
  checkpoints.start();
  world.run(10);
  write();
  checkpoints.pointers = [{ index: replica.appliedIndex, term: replica.raft.term, file: 'installed' }];
  write();
  const outcomes: string[] = [];
  checkpoints.request(({ kind }) => outcomes.push(kind));
  host.checkpoints.write(...must(slow.mock.calls[0], 'the first checkpoint'));
  world.run(100);
  t.settle();
  expect(outcomes).toEqual(['done']);
});

const LEARNER = 4;

/** A learner needs a snapshot, too; none is being sent to it yet. */
function withLearner(): ReplicaUnderTest {
  const t = withSlowFollower();
  const { replica } = t;
  const { version } = replica.configuration;
  const change = { expectedVersion: version, addLearners: [{ replica: LEARNER, node: LEARNER }] };
  expect(replica.changeMembers(change).kind).toBe('appended');
  t.settle();
  t.step('append_response', { from: 3, index: replica.raft.lastIndex });
  t.settle();
  return t;
}

test('while a node is restarting, a learner waits for its snapshot, but a voter does not', () => {
  const { replica, world, host } = withLearner();
  const { streams } = replica.checkpoints;
  host.isNodeRestarting = true;
  streams.streamTo(LEARNER);
  streams.streamTo(SLOW);
  world.run(10);
  const states = (): unknown[] => streams.status().map(({ to, state }) => [to, state]);
  expect(states()).toEqual([
    [SLOW, 'streaming'],
    [LEARNER, 'waiting'],
  ]);
  host.isNodeRestarting = false;
  streams.tick(world.clock.monoMs());
  world.run(10);
  expect(states()).toEqual([
    [SLOW, 'streaming'],
    [LEARNER, 'streaming'],
  ]);
});

test('a snapshot stream to a learner pauses during a restart, and the receiver is notified that it will resume', () => {
  const { replica, world, host } = withLearner();
  const { streams } = replica.checkpoints;
  streams.streamTo(LEARNER);
  world.run(10);
  const offer = must(host.bulk.at(-1), 'an offer');
  expect(offer).toMatchObject({ kind: 'offer', to: LEARNER });
  const sizes = (): number[] => {
    const sent = host.bulk.splice(0).filter((frame) => frame.transfer === offer.transfer);
    return sent.map((frame) => (frame.kind === 'chunk' ? frame.bytes.length : -1));
  };
  sizes();
  host.isNodeRestarting = true;
  must(streams.senderOf(offer.transfer), 'a stream').onFrame({
    kind: 'resume',
    transfer: offer.transfer,
    offset: 0,
  });
  for (let i = 0; i < 3; i++) {
    streams.tick(world.clock.monoMs());
    world.run(1_000);
  }
  expect(sizes()).toEqual([0, 0, 0]);
  host.isNodeRestarting = false;
  streams.tick(world.clock.monoMs());
  world.run(10);
  expect(sizes()).toEqual([must(offer.kind === 'offer' ? offer.bytes : null, 'its size')]);
});

test('a checkpoint waits for a restarting node, unless a voter needs it or it was requested', () => {
  const { replica, world, host } = withLearner();
  const { checkpoints } = replica;
  let pace = (): CheckpointPace => 'full';
  host.checkpoints.write = (_meta, _source, _done, given = pace) => void (pace = given);
  host.isNodeRestarting = true;
  checkpoints.start(true);
  world.run(10);
  expect(pace()).toBe('paused');
  host.hasWaitingCheckpoints = true;
  expect(pace()).toBe('full');
  host.hasWaitingCheckpoints = false;
  host.isNodeRestarting = false;
  expect(pace()).toBe('throttled');
  checkpoints.start();
  checkpoints.start(true);
  expect(pace()).toBe('full');
  host.isNodeRestarting = true;
  checkpoints.request(() => undefined);
  expect(pace()).toBe('full');
});
