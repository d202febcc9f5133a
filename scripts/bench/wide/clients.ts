/** The servers of the `wide` suite, and one client for each interface, as a Node.js application would have. */
import http from 'node:http';
import path from 'node:path';
import { promisify } from 'node:util';

import { Client, credentials } from '@grpc/grpc-js';
import { loadSync, type MethodDefinition, type ServiceDefinition } from '@grpc/proto-loader';
import { Redis } from 'ioredis';

import type * as Sdk from '../../../src/roots/sdk.js';
import { loopbackAddresses, type BenchContext } from '../bench-context.js';
import { rotate } from '../results/rows.js';
import {
  leaderPortOf,
  setClusterSetting,
  startCluster,
  startProxy,
  startSingle,
} from '../systems/quorate.js';
import { startRedis } from '../systems/single-process.js';

const CLI_MS_MAX = 120_000;

export interface Clients {
  readonly redis: Redis;
  readonly resp: Redis;
  readonly proxy: Redis;
  readonly sdk: Sdk.CacheClient;
  /** Makes a unary call of the `Cache` service. */
  grpc(method: string, request: object): Promise<object>;
  /** Resolves to the response's body. Rejects unless the request succeeds. */
  http(method: string, target: string, body?: string | Buffer): Promise<Buffer>;
  cli(...args: string[]): Promise<unknown>;
  /** Imports one of the built package's entry points. */
  entry<Module>(name: string): Promise<Module>;
  /** Where Redis keeps its files. */
  readonly directory: string;
  /** What a case has opened. It is disposed of when the case's rows have been measured. */
  opened: DisposableStack;
}

export interface Servers extends AsyncDisposable {
  readonly clients: Clients;
  readonly redisPids: readonly number[];
  /** The nodes and the proxy. */
  readonly quoratePids: readonly number[];
}

/** Clients without a shard map connect to the first shard's leader. */
export async function startServers(
  context: BenchContext,
  directory: string,
  nodeCount: number,
  shards: number,
): Promise<Servers> {
  await using stack = new AsyncDisposableStack();
  const redis = await startRedis(context, directory, ['--enable-debug-command', 'local']);
  stack.defer(() => redis.stop());
  const nodes = await (nodeCount === 1
    ? startSingle(context, directory, shards)
    : startCluster(context, directory, shards, [], nodeCount));
  stack.defer(() => nodes.stop());
  await setClusterSetting(context, nodes, directory, 'rebalance', 'manual');
  const leader = nodes.forwardPorts.indexOf(await leaderPortOf(nodes));
  const [resp, grpc, web] = [nodes.forwardPorts, nodes.grpcPorts, nodes.httpPorts].map((ports) =>
    loopbackAddresses(rotate(ports, leader)),
  ) as [string[], string[], string[]];
  const proxy = await startProxy(context, directory, ['--nodes', resp.join()]);
  stack.defer(() => proxy.close());

  const ioredis = (address: string | undefined): Redis =>
    stack.adopt(new Redis(`redis://${address}`), (client) => client.disconnect());
  const entry = <Module>(name: string): Promise<Module> =>
    import(path.join(path.dirname(context.program), '..', 'entries', `${name}.js`));
  const sdk = await (await entry<typeof Sdk>('client')).connect({ endpoints: grpc });
  stack.defer(() => sdk.close());
  const clients: Clients = {
    redis: ioredis(`127.0.0.1:${redis.port}`),
    resp: ioredis(resp[0]),
    proxy: ioredis(proxy.address),
    sdk,
    grpc: unaryClient(stack, context.root, grpc[0] as string),
    http: httpClient(stack, web[0] as string),
    cli: (...args) => {
      const command = [process.execPath, context.program, ...args, '--endpoint', grpc.join()];
      return context.children.run(`quorate ${args[0]}`, command, CLI_MS_MAX, directory);
    },
    entry,
    directory,
    opened: new DisposableStack(),
  };
  const owned = stack.move();
  return {
    clients,
    redisPids: redis.pids,
    quoratePids: [...nodes.pids, proxy.pid],
    [Symbol.asyncDispose]: () => owned.disposeAsync(),
  };
}

function unaryClient(stack: AsyncDisposableStack, root: string, address: string): Clients['grpc'] {
  const definition = loadSync(path.join(root, 'proto/quorate/v1/cache.proto'), { longs: Number });
  const methods = definition['quorate.v1.Cache'] as ServiceDefinition;
  const client = stack.adopt(new Client(address, credentials.createInsecure()), (each) => each.close());
  return (method, request) => {
    const { path, requestSerialize, responseDeserialize } = methods[method] as MethodDefinition<
      object,
      object
    >;
    return promisify<object>((done) => {
      client.makeUnaryRequest(path, requestSerialize, responseDeserialize, request, (error, response) =>
        done(error, response as object),
      );
    })();
  };
}

function httpClient(stack: AsyncDisposableStack, address: string): Clients['http'] {
  const agent = stack.adopt(new http.Agent({ keepAlive: true }), (each) => each.destroy());
  const headers = { 'content-type': 'application/json' };
  return async (method, target, body) => {
    const response = await new Promise<http.IncomingMessage>((resolve, reject) => {
      http
        .request(`http://${address}${target}`, { method, agent, headers }, resolve)
        .on('error', reject)
        .end(body);
    });
    const bytes = Buffer.concat(await response.toArray());
    if (response.statusCode === 200) return bytes;
    throw new Error(`status ${response.statusCode}: ${bytes.toString('utf8', 0, 200)}`);
  };
}
