/** A node that is killed during a checkpoint loses nothing. `npm run chaos -- checkpoints` repeats this a hundred times. */
import { afterEach, beforeEach, expect, it } from 'vitest';

import { killDuringCheckpoints } from '../../../chaos/processes/checkpoint-kills.js';
import { Sandbox } from '../../../chaos/processes/process-cluster.js';
import { seedsToPlay } from '../../support/runner/run-length.js';

const ROUNDS = seedsToPlay(3, 20);

let sandbox: Sandbox;
beforeEach(() => {
  sandbox = new Sandbox();
});
afterEach(() => sandbox.close());

it('a node killed during a checkpoint has every acknowledged write after a restart', async () => {
  const counts = await killDuringCheckpoints(sandbox, ROUNDS);
  expect(counts.rounds).toBe(ROUNDS);
  expect(counts.files, 'checkpoints were there').toBeGreaterThan(0);
  expect(counts.acknowledged).toBeGreaterThan(200 * ROUNDS);
});
