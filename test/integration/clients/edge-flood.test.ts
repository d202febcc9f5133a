/** Floods three live nodes through one of them. No election may start, and every command must get a reply. */
import { afterAll, beforeAll, expect, it } from 'vitest';

import { figureOf } from '../../support/processes/live-node.js';
import {
  createNodes,
  Sandbox,
  startCluster,
  type ServerNode,
} from '../../../chaos/processes/process-cluster.js';
import { ReplyError, RespClient } from '../../../chaos/clients/resp-client.js';
import { fillerOf } from '../../support/filler.js';

const SHARDS = 4;
const CONNECTIONS = 24;
/** Commands in flight per connection. The total exceeds a node's limit. */
const PIPELINED = 400;
const ROUNDS = 6;
const VALUE = fillerOf(1024);

let sandbox: Sandbox;
let nodes: ServerNode[] = [];

beforeAll(async () => {
  sandbox = new Sandbox();
  nodes = await createNodes(sandbox, 3, ['--internal-inflight-bytes-max', String(4 * 1024 * 1024)]);
  await startCluster(sandbox, nodes, SHARDS);
});
afterAll(() => sandbox.close());

/** Counts campaigns caused by election timeouts, excluding leadership transfers for balancing. */
async function timedOut(): Promise<number> {
  const name = 'quorate_raft_elections_total';
  const figures = await Promise.all(nodes.map((node) => figureOf(node, name, 'reason="timeout"')));
  return figures.reduce((sum, figure) => sum + figure, 0);
}

/** Writes until stopped, and counts the replies by their first word. */
async function flood(
  address: string,
  name: string,
  noOrder: string,
  responses: Map<string, number>,
): Promise<void> {
  const client = await RespClient.connect(address);
  expect(await client.call('CLIENT', 'NO-ORDER', noOrder)).toBe('OK');
  for (let round = 0; round < ROUNDS; round++) {
    const replies = await client.callAll(
      Array.from({ length: PIPELINED }, (_, i) => ['SET', `${name}:${i}`, VALUE]),
    );
    for (const reply of replies) {
      const word = reply instanceof ReplyError ? (reply.text.split(' ', 1)[0] ?? '') : String(reply);
      responses.set(word, (responses.get(word) ?? 0) + 1);
    }
  }
  client.close();
}

it.for([
  { how: 'forwarded', noOrder: 'ON', metric: 'quorate_forward_total' },
  { how: 'batched', noOrder: 'OFF', metric: 'quorate_cross_shard_batched_total' },
])(
  'a $how flood starts no election, every command gets a reply, and the cluster is healthy afterward',
  { timeout: 120_000 },
  async ({ noOrder, metric }) => {
    const [entry] = nodes as [ServerNode];
    const before = {
      timedOut: await timedOut(),
      sent: await figureOf(entry, metric),
    };
    const responses = new Map<string, number>();
    await Promise.all(
      Array.from({ length: CONNECTIONS }, (_, i) => flood(entry.resp, `flood${i}`, noOrder, responses)),
    );
    console.log(`flood: ${[...responses].map(([word, count]) => `${count} ${word}`).join(', ')}`);
    const total = [...responses.values()].reduce((sum, count) => sum + count, 0);
    expect(total).toBe(CONNECTIONS * PIPELINED * ROUNDS);
    // The only acceptable errors are retryable ones and unknown outcomes (a leadership transfer may be in progress).
    const honest = ['OK', 'TRYAGAIN', 'CLUSTERDOWN', 'OUTCOMEUNKNOWN'];
    for (const word of responses.keys()) expect(honest).toContain(word);
    expect(responses.get('OK') ?? 0).toBeGreaterThan(total / 2);
    // Other nodes lead most of the shards, so most commands were forwarded, alone or in batches.
    expect((await figureOf(entry, metric)) - before.sent).toBeGreaterThan(total / 4);
    expect(before.timedOut).toBeGreaterThan(0); // the first elections count too, which shows that this is the right metric
    expect(await timedOut()).toBe(before.timedOut);
    for (const node of nodes) {
      const client = await RespClient.connect(node.resp);
      for (let i = 0; i < 50; i++) expect(await client.call('SET', `after:${i}`, 'yes')).toBe('OK');
      client.close();
    }
  },
);
