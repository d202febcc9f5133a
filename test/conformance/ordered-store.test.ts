import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, describe, expect, it } from 'vitest';
import { levelStores } from '../../src/adapters/disk/level-store.js';
import { memoryStores } from '../../src/adapters/disk/memory-storage.js';
import { must } from '../../src/foundation/base/index.js';
import type { OrderedStore, StoreRecord } from '../../src/foundation/ports/index.js';
import { simDiskHost } from './disk-hosts.js';
import { orderedStoreSuite } from './ordered-store.js';

describe('ordered store, simulated', () => {
  orderedStoreSuite(simDiskHost);
});

describe('ordered store, in memory', () => {
  orderedStoreSuite(() => ({ open: memoryStores(), freshPath: () => '/store', wait: (outcome) => outcome }));

  it('keeps the order over many runs, as they split and become empty', async () => {
    const store = await new Promise<OrderedStore>((resolve) =>
      memoryStores()('/store', (_, opened) => resolve(must(opened, 'store'))),
    );
    const keyOf = (n: number): Uint8Array => Uint8Array.of(n >> 8, n);
    const batch = store.batch();
    for (let i = 0; i < 3000; i++) batch.put(keyOf((i * 7) % 3000), Uint8Array.of(1));
    for (let n = 0; n < 3000; n++) if (n < 700 || n % 2 === 1) batch.del(keyOf(n));
    await new Promise((resolve) => store.write(batch, true, resolve));
    const wanted = Array.from({ length: 900 }, (_, i) => keyOf(700 + 2 * i));
    const found = await new Promise<StoreRecord[]>((resolve) =>
      store.scan({ gte: keyOf(5), lt: keyOf(2500) }, (_, records) => resolve(records)),
    );
    expect(found.map(({ key }) => key)).toEqual(wanted);
  });
});

describe('ordered store, LevelDB', () => {
  const root = mkdtempSync(join(tmpdir(), 'quorate-store-'));
  let paths = 0;
  afterAll(() => rmSync(root, { recursive: true, force: true }));
  orderedStoreSuite(() => ({
    open: levelStores(1024 * 1024),
    freshPath: () => join(root, String(++paths)),
    wait: (outcome) => outcome,
  }));
});
