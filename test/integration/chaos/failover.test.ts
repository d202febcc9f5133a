/**
 * A short run of `npm run e2e -- failover`. A call on a hot key takes up to 50 round trips, so whether it meets the default
 * deadline depends on how busy the machine is. test/sim/sdk/hot-keys.test.ts checks that deadline in simulated time, and
 * .ci/nightly in the full run, which has the machine to itself.
 */
import { expect, it, onTestFailed, onTestFinished } from 'vitest';

import { Sandbox } from '../../../chaos/processes/process-cluster.js';
import { whyClientIsMissing } from '../../failover/clients.js';
import { CROSSING_RATIO_MIN, runFailovers } from '../../failover/run.js';

it('the SDK, and ioredis and redis-py behind the proxy, run each call once while their node fails', async (context) => {
  const missing = whyClientIsMissing();
  if (missing !== null) context.skip(missing);
  const sandbox = new Sandbox();
  onTestFinished(() => sandbox.close());
  const notes: string[] = [];
  onTestFailed(() => console.log(notes.join('\n')));
  const outcome = await runFailovers(sandbox, {
    calls: 1_000,
    faults: 3,
    usesProxy: true,
    timeoutMs: 60_000,
    note: (line) => notes.push(`${performance.now().toFixed(0)} ms: ${line}`),
  });
  const flawless = { calls: 1_000, duplicated: 0, lost: 0, wrongReplies: 0 };
  expect(outcome).toMatchObject({ clients: [flawless, flawless, flawless], splits: 1 });
  expect(outcome.clients.flatMap(({ failures }) => failures)).toEqual([]);
  for (const { hits, crossing, calls } of outcome.clients) {
    expect(hits).toBeGreaterThan(0);
    expect(crossing).toBeGreaterThanOrEqual(CROSSING_RATIO_MIN * calls);
  }
});
