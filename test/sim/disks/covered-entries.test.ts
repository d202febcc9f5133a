/** Startup doesn't read the log entries that a checkpoint covers, so their corruption shows only when a follower lags. */
import { expect, test } from 'vitest';

import { equalBytes, readU32 } from '../../../src/foundation/base/index.js';
import { whatIsMissing } from '../checks/converge.js';
import { Marks } from '../checks/marks.js';
import { LogDamage } from '../faults/log-damage.js';
import type { Machine } from '../world/cluster.js';
import { PlainWorld } from '../worlds/plain-world.js';

const CHECKPOINT_ENTRIES = 100;

/** The key of a pack of entries starts with its run and its group. */
const isOfShard = (key: Uint8Array): boolean => readU32(key, 4) === 1;

test.each([1, 2])(
  'a leader with %i checkpoints sends a snapshot instead of a corrupt entry that the newest covers',
  (checkpoints) => {
    const world = new PlainWorld(1, 1, { checkpointEntries: CHECKPOINT_ENTRIES });
    const { cluster } = world;
    const marks = (cluster.marks = new Marks());
    const lagging = cluster.machines.at(-1) as Machine;
    const others = cluster.machines.slice(0, -1);
    let count = 0;
    const increment = (times: number): void => {
      for (let left = times; left > 0; left--) expect(world.number('INCR', 'n')).toBe(++count);
    };
    // A restart moves the journal's entries to a generation, and drops the entries in memory.
    const restartOthers = (): void => {
      for (const machine of others) cluster.crash(machine, 'kill');
      for (const machine of others) cluster.start(machine);
      world.run(5_000);
    };

    increment((checkpoints - 1) * 1.25 * CHECKPOINT_ENTRIES);
    cluster.crash(lagging, 'kill');
    increment(10);
    restartOthers();
    for (const { disk } of others) {
      for (const generation of new LogDamage(disk).generations) {
        for (const pack of disk.storeKeys(generation).filter(isOfShard))
          disk.flipStoredValue(generation, (key) => equalBytes(key, pack));
      }
    }
    increment(1.15 * CHECKPOINT_ENTRIES);
    restartOthers();
    cluster.start(lagging);
    world.until('healed', 60_000, () => whatIsMissing(cluster));
    expect(world.leaderOf(1).log.tail().join()).toContain('isCoveredByCheckpoint');
    expect(lagging.log.tail().join()).toContain('snapshot installed');

    restartOthers();
    world.until('healed', 60_000, () => whatIsMissing(cluster));
    increment(1);
    expect([marks.counts.get('fell_silent') ?? 0, marks.counts.get('suspect_found') ?? 0]).toEqual([0, 0]);
  },
);
