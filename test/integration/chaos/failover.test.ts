/** A short run of `npm run e2e -- failover`. .ci/nightly runs it at full size. */
import { expect, it, onTestFinished } from 'vitest';

import { Sandbox } from '../../../chaos/processes/process-cluster.js';
import { whyClientIsMissing } from '../../failover/clients.js';
import { CROSSING_RATIO_MIN, runFailovers } from '../../failover/run.js';

it('the SDK, and ioredis and redis-py behind the proxy, run each call once while their node fails', async (context) => {
  const missing = whyClientIsMissing();
  if (missing !== null) context.skip(missing);
  const sandbox = new Sandbox();
  onTestFinished(() => sandbox.close());
  const outcome = await runFailovers(sandbox, {
    calls: 1_000,
    faults: 3,
    usesProxy: true,
    note: () => undefined,
  });
  const flawless = { calls: 1_000, duplicated: 0, lost: 0, wrongReplies: 0 };
  expect(outcome).toMatchObject({ clients: [flawless, flawless, flawless], splits: 1 });
  expect(outcome.clients.flatMap(({ failures }) => failures)).toEqual([]);
  for (const { hits, crossing, calls } of outcome.clients) {
    expect(hits).toBeGreaterThan(0);
    expect(crossing).toBeGreaterThanOrEqual(CROSSING_RATIO_MIN * calls);
  }
});
