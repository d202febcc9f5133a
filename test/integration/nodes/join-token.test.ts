/** Tests real servers that have join tokens, and therefore require them even on loopback. */
import { readFileSync, rmSync, statSync } from 'node:fs';
import { afterAll, expect, it } from 'vitest';

import { createGrpcControlClient } from '../../../src/adapters/index.js';
import {
  nodePorts,
  Sandbox,
  ServerNode,
  until,
  untilReady,
  type Ports,
} from '../../../chaos/processes/process-cluster.js';

const sandbox = new Sandbox().withFastElections();
afterAll(() => sandbox.close());

function page(node: ServerNode, name: string): Promise<string> {
  return fetch(`http://127.0.0.1:${node.ports.http}/${name}`).then(
    (reply) => reply.text(),
    () => '',
  );
}

it('a server joins once its file has a valid token, others are rejected, and no key is ever shown', async () => {
  const [one, two] = (await nodePorts(2)) as [Ports, Ports];
  const file = sandbox.path('token');
  const first = new ServerNode(sandbox, 1, one, [], ['--single', '--shards', '1']);
  const second = new ServerNode(sandbox, 2, two, [one], ['--join-token-file', file]);
  const founding = (await sandbox.run('join-token', '--new-cluster')).out.trim();
  first.start(['env', `QUORATE_JOIN_TOKEN=${founding}`]);
  second.start();
  await untilReady(first, 'the first node is ready');
  const says = (words: string): Promise<void> =>
    until(async () => (await page(second, 'readyz')).includes(words) && second.log().includes(words), words);
  await says(`can't read the join token in ${file} (file not found)`);
  await sandbox.run('join-token', '--endpoint', first.grpc, '--ttl', '1ms', '--out', file);
  await says("this server's join token expired at");
  expect((await sandbox.run('doctor', '--endpoint', second.grpc)).err).toContain('expired at');
  await sandbox.run('join-token', '--endpoint', first.grpc, '--out', file);
  await until(() => second.log().includes('this node has the cluster secret'), 'the secret is fetched');

  const files = [`${first.directory}/cluster-secret`, `${second.directory}/cluster-secret`, file];
  const texts = files.map((name) => readFileSync(name, 'utf8'));
  expect(files.map((name) => statSync(name).mode & 0o777)).toEqual([0o600, 0o600, 0o600]);
  expect(texts[1]).toBe(texts[0]);
  await second.kill();
  rmSync(file);
  second.start();
  await untilReady(second, 'a member needs no token');

  const stranger = createGrpcControlClient();
  const reply = await new Promise((resolve) =>
    stranger.call(`127.0.0.1:${one.peer}`, 'status', {}, 30_000, (_, response) => resolve(response)),
  );
  stranger.close();
  expect(reply).toBeNull();
  expect(await page(first, 'metrics')).toContain('peer_authentication_failures_total{reason="no_proof"}');

  let shown = (await sandbox.run('config', 'list', '--json', '--endpoint', first.grpc)).out;
  for (const node of [first, second])
    shown +=
      node.log() + readFileSync(`${node.directory}/settings.json`, 'utf8') + (await page(node, 'metrics'));
  for (const text of [...texts, founding]) expect(shown).not.toContain(/[0-9a-f]{64}/.exec(text)?.[0] ?? '');
});
