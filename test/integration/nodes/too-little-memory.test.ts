/** A server refuses to start with less memory than a node needs. */
import { existsSync } from 'node:fs';
import { expect, it, onTestFinished } from 'vitest';

import { Sandbox } from '../../../chaos/processes/process-cluster.js';

it('exits before it creates a data directory, and names the minimum', async () => {
  const sandbox = new Sandbox();
  onTestFinished(() => sandbox.close());
  const data = sandbox.path('n1');
  // With this many nodes on one machine, each gets too little memory, as it would in a small container.
  const wrap = ['env', 'QUORATE_NODES_HERE=1000000'];
  const { code, err } = await sandbox.start(['server', '--single', '--data', data], { wrap }).ended;
  expect(`${code} ${err}`).toMatch(/^2 .*a node needs at least 320 MiB/);
  expect(existsSync(data)).toBe(false);
});
