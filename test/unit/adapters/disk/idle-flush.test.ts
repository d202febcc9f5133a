import { mkdtempSync, readdirSync, rmSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { expect, onTestFinished, test } from 'vitest';
import { IdleFlush, openLevelStore } from '../../../../src/adapters/disk/level-store.js';
import type { OrderedStore, StoreRecord } from '../../../../src/ports/index.js';
import { realWorld } from '../../../conformance/world.js';

const MIB = 1024 * 1024;

test('a flush is due once after a burst of writes, and not for a few', () => {
  const flush = new IdleFlush();
  const after = (bytes: number): boolean => {
    flush.onWrite(bytes);
    return flush.isDue();
  };
  expect([MIB, 0, 0].map(after)).toEqual([false, false, false]);
  expect([10 * MIB, MIB, 100, 0].map(after)).toEqual([false, false, true, false]);
});

test('an idle store moves its write buffer to a table, and goes on with every record', async () => {
  const folder = mkdtempSync(path.join(os.tmpdir(), 'quorate-flush-'));
  const store = await new Promise<OrderedStore>((resolve, reject) =>
    openLevelStore(folder, (error, opened) => (opened ? resolve(opened) : reject(error as Error))),
  );
  onTestFinished(async () => {
    await new Promise((resolve) => store.close(resolve));
    rmSync(folder, { recursive: true });
  });
  const write = (key: number, bytes: number): Promise<Error | null> => {
    const batch = store.batch();
    batch.put(Uint8Array.of(key), new Uint8Array(bytes));
    return new Promise((resolve) => store.write(batch, false, resolve));
  };
  expect(await write(1, 9 * MIB)).toBeNull();
  await realWorld.until('a table', () => readdirSync(folder).some((name) => name.endsWith('.ldb')));
  expect(await write(2, 5)).toBeNull();
  const records = await new Promise<StoreRecord[]>((resolve) =>
    store.scan({ gte: Uint8Array.of(0), lt: Uint8Array.of(9) }, (_, found) => resolve(found)),
  );
  expect(records.map(({ value }) => value.length)).toEqual([9 * MIB, 5]);
});
