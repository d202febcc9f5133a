/** RQ (Debian's python3-rq) with its default key names. The producer and the worker use different nodes. */
import { it } from 'vitest';

import { onEachLayout, runFeatures } from './layouts.mjs';

onEachLayout((nodes) => {
  it('runs the features of rq_features.py', async (context) => {
    context
      .expect(await runFeatures('rq', 'rq_features.py', nodes, context))
      .toEqual([
        'priorities',
        'abandoned jobs',
        'retries',
        'delays',
        'dependencies',
        'bulk adds',
        'callbacks and commands',
        'cleaning',
      ]);
  });
});
