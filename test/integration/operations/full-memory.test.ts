/**
 * Fills the memory of a cluster with default settings. Acknowledged writes must remain, and new rows must be rejected.
 */
import { afterAll, beforeAll, expect, it } from 'vitest';
import { figureOf, startSingle } from '../../support/processes/live-node.js';
import { Sandbox, until, type ServerNode } from '../../../chaos/processes/process-cluster.js';
import { ReplyError, RespClient } from '../../../chaos/clients/resp-client.js';

const MEMORY_BYTES_MAX = 8 * 1024 * 1024;
const ROWS = 20_000;
const ROW = 'r'.repeat(1000);
const AT_A_TIME = 500;

let sandbox: Sandbox;
let node: ServerNode;

beforeAll(async () => {
  sandbox = new Sandbox();
  node = await startSingle(sandbox, ['--memory-max', String(MEMORY_BYTES_MAX)]);
});
afterAll(() => sandbox.close());

it('a lock, an idempotency key and a configuration value survive when other rows fill the memory', async () => {
  await until(
    async () => (await figureOf(node, 'quorate_cache_budget_bytes')) > MEMORY_BYTES_MAX / 2,
    'the shards have their shares of memory',
  );
  const client = await RespClient.connect(node.resp);
  const kept = { lock: 'mine', 'paid:7': 'yes', config: '{"a":1}' };
  expect(await client.call('SET', 'lock', kept.lock, 'NX', 'PX', 3_600_000)).toBe('OK');
  expect(await client.call('SET', 'paid:7', kept['paid:7'], 'EX', 86_400)).toBe('OK');
  expect(await client.call('SET', 'config', kept.config)).toBe('OK');
  const rejections = new Set<string>();
  let written = 0;
  for (let row = 0; row < ROWS; row += AT_A_TIME) {
    const calls = Array.from({ length: AT_A_TIME }, (_, i) => client.call('SET', `row:${row + i}`, ROW));
    for (const reply of await Promise.all(calls)) {
      if (reply instanceof ReplyError) rejections.add(reply.text.startsWith('OOM ') ? 'OOM' : reply.text);
      else written++;
    }
  }
  expect([...rejections], node.log()).toEqual(['OOM']);
  expect(written).toBeGreaterThan(4000);
  expect(await client.call('DBSIZE')).toBe(written + 3);
  expect(await client.call('MGET', ...Object.keys(kept))).toEqual(Object.values(kept));
  client.close();
});
