/** `quorate follow` and `quorate promote` between two simulated clusters. */
import { createHash } from 'node:crypto';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { afterAll, expect, test } from 'vitest';
import { BulkClient, type CacheClient, type KeyState } from '../../../src/client/index.js';
import { stateOf } from '../../support/clients/cluster-keys.js';
import { seedsToPlay } from '../../support/runner/run-length.js';
import { FollowingWorld, type SimulatedCommand } from '../worlds/following-world.js';

const YEAR_2100_MS = 4_102_444_800_000;
const directory = mkdtempSync(path.join(os.tmpdir(), 'quorate-follow-'));
afterAll(() => rmSync(directory, { recursive: true }));

const many = (count: number, prefix: string, value: string | null): KeyState[] =>
  Array.from({ length: count }, (_, i) => stateOf(`${prefix}${i}`, value));

function follow(world: FollowingWorld, stateFile: string, more = ''): SimulatedCommand {
  return world.start(`follow source:1 --state-file ${path.join(directory, stateFile)}${more}`);
}

function untilComplete(world: FollowingWorld, follower: SimulatedCommand): Promise<void> {
  return world.until(() => follower.notes.some((note) => note.startsWith('the copy is complete')));
}

/** Performs random writes, deletions and expiries in three databases until the returned function is called. */
function keepWriting(world: FollowingWorld, source: CacheClient): () => Promise<void> {
  const { prng } = world.source;
  let isStopped = false;
  const writing = (async () => {
    for (let round = 0; !isStopped; round++) {
      const stateAt = (): KeyState =>
        stateOf(
          `k${prng.below(40)}`,
          prng.below(4) === 0 ? null : `v${round}`,
          5 * prng.below(3),
          prng.below(2) * (YEAR_2100_MS + round),
        );
      await world.write(source, Array.from({ length: 3 }, stateAt));
      await world.source.sleep(50);
    }
  })();
  return () => {
    isStopped = true;
    return writing;
  };
}

test.each([1, 2].slice(0, seedsToPlay(2)))(
  'I3 I4 the promoted cluster equals its source, although followers and leaders were killed (seed %i)',
  (seed) => {
    const world = new FollowingWorld(seed);
    return world.play(async (source, target) => {
      await world.write(source, [
        ...many(500, 'old', 'x'),
        stateOf('\xff\x00', '\x80'),
        stateOf('large', 'y'.repeat(100_000), 15),
      ]);
      const stop = keepWriting(world, source);
      for (const cluster of [world.source, world.target, null, null]) {
        const killed = follow(world, `random-${seed}`);
        await world.target.sleep(world.target.prng.below(cluster === null ? 300 : 3000));
        const machine = cluster?.leaderOf(1);
        if (machine !== undefined) cluster?.cluster.crash(machine, 'kill');
        await world.target.sleep(world.target.prng.below(cluster === null ? 10 : 3000));
        killed.kill();
        if (machine !== undefined) cluster?.cluster.start(machine);
      }
      const follower = follow(world, `random-${seed}`);
      await untilComplete(world, follower);
      await expect(target.set('k1', 'client')).rejects.toMatchObject({ code: 'READ_ONLY' });
      expect((await world.run('status')).out).toMatch(
        /\nread-only: it follows cluster \w+ until it is promoted\nlag /,
      );
      expect(await world.run('promote')).toMatchObject({
        code: 3,
        err: expect.stringContaining('took writes during the final check') as string,
      });
      await stop();
      expect(await world.run('promote')).toMatchObject({ code: 0 });
      expect(await world.keysOf(target)).toEqual(await world.keysOf(source));

      // The follower has not noticed yet.
      await target.set('k1', 'client');
      await source.set('k1', 'late');
      expect(await follower.ended).toMatchObject({
        code: 0,
        out: expect.stringContaining('was promoted') as string,
      });
      expect((await world.keysOf(target))['0 k1']).toBe('client');
      const again = await follow(world, `lost-${seed}`, ' --replace --yes').ended;
      expect(again).toMatchObject({
        code: 3,
        err: expect.stringContaining('the cluster was promoted') as string,
      });
    });
  },
);

