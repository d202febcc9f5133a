/** Snapshots between complete hosts: rate limits, load, broken links and corrupt files. */
import { expect, test, vi } from 'vitest';
import type { StreamStatus } from '../../../../src/replication/group/index.js';
import { decodeBulkFrame, type BulkFrame } from '../../../../src/replication/codec/index.js';
import { RecordingSink, setCommand } from '../../../support/loop/commands.js';
import { TestHosts, type TestCheckpoints, type TestNode } from '../../../support/loop/hosts.js';

const VALUE_BYTES = 20_000;

class Scene {
  readonly hosts: TestHosts;
  readonly sink = new RecordingSink();
  readonly leader: TestNode;
  /** The node that is partitioned at the start. */
  readonly away: TestNode;
  private asked = 0;

  constructor(checkpoints: TestCheckpoints, bytesPerSecond = 1 << 30, seed = 1) {
    this.hosts = new TestHosts(3, { seed, snapshotBytesPerSecond: bytesPerSecond, remember: true });
    this.hosts.addGroup(1, checkpoints);
    this.hosts.start();
    this.leader = this.hosts.leader(1);
    this.away = this.hosts.node((this.leader.id % 3) + 1);
    this.hosts.peers.isolate(this.away.id);
  }

  /** Writes `count` values of `VALUE_BYTES` each, one at a time, across `keys` keys. */
  fill(count: number, keys: number, pauseMs = 4): void {
    for (let i = 0; i < count; i++) {
      this.write(keys);
      this.hosts.world.run(pauseMs);
    }
    this.hosts.world.until(() => this.sink.lines.length === this.asked, 'all writes are answered', 60_000);
  }

  write(keys: number): void {
    const n = this.asked++;
    const command = setCommand(`k${n % keys}`, String(n % 10).repeat(VALUE_BYTES));
    this.leader.replica(1).submitWrite(command, 0, command.length, this.sink, n);
  }

  stream(): StreamStatus | undefined {
    return this.leader.replica(1).checkpoints.streams.status()[0];
  }

  bulkBytes(): number {
    return this.leader.count('snapshot_stream_bytes_total', { direction: 'out' });
  }

  restarts(): number {
    return this.leader.count('snapshots_failed_total', { reason: 'log_bound' });
  }

  expectSound(): void {
    for (const node of this.hosts.nodes) expect(node.fatals).toEqual([]);
  }
}

test('a snapshot is sent at the configured rate, and its progress is visible', () => {
  const scene = new Scene({ bytes: 1 << 30, entries: 20 }, 400_000);
  scene.fill(80, 60);
  scene.hosts.peers.healAll();
  const { world } = scene.hosts;
  world.until(() => scene.bulkBytes() > 0, 'the stream begins');
  const beginMs = world.loop.now();
  const seen: number[] = [];
  const received: number[] = [];
  while (scene.away.replica(1).snapshotsInstalled === 0) {
    world.run(100);
    const status = scene.stream();
    if (status?.state === 'streaming') seen.push(status.sentBytes / status.totalBytes);
    received.push(scene.away.host.receiving(1)?.receivedBytes ?? 0);
    const seconds = (world.loop.now() - beginMs) / 1000;
    expect(scene.bulkBytes()).toBeLessThanOrEqual(400_000 * seconds + 40_000 + 2 * 131_072);
  }
  expect(world.loop.now() - beginMs).toBeGreaterThan(1500);
  expect(seen.length).toBeGreaterThan(10);
  expect(seen).toEqual([...seen].sort((a, b) => a - b));
  expect(Math.max(...received)).toBeGreaterThan(500_000);
  world.until(() => scene.hosts.agree(1), 'all agree');
  world.run(2000);
  expect(scene.stream()).toBeUndefined();
  scene.expectSound();
});

test('the old state’s memory is released before a snapshot is loaded', () => {
  const scene = new Scene({ bytes: 1 << 30, entries: 20 });
  const { world, peers } = scene.hosts;
  const replica = scene.away.replica(1);
  peers.healAll();
  scene.fill(40, 40);
  world.until(() => scene.hosts.agree(1), 'all agree');
  peers.isolate(scene.away.id);
  scene.fill(80, 60);
  peers.healAll();
  const discardState = vi.spyOn(replica.machine, 'discardState');
  const loader = vi.spyOn(replica.machine, 'loader');
  world.until(() => replica.snapshotsInstalled > 0, 'a snapshot is installed');
  expect(discardState).toHaveBeenCalledTimes(1);
  expect(discardState).toHaveBeenCalledBefore(loader);
  world.until(() => scene.hosts.agree(1), 'all agree');
  scene.expectSound();
});

