/** A data directory from another cluster is rejected with a specific error, and two clusters never merge. */
import { afterEach, beforeEach, expect, it } from 'vitest';

import {
  createNodes,
  isReady,
  Sandbox,
  statusOf,
  until,
  type ServerNode,
} from '../../../chaos/processes/process-cluster.js';

/** Long enough to contact the other cluster. */
const REJECTED_MS = 15_000;

let sandbox: Sandbox;
beforeEach(() => {
  sandbox = new Sandbox().withFastElections();
});
afterEach(() => sandbox.close());

it('a node that tries to join a different cluster is rejected, and reports both cluster ids', async () => {
  const [a, b] = (await createNodes(sandbox, 2, ['--shards', '1', '--single'])) as [ServerNode, ServerNode];
  // Each node creates its own cluster.
  const flagsOf = (node: ServerNode): string[] =>
    (['grpc', 'peer', 'resp', 'http'] as const).flatMap((name) => [
      `--${name}`,
      `127.0.0.1:${node.ports[name]}`,
    ]);
  for (const node of [a, b]) {
    node.running = sandbox.start(
      ['server', '--data', node.directory, '--single', '--shards', '1', ...flagsOf(node)],
      {
        logTo: node.logFile,
      },
    );
  }
  await until(async () => (await isReady(a)) && (await isReady(b)), 'both are ready');
  const ids = [await statusOf(a.grpc), await statusOf(b.grpc)].map((status) => status?.clusterId ?? '');
  expect(ids[0]).not.toBe(ids[1]);

  await b.kill('SIGTERM');
  const told = sandbox.start(['server', '--data', b.directory, '--single', 'false', '--join', a.grpc]);
  await until(() => told.isEnded, 'the node ends', REJECTED_MS);
  const rejected = await told.ended;
  expect(rejected.code).toBe(78);
  expect(rejected.out).toContain(ids[0]);
  expect(rejected.out).toContain(ids[1]);
});