test('I3 a follower resumes at its position, and also deletes keys if it fell behind the window, lost its file or saw a flush', () => {
  const world = new FollowingWorld(3);
  return world.play(async (source, target) => {
    await world.write(source, many(1500, 'a', '1'));
    const versionOfA0 = async (): Promise<unknown> => (await target.getEntry('a0'))?.version;
    const restart = async (changes: readonly KeyState[]): Promise<SimulatedCommand> => {
      await world.write(source, changes);
      const follower = follow(world, 'resumed');
      await untilComplete(world, follower);
      expect(await world.keysOf(target)).toEqual(await world.keysOf(source));
      return follower;
    };
    (await restart([])).kill();
    const version = await versionOfA0();
    (await restart([stateOf('a1', null), stateOf('b', '2', 7)])).kill();
    expect(await versionOfA0()).toBe(version);

    const behind = await restart([stateOf('b', null, 7), ...many(1000, 'a', null)]);
    expect(behind.notes.join()).toContain('is being copied again');
    behind.kill();

    writeFileSync(path.join(directory, 'resumed'), '{"version":1,"wri');
    await restart([stateOf('a1400', null)]);
    await source.clear();
    await source.set('after', 'flush');
    await world.until(async () => JSON.stringify(await world.keysOf(target)) === '{"0 after":"flush"}');
  });
});

test('a cluster with keys is not overwritten without confirmation, and a second follower stops the first', () => {
  const world = new FollowingWorld(4);
  return world.play(async (source, target) => {
    await Promise.all([source.set('theirs', 1), world.write(target, [stateOf('ours', '1', 9)])]);
    expect(await follow(world, 'first').ended).toMatchObject({
      code: 3,
      err: expect.stringContaining('is not empty') as string,
    });
    expect((await follow(world, 'first', ' --replace').ended).code).toBe(3);
    await target.set('writable', 1);
    const first = follow(world, 'first', ' --replace --yes');
    await untilComplete(world, first);
    expect(await world.keysOf(target)).toEqual({ '0 theirs': '1' });
    follow(world, 'second');
    expect(await first.ended).toMatchObject({
      code: 3,
      err: expect.stringContaining('taken over') as string,
    });
  });
});

test('I4 promoting a cluster without its source requires force, and reports what the cluster has', () => {
  const world = new FollowingWorld(5);
  return world.play(async (source, target) => {
    await source.set('a', 1);
    const follower = follow(world, 'forced');
    await untilComplete(world, follower);
    world.source.killAllBut(0);
    const rejected = await world.run('promote --timeout 6s');
    expect(rejected).toMatchObject({
      code: 3,
      err: expect.stringMatching(/not caught up: it has all writes .* up to \d{4}-/) as string,
    });
    expect((await world.run('promote --force')).code).toBe(3);
    expect((await world.run('promote --force --yes')).code).toBe(0);
    await target.set('b', 2);
    expect(await world.keysOf(target)).toEqual({ '0 a': '1', '0 b': '2' });
    expect((await follower.ended).code).toBe(0);
  });
});

test('the cluster remembers that it was a follower, however it became writable, until that record is reset', () => {
  const world = new FollowingWorld(7);
  return world.play(async (source, target) => {
    await source.set('a', 'old');
    const first = follow(world, 'remembered');
    await untilComplete(world, first);
    await world.run('config set readOnly off');
    await first.ended;
    await target.set('a', 'new');
    expect(await follow(world, 'elsewhere', ' --replace --yes').ended).toMatchObject({
      code: 3,
      err: expect.stringContaining('config reset readOnly.followed') as string,
    });
    expect(await world.keysOf(target)).toEqual({ '0 a': 'new' });
    await world.run('config reset readOnly.followed');
    await untilComplete(world, follow(world, 'elsewhere', ' --replace --yes'));
    expect(await world.keysOf(target)).toEqual({ '0 a': 'old' });
  });
});

