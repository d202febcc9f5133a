/**
 * Procedures in docs/operations that no other test covers: a full disk, replacing a dead node, and replacing a node's
 * disk.
 */
import { rmSync } from 'node:fs';
import { afterAll, beforeAll, expect, it } from 'vitest';

import {
  createNodes,
  Sandbox,
  startCluster,
  statusOf,
  until,
  ServerNode,
  untilReady,
} from '../../../chaos/processes/process-cluster.js';
import { RespClient } from '../../../chaos/clients/resp-client.js';
import { runInProcess } from '../../support/processes/run-in-process.js';

const RUN_MS_MAX = 240_000;
const KEYS = 50;

let sandbox: Sandbox;
let nodes: ServerNode[] = [];

beforeAll(async () => {
  sandbox = new Sandbox().withFastElections();
  nodes = await createNodes(sandbox, 5);
  await startCluster(sandbox, nodes.slice(0, 3), 2);
}, RUN_MS_MAX);
afterAll(() => sandbox.close());

interface Diagnosis {
  readonly healthy: boolean;
  readonly health: string;
  readonly findings: readonly { readonly what: string; readonly commands: readonly string[] }[];
}

async function diagnose(endpoint: string): Promise<Diagnosis> {
  const { code, out } = await runInProcess('doctor', '--json', '--endpoint', endpoint);
  const diagnosis = JSON.parse(out) as Diagnosis;
  // A node that has just died can't be checked, and isn't considered down yet.
  expect(code).toBe(diagnosis.healthy ? 0 : diagnosis.health === 'unknown' ? 4 : 1);
  return diagnosis;
}

/** Runs a command exactly as `doctor` suggested it. */
async function follow(command: string): Promise<void> {
  const [, ...words] = command.split(' ');
  const { code, err } = await runInProcess(...words, '--yes');
  expect([code, err]).toEqual([0, expect.any(String)]);
}

it(
  'doctor finds a full disk and a dead node, and its suggested command moves the replicas to another node',
  async () => {
    const [first, second, third, fourth] = nodes as [ServerNode, ServerNode, ServerNode, ServerNode];
    const client = await RespClient.connect(first.resp);
    for (let i = 0; i < KEYS; i++) expect(await client.call('SET', `key:${i}`, `value ${i}`)).toBe('OK');

    const restart = async (node: ServerNode, reserve: string): Promise<void> => {
      expect((await node.kill('SIGTERM')).code).toBe(0);
      node.start([], ['--disk-reserve-bytes', reserve]);
      await untilReady(node, 'the node is ready again');
    };
    await restart(second, '1000000GiB');
    const full = await diagnose(first.grpc);
    expect(full.findings.map(({ what }) => what)).toContainEqual(
      expect.stringContaining('is rejecting writes'),
    );
    await restart(second, '0');
    await until(async () => (await diagnose(first.grpc)).healthy, 'all is well with room on the disk');

    await third.kill();
    const findRemoval = async (): Promise<string | undefined> =>
      (await diagnose(first.grpc)).findings
        .flatMap(({ commands }) => commands)
        .find((command) => command.startsWith('quorate node remove'));
    await until(async () => (await findRemoval()) !== undefined, 'the dead node is noticed');
    fourth.start();
    await untilReady(fourth, 'the new node is ready');
    await follow((await findRemoval()) ?? '');
    await until(async () => (await diagnose(first.grpc)).healthy, 'all is well without the dead node');
    for (let i = 0; i < KEYS; i++) expect(await client.call('GET', `key:${i}`)).toBe(`value ${i}`);
    client.close();
  },
  RUN_MS_MAX,
);

it(
  'a node with a bad disk is drained and removed while it runs, and comes back as a new one with an empty directory',
  async () => {
    const [first, bad, , fourth, fifth] = nodes as [
      ServerNode,
      ServerNode,
      ServerNode,
      ServerNode,
      ServerNode,
    ];
    const ask = (...words: string[]): ReturnType<typeof runInProcess> =>
      runInProcess(...words, '--endpoint', first.grpc, '--yes');
    expect((await ask('shard', 'verify', 'all')).code).toBe(0);
    const id = String((await statusOf(bad.grpc))?.nodeId);
    // There are only as many nodes as replicas, so another node must be added first. The error explains this.
    const rejected = await ask('node', 'drain', id);
    expect([rejected.code, rejected.err]).toEqual([3, expect.stringContaining('start another node first')]);
    fifth.start();
    await untilReady(fifth, 'the other node is ready');
    for (const action of ['drain', 'remove']) expect((await ask('node', action, id)).code).toBe(0);
    expect((await bad.running?.ended)?.code).toBe(0);

    rmSync(bad.directory, { recursive: true });
    const renewed = new ServerNode(sandbox, bad.number, bad.ports, [first.ports, fourth.ports]);
    renewed.start();
    await untilReady(renewed, 'it is back');
    expect((await statusOf(renewed.grpc))?.nodeId).toBeGreaterThan(Number(id));
    await until(async () => (await diagnose(first.grpc)).healthy, 'all is well');
    const client = await RespClient.connect(renewed.resp);
    for (let i = 0; i < KEYS; i++) expect(await client.call('GET', `key:${i}`)).toBe(`value ${i}`);
    client.close();
  },
  RUN_MS_MAX,
);
