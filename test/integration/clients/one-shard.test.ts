/**
 * Tests a single-shard cluster, for programs that need a single Redis server's guarantee that commands are atomic
 * across any keys. Also tests that a client's `db` option survives a restart of all nodes.
 */
import { Redis } from 'ioredis';
import { createClient } from 'redis';
import { afterAll, beforeAll, expect, it } from 'vitest';

import {
  createNodes,
  isReady,
  Sandbox,
  startCluster,
  until,
  type ServerNode,
} from '../../../chaos/processes/process-cluster.js';

let sandbox: Sandbox;
let nodes: ServerNode[] = [];

beforeAll(async () => {
  sandbox = new Sandbox();
  nodes = await createNodes(sandbox, 3);
  await startCluster(sandbox, nodes, 1);
});
afterAll(() => sandbox.close());

function portOf(index: number): number {
  return nodes[index]?.ports.resp ?? 0;
}

it('commands with several keys take any keys', async () => {
  const client = new Redis(portOf(0));
  try {
    await client.mset('a', '1', 'b', '2', 'c', '3');
    expect(await client.msetnx('d', '4', 'a', '5')).toBe(0);
    expect(await client.rename('a', 'z')).toBe('OK');
    expect(await client.bitop('OR', 'both', 'b', 'c')).toBe(1);
    expect(await client.mget('a', 'b', 'c', 'd', 'z', 'both')).toEqual([null, '2', '3', null, '1', '3']);
  } finally {
    client.disconnect();
  }
});

it('a transaction watches and changes any keys', async () => {
  const [client, rival] = [new Redis(portOf(1)), new Redis(portOf(2))];
  try {
    await client.mset('from', '10', 'to', '0');
    const transfer = async (): Promise<unknown> => {
      await client.watch('from', 'to');
      await rival.incr(`transfers`);
      return client.multi().decrby('from', 4).incrby('to', 4).get('transfers').exec();
    };
    expect(await transfer()).toEqual([
      [null, 6],
      [null, 4],
      [null, '1'],
    ]);
    await client.watch('from', 'transfers');
    await rival.incr('transfers');
    expect(await client.multi().decrby('from', 4).incrby('to', 4).exec()).toBe(null);
    expect(await client.mget('from', 'to')).toEqual(['6', '4']);
  } finally {
    for (const one of [client, rival]) one.disconnect();
  }
});

it('clients stay on their selected database, even after all nodes have restarted', async () => {
  const first = new Redis(portOf(0), { db: 0 });
  const other = new Redis(portOf(1), { db: 5 });
  await first.set('name', 'in 0');
  await other.set('name', 'in 5');
  expect(await other.move('name', 6)).toBe(1);
  await other.set('name', 'again in 5');
  for (const client of [first, other]) client.disconnect();

  await Promise.all(nodes.map((node) => node.kill('SIGTERM')));
  sandbox.withFastElections();
  for (const node of nodes) node.start();
  await until(async () => (await Promise.all(nodes.map(isReady))).every(Boolean), 'all nodes serve');
  const url = (database: number): string => `redis://127.0.0.1:${portOf(2)}/${database}`;
  for (const [database, value] of [
    [0, 'in 0'],
    [5, 'again in 5'],
    [6, 'in 5'],
    [7, null],
  ] as const) {
    const client = createClient({ url: url(database) });
    await client.connect();
    expect(await client.get('name')).toBe(value);
    await client.quit();
  }
});
