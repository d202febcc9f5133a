/**
 * Tests docs/operations/troubleshooting.md#disk-full with a real disk. One of three nodes has its own small disk, which
 * an unrelated file fills. The disk is a tmpfs in a mount namespace, which any Linux user can create.
 */
import { spawn, spawnSync } from 'node:child_process';
import { existsSync, mkdirSync, rmSync, writeFileSync } from 'node:fs';
import { afterEach, beforeEach, expect, it } from 'vitest';

import {
  createNodes,
  Sandbox,
  startCluster,
  until,
  untilReady,
  type ServerNode,
} from '../../../chaos/processes/process-cluster.js';
import { RespClient } from '../../../chaos/clients/resp-client.js';
import { fillerOf } from '../../support/filler.js';

const RUN_MS_MAX = 240_000;
const DISK_MIB = 48;
const VALUE = fillerOf(64 * 1024);
/** Use a small ballast and no reserve, so that the node doesn't reject writes before the disk is actually full. */
const SETTINGS = [
  '--disk-reserve-bytes',
  '0',
  '--disk-reserve-ratio',
  '0',
  '--internal-ballast-bytes',
  '1MiB',
];

const UNSHARE = ['unshare', '--user', '--map-root-user', '--mount'];
const hasNamespaces = spawnSync(UNSHARE[0] ?? '', [...UNSHARE.slice(1), 'true']).status === 0;

let sandbox: Sandbox;
beforeEach(() => {
  sandbox = new Sandbox().withFastElections();
});
afterEach(() => sandbox.close());

/** Mounts a separate disk for the node's data, and returns its path as seen from outside the namespace. */
async function giveSmallDisk(node: ServerNode): Promise<string> {
  mkdirSync(node.directory);
  const [program = '', ...words] = UNSHARE;
  const script = `mount -t tmpfs -o size=${DISK_MIB}m none "$0" && echo mounted && exec sleep infinity`;
  const holder = spawn(program, [...words, 'sh', '-c', script, node.directory], {
    stdio: ['ignore', 'pipe', 'ignore'],
  });
  const pid = holder.pid ?? 0;
  sandbox.alsoKill(pid);
  await new Promise((resolve) => holder.stdout.once('data', resolve));
  node.wrap = ['nsenter', '--target', String(pid), '--user', '--mount', '--preserve-credentials'];
  return `/proc/${pid}/root${node.directory}`;
}

/** Takes all the space that is left. */
function fill(file: string): void {
  for (const bytes of [1024 * 1024, 4096]) {
    try {
      for (;;) writeFileSync(file, Buffer.alloc(bytes), { flag: 'a' });
    } catch (error) {
      if (!(error instanceof Error && 'code' in error && error.code === 'ENOSPC')) throw error;
    }
  }
}

it(
  'a node with a full disk exits with 74, restarts once there is space, and has every acknowledged write',
  async (context) => {
    if (!hasNamespaces) context.skip('this machine gives no namespaces of mounts');
    const nodes = await createNodes(sandbox, 3, SETTINGS);
    const [first, second, full] = nodes as [ServerNode, ServerNode, ServerNode];
    const filler = `${await giveSmallDisk(full)}/somebody-elses-file`;
    await startCluster(sandbox, nodes, 1);
    const client = await RespClient.connect(first.resp);
    let written = 0;
    const write = async (): Promise<void> => {
      expect(await client.call('SET', `key:${written}`, `${written} ${VALUE}`)).toBe('OK');
      written++;
    };
    for (let i = 0; i < 20; i++) await write();

    fill(filler);
    while (full.running?.isEnded === false) await write();
    expect((await full.running?.ended)?.code).toBe(74);
    for (let i = 0; i < 20; i++) await write();

    rmSync(filler);
    full.start();
    await untilReady(full, 'the node is back');
    const diagnosis = (): ReturnType<Sandbox['run']> => sandbox.run('doctor', '--endpoint', first.grpc);
    await until(async () => (await diagnosis()).code === 0, 'all is well');
    // With another node down, every reply depends on the node whose disk was full.
    await second.kill();
    const other = await RespClient.connect(full.resp);
    for (let i = 0; i < written; i++) expect(await other.call('GET', `key:${i}`)).toBe(`${i} ${VALUE}`);
    other.close();
    client.close();
  },
  RUN_MS_MAX,
);

it('a node that finds its disk full when it starts deletes the ballast', async (context) => {
  if (!hasNamespaces) context.skip('this machine gives no namespaces of mounts');
  const [node] = (await createNodes(sandbox, 1, SETTINGS)) as [ServerNode];
  const disk = await giveSmallDisk(node);
  node.start();
  await until(() => existsSync(`${disk}/ballast`), 'there is a ballast');
  await node.kill();
  fill(`${disk}/somebody-elses-file`);
  node.start();
  expect((await node.running?.ended)?.code).toBe(74);
  expect(existsSync(`${disk}/ballast`)).toBe(false);
});
