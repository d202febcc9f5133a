/** A short run of `npm run e2e -- failover`. .ci/nightly runs it at full size. */
import { expect, it, onTestFinished } from 'vitest';

import { Sandbox } from '../../../chaos/processes/process-cluster.js';
import { whyClientIsMissing } from '../../failover/clients.js';
import { runFailovers } from '../../failover/run.js';

it('ioredis and redis-py run each call once through the proxy, while their node is killed and paused', async (context) => {
  const missing = whyClientIsMissing();
  if (missing !== null) context.skip(missing);
  const sandbox = new Sandbox();
  onTestFinished(() => sandbox.close());
  const outcome = await runFailovers(sandbox, {
    calls: 1_000,
    faults: 2,
    usesProxy: true,
    note: () => undefined,
  });
  const flawless = { calls: 1_000, duplicated: 0, lost: 0, wrongReplies: 0 };
  expect(outcome).toMatchObject({ clients: [flawless, flawless], splits: 1 });
  expect(outcome.clients.flatMap(({ errors }) => [...errors])).toEqual([]);
  for (const { hits } of outcome.clients) expect(hits).toBeGreaterThan(0);
});