test('a stream resumes after its link breaks, and only data that was in flight is sent twice', () => {
  const scene = new Scene({ bytes: 1 << 30, entries: 20 }, 400_000);
  scene.fill(80, 60);
  const { world, peers } = scene.hosts;
  for (let i = 0; i < 4; i++) {
    peers.healAll();
    world.run(400);
    peers.isolate(scene.away.id);
    world.run(400);
  }
  expect(scene.away.replica(1).snapshotsInstalled).toBe(0);
  peers.healAll();
  world.until(() => scene.away.replica(1).snapshotsInstalled > 0, 'a snapshot is installed');
  expect(scene.leader.count('snapshots_resumed_total')).toBeGreaterThanOrEqual(3);
  expect(scene.away.count('snapshots_resumed_total')).toBeGreaterThanOrEqual(3);
  const offers = peers.frames
    .filter((frame) => frame.channel === 'bulk')
    .map((frame) => decodeBulkFrame(frame.bytes))
    .filter((frame): frame is Extract<BulkFrame, { kind: 'offer' }> => frame.kind === 'offer');
  const total = offers[0]?.bytes ?? 0;
  expect(new Set(offers.map((offer) => offer.snapshot.index)).size).toBe(1);
  // At most one window was in flight at each break.
  expect(scene.bulkBytes()).toBeLessThan(total + 4 * 300_000);
  expect(scene.restarts()).toBe(0);
  world.until(() => scene.hosts.agree(1), 'all agree');
  scene.expectSound();
});

test('a stream that is slower than the writes retains more log with every restart, and finishes', () => {
  const scene = new Scene({ bytes: 1 << 30, entries: 8, logBytesMax: 200_000 }, 500_000);
  scene.fill(80, 60);
  scene.hosts.peers.healAll();
  const { world } = scene.hosts;
  world.until(
    () => {
      scene.write(60);
      world.run(75); // about 250 kB a second
      return scene.away.replica(1).snapshotsInstalled > 0 && scene.stream() === undefined;
    },
    'the follower is caught up under load',
    120_000,
  );
  expect(scene.restarts()).toBeGreaterThan(0);
  expect(scene.restarts()).toBeLessThanOrEqual(3);
  expect(scene.sink.lines.filter((line) => !line.endsWith(': ok'))).toEqual([]);
  world.until(() => scene.hosts.agree(1), 'all agree');
  expect(scene.leader.store.logBytes(1)).toBeLessThan(600_000);
  scene.expectSound();
});

test('a stream that cannot catch up reports that, keeps the log bounded, and retries with increasing delays', () => {
  const scene = new Scene({ bytes: 1 << 30, entries: 8, logBytesMax: 100_000 }, 100_000);
  scene.fill(80, 60);
  scene.hosts.peers.healAll();
  const { world } = scene.hosts;
  const endMs = world.loop.now() + 60_000;
  let logBytesMax = 0;
  while (world.loop.now() < endMs) {
    scene.write(60);
    world.run(50);
    logBytesMax = Math.max(logBytesMax, scene.leader.store.logBytes(1));
  }
  expect(scene.away.replica(1).snapshotsInstalled).toBe(0);
  expect(scene.restarts()).toBeGreaterThan(4);
  expect(scene.restarts()).toBeLessThan(30);
  expect(scene.stream()?.restarts).toBe(scene.restarts());
  expect(logBytesMax).toBeLessThan(8 * 100_000 + 700_000);
  // Once the load stops, the follower catches up.
  world.until(() => scene.away.replica(1).snapshotsInstalled > 0, 'a snapshot is installed', 60_000);
  world.until(() => scene.hosts.agree(1), 'all agree');
  scene.expectSound();
});

test('the log after a snapshot is retained until the receiver has caught up', () => {
  const scene = new Scene({ bytes: 1 << 30, entries: 8 }, 500_000);
  scene.fill(80, 60);
  scene.hosts.peers.healAll();
  const { world } = scene.hosts;
  world.until(
    () => {
      scene.write(60);
      world.run(75);
      return scene.away.replica(1).snapshotsInstalled > 0;
    },
    'installed',
    60_000,
  );
  world.until(() => scene.hosts.agree(1), 'all agree');
  expect(scene.away.replica(1).snapshotsInstalled).toBe(1);
  expect(scene.restarts()).toBe(0);
  // After that, the log is truncated.
  scene.fill(20, 60);
  world.run(3000);
  expect(scene.leader.store.logBytes(1)).toBeLessThan(600_000);
  scene.expectSound();
});

test('an unreadable checkpoint is replaced with a new one instead of being retried', () => {
  const scene = new Scene({ bytes: 1 << 30, entries: 20 });
  scene.fill(80, 60);
  const { leader, away } = scene;
  const bad = leader.replica(1).checkpoints.pointers[0];
  if (bad === undefined) throw new Error('no checkpoint');
  const { openStream } = leader.checkpoints;
  let opened = 0;
  leader.checkpoints.openStream = (group, pointer, done) => {
    openStream.call(leader.checkpoints, group, pointer, (error, stream) => {
      if (pointer.file !== bad.file || stream === null) return done(error, stream);
      opened++;
      done(null, { ...stream, read: (_offset, _length, read) => read(new Error('EIO'), new Uint8Array(0)) });
    });
  };
  scene.hosts.peers.healAll();
  scene.hosts.world.until(() => away.replica(1).snapshotsInstalled > 0, 'a snapshot is installed');
  expect(opened).toBe(1);
  expect(leader.count('snapshots_failed_total', { reason: 'send' })).toBe(1);
  scene.hosts.world.until(() => scene.hosts.agree(1), 'all agree');
  scene.expectSound();
});

