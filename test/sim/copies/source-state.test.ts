/** What an export and a standby do with the parts of their source's state that aren't keys. */
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { afterAll, expect, test } from 'vitest';

import type { CacheClient } from '../../../src/client/index.js';
import { readOnlyText } from '../../../src/foundation/settings/index.js';
import { popWithoutReading, UNREAD } from '../clients/unread-pops.js';
import type { CacheWorld } from '../worlds/cache-world.js';
import { FollowingWorld, type SimulatedCommand } from '../worlds/following-world.js';

const directory = mkdtempSync(path.join(os.tmpdir(), 'quorate-source-state-'));
afterAll(() => rmSync(directory, { recursive: true }));

const POP_ALL = [['LPOP', 'q', '2']];

async function fillQueue(world: CacheWorld, cache: CacheClient): Promise<void> {
  world.set('rule:q*', 'redeliver=true');
  await world.sleep(2000);
  await cache.call('RPUSH', 'q', UNREAD, 'b');
}

function follow(world: FollowingWorld, name: string): SimulatedCommand {
  return world.start(`follow source:1 --state-file ${path.join(directory, name)}`);
}

const isComplete = ({ notes }: SimulatedCommand): boolean =>
  notes.some((note) => note.startsWith('the copy is complete'));

test('a standby keeps popped elements until the source has delivered them, and copies other keys meanwhile', () => {
  const world = new FollowingWorld(1);
  return world.play(async (source, target) => {
    await fillQueue(world.source, source);
    const follower = follow(world, 'keeps');
    await world.until(() => isComplete(follower));
    const worker = popWithoutReading(world.source, POP_ALL);
    expect(await source.call('LLEN', 'q')).toBe(0);
    await source.set('later', 'write');
    await world.until(async () => (await target.get('later')) !== undefined);
    expect((await world.run('promote --timeout 2s')).err).toContain('has not caught up');
    expect(world.target.number('LLEN', 'q')).toBe(2);
    worker.resume();
    expect(await world.run('promote')).toMatchObject({ code: 0 });
    expect(world.target.number('LLEN', 'q')).toBe(0);
  });
});

test('a standby’s first copy waits for the pops that have emptied a queue', () => {
  const world = new FollowingWorld(2);
  return world.play(async (source) => {
    await fillQueue(world.source, source);
    const worker = popWithoutReading(world.source, POP_ALL);
    const follower = follow(world, 'first');
    await world.target.sleep(4000);
    expect(isComplete(follower)).toBe(false);
    worker.destroy();
    await world.until(() => isComplete(follower));
    expect(world.target.number('LLEN', 'q')).toBe(2);
    follower.kill();
  });
});

test('an export by scan waits for the pops that are unacknowledged when it starts', () => {
  const world = new FollowingWorld(3);
  return world.play(async (_source, target) => {
    await fillQueue(world.target, target);
    const worker = popWithoutReading(world.target, POP_ALL);
    const file = path.join(directory, 'export');
    const { ended } = world.start(`export ${file} --scan`);
    await world.target.sleep(4000);
    worker.destroy();
    expect(await ended).toMatchObject({ code: 0 });
    expect(readFileSync(file, 'utf8').replace(UNREAD, 'a')).toMatch(
      /"elements":\["a"\].*\n.*"elements":\["b"\]/,
    );
  });
});

test('a promoted standby reuses none of its source’s versions', () => {
  const world = new FollowingWorld(4);
  return world.play(async (source, target) => {
    await source.set('first', 'value');
    const follower = follow(world, 'versions');
    await world.until(() => isComplete(follower));
    // The source then has versions above those that the standby started with.
    await world.target.sleep(1000);
    world.source.set('readOnly', readOnlyText({ reason: 'an import', writer: 7 }));
    await world.source.sleep(1000);
    world.source.set('readOnly', 'off');
    await world.source.sleep(1000);
    const { version } = await source.set('last', 'value');
    expect(await world.run('promote')).toMatchObject({ code: 0 });
    const copied = await target.getEntry('first');
    expect(copied?.version).toBeGreaterThan((await source.getEntry('first'))?.version ?? Infinity);
    expect((await target.set('last', 'new')).version).toBeGreaterThan(version);
  });
});
