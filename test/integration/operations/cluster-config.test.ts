/**
 * Runs `quorate config` against three processes. Cluster settings change at run time on every node, and invalid values
 * are rejected with the accepted range. Also covers a budget smaller than one item.
 */
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from 'vitest';

import { connect } from '../../../src/roots/sdk.js';
import { CLUSTER_SETTING_NAMES } from '../../../src/foundation/settings/index.js';
import {
  createNodes,
  Sandbox,
  startCluster,
  until,
  type Finished,
  type ServerNode,
} from '../../../chaos/processes/process-cluster.js';
import { ReplyError, RespClient } from '../../../chaos/clients/resp-client.js';
import { runInProcess } from '../../support/processes/run-in-process.js';
import { fillerOf } from '../../support/filler.js';

const USAGE = 2;
const REJECTED = 3;

interface Row {
  readonly name: string;
  readonly value: string;
  readonly default: boolean;
  readonly accepts: string;
}

describe('quorate config', () => {
  let sandbox: Sandbox;
  let nodes: ServerNode[] = [];
  let clients: RespClient[] = [];

  const config = (node: number, ...words: string[]): Promise<Finished> =>
    runInProcess('config', ...words, '--endpoint', (nodes[node] as ServerNode).grpc, '--timeout', '20s');
  const rowOf = async (node: number, name: string): Promise<Row> =>
    JSON.parse((await config(node, 'get', name, '--json')).out) as Row;
  const policyOf = async (client: RespClient): Promise<string> =>
    JSON.stringify(await client.call('CONFIG', 'GET', 'maxmemory-policy'));

  beforeAll(async () => {
    sandbox = new Sandbox();
    nodes = await createNodes(sandbox, 3, ['--memory-max', '64mb']);
    await startCluster(sandbox, nodes, 4);
    clients = await Promise.all(nodes.map((node) => RespClient.connect(node.resp)));
  });
  afterAll(async () => {
    for (const client of clients) client.close();
    await sandbox.close();
  });

  it('lists the settings with their accepted and current values', async () => {
    const { code, out } = await config(0, 'list', '--json');
    const { settings: rows } = JSON.parse(out) as { settings: Row[] };
    expect([code, rows.map(({ name }) => name)]).toEqual([0, CLUSTER_SETTING_NAMES]);
    expect(rows.find(({ name }) => name === 'replicas')).toMatchObject({ value: '3', default: true });
    expect(rows[0]).toMatchObject({
      value: 'none',
      default: true,
      accepts: 'none, lru, lfu, volatile-lru, volatile-lfu, volatile-ttl',
    });
    expect((await config(0, 'list')).out).toContain('eviction.policy = none (default)');
  });

  it('accepts a policy in upper case, and shows it in lower case', async () => {
    expect((await config(0, 'set', 'eviction.policy', 'LFU')).out).toBe('eviction.policy = lfu\n');
    for (const client of clients) {
      await until(async () => (await policyOf(client)).includes('allkeys-lfu'), 'the node has the policy');
    }
    expect(await rowOf(2, 'eviction.policy')).toMatchObject({ value: 'lfu', default: false });
  });

  it('sets a policy on every node, and resets it', async () => {
    expect((await config(0, 'set', 'eviction.policy', 'lru')).out).toBe('eviction.policy = lru\n');
    for (const client of clients) {
      await until(async () => (await policyOf(client)).includes('allkeys-lru'), 'the node has the policy');
    }
    expect(await rowOf(2, 'eviction.policy')).toMatchObject({ value: 'lru', default: false });
    expect((await config(1, 'reset', 'eviction.policy')).code).toBe(0);
    expect(await rowOf(2, 'eviction.policy')).toMatchObject({ value: 'none', default: true });
    for (const client of clients) {
      await until(async () => (await policyOf(client)).includes('noeviction'), 'the node has it back');
    }
  });

  it.each([
    [
      'eviction.policy',
      'mru',
      'expected none, lru, lfu, volatile-lru, volatile-lfu, volatile-ttl; got "mru"',
    ],
    ['memory.max', '512kb', 'expected a size of at least 1mb'],
    ['memory.max', 'much', 'expected a size of at least 1mb'],
    ['memory.maxItems', '0', 'expected a number of at least 1'],
    ['replicas', '10', 'expected a number from 1 to 9'],
    ['limits.requestTimeoutMs', '1', 'expected 100ms to 10m, or node'],
    ['limits.valueBytesMax', '20mb', 'raise limits.grpcMessageBytesMax first'],
    ['raft.tickMs', '10', 'needs a restart: a wrong value'],
    ['memory.min', '1mb', 'there is no cluster setting "memory.min": did you mean memory.max?'],
  ])('rejects %s = %s, shows the accepted values, and changes nothing', async (name, value, words) => {
    const before = (await config(0, 'list', '--json')).out;
    const { code, out, err } = await config(1, 'set', name, value);
    expect([code, out]).toEqual([USAGE, '']);
    expect(err).toContain(words);
    expect((await config(0, 'list', '--json')).out).toBe(before);
  });

  it('rejects more replicas than there are nodes, and shows both numbers', async () => {
    const { code, err } = await config(1, 'set', 'replicas', '5');
    expect(code).toBe(REJECTED);
    expect(err).toContain('5 replicas of each shard need 5 nodes, but only 3 are up');
    expect((await config(1, 'set', 'replicas', '3')).code).toBe(0);
    expect(await rowOf(2, 'replicas')).toMatchObject({ value: '3', default: false });
    expect((await config(1, 'set', 'replicas', '2')).code).toBe(REJECTED);
    expect(await rowOf(2, 'replicas')).toMatchObject({ value: '3' });
    expect((await config(1, 'reset', 'replicas', '--yes')).code).toBe(0);
  });

  it('is also changed by CONFIG SET from Redis clients', async () => {
    const [client] = clients as [RespClient];
    const before = await rowOf(2, 'eviction.policy');
    expect(await client.call('CONFIG', 'SET', 'maxmemory-policy', 'allkeys-lfu')).toBe('OK');
    expect(await rowOf(2, 'eviction.policy')).toMatchObject({ value: 'lfu' });
    expect(await client.call('CONFIG', 'GET', 'maxmemory-policy')).toEqual([
      'maxmemory-policy',
      'allkeys-lfu',
    ]);
    expect((await config(1, 'reset', 'eviction.policy')).code).toBe(0);
    expect(await rowOf(2, 'eviction.policy')).toMatchObject({ value: before.value });
  });

  it('changes the limits of open Redis, gRPC and HTTP listeners and connections', async () => {
    const [node] = nodes as [ServerNode];
    const [client] = clients as [RespClient];
    const set = async (name: string, value: string): Promise<void> =>
      expect(await config(0, 'set', `limits.${name}`, value)).toMatchObject({ code: 0 });
    await set('valueBytesMax', '1kb');
    const cache = await connect({ endpoints: [node.grpc], deadline: 30_000 });
    onTestFinished(() => cache.close());
    const medium = fillerOf(2000);
    const put = async (): Promise<number> =>
      (await fetch(`http://127.0.0.1:${node.ports.http}/v1/keys/big`, { method: 'PUT', body: medium }))
        .status;
    const untilValueLimit = async (bytes: number): Promise<void> => {
      for (const each of clients)
        await until(
          async () => String(await each.call('CONFIG', 'GET', 'proto-max-bulk-len')).endsWith(`,${bytes}`),
          'the node has the limit',
        );
    };
    await untilValueLimit(1024);
    expect(await client.call('SET', 'big', medium)).toBeInstanceOf(ReplyError);
    await expect(cache.set('big', medium)).rejects.toMatchObject({ code: 'TOO_LARGE' });
    expect(await put()).toBe(413);

    await set('valueBytesMax', '5mb');
    await untilValueLimit(5 * 2 ** 20);
    expect(await put()).toBeLessThan(300);
    expect(await client.call('SET', 'big', medium)).toBe('OK');
    const large = fillerOf(4_300_000);
    await cache.set('big', large);

    const lowest = {
      valueBytesMax: '1kb',
      outputBytesMax: '16mb',
    };
    for (const [name, value] of Object.entries(lowest)) await set(name, value);
    expect((await cache.get('big')) === large).toBe(true);
    expect(String(await client.call('GET', 'big')).includes(large)).toBe(true);
    expect(
      await sandbox.run('backup', 'create', `${sandbox.directory}/backup`, '--endpoint', node.grpc),
    ).toMatchObject({ code: 0 });
    expect(await client.call('DEL', 'big')).toBe(1);
    for (const name of Object.keys(lowest).reverse())
      expect((await config(1, 'reset', `limits.${name}`)).code).toBe(0);
    await untilValueLimit(12 * 2 ** 20);
  });

  it('a budget smaller than an item rejects that item, and accepts smaller ones', async () => {
    const [client] = clients as [RespClient];
    expect((await config(0, 'set', 'memory.max', '1mb', '--yes')).code).toBe(0);
    const set = async (length: number): Promise<string> => {
      const reply = await client.call('SET', 'a', fillerOf(length));
      return reply instanceof ReplyError ? reply.text : String(reply);
    };
    await until(async () => (await set(1_000_000)).includes('the command is too large'), 'it is too large');
    // The item may have been accepted before the budget took effect, and nothing is evicted for other items.
    await client.call('DEL', 'a');
    await until(async () => (await set(1000)) === 'OK', 'the smaller one has room');
    expect((await config(0, 'reset', 'memory.max')).code).toBe(0);
  });
});
