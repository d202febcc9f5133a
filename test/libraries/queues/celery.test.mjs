/** Celery (Debian's python3-celery) with its default key names. The producer and the worker use different nodes. */
import { it } from 'vitest';

import { onEachLayout, runFeatures } from './layouts.mjs';

onEachLayout((nodes) => {
  it('runs the features of celery_features.py', async (context) => {
    context
      .expect(await runFeatures('celery', 'celery_features.py', nodes, context))
      .toEqual([
        'priorities',
        'retries',
        'delays',
        'chains and chords',
        'groups',
        'periodic tasks',
        'events and remote control',
        'unacknowledged tasks',
        'cleaning',
      ]);
  });
});
