/** Reflection as `grpcurl` sees it, which checks descriptors more strictly than protobuf.js does. */
import { execFile, spawnSync } from 'node:child_process';
import { promisify } from 'node:util';
import { expect, it, onTestFinished } from 'vitest';

import { grpcServer, onlyControl } from '../../../support/clients/rpc-handlers.js';

const hasGrpcurl = spawnSync('grpcurl', ['-version']).status === 0;

it('grpcurl describes every service, and calls methods with the field names of the docs', async (context) => {
  if (!hasGrpcurl) context.skip('needs grpcurl (conda-forge: grpcurl)');
  const requests: object[] = [];
  const handlers = onlyControl((_method, request, reply) => {
    requests.push(request);
    reply({ code: 'REJECTED', message: 'not now' }, null);
  });
  const address = await new Promise<string>((resolve) =>
    grpcServer().listen('127.0.0.1:0', { ...handlers, needsLogin: () => true }, (_error, bound, close) => {
      onTestFinished(() => new Promise<void>((closed) => close(closed)));
      resolve(bound);
    }),
  );
  const grpcurl = async (verb: string, data = '{}'): Promise<string> =>
    (await promisify(execFile)('grpcurl', ['-plaintext', '-d', data, address, verb])).stdout;

  const described = await grpcurl('describe');
  for (const name of ['Cache', 'Admin', 'Control', 'Monitor', 'Health'])
    expect(described).toContain(`service ${name} {`);
  expect(JSON.parse(await grpcurl('grpc.health.v1.Health/List'))).toMatchObject({
    statuses: { liveness: { status: 'SERVING' } },
  });
  for (const data of ['{"node":3,"dry_run":true}', '{"node":3,"dryRun":true}'])
    await expect(grpcurl('quorate.v1.Admin/DrainNode', data)).rejects.toThrow(/not now/);
  expect(requests).toMatchObject([
    { node: 3, dryRun: true },
    { node: 3, dryRun: true },
  ]);
});
