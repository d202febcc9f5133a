/** Sidekiq (Debian's ruby-sidekiq) with its default key names. The producer and the worker use different nodes. */
import { it } from 'vitest';

import { onEachLayout, runFeatures } from './layouts.mjs';

onEachLayout((nodes) => {
  it('runs the features of sidekiq_features.rb', async (context) => {
    context
      .expect(await runFeatures('sidekiq', 'sidekiq_features.rb', nodes, context))
      .toEqual([
        'priorities',
        'bulk adds',
        'delays',
        'retries',
        'unfinished jobs at shutdown',
        'statistics',
        'cleaning',
      ]);
  });
});
