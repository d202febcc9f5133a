/** Crashes during a key change, and corruption of encrypted files (docs/design/security.md#encryption-at-rest). */
import { expect, test } from 'vitest';

import { Prng } from '../../../src/foundation/base/index.js';
import { contentsOf, dataKeysOn } from '../../support/encryption.js';
import { IS_LONG } from '../../support/runner/run-length.js';
import { LogDamage } from '../faults/log-damage.js';
import type { Machine } from '../world/cluster.js';
import { recoverMetaOf } from '../worlds/offline-edits.js';
import { PlainWorld } from '../worlds/plain-world.js';

function isFinished({ disk, masterKeys }: Machine): boolean {
  const keys = dataKeysOn(disk, masterKeys.slice(0, 1));
  return keys?.secrets.length === 1 && !keys.acceptsPlaintext;
}

function restart(world: PlainWorld, machine: Machine, how: 'kill' | 'power'): void {
  world.cluster.crash(machine, how);
  world.cluster.start(machine);
  const isDone = (): boolean => machine.masterKeys.length === 0 || isFinished(machine);
  world.until(
    'restarted',
    60_000,
    () => world.cluster.failure ?? (world.cluster.ready && isDone() ? null : 'not yet'),
  );
}

function filled(nodes: number, seed: number, masterKeys: number[]) {
  const world = new PlainWorld(1, seed, { nodes, checkpointEntries: 16 });
  const machine = Object.assign(world.cluster.machines[0] as Machine, { masterKeys });
  restart(world, machine, 'kill');
  const keys = Array.from({ length: 20 }, (_, i) => world.fill(`marker-${i}-`, 1)).flat();
  return { world, machine, keys, contents: world.contents(keys) };
}

test.each([
  ['turning on encryption', []],
  ['a rotation', [1]],
])('a single node loses nothing if it crashes at any change to its files during %s', (_name, before) => {
  for (let step = 1, isOver = false; !isOver; step += IS_LONG ? 1 : 5) {
    const { world, machine, keys, contents } = filled(1, step, before);
    world.cluster.crash(machine, 'kill');
    machine.masterKeys = [2, ...before];
    let left = Math.ceil(step / 2);
    machine.disk.onSubmit = (what) => {
      if (!/^(read|open|close|list|size|scan|space)|WATERMARK|write.*journal.tmp/.test(what)) left--;
    };
    world.cluster.start(machine);
    world.stepUntil('the crash point', 60_000, () => left <= 0 || (isOver = isFinished(machine)));
    restart(world, machine, step % 2 === 0 ? 'kill' : 'power');
    restart(world, machine, 'power');
    expect(world.contents(keys), `step ${step}`).toBe(contents);
    expect(contentsOf(machine.disk).includes('marker'), `step ${step}`).toBe(false);
    world.cluster.endRun();
  }
});

test.each(['journal', 'entry', 'checkpoints'])(
  'a replica with a flipped bit in its encrypted %s is rebuilt',
  (part) => {
    const { world, machine, keys, contents } = filled(3, 1, [1]);
    const replicaOn = (each: Machine) =>
      world.cluster.status(each)?.replicas.find(({ group }) => group === 1);
    const old = replicaOn(machine)?.replica ?? Infinity;
    if (part === 'checkpoints') for (let i = 0; i < 100; i++) world.fill('marker-0-', 1);
    world.run(part === 'journal' ? 1_000 : 12_000);
    world.cluster.crash(machine, 'kill');
    machine.isDamaged = true;
    const [damage, prng] = [new LogDamage(machine.disk, machine.masterKeys), new Prng(1)];
    if (part === 'journal') expect(damage.flipJournalBatch(prng)).toBe(true);
    else if (part === 'entry') for (let i = 0; i < 20; i++) damage.flipEntry(prng);
    else for (const file of machine.disk.filesBelow('/data/checkpoints/g1')) machine.disk.corruptFile(file);
    world.cluster.start(machine);
    world.until('rebuilt', 60_000, () => {
      const own = replicaOn(machine);
      const isRebuilt = own && own.replica > old && own.hash === replicaOn(world.leaderOf(1))?.hash;
      return isRebuilt ? null : JSON.stringify(own ?? 'no replica');
    });
    expect(world.contents(keys)).toBe(contents);
  },
);

test('a removed node that rejoins with a master key gets rid of its plaintext', () => {
  const world = new PlainWorld(2, 1, { nodes: 4, checkpointEntries: 16 });
  for (let i = 0; i < 60; i++) world.fill(`marker-${i}-`, 1);
  const machine = world.machineOf(2);
  expect(machine.disk.filesBelow('/data/checkpoints')).not.toEqual([]);
  world.cluster.crash(machine, 'kill');
  world.run(5_000);
  world.manage({ action: 'remove', node: 2 });
  world.settle(({ nodes }) => nodes[1]?.state === 'removed');
  world.cluster.start(machine);
  world.until('rejected', 30_000, () => (machine.life === null ? null : 'it is running'));
  world.cluster.failure = null;
  const settings = { ...machine.settings, rejoinIfRemoved: true };
  world.cluster.start(Object.assign(machine, { settings, nodeId: 0, masterKeys: [1] }));
  world.until('encrypted', 60_000, () => world.cluster.failure ?? (isFinished(machine) ? null : 'not yet'));
  expect(contentsOf(machine.disk).includes('marker')).toBe(false);
});

test.each([
  ['turn on encryption', []],
  ['begin a rotation', [1]],
])("recover-meta with a new master key doesn't %s", (_name, before) => {
  const { world, machine, keys, contents } = filled(1, 1, before);
  world.cluster.crash(machine, 'kill');
  machine.masterKeys = [2, ...before];
  expect(recoverMetaOf(world, machine, true)).toMatchObject({ isAlone: true });
  machine.masterKeys = before;
  world.cluster.start(machine);
  world.until('started', 60_000, () => world.cluster.failure ?? (world.cluster.ready ? null : 'not yet'));
  expect(world.contents(keys)).toBe(contents);
});
