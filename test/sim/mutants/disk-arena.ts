/**
 * Tests the log store against its model, on a disk that crashes and is sometimes corrupted. A replica that isn't
 * suspect must have the state from some flush that is no older than the last acknowledged flush.
 */
import { notEqual } from 'node:assert/strict';

import { Prng } from '../../../src/foundation/base/index.js';
import { readRecordKey, RecordKind } from '../../../src/replication/codec/index.js';
import {
  damageBatch,
  generationsOf,
  groupOf,
  JOURNAL,
  makeNode,
  STORE,
} from '../../unit/replication/storage/harness.js';
import { LogModel, playCrashes, tinyWorld } from '../../unit/replication/storage/log-model.js';

/** Longer than the maximum time between the watermark's fsyncs. */
const WATERMARK_SYNC_MS = 1_100;

export function runDiskArena(seed: number): void {
  playCrashes(seed, true, (model, prng) => {
    if (prng.chance(0.4)) damage(model, prng);
  });
  crashDuringStalledDrain(seed);
  crashDuringJournalWrites(seed);
  loseBatchBetweenOthers(seed);
  corruptPromiseRecord(seed);
}

/** Random changes rarely lap the journal during one drain, because any large batch waits for that drain. */
function crashDuringStalledDrain(seed: number): void {
  const prng = new Prng(seed);
  const model = new LogModel(tinyWorld(seed), prng);
  const { disk } = model.world;
  disk.onSubmit = (what) => void (disk.slowFactor = /^write .*entries-/.test(what) ? 10_000 : 1);
  model.create(1);
  for (let left = prng.between(10, 24); left > 0; left--) {
    model.append(1, [20]);
    model.commit();
  }
  model.crash('power');
  model.recover();
}

/** A random crash rarely tears a journal write that follows an acknowledged batch which hasn't been drained yet. */
function crashDuringJournalWrites(seed: number): void {
  const prng = new Prng(seed);
  const model = new LogModel(tinyWorld(seed), prng);
  model.create(1);
  for (let life = 0; life < 10; life++) {
    model.append(1, [prng.below(60)]);
    model.commit();
    model.append(1, [prng.below(60)]);
    model.eventsLeft = prng.between(1, 2);
    model.commit();
    model.crash('power');
    model.recover();
  }
}

/** In random changes, a later batch usually replaces what a lost one had, or doesn't fit the log without it. */
function loseBatchBetweenOthers(seed: number): void {
  const model = new LogModel(tinyWorld(seed), new Prng(seed));
  model.create(1);
  model.create(2);
  model.commit();
  model.isDamaged = true;
  model.world.disk.falsifyNext('journal', 'lost');
  for (const group of [1, 2, 2]) {
    model.vote(group);
    model.commit();
  }
  model.crash('kill');
  model.recover();
}

/** The model has no promises. A replica that doesn't know how long it has promised for must not vote. */
function corruptPromiseRecord(seed: number): void {
  const world = tinyWorld(seed);
  const log = makeNode(world, 1, 1);
  log.savePromise(1, 1000);
  world.flush(log);
  world.drain();
  world.endLife('kill');
  const at = { group: 0, kind: 0, index: 0 };
  world.disk.flipStoredValue(STORE, (key) => readRecordKey(key, at) && at.kind === RecordKind.promise);
  notEqual(groupOf(world.open(), 1).suspect, null, 'a corrupt promise record went unnoticed');
}

export function damage(model: LogModel, prng: Prng): void {
  const { disk } = model.world;
  model.isDamaged = true;
  model.eventsLeft = Infinity;
  if (prng.chance(0.25)) {
    // The crash follows so soon that only a later batch can show the loss.
    disk.falsifyNext('journal', prng.pick(['lost', 'misdirected']));
    return model.play(prng.between(2, 6));
  }
  model.advance(WATERMARK_SYNC_MS);
  const generation = prng.pick([STORE, ...generationsOf(model.world)]);
  prng.pick([
    () => disk.corruptFile(JOURNAL),
    () => damageBatch(model.world, 'last'),
    () => disk.flipStoreBit(STORE, undefined, prng.between(1, 2)),
    () => disk.flipStoredValue(STORE, () => prng.chance(0.1)),
    () => disk.flipStoreBit(generation),
    () => disk.flipStoredValue(generation, () => prng.chance(0.3)),
  ])();
}
