/** Runs the built `quorate chaos` against a running node that holds another application's key. */
import { existsSync } from 'node:fs';
import { afterAll, beforeAll, expect, it } from 'vitest';

import type { Check } from '../../../chaos/verdict/check.js';
import {
  createNodes,
  Sandbox,
  until,
  untilReady,
  type Finished,
  type ServerNode,
} from '../../../chaos/processes/process-cluster.js';

const FOREIGN_KEY = 'register:0:1';
let sandbox: Sandbox;
let node: ServerNode;

const quorate = (...words: string[]): Promise<Finished> =>
  sandbox.run(...words, '--endpoint', node.grpc, '--timeout', '60s');
const mark = async (value: string): Promise<void> =>
  expect((await quorate('config', 'set', 'chaos.allowed', value)).code).toBe(0);

async function expectOnlyTheForeignKey(): Promise<void> {
  expect((await quorate('scan')).out.trim()).toBe(FOREIGN_KEY);
  expect((await quorate('get', FOREIGN_KEY)).out.trim()).toBe('mine');
}

beforeAll(async () => {
  sandbox = new Sandbox();
  [node] = (await createNodes(sandbox, 1, ['--single', '--shards', '2'])) as [ServerNode];
  node.start();
  await untilReady(node, 'the node is ready');
  expect((await quorate('set', FOREIGN_KEY, 'mine')).code).toBe(0);
});
afterAll(() => sandbox.close());

it('refuses to run on an unmarked cluster, and explains how to mark it', async () => {
  const { code, err } = await quorate('chaos');
  expect(code).toBe(3);
  expect(err).toContain(`quorate config set chaos.allowed on --endpoint ${node.grpc}`);
});

it('checks a marked cluster, reports what it could not check, and leaves no keys behind', async () => {
  await mark('on');
  const { out, err } = await quorate('chaos', '--minutes', '0.1', '--faults', 'none', '--json');
  const { safety, checks, unchecked } = JSON.parse(out) as {
    safety: string;
    checks: Check[];
    unchecked: string[];
  };
  expect(safety, out + err).toBe('passed');
  // How much gets done depends on the machine.
  const held = checks.filter(({ kind, problems }) => kind !== 'speed' && problems.length === 0);
  expect(held.map(({ name }) => name).join(), out + err).toBe(
    'linearizable,watch,sets,zombies,replicas,plans,course',
  );
  expect(unchecked.join()).toContain('disks');
  expect(existsSync(sandbox.path('data/chaos/timeline.html'))).toBe(true);
  await expectOnlyTheForeignKey();
});

it('deletes its keys after Ctrl-C', async () => {
  await mark('on');
  const running = sandbox.start(['chaos', '--endpoint', node.grpc, '--faults', 'none']);
  await until(() => running.err.includes('clients are running'), 'the run has begun');
  const { code, err } = await running.kill('SIGINT');
  expect(code, err).toBe(130);
  await expectOnlyTheForeignKey();
});
