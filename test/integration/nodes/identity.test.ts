/**
 * Tests node identity on three processes, with node 3 as the faulty one. Stale or duplicate data directories and
 * removed nodes must exit with an explanation. A node that is removed while running shuts down gracefully.
 */
import { cpSync } from 'node:fs';
import { afterAll, beforeAll, expect, it } from 'vitest';

import {
  createNodes,
  isReady,
  Sandbox,
  startCluster,
  until,
  type Finished,
  type ServerNode,
} from '../../../chaos/processes/process-cluster.js';

const REJECTED = 78;
const END_MS = 60_000;
/** A node's replicas have to move before it can be removed. */
const REMOVAL_MS = 180_000;

let sandbox: Sandbox;
let nodes: ServerNode[] = [];
let third: ServerNode;

beforeAll(async () => {
  sandbox = new Sandbox().withFastElections();
  nodes = await createNodes(sandbox, 3, ['--label', 'zone=a', '--weight', '0.5']);
  // Ids are assigned in address order, so the third node in this order is node 3.
  nodes.sort((a, b) => a.ports.grpc - b.ports.grpc);
  third = nodes[2] as ServerNode;
  await startCluster(sandbox, nodes, 2);
});
afterAll(() => sandbox.close());

function copyAs(name: string): string {
  const directory = sandbox.path(name);
  cpSync(third.directory, directory, { recursive: true });
  return directory;
}

/** Runs a server until it exits. It uses the node's own addresses, unless `flags` gives other addresses. */
async function endOf(directory: string, flags: readonly string[] = []): Promise<Finished> {
  const running = sandbox.start(['server', '--data', directory, ...flags]);
  await until(() => running.isEnded, `${directory} ends`, END_MS);
  return running.ended;
}

async function restart(node: ServerNode): Promise<void> {
  node.start();
  await until(() => isReady(node), `node ${node.number} is ready`, END_MS);
}

const ELSEWHERE = [
  '--grpc',
  '127.0.0.1:0',
  '--peer',
  '127.0.0.1:0',
  '--resp',
  '127.0.0.1:0',
  '--http',
  '127.0.0.1:0',
];

it('a second copy of a running node exits with 78 at every start, and the node keeps running', async () => {
  await third.kill('SIGTERM');
  const second = copyAs('second');
  copyAs('old');
  await restart(third);
  for (let start = 1; start <= 2; start++) {
    const { code, out } = await endOf(second, ELSEWHERE);
    expect(code).toBe(REJECTED);
    expect(out).toContain('OLD_DATA_DIRECTORY');
  }
  expect(await isReady(third)).toBe(true);
});

it('a copy taken while the node was running exits with 78 at every start, and the node keeps running', async () => {
  const live = copyAs('live');
  const startOfThird = third.running;
  for (let start = 1; start <= 2; start++) {
    const { code, out } = await endOf(live, ELSEWHERE);
    expect(code).toBe(REJECTED);
    expect(out).toContain('OLD_DATA_DIRECTORY');
  }
  expect(await isReady(third)).toBe(true);
  expect([third.running === startOfThird, startOfThird?.isEnded]).toEqual([true, false]);
});

it('a node restored from an old backup exits with 78, even after all nodes have restarted', async () => {
  await third.kill('SIGTERM');
  await restart(third);
  for (const node of nodes) await node.kill();
  for (const node of nodes.slice(0, 2)) node.start();
  const { code, out } = await endOf(sandbox.path('old'));
  expect(code).toBe(REJECTED);
  expect(out).toContain('OLD_DATA_DIRECTORY');
  await restart(third);
});

it(
  'a removed node exits with 0, and it and its old copies are rejected with a specific error afterward',
  async () => {
    await third.kill('SIGTERM');
    copyAs('stale');
    await restart(third);
    const [first] = nodes as [ServerNode];
    const cli = (...words: string[]): Promise<Finished> =>
      sandbox.run(...words, '--endpoint', first.grpc, '--timeout', '120s');
    expect((await cli('config', 'set', 'replicas', '2', '--yes')).code).toBe(0);
    const removed = await cli('node', 'remove', '3', '--yes');
    expect(removed.code, removed.err).toBe(0);
    await until(() => third.running?.isEnded === true, 'the removed node ends', END_MS);
    expect((await third.running?.ended)?.code).toBe(0);
    for (const directory of [third.directory, sandbox.path('stale')]) {
      const { code, out } = await endOf(directory);
      expect(code).toBe(REJECTED);
      expect(out).toContain('NODE_REMOVED');
    }
  },
  REMOVAL_MS,
);
