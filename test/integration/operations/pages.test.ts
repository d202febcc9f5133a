/** Tests a live node's HTTP pages: health, readiness (or what is missing), and metrics that match a known workload. */
import { afterAll, beforeAll, expect, it } from 'vitest';

import { metricsCatalog } from '../../../scripts/docs/metrics-catalog.js';
import { connect } from '../../../src/roots/sdk.js';
import {
  createNodes,
  Sandbox,
  until,
  untilReady,
  type ServerNode,
} from '../../../chaos/processes/process-cluster.js';
import { RespClient } from '../../../chaos/clients/resp-client.js';

const SETS = 30;
const HITS = 20;
const MISSES = 7;
/**
 * Load this first. On a busy machine it blocks for so long that the node would close an idle HTTP connection unnoticed.
 */
const KINDS = new Map(metricsCatalog().map(({ name, kind }) => [name, kind]));

let sandbox: Sandbox;
let node: ServerNode;

beforeAll(async () => {
  sandbox = new Sandbox();
  [node] = (await createNodes(sandbox, 1, ['--shards', '2'])) as [ServerNode];
  node.start();
});
afterAll(() => sandbox.close());

async function page(path: string): Promise<{ status: number; body: string }> {
  const response = await fetch(`http://127.0.0.1:${node.ports.http}${path}`);
  return { status: response.status, body: await response.text() };
}

/** Sum over all label sets that contain `labels`. */
function figure(text: string, name: string, labels = ''): number {
  let sum = 0;
  for (const line of text.split('\n')) {
    const found = /^(\w+)(\{[^}]*\})? (\S+)$/.exec(line);
    if (found?.[1] === name && (found[2] ?? '').includes(labels)) sum += Number(found[3]);
  }
  return sum;
}

it('reports what is missing before it joins, and reports ready afterward', async () => {
  await until(async () => {
    try {
      return (await page('/healthz')).status === 200;
    } catch {
      return false;
    }
  }, 'it listens');
  const before = await page('/readyz');
  expect(before.status).toBe(503);
  expect(JSON.parse(before.body)).toMatchObject({ ready: false });
  expect(before.body).toContain('quorate init');
  const init = await sandbox.run('init', '--endpoint', node.grpc, '--shards', '2', '--replicas', '1');
  expect(init.code).toBe(0);
  await untilReady(node, 'it is ready');
  expect(await page('/readyz')).toEqual({ status: 200, body: '{"ready":true,"missing":[]}\n' });
  expect((await page('/nothing')).status).toBe(404);
});

it('counts a known workload exactly', async () => {
  const client = await RespClient.connect(node.resp);
  for (let n = 0; n < SETS; n++) await client.call('SET', `k${n}`, 'four');
  for (let n = 0; n < HITS; n++) await client.call('GET', `k${n}`);
  for (let n = 0; n < MISSES; n++) await client.call('GET', `absent${n}`);
  await client.call('DEL', 'k0');
  const { body } = await page('/metrics');
  client.close();
  expect(figure(body, 'quorate_cache_put_total')).toBe(SETS);
  expect(figure(body, 'quorate_cache_put_success_total')).toBe(SETS);
  expect(figure(body, 'quorate_cache_get_hits_total')).toBe(HITS);
  expect(figure(body, 'quorate_cache_get_misses_total')).toBe(MISSES);
  expect(figure(body, 'quorate_cache_delete_total')).toBe(1);
  expect(figure(body, 'quorate_cache_items')).toBe(SETS - 1);
  expect(figure(body, 'quorate_request_duration_seconds_count', 'operation="get"')).toBe(HITS + MISSES);
  // Each of these reads was alone in its batch, and each was confirmed.
  expect(figure(body, 'quorate_raft_read_index_total')).toBe(HITS + MISSES);
  expect(figure(body, 'quorate_ready')).toBe(1);
  expect(figure(body, 'quorate_log_fsync_seconds_count')).toBeGreaterThanOrEqual(SETS);
  expect(figure(body, 'quorate_log_bytes')).toBeGreaterThan(0);
  const shown = [...body.matchAll(/^# TYPE (quorate_\w+) (\w+)$/gm)];
  expect(shown.length).toBeGreaterThan(50);
  for (const [, name = '', kind] of shown) expect(KINDS.get(name), name).toBe(kind);
});

it('counts gRPC requests under the same names', async () => {
  const before = (await page('/metrics')).body;
  const cache = await connect({ endpoints: [node.grpc] });
  for (let n = 0; n < SETS; n++) await cache.set(`g${n}`, 'four');
  for (let n = 0; n < HITS; n++) await cache.get(`g${n}`);
  for (let n = 0; n < MISSES; n++) await cache.get(`none${n}`);
  const { body } = await page('/metrics');
  await cache.close();
  const risen = (name: string, labels = ''): number =>
    figure(body, `quorate_${name}`, labels) - figure(before, `quorate_${name}`, labels);
  expect(risen('requests_total', 'operation="set",protocol="grpc",outcome="ok"')).toBe(SETS);
  expect(risen('requests_total', 'operation="get",protocol="grpc",outcome="ok"')).toBe(HITS + MISSES);
  expect(risen('request_duration_seconds_count', 'protocol="grpc"')).toBe(SETS + HITS + MISSES);
  expect(risen('request_duration_seconds_bucket', 'protocol="grpc",le="+Inf"')).toBe(SETS + HITS + MISSES);
  expect(risen('cache_get_hits_total')).toBe(HITS);
  expect(risen('cache_get_misses_total')).toBe(MISSES);
  expect(risen('cache_put_total')).toBe(SETS);
  expect(risen('forward_total')).toBe(0);
});
