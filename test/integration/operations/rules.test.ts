/**
 * Tests a key prefix rule on three processes. It applies to both Redis clients and the SDK, and only to that prefix.
 */
import { expect, it, onTestFinished } from 'vitest';

import { connect } from '../../../src/roots/sdk.js';
import { RespClient } from '../../../chaos/clients/resp-client.js';
import {
  createNodes,
  Sandbox,
  startCluster,
  until,
  type ServerNode,
} from '../../../chaos/processes/process-cluster.js';

it('a full prefix rejects writes from every client until keys are deleted', async () => {
  const sandbox = new Sandbox();
  onTestFinished(() => sandbox.close());
  const nodes = await createNodes(sandbox, 3);
  await startCluster(sandbox, nodes, 1);
  const [first, second] = nodes as [ServerNode, ServerNode];
  const redis = await RespClient.connect(first.resp);
  onTestFinished(() => redis.close());
  const cache = await connect({ endpoints: nodes.map(({ grpc }) => grpc) });
  onTestFinished(() => cache.close());
  const value = 'v'.repeat(600);

  await cache.set('tenant:old', value);
  const rule = ['tenant:*', '--max-memory', '1kb', '--ttl', '1h', '--yes'];
  expect(
    (await sandbox.run('rules', 'set', ...rule, '--endpoint', second.grpc, '--timeout', '20s')).code,
  ).toBe(0);
  await until(
    async () => Number(await redis.call('TTL', 'tenant:old')) > 0,
    'the existing key has an expiry',
  );

  await expect(cache.set('tenant:new', value)).rejects.toMatchObject({
    code: 'PREFIX_FULL',
    retry: 'backoff',
  });
  await cache.set('other', value);
  const rejection = { text: expect.stringMatching(/^OOM the prefix of the key/) as string };
  expect(await redis.call('RENAME', 'other', 'tenant:new')).toMatchObject(rejection);
  await redis.call('MULTI');
  await redis.call('DEL', 'other');
  await redis.call('SET', 'tenant:new', value);
  expect(await redis.call('EXEC')).toMatchObject(rejection);

  expect(Number(await redis.call('DEL', 'tenant:old', 'other'))).toBe(2);
  await cache.set('tenant:new', value);
});