test("a key keeps its TTL when the source's clock is behind", () => {
  const world = new FollowingWorld(8);
  const aheadMs = 1_200_000;
  for (const { clock } of world.target.cluster.machines) clock.wallOffsetMs += aheadMs;
  return world.play(async (source, target) => {
    const expiresAtMs = new BulkClient(source).wallMs + 600_000;
    await world.write(source, [stateOf('a', '1', 0, expiresAtMs)]);
    await untilComplete(world, follow(world, 'skewed'));
    const [copy] = await new BulkClient(target).read(0, [Buffer.from('a')]);
    expect(copy?.expiresAtMs).toBeCloseTo(expiresAtMs + aheadMs, -3);
  });
});

test("a key keeps its TTL when the target's clock jumps forward", () => {
  const world = new FollowingWorld(8, 1);
  const jumpMs = 1_200_000;
  return world.play(async (source, target) => {
    await untilComplete(world, follow(world, 'jumping'));
    for (const { clock } of world.target.cluster.machines) clock.wallOffsetMs += jumpMs;
    const expiresAtMs = new BulkClient(source).wallMs + 600_000;
    await world.write(source, [stateOf('a', '1', 0, expiresAtMs)]);
    await world.until(() => target.has('a'));
    const [copy] = await new BulkClient(target).read(0, [Buffer.from('a')]);
    expect(copy?.expiresAtMs).toBeCloseTo(expiresAtMs + jumpMs, -3);
  });
});

test('a value that outgrows one write, and then one message, is copied completely', () => {
  const world = new FollowingWorld(9, 1);
  const digestOf = async (client: CacheClient): Promise<object> => {
    const [state] = await new BulkClient(client).read(0, [Buffer.from('large')]);
    const value = state?.value ?? Buffer.alloc(0);
    const hash = createHash('sha256').update(value).digest('hex');
    return { bytes: value.length, hash, expiresAtMs: state?.expiresAtMs };
  };
  return world.play(async (source, target) => {
    await source.set('large', 'small');
    await untilComplete(world, follow(world, 'large'));
    for (const mebibytes of [9, 17]) {
      // The pattern's length divides no piece size, so a misplaced piece changes the hash.
      const value = Buffer.alloc(mebibytes * 1024 * 1024, 'pattern');
      await world.write(source, [{ ...stateOf('large', null, 0, YEAR_2100_MS), value }]);
      await source.set('after', String(mebibytes));
      await world.until(async () => (await target.get('after', { as: 'string' })) === String(mebibytes));
    }
    expect(await world.run('promote')).toMatchObject({ code: 0 });
    expect(await digestOf(target)).toEqual({ ...(await digestOf(source)), bytes: 17 * 1024 * 1024 });
    const bulk = new BulkClient(target);
    const names: string[] = [];
    for (const shard of bulk.shards)
      for await (const keys of bulk.keysOf(shard, 0))
        names.push(...keys.map((key) => Buffer.from(key).toString()));
    expect(names.sort()).toEqual(['after', 'large']);
  });
});

test('a node of another cluster at the source address is not trusted', () => {
  const world = new FollowingWorld(6);
  return world.play(async (source) => {
    const bulk = new BulkClient(source);
    Object.defineProperty(bulk, 'clusterId', { value: 'the former one' });
    await expect(bulk.read(0, [Buffer.from('a')])).rejects.toMatchObject({ code: 'WRONG_CLUSTER' });
  });
});

test('collections are followed while a large one never stops changing, and are equal after the promotion', () => {
  const world = new FollowingWorld(10);
  return world.play(async (source, target) => {
    const numbers = Array.from({ length: 9000 }, (_, i) => i);
    await source.call('RPUSH', 'queue', ...numbers);
    await source.call('ZADD', 'scores', ...numbers);
    // This element is read in several ranges.
    await source.call('HSET', 'hash', 'long', 'abcdefg'.repeat(100_000), 'short', 1);
    await source.call('HPEXPIREAT', 'hash', YEAR_2100_MS, 'FIELDS', 1, 'short');
    await source.call('XADD', 'stream', '1-1', 'f', 'v');
    await source.call('XGROUP', 'CREATE', 'stream', 'g', 0);
    let isStopped = false;
    const writing = (async () => {
      for (; !isStopped; await world.source.sleep(2))
        await source.call('LMOVE', 'queue', 'queue', 'LEFT', 'RIGHT');
    })();
    await untilComplete(world, follow(world, 'collections'));
    expect(await target.call('LLEN', 'queue')).toBe(9000);
    await source.call('XREADGROUP', 'GROUP', 'g', 'c', 'STREAMS', 'stream', '>');
    await source.set('scores', 'a string now');
    isStopped = true;
    await writing;
    expect(await world.run('promote')).toMatchObject({ code: 0 });
    expect(await world.keysOf(target)).toEqual(await world.keysOf(source));
    expect(await target.call('LRANGE', 'queue', 0, -1)).toEqual(await source.call('LRANGE', 'queue', 0, -1));
    expect(await target.call('HSTRLEN', 'hash', 'long')).toBe(700_000);
    expect(await target.call('HPEXPIRETIME', 'hash', 'FIELDS', 1, 'short')).toEqual([YEAR_2100_MS]);
  });
});

