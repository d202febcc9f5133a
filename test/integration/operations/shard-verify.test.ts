/**
 * Runs `quorate shard verify` on three processes under writes, and with one process down. Also tests a process whose
 * wall clock is an hour ahead (faketime): it doesn't stay leader, and TTLs remain correct.
 */
import { existsSync } from 'node:fs';

import { afterAll, beforeAll, describe, expect, it } from 'vitest';

import {
  createNodes,
  Sandbox,
  startCluster,
  until,
  type ServerNode,
} from '../../../chaos/processes/process-cluster.js';
import { RespClient } from '../../../chaos/clients/resp-client.js';
import { runInProcess } from '../../support/processes/run-in-process.js';

const SHARDS = 4;

interface Verified {
  readonly equal: boolean;
  readonly shards: readonly {
    readonly id: number;
    readonly replicas: readonly { readonly node: number; readonly verdict: string; readonly items: number }[];
  }[];
}

async function verify(
  node: ServerNode,
  ...words: string[]
): Promise<{ code: number | null; reply: Verified }> {
  const { code, out, err } = await runInProcess(
    'shard',
    'verify',
    '--endpoint',
    node.grpc,
    '--json',
    ...words,
  );
  if (out === '') throw new Error(`shard verify ended with ${code}: ${err}`);
  return { code, reply: JSON.parse(out) as Verified };
}

let sandbox: Sandbox;
let nodes: ServerNode[] = [];

beforeAll(async () => {
  sandbox = new Sandbox().withFastElections();
  nodes = await createNodes(sandbox, 3);
  await startCluster(sandbox, nodes, SHARDS);
});
afterAll(() => sandbox.close());

describe('shard verify', () => {
  it('finds all replicas equal while clients write', async () => {
    const client = await RespClient.connect((nodes[0] as ServerNode).resp);
    await Promise.all(
      Array.from({ length: 300 }, (_, n) => client.call('SET', `k${n}`, `value ${n}`, 'EX', '1000')),
    );
    let writing = true;
    const writer = (async () => {
      for (let n = 0; writing; n++) await client.call('INCRBYFLOAT', `f${n % 50}`, '0.1');
    })();
    const { code, reply } = await verify(nodes[1] as ServerNode);
    writing = false;
    await writer;
    client.close();
    expect([code, reply.equal]).toEqual([0, true]);
    expect(reply.shards.map(({ id }) => id)).toEqual([1, 2, 3, 4]);
    for (const { replicas } of reply.shards) {
      expect(replicas.map(({ verdict }) => verdict)).toEqual(['equal', 'equal', 'equal']);
      for (const { items } of replicas) expect(items).toBeGreaterThan(20);
    }
  });

  it('shard checkpoint: every replica of every shard writes a checkpoint, and nothing is written for an unknown shard', async () => {
    const words = ['shard', 'checkpoint', '--endpoint', (nodes[2] as ServerNode).grpc, '--json'];
    const { code, out, err } = await runInProcess(...words, 'all');
    expect([code, err]).toEqual([0, '']);
    const reply = JSON.parse(out) as { shards: { replicas: { outcome: string; bytes: number }[] }[] };
    expect(reply.shards).toHaveLength(SHARDS);
    for (const { replicas } of reply.shards) {
      expect(replicas.map(({ outcome }) => outcome)).toEqual(['written', 'written', 'written']);
      for (const { bytes } of replicas) expect(bytes).toBeGreaterThan(500);
    }
    const unknown = await runInProcess(...words, '9');
    const { error } = JSON.parse(unknown.out) as { error: { code: string; message: string } };
    expect([unknown.code, unknown.err, error.code, error.message]).toEqual([
      2,
      '',
      'INVALID_ARGUMENT',
      'there is no shard 9',
    ]);
  });

  it('reports unreachable replicas, and exits with 5 when no difference was found', async () => {
    await (nodes[2] as ServerNode).kill();
    const { code, reply } = await verify(nodes[0] as ServerNode, '1', '--timeout', '20s');
    expect([code, reply.equal]).toEqual([5, false]);
    const verdicts = reply.shards[0]?.replicas.map(({ verdict }) => verdict).sort();
    expect(verdicts).toEqual(['equal', 'equal', 'unreachable']);
  });
});

/** Preload the library directly, because the faketime tool would wrap the process, which would then survive a kill. */
const fakeTime = ['/usr/lib/x86_64-linux-gnu', '/usr/lib/aarch64-linux-gnu']
  .map((directory) => `${directory}/faketime/libfaketime.so.1`)
  .find(existsSync);
const canFake = fakeTime !== undefined;

describe.skipIf(!canFake)(
  `a process whose clock is an hour ahead${canFake ? '' : ': no faketime here'}`,
  () => {
    it('leads no shard, keys live as long as they should, and replicas stay equal', async () => {
      const [honest, , ahead] = nodes as [ServerNode, ServerNode, ServerNode];
      await ahead.kill('SIGTERM');
      ahead.start(['env', `LD_PRELOAD=${fakeTime}`, 'FAKETIME_DONT_FAKE_MONOTONIC=1', 'FAKETIME=+1h']);
      await until(
        () => ahead.log().includes('differs from most other nodes'),
        'the node notices its clock',
        60_000,
      );
      const client = await RespClient.connect(honest.resp);
      for (let n = 0; n < 40; n++) await client.call('SET', `k${n}`, 'v', 'PX', '600000');
      const leading = async (): Promise<number> => {
        const { out } = await runInProcess('node', 'show', '--endpoint', ahead.grpc, '--json');
        const { replicas } = JSON.parse(out) as { replicas: { group: number; role: string }[] };
        return replicas.filter(({ group, role }) => group !== 0 && role === 'leader').length;
      };
      await until(async () => (await leading()) === 0, 'it leads nothing', 60_000);
      for (let n = 0; n < 40; n++) {
        const left = Number(await client.call('PTTL', `k${n}`));
        expect(left).toBeGreaterThan(300_000);
        expect(left).toBeLessThanOrEqual(601_000);
      }
      client.close();
      const { code } = await verify(honest);
      expect(code).toBe(0);
    });
  },
);
