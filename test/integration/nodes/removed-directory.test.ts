/** `rm -rf` of the data directory of a running server. */
import { rmSync } from 'node:fs';
import { afterAll, beforeAll, expect, it } from 'vitest';
import { startSingle } from '../../support/processes/live-node.js';
import { Sandbox, until, type ServerNode } from '../../../chaos/processes/process-cluster.js';

const DISK = 74;
const END_MS = 30_000;

let sandbox: Sandbox;
let node: ServerNode;

beforeAll(async () => {
  sandbox = new Sandbox();
  node = await startSingle(sandbox);
});
afterAll(() => sandbox.close());

it('a server whose data directory is removed exits with 74 and reports why', async () => {
  const { running, directory } = node;
  if (running === null) throw new Error('it does not run');
  // Otherwise, the node may create a file in the meantime, and the directory can't be removed.
  running.process.kill('SIGSTOP');
  rmSync(directory, { recursive: true });
  running.process.kill('SIGCONT');
  await until(() => running.isEnded, 'it ends', END_MS);
  const { code } = await running.ended;
  expect(code).toBe(DISK);
  expect(node.log()).toContain(`${directory} was removed or replaced while the node was running`);
});
