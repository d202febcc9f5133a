/**
 * Redis monitoring tools must report correct numbers: redis-cli and the Prometheus Redis exporter. The cluster has four
 * nodes, so each node has replicas of only some shards. Tools that aren't installed are skipped.
 */
import { spawn } from 'node:child_process';
import { Redis } from 'ioredis';
import { afterAll, beforeAll, expect, it } from 'vitest';

import {
  createNodes,
  hasTool,
  nodePorts,
  Sandbox,
  startCluster,
  until,
  type ServerNode,
} from '../../../chaos/processes/process-cluster.js';

const KEYS = 300;
const EXPORTER = 'prometheus-redis-exporter';

let sandbox: Sandbox;
let nodes: ServerNode[] = [];

beforeAll(async () => {
  sandbox = new Sandbox();
  nodes = await createNodes(sandbox, 4);
  await startCluster(sandbox, nodes, 8);
  const client = new Redis(portOf(0));
  const sets = Array.from({ length: KEYS }, (_, i) => client.set(`key:${i}`, 'v'.repeat(i), 'EX', 1_000_000));
  await Promise.all(sets);
  client.disconnect();
});
afterAll(() => sandbox.close());

function portOf(index: number): number {
  return nodes[index]?.ports.resp ?? 0;
}

/** Returns the output of redis-cli once it exits or `isEnough` returns true. */
function runCli(words: readonly string[], isEnough: (out: string) => boolean = () => false): Promise<string> {
  return new Promise((resolve, reject) => {
    const child = spawn('redis-cli', words, { stdio: ['ignore', 'pipe', 'inherit'] });
    let out = '';
    child.stdout.on('data', (bytes: Buffer) => {
      out += bytes.toString();
      if (isEnough(out)) child.kill();
    });
    child.once('error', reject);
    child.once('close', () => resolve(out));
  });
}

it.skipIf(!hasTool('redis-cli'))(
  'redis-cli counts the keys of the whole cluster, from every node',
  async () => {
    for (let i = 0; i < nodes.length; i++) {
      const port = String(portOf(i));
      const all = new RegExp(`db0:keys=${KEYS},expires=${KEYS},avg_ttl=99\\d{7}\\b`);
      // INFO leaves out the shards of a node that is slow to answer.
      await until(
        async () => all.test(await runCli(['-p', port, 'INFO', 'keyspace'])),
        `${port} counts all keys`,
      );
    }
    const port = String(portOf(3));
    expect(await runCli(['-p', port, '--bigkeys'])).toContain(`Sampled ${KEYS} keys in the keyspace!`);
    const row = new RegExp(`^${KEYS} +[\\d.]+K `, 'm');
    expect(await runCli(['-p', port, '--stat', '-i', '0.1'], (out) => row.test(out))).toMatch(row);
  },
);

it.skipIf(!hasTool(EXPORTER))('the exporter can parse every metric', async () => {
  const address = `127.0.0.1:${(await nodePorts(1))[0]?.http}`;
  const flags = ['-redis.addr', `redis://127.0.0.1:${portOf(0)}`, '-web.listen-address', address];
  const exporter = spawn(EXPORTER, flags, { stdio: 'ignore' });
  try {
    let page = '';
    await until(async () => {
      page = await fetch(`http://${address}/metrics`).then(
        (response) => response.text(),
        () => '',
      );
      return page.includes(`redis_db_keys{db="db0"} ${KEYS}\n`);
    }, 'the exporter shows all keys');
    expect(page).toContain('redis_exporter_last_scrape_error{err=""} 0');
    expect(page).toContain(`redis_commands_total{cmd="set"} ${KEYS}`);
  } finally {
    exporter.kill();
  }
});

it.skipIf(!hasTool('redis-cli'))('redis-cli finds the biggest key of each type', async () => {
  const cli = (line: string): Promise<string> =>
    runCli(['-p', String(portOf(0)), '-n', '1', ...line.split(' ')]);
  for (const line of ['RPUSH l a b', 'HSET h a b', 'SADD s a b c', 'ZADD z 1 a', 'XADD x * f v'])
    await cli(line);
  const biggest = async (option: string): Promise<string[]> =>
    [...(await cli(option)).matchAll(/^Biggest +(\w+) found .* has (\d+ \w+)/gm)]
      .map(([, type, size]) => `${type} ${size}`)
      .sort();
  expect(await biggest('--bigkeys')).toEqual([
    'hash 1 fields',
    'list 2 items',
    'set 3 members',
    'stream 1 entries',
    'zset 1 members',
  ]);
  expect((await biggest('--memkeys')).join()).toMatch(
    /^hash \d+ bytes,list \d+ bytes,set \d+ bytes,stream \d+ bytes,zset \d+ bytes$/,
  );
});