test('I7 a follower stops if its source loses writes, also after a restart, until the operator decides', () => {
  const world = new FollowingWorld(11, 1, { sync: false });
  return world.play(async (source, target) => {
    const { cluster } = world.source;
    await world.write(source, many(20, 'a', '1'));
    const follower = follow(world, 'rewound');
    await untilComplete(world, follower);
    const copied = await world.keysOf(target);
    world.source.loop.afterEvent = () => undefined;
    for (const machine of cluster.machines) cluster.crash(machine, 'power');
    for (const machine of cluster.machines) cluster.start(machine);
    const stopped = { code: 3, err: expect.stringContaining('config reset readOnly.history') as string };
    expect(await follower.ended).toMatchObject(stopped);
    // No source continues this history, so the stop doesn't depend on shards that a merge could remove.
    expect((await world.run('config get readOnly.history')).out).toContain('lost');
    await source.clear();
    expect(await follow(world, 'elsewhere-rewound', ' --replace --yes').ended).toMatchObject(stopped);
    expect((await world.run('status')).out.match(/following has stopped/g)).toHaveLength(1);
    expect(await world.keysOf(target)).toEqual(copied);

    // A follower that dies right after storing the stop leaves no reason.
    await world.run('config reset readOnly.problems');
    expect((await world.run('status')).out).not.toContain('following has stopped');
    expect(await follow(world, 'rewound').ended).toMatchObject(stopped);
    expect((await world.run('status')).out).toContain('following has stopped');

    await world.run('config reset readOnly.history');
    await untilComplete(world, follow(world, 'rewound'));
    expect(await world.keysOf(target)).toEqual({});
    expect((await world.run('status')).out).not.toContain('incomplete');
  });
});

test('I7 a follower does not exit before its unavailable cluster has stored the stop', () => {
  const world = new FollowingWorld(11, 1, { sync: false });
  return world.play(async (source) => {
    await world.write(source, many(20, 'a', '1'));
    const follower = follow(world, 'unavailable');
    await untilComplete(world, follower);
    world.source.loop.afterEvent = () => undefined;
    const [from, to] = [world.source.cluster, world.target.cluster];
    for (const machine of to.machines) to.crash(machine, 'kill');
    for (const machine of from.machines) from.crash(machine, 'power');
    for (const machine of from.machines) from.start(machine);
    await world.until(() => follower.notes.some((note) => note.includes("hasn't stored that")));
    for (const machine of to.machines) to.start(machine);
    expect(await follower.ended).toMatchObject({ code: 3 });
    expect((await world.run('config get readOnly.history')).out).toContain('lost');
  });
});

test('I7 a follower that is restarted with --replace does not copy another cluster over its keys', () => {
  const world = new FollowingWorld(12, 1);
  return world.play(async (_source, target) => {
    await target.set('copied', 1);
    await world.run('config set readOnly.history former-cluster');
    const value = 'it follows cluster former-cluster until it is promoted [writer 7]';
    await new Promise((done) =>
      world.target.cluster.call(
        world.target.leaderOf(1),
        'config',
        { action: 'set', name: 'readOnly', value },
        done,
      ),
    );
    expect(await follow(world, 'swapped', ' --replace --yes').ended).toMatchObject({
      code: 3,
      err: expect.stringContaining('config reset readOnly.history') as string,
    });
    expect(await world.keysOf(target)).toEqual({ '0 copied': '1' });
  });
});
