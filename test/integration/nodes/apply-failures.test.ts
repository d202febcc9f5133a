/** Tests real processes with a planted bug in apply, and with data directories in an older format. */
import { mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { afterEach, beforeEach, expect, it } from 'vitest';

import { RespClient } from '../../../chaos/clients/resp-client.js';
import { makeEditedBuild } from '../../../chaos/processes/edited-build.js';
import {
  createNodes,
  Sandbox,
  startCluster,
  statusOf,
  until,
  untilReady,
  type ServerNode,
} from '../../../chaos/processes/process-cluster.js';

const LOOKUP = 'const signedHash = this.prefetcher.hash32(bytes, start, end);';
const BUG = `if (!this.isReading && Buffer.from(bytes.subarray(start, end)).includes('poison')) throw new TypeError('planted');`;

let sandbox: Sandbox;
beforeEach(() => void (sandbox = new Sandbox().withFastElections()));
afterEach(() => sandbox.close());

async function isHalted(node: ServerNode): Promise<boolean> {
  const replicas = ((await statusOf(node.grpc))?.replicas ?? []) as { halt?: { state: string } }[];
  return replicas.some(({ halt }) => halt?.state === 'halted');
}

it('a request that throws on every replica stops only its shard, until the command from doctor skips it', async () => {
  const edit = { file: 'shard/kv/state/shard-state.js', from: LOOKUP, to: `${BUG} ${LOOKUP}` };
  const program = makeEditedBuild(sandbox.path('planted'), edit);
  const nodes = await createNodes(sandbox, 3);
  for (const node of nodes) node.program = program;
  await startCluster(sandbox, nodes, 3);
  const [first, , third] = nodes as [ServerNode, ServerNode, ServerNode];
  const client = await RespClient.connect(first.resp);
  expect(await client.call('SET', '{b}old', 'kept')).toBe('OK');
  expect(JSON.stringify(await client.call('MSET', '{b}half', '1', '{b}poison', '1'))).toContain('hit a bug');
  for (const node of nodes) await until(() => isHalted(node), 'the replica halts');
  expect(await client.call('SET', '{a}other', 'works')).toBe('OK');

  await third.kill();
  third.start();
  await untilReady(third, 'the node is ready although its replay throws');
  await until(() => isHalted(third), 'the replica halts again');

  const doctor = await sandbox.run('doctor', '--json', '--endpoint', first.grpc);
  const { findings } = JSON.parse(doctor.out) as { findings: { kind: string; commands: string[] }[] };
  const [, ...words] = findings.find(({ kind }) => kind === 'replicas_halted')?.commands[0]?.split(' ') ?? [];
  expect(await sandbox.run(...words, '--yes')).toMatchObject({ code: 0 });
  await until(async () => (await client.call('GET', '{b}old')) === 'kept', 'the shard serves again');
  expect(await client.call('GET', '{b}half')).toBeNull();
  expect(nodes.map(({ running }) => running?.isEnded)).toEqual([false, false, false]);
  client.close();
});

it.each(['1', '2'])(
  'a data directory of an older format is rejected and left untouched (--processes %s)',
  async (count) => {
    const [node] = (await createNodes(sandbox, 1, ['--processes', count])) as [ServerNode];
    const format = 'quorate format 3\ncluster version 7\n';
    mkdirSync(node.directory);
    writeFileSync(`${node.directory}/FORMAT`, format);
    node.start();
    expect((await node.running?.ended)?.code).toBe(78);
    expect(node.log()).toMatch(/quorate export.*quorate import/);
    expect(readdirSync(node.directory)).toEqual(['FORMAT']);
    expect(readFileSync(`${node.directory}/FORMAT`, 'utf8')).toBe(format);
  },
);