test('a checkpoint that the receiver finds corrupt is replaced with a new one instead of being resent', () => {
  const scene = new Scene({ bytes: 1 << 30, entries: 20 });
  scene.fill(80, 60);
  const { leader, away } = scene;
  const { checkpoints } = leader.replica(1);
  const corrupt = new Set(checkpoints.pointers.map((pointer) => pointer.file));
  const { openStream } = leader.checkpoints;
  const sent: string[] = [];
  leader.checkpoints.openStream = (group, pointer, done) => {
    openStream.call(leader.checkpoints, group, pointer, (error, stream) => {
      sent.push(pointer.file);
      if (!corrupt.has(pointer.file) || stream === null) return done(error, stream);
      corrupt.delete(pointer.file);
      done(null, { ...stream, crc: (stream.crc ^ 1) >>> 0 });
    });
  };
  scene.hosts.peers.healAll();
  scene.hosts.world.until(() => away.replica(1).snapshotsInstalled > 0, 'a snapshot is installed');
  expect(leader.count('snapshots_failed_total', { reason: 'send' })).toBeGreaterThan(0);
  expect(sent.length).toBeLessThanOrEqual(3);
  scene.hosts.world.until(() => scene.hosts.agree(1), 'all agree');
  scene.expectSound();
});

test('if all acknowledgements of an installed snapshot are lost, the leader learns of it on its next offer, and continues', () => {
  const scene = new Scene({ bytes: 1 << 30, entries: 20 });
  // The file is smaller than a window, so it's sent without any acknowledgement.
  scene.fill(80, 20);
  const { hosts, away, leader } = scene;
  hosts.peers.healAll();
  hosts.world.until(() => scene.bulkBytes() > 0, 'the stream begins');
  // From now on, the follower's messages don't arrive.
  hosts.peers.latencyMs = (from) => (from === away.id ? 1000 : 1);
  hosts.world.until(() => away.replica(1).snapshotsInstalled > 0, 'a snapshot is installed');
  hosts.peers.isolate(away.id);
  hosts.peers.latencyMs = () => 1;
  hosts.world.run(10);
  const { followers, firstIndex } = leader.replica(1).raft.status();
  expect(followers.find(({ id }) => id === away.id)?.match).toBeLessThan(firstIndex - 1);
  hosts.peers.healAll();
  hosts.world.until(() => hosts.agree(1), 'all agree', 5000);
  expect(away.replica(1).snapshotsInstalled).toBe(1);
  scene.expectSound();
});

test('a leader that is deposed during a stream stops retaining log entries for it', () => {
  const scene = new Scene({ bytes: 1 << 30, entries: 8 }, 100_000);
  scene.fill(80, 60);
  scene.hosts.peers.healAll();
  const { world } = scene.hosts;
  world.until(() => (scene.stream()?.sentBytes ?? 0) > 0, 'the stream begins');
  const next = scene.hosts.nodes.find((node) => node !== scene.leader && node !== scene.away) as TestNode;
  scene.leader.replica(1).raft.transferLeader(next.id);
  scene.leader.host.markDirty(scene.leader.replica(1));
  world.until(() => next.replica(1).serves, 'the next one leads');
  expect(scene.leader.replica(1).checkpoints.streams.status()).toEqual([]);
  expect(scene.leader.host.snapshotTraffic.slots.inUse).toBe(0);
  world.until(() => scene.hosts.agree(1), 'all agree', 60_000);
  scene.expectSound();
});

test('a snapshot that would fill the disk is rejected, and accepted once there is space', () => {
  const scene = new Scene({ bytes: 1 << 30, entries: 20 });
  scene.fill(80, 60);
  const { hosts, away } = scene;
  hosts.freeBytes = (node) => (node === away.id ? 100_000 : Infinity);
  hosts.peers.healAll();
  hosts.world.run(10_000);
  expect([away.replica(1).snapshotsInstalled, away.host.receiving(1)]).toEqual([0, null]);
  expect(scene.bulkBytes()).toBe(0);
  const offers = hosts.peers.frames.filter((f) => f.channel === 'bulk' && f.to === away.id).length;
  expect(offers).toBeLessThan(30); // retries back off
  expect(scene.stream()?.rejection).toBe('');
  hosts.world.run(170_000);
  expect(scene.stream()?.rejection).toMatch(/^not enough disk space for \d+ bytes/);
  hosts.freeBytes = () => Infinity;
  hosts.world.until(() => away.replica(1).snapshotsInstalled > 0, 'a snapshot is installed');
  hosts.world.until(() => hosts.agree(1), 'all agree');
  scene.expectSound();
});
