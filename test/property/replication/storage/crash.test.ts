/** Compares the log store with its model (unit/replication/storage/log-model.ts) under crashes and corruption. */
import { describe, expect, it } from 'vitest';
import { Prng } from '../../../../src/foundation/base/index.js';
import { damage, runDiskArena } from '../../../sim/mutants/disk-arena.js';
import { seedsToPlay } from '../../../support/runner/run-length.js';
import { generationsOf, STORE } from '../../../unit/replication/storage/harness.js';
import { LogModel, playCrashes, tinyWorld } from '../../../unit/replication/storage/log-model.js';

const SEEDS = seedsToPlay(40, 2_000);

function forSeeds(play: (seed: number) => void): void {
  for (let seed = 1; seed <= SEEDS; seed++) expect(() => play(seed), `seed ${seed}`).not.toThrow();
}

describe('random changes and crashes', () => {
  it('recovers the state of a flush, no older than the last acknowledged one', () => {
    forSeeds((seed) => playCrashes(seed, true));
  });

  it('without fsync, a kill loses nothing, and a power loss loses only client writes since the last change of another kind', () => {
    forSeeds((seed) => playCrashes(seed, false));
  });

  it('with value files, recovers the state of a flush too', () => {
    forSeeds((seed) => playCrashes(seed, seed % 4 !== 0, undefined, 100));
  });

  it('after corruption of any part of the log, a replica has all its data or is suspect', () => {
    forSeeds(runDiskArena);
  });

  it('with encryption and key changes, a torn write makes no replica suspect, and corruption is detected', () => {
    forSeeds((seed) =>
      playCrashes(seed, true, (model, prng) => {
        const { masterKeys } = model.world;
        if (masterKeys.length > 0 && prng.chance(0.2)) damage(model, prng);
        if (masterKeys.length === 0 || prng.chance(0.3)) masterKeys.unshift(masterKeys.length + 1);
      }),
    );
  });
});

/**
 * Covers journal wraparounds, a batch that bypasses the journal, a replaced suffix, a snapshot, a relocation, and
 * removals.
 */
function playScenario(model: LogModel): void {
  for (const id of [1, 2, 3]) model.create(id);
  model.append(3, [40, 40]);
  for (let round = 0; round < 22 && model.eventsLeft > 0; round++) {
    model.append(1, round === 7 ? [900] : [120, 120], round === 4 ? 3 : 0);
    if (round % 6 === 5) model.truncate(1, 1);
    if (round < 12) model.append(2, [30]);
    if (round === 9) model.installSnapshot(2);
    if (round === 12) model.remove(2);
    if (round === 15) model.create(2);
    model.commit();
  }
  model.advance(11_000);
}

describe.each([Infinity, 100])(
  'a crash at every event, with values from %d bytes on in a file',
  (valueFileBytesMin) => {
    const start = (): LogModel => new LogModel(tinyWorld(1, 2048, valueFileBytesMin), new Prng(1));

    it('the scenario has drains, a bypass, a relocation and removed generations', () => {
      const model = start();
      const { world } = model;
      playScenario(model);
      expect(world.disk.storeLogLength(STORE)).toBeGreaterThan(5);
      expect(world.counter('log_journal_bypasses_total')).toBeGreaterThan(0);
      expect(world.counter('log_relocated_bytes_total')).toBeGreaterThan(0);
      expect(generationsOf(world)[0]).not.toMatch(/000001$/);
      const hasValueFile = generationsOf(world).some(
        (path) => world.disk.fileBytes(`${path}/values`) !== null,
      );
      expect(hasValueFile).toBe(valueFileBytesMin < Infinity);
    });

    it.each(['kill', 'power'] as const)(
      'R27 during drains, relocations and removals loses nothing: %s',
      (how) => {
        for (let events = 1, isOver = false; !isOver; events++) {
          const model = start();
          model.eventsLeft = events;
          playScenario(model);
          isOver = model.eventsLeft > 0;
          // The outcome of the crash differs for each event, because the disk has consumed different random numbers by
          // then.
          model.crash(how);
          expect(model.recover(), `event ${events}`).toBe(true);
        }
      },
    );

    it.each(['kill', 'power'] as const)('R27 while reopening after a crash loses nothing: %s', (how) => {
      for (let events = 1, isOver = false; !isOver; events++) {
        const model = start();
        model.eventsLeft = 70;
        playScenario(model);
        model.crash('kill');
        isOver = model.beginOpening(events);
        model.crash(how);
        expect(model.recover(), `event ${events}`).toBe(true);
      }
    });
  },
);

describe('disk space', () => {
  const storedBytes = ({ world }: LogModel): number =>
    generationsOf(world)
      .flatMap((path) => world.disk.storeRecords(path))
      .reduce((sum, { value }) => sum + value.length, 0);

  it.each([1, 2, 3])(
    'stays bounded with an idle and a lagging group, also over restarts (seed %i)',
    (seed) => {
      const prng = new Prng(seed);
      const model = new LogModel(tinyWorld(seed, 8192), prng);
      const { generationBytes } = model.world.logSizes;
      for (const id of [1, 2, 3]) model.create(id);
      let [mostLive, mostStored] = [0, 0];
      for (let round = 1; round <= 1_000; round++) {
        model.append(1, [400]);
        if (prng.chance(0.1)) model.truncate(1, prng.below(5));
        if (round % 5 === 0) model.append(2, [100]);
        if (round % 300 === 0) model.truncate(2, 10);
        if (round % 40 === 0) model.append(3, [100]);
        model.commit();
        if (prng.chance(0.005)) {
          model.crash('kill');
          model.recover();
        }
        mostLive = Math.max(mostLive, model.liveBytes);
        mostStored = Math.max(mostStored, storedBytes(model));
      }
      // About 50 generations were written. Under load, one more waits for the drain that frees it.
      expect(mostStored).toBeLessThan(2 * mostLive + 3 * generationBytes);
      model.advance(130_000);
      expect(storedBytes(model)).toBeLessThan(2 * model.liveBytes + 2 * generationBytes);
      const writes = model.world.disk.storeWrites;
      model.advance(600_000);
      expect(model.world.disk.storeWrites).toBe(writes);
    },
  );

  it('stays bounded when all but one entry are truncated before each drain', () => {
    const model = new LogModel(tinyWorld(1, 8192), new Prng(1));
    model.create(1);
    for (let round = 0; round < 100; round++) {
      model.append(1, Array<number>(50).fill(50));
      model.truncate(1, 1);
      model.commit();
      expect(storedBytes(model)).toBeLessThan(3 * model.world.logSizes.generationBytes);
    }
  });
});
