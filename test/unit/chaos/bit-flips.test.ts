/** How the chaos harness corrupts a node's disk. */
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { afterEach, beforeEach, expect, it } from 'vitest';

import { crc32 } from '../../../src/adapters/index.js';
import {
  encodeJournalFile,
  encodeWatermarkSlot,
  JournalBatchWriter,
} from '../../../src/replication/codec/index.js';
import { Prng } from '../../../src/foundation/base/index.js';
import { flipBit, oldEnoughLogs } from '../../../chaos/cluster/bit-flips.js';

let data: string;

beforeEach(() => {
  data = mkdtempSync(path.join(os.tmpdir(), 'quorate-flips-'));
  mkdirSync(`${data}/log/state`, { recursive: true });
  mkdirSync(`${data}/log/entries-000002`);
  mkdirSync(`${data}/checkpoints/g1`, { recursive: true });
});
afterEach(() => rmSync(data, { recursive: true }));

it('is one bit of the state, a generation or a checkpoint, and spares the end of a LevelDB log', () => {
  const files = [
    'log/state/000005.log',
    'log/state/000004.ldb',
    'log/entries-000002/000003.log',
    'log/entries-000002/000002.ldb',
    'checkpoints/g1/7-1.ckpt',
  ];
  const hit = new Set<string>();
  for (let seed = 0; seed < 40; seed++) {
    for (const name of files) writeFileSync(`${data}/${name}`, new Uint8Array(50));
    const logs = oldEnoughLogs(data);
    writeFileSync(`${data}/log/state/000005.log`, new Uint8Array(80));
    expect(flipBit(data, logs, new Prng(seed))).toMatch(/^bit \d of byte \d+ in /);
    const changed = files.flatMap((name) =>
      [...readFileSync(`${data}/${name}`)].flatMap((byte, at) => (byte === 0 ? [] : [{ name, byte, at }])),
    );
    expect(changed).toHaveLength(1);
    const [{ name, byte, at } = { name: '', byte: 0, at: 0 }] = changed;
    expect(Math.log2(byte) % 1).toBe(0);
    expect(at).toBeLessThan(50);
    hit.add(name);
  }
  expect(hit.size).toBe(files.length);
});

it('hits only the journal batches that the watermark covers', () => {
  const header = { salt: new Uint8Array(8).fill(7), sectorBytes: 128, fileBytes: 1024 };
  const journal = encodeJournalFile(header, crc32);
  for (const number of [1, 2, 3]) {
    const batch = new JournalBatchWriter(128);
    batch.clear(1);
    journal.set(batch.finish(header, number, number - 1, crc32), number * 128);
  }
  writeFileSync(`${data}/WATERMARK`, encodeWatermarkSlot(2, crc32));
  const hit = new Set<number>();
  for (let seed = 0; seed < 20; seed++) {
    writeFileSync(`${data}/log/journal`, journal);
    flipBit(data, [], new Prng(seed));
    hit.add(
      Math.floor(readFileSync(`${data}/log/journal`).findIndex((byte, at) => byte !== journal[at]) / 128),
    );
  }
  expect(hit).toEqual(new Set([1, 2]));
});

it('reports when there is nothing to corrupt', () => {
  expect(flipBit(data, oldEnoughLogs(data), new Prng(1))).toBeNull();
});
