/** A drain or removal is planned from the applied state, so another plan can take one of its shards before it commits. */
import { expect, test } from 'vitest';

import { BackupWorld } from '../worlds/backup-world.js';

test('drains of two nodes that share shards both succeed if they are requested at the same time', async () => {
  const world = new BackupWorld(8, 1, undefined, { nodes: 5 });
  const results = await Promise.all([4, 5].map((node) => world.quorate(`node drain ${node} --yes`)));
  for (const { code, err } of results) expect(code, err).toBe(0);
});
