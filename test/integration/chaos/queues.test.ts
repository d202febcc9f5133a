/** A short run of `npm run e2e -- queues`. .ci/nightly runs the full-size experiment and the other libraries. */
import { it } from 'vitest';

import { runExperiment } from '../../libraries/queues/experiment/experiment.js';
import { QUEUE_LIBRARIES } from '../../libraries/queues/libraries.js';

it("BullMQ runs every acknowledged job while the leader and the worker's node are killed", async (context) => {
  const missing = QUEUE_LIBRARIES.bullmq.whyMissing();
  if (missing !== null) context.skip(missing);
  const notes: string[] = [];
  const note = (line: string): void => void notes.push(line);
  const outcome = await runExperiment({
    system: 'quorate',
    library: 'bullmq',
    jobs: 1_000,
    fault: 'kill',
    faults: 2,
    note,
  });
  context.expect(outcome, notes.join('\n')).toMatchObject({
    acknowledged: 1_000,
    lost: 0,
    restarts: 0,
    victims: [
      context.expect.stringContaining('the leader'),
      context.expect.stringContaining("the worker's node"),
    ],
  });
});
