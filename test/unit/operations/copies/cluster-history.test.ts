/** When a standby takes its source's shards to have lost writes. */
import { expect, test } from 'vitest';

import type { BulkClient } from '../../../../src/client/index.js';
import { ClusterSource } from '../../../../src/operations/copies/cluster-source.js';
import { HistoryLost } from '../../../../src/operations/copies/source-history.js';

test('I7 an old rewind of a shard that has no leader at the first contact is no loss, but a later one is', async () => {
  let history: number | null = null;
  const bulk = {
    clusterId: 'c',
    shards: [{ id: 2 }, { id: 3 }],
    historyOf: (id: number) => (id === 2 ? history : 0),
    read: () => Promise.resolve([]),
  } as unknown as BulkClient;
  const source = new ClusterSource({ bulk, sleep: () => Promise.resolve(), note() {} });
  await source.read(0, []);
  history = 1;
  await source.read(0, []);
  expect(source.history).toBe('c 2.1');
  history = 2;
  await expect(source.read(0, [])).rejects.toThrow(HistoryLost);
});
