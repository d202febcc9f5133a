/** The log's disk operations: how many there are, where they write, and in which order. */
import { expect, it, onTestFinished, vi } from 'vitest';
import { crc32 } from '../../../../../src/adapters/hashes.js';
import { must, Prng } from '../../../../../src/foundation/base/index.js';
import {
  decodeJournalHeader,
  findJournalBatches,
  RecordReader,
} from '../../../../../src/replication/codec/index.js';
import type { StoreRecord } from '../../../../../src/foundation/ports/index.js';
import { StoreImage } from '../../../../sim/world/disk-store.js';
import { JOURNAL, makeEntry, makeNode, STORE, StorageWorld } from '../harness.js';
import { LogModel, tinyWorld } from '../log-model.js';

it('a round of any number of groups is one synced write to the journal, and nothing else', () => {
  const world = new StorageWorld();
  const log = makeNode(world, 8, 1);
  world.drain();
  const operations: string[] = [];
  // The watermark is written at intervals, and no round waits for it.
  world.disk.onSubmit = (what) => void (what.includes('WATERMARK') || operations.push(what));
  for (let index = 2; index < 22; index++) {
    for (let group = 1; group <= 8; group++) {
      log.append(group, [makeEntry(index)]);
      log.saveHardState(group, { term: index, vote: 1, commit: index - 1 });
    }
    world.flush(log);
    expect(operations.splice(0)).toEqual([expect.stringMatching(/^write \/data\/log\/journal \d+ 512$/)]);
  }
  world.drain();
  expect(operations.map((what) => what.replace(/ \d+$/, ''))).toEqual([
    'write /data/log/entries-000001',
    `write ${STORE}`,
  ]);
});

it('a drain begins after an eighth of the journal in data, or a quarter with padding', () => {
  const roundsUntilDrain = (dataBytes: number): number => {
    const world = new StorageWorld();
    const log = makeNode(world, 1, 1);
    world.drain();
    let rounds = 0;
    let isDraining = false;
    world.disk.onSubmit = (what) => void (isDraining ||= what.includes('entries-'));
    while (!isDraining) {
      log.append(1, [{ ...makeEntry(2 + rounds++), data: new Uint8Array(dataBytes) }]);
      world.flush(log);
    }
    return rounds;
  };
  const { journalBytes, sectorBytes } = new StorageWorld().logSizes;
  expect(roundsUntilDrain(journalBytes / 32)).toBe(4);
  expect(roundsUntilDrain(1)).toBe(journalBytes / 4 / sectorBytes);
});

it.each([1, 2, 3])(
  'writes cover whole sectors of the journal, but none of an undrained batch (seed %i)',
  (seed) => {
    const world = tinyWorld(seed);
    const model = new LogModel(world, new Prng(seed));
    const { journalBytes, sectorBytes } = world.logSizes;
    let written = 0;
    world.disk.onSubmit = (what) => {
      if (!what.startsWith(`write ${JOURNAL} `)) return;
      const [offset, length] = what.split(' ').slice(2).map(Number) as [number, number];
      expect([offset % sectorBytes, length % sectorBytes]).toEqual([0, 0]);
      expect(offset >= sectorBytes && offset + length <= journalBytes).toBe(true);
      const mark = world.disk.storeRecords(STORE).at(-1) as StoreRecord;
      const drained = must(new RecordReader(crc32).drainMark(mark.key, mark.value), 'mark').batch;
      const file = must(world.disk.fileBytes(JOURNAL), 'journal');
      const header = must(decodeJournalHeader(file, crc32), 'header');
      const undrained = findJournalBatches(file, header, drained, crc32).length;
      expect(
        findJournalBatches(file.fill(255, offset, offset + length), header, drained, crc32),
      ).toHaveLength(undrained);
      written += length;
    };
    model.play(400);
    expect(written).toBeGreaterThan(5 * journalBytes);
    expect(world.disk.fileBytes(JOURNAL)).toHaveLength(journalBytes);
  },
);

it('keys in a generation only ascend from drain to drain, and none is deleted', () => {
  const apply = vi.spyOn(StoreImage.prototype, 'apply');
  onTestFinished(() => apply.mockRestore());
  const model = new LogModel(tinyWorld(1), new Prng(1));
  for (let life = 0; life < 3; life++) {
    model.play(200);
    model.crash('power');
    model.recover();
  }
  // The first write goes to the state store.
  const { calls, contexts } = apply.mock;
  const lastKeys = new Map<unknown, string>();
  for (const [i, [batch]] of calls.entries()) {
    if (contexts[i] === contexts[0]) continue;
    const keys = batch.operations.map(({ stored }) => must(stored, 'put').key.toHex()).sort();
    expect((keys[0] as string) > (lastKeys.get(contexts[i]) ?? '')).toBe(true);
    lastKeys.set(contexts[i], keys.at(-1) as string);
  }
  expect(lastKeys.size).toBeGreaterThan(5);
  expect(calls.length).toBeGreaterThan(5 * lastKeys.size);
});
