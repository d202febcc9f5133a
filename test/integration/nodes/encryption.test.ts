/** Searches the files of real nodes for values, with encryption at rest. */
import { createHash, randomBytes } from 'node:crypto';
import { readFileSync, statSync, writeFileSync } from 'node:fs';
import { expect, it, onTestFinished } from 'vitest';

import {
  createNodes,
  Sandbox,
  startCluster,
  until,
  untilReady,
  type ServerNode,
} from '../../../chaos/processes/process-cluster.js';
import { filesBelow, marker, MarkerCluster } from '../../support/markers.js';

const newKey = (): string => randomBytes(32).toString('hex');
/** A function library is part of the cluster's metadata. */
const LIBRARY = `#!lua name=lib\nredis.register_function('f', function() return '${marker('live', 'function')}' end)`;

async function start(isEncrypted: boolean) {
  const sandbox = new Sandbox().withFastElections();
  onTestFinished(() => sandbox.close());
  const [keyFile, key] = [sandbox.path('keys'), newKey()];
  writeFileSync(keyFile, key);
  const flags = ['--encryption-key-file', keyFile];
  const nodes = await createNodes(sandbox, 3, [
    '--internal-ballast-bytes',
    '0',
    ...(isEncrypted ? flags : []),
  ]);
  await startCluster(sandbox, nodes, 1, ['--replicas', '2']);
  const cluster = new MarkerCluster(nodes);
  await cluster.send([['FUNCTION', 'LOAD', LIBRARY]]);
  await cluster.writeMarkers();
  const restartAll = async (): Promise<void> => {
    for (const node of nodes) {
      await node.kill();
      node.start([], flags);
      await untilReady(node, 'the node has restarted');
    }
    await until(async () => {
      const { out } = await sandbox.run(
        'status',
        '--json',
        '--endpoint',
        nodes.map(({ grpc }) => grpc).join(),
      );
      const { encryption } = JSON.parse(out) as { encryption?: { state: string }[] };
      return encryption?.every(({ state }) => state === 'on') === true;
    }, 'all files have the new key');
    expect(cluster.find()).toEqual([]);
    expect(String(await cluster.send([['GET', 'cold:string']]))).toContain(marker('live', 'cold-string'));
    await cluster.quorate('shard verify all');
  };
  return { cluster, first: nodes[0] as ServerNode, keyFile, key, restartAll };
}

it('no file contains a value, a rotation retires the old key, and a wrong key changes nothing', async () => {
  const { cluster, first, keyFile, key, restartAll } = await start(true);
  expect(cluster.find()).toEqual([]);
  const next = newKey();
  writeFileSync(keyFile, `${next}\n${key}\n`);
  await restartAll();

  await first.kill();
  const describeFiles = (): unknown[] =>
    filesBelow(first.directory).map((file) => [
      file,
      statSync(file).mtimeMs,
      createHash('sha1').update(readFileSync(file)).digest('hex'),
    ]);
  const before = describeFiles();
  writeFileSync(keyFile, key);
  for (const [code, ...flags] of [
    ['78'],
    ['78', '--encryption-key-file', ''],
    ['74', '--encryption-key-file', 'missing'],
  ]) {
    first.start([], flags);
    expect((await first.running?.ended)?.code).toBe(Number(code));
  }
  expect(describeFiles()).toEqual(before);
  writeFileSync(keyFile, next);
  first.start();
  await untilReady(first, 'the node starts with only the new key');
  expect(first.log()).not.toMatch(new RegExp(`${key}|${next}|suspect|cluster-secret file`));
});

it('turning encryption on removes the plaintext from every file', async () => {
  const { cluster, first, restartAll } = await start(false);
  const secret = (): string => readFileSync(`${first.directory}/cluster-secret`, 'latin1');
  expect(cluster.find()).not.toEqual([]);
  expect(secret()).toContain('key ');
  await restartAll();
  expect(secret()).not.toContain('key ');
});
