/** Blocking pops from the SDK, gRPC and HTTP, on three real processes. */
import { afterAll, beforeAll, expect, it } from 'vitest';
import { ConnectedClient } from '../../../src/client/cache-client.js';
import { connect, type CacheClient } from '../../../src/roots/sdk.js';
import {
  createNodes,
  isReady,
  Sandbox,
  startCluster,
  until,
  type ServerNode,
} from '../../../chaos/processes/process-cluster.js';
import { GrpcClient } from '../../support/clients/grpc-client.js';
import { IS_LONG } from '../../support/runner/run-length.js';

const JOBS = IS_LONG ? 100_000 : 3000;
const KILLS = IS_LONG ? 9 : 3;
const WORKERS = 32;
const JOBS_PER_PUSH = 500;
const STEP_MS_MAX = 120_000;

let sandbox: Sandbox;
let nodes: ServerNode[] = [];
let cache: CacheClient;

const urlOf = (path: string): string => `http://127.0.0.1:${nodes[0]?.ports.http ?? 0}${path}`;

function post(path: string, body: object, signal: AbortSignal | null = null): Promise<Response> {
  const headers = { 'content-type': 'application/json' };
  return fetch(urlOf(path), { method: 'POST', headers, body: JSON.stringify(body), signal });
}

function untilBlocked(count: number): Promise<unknown> {
  const isThere = async (): Promise<boolean> =>
    (await (await fetch(urlOf('/metrics'))).text()).includes(`\nquorate_blocked_clients ${count}\n`);
  return until(isThere, `${count} calls are blocked`, STEP_MS_MAX);
}

beforeAll(async () => {
  sandbox = new Sandbox().withFastElections();
  nodes = await createNodes(sandbox, 3);
  await startCluster(sandbox, nodes, 2);
  cache = await connect({ endpoints: nodes.map((node) => node.grpc), deadline: STEP_MS_MAX });
  expect((await post('/v1/admin/config/set', { name: 'rule:jobs*', value: 'redeliver=true' })).status).toBe(
    200,
  );
}, STEP_MS_MAX);

afterAll(async () => {
  await cache?.close();
  await sandbox.close();
});

it(
  'HTTP and gRPC callers get an element for good, and one that has left takes none',
  { timeout: STEP_MS_MAX },
  async () => {
    const list = cache.list('mails');
    const pop = { command: 'BLPOP', args: ['mails', '0'] };
    const leaving = new AbortController();
    const left = post('/v1/call', pop, leaving.signal).catch(() => null);
    await untilBlocked(1);
    leaving.abort();
    await left;
    await untilBlocked(0);

    const response = post('/v1/call', pop);
    await untilBlocked(1);
    await list.pushRight(['a', 'b', 'c']);
    expect(await (await response).json()).toMatchObject({ items: [{ value: 'mails' }, { value: 'a' }] });

    const client = new GrpcClient((nodes[0] as ServerNode).grpc);
    const { response: reply } = await client.call('Call', {
      command: 'BLPOP',
      args: pop.args.map((each) => Buffer.from(each)),
    });
    client.close();
    expect(reply).toMatchObject({ reply: { array: { items: [{}, { value: Buffer.from('b') }] } } });

    // If either element were requeued, one of these pops would get it.
    expect([await list.popLeft({ wait: '1s' }), await list.popLeft({ wait: '1s' })]).toEqual([
      'c',
      undefined,
    ]);
  },
);

it(
  'an SDK worker that uses a blocking pop under a redeliver rule loses no job while nodes are killed',
  { timeout: (KILLS + 2) * STEP_MS_MAX },
  async () => {
    const queue = cache.list<number>('jobs', { as: 'json' });
    const done = new Set<number>();
    const stop = new AbortController();
    // The workers themselves trigger each kill, so that pops are in flight when it happens.
    let trigger = { count: Infinity, fire: (): void => undefined };
    const work = async (): Promise<void> => {
      try {
        for (;;) {
          done.add((await queue.popLeft({ wait: Infinity, signal: stop.signal })) as number);
          if (done.size >= trigger.count) trigger.fire();
        }
      } catch (error) {
        if (!stop.signal.aborted) throw error;
      }
    };
    const workers = Promise.all(Array.from({ length: WORKERS }, work));
    const produce = async (from: number, to: number): Promise<void> => {
      for (let at = from; at < to; at += JOBS_PER_PUSH)
        await queue.pushRight(Array.from({ length: Math.min(JOBS_PER_PUSH, to - at) }, (_, i) => at + i));
    };
    const run = async (): Promise<void> => {
      for (let kill = 0; kill < KILLS; kill++) {
        const [from, to] = [kill, kill + 1].map((part) => Math.round((JOBS * part) / KILLS)) as [
          number,
          number,
        ];
        const victim = await nodeOfWorkers();
        const halfway = new Promise<void>((fire) => (trigger = { count: (from + to) / 2, fire }));
        await Promise.all([produce(from, to), halfway.then(() => victim.kill())]);
        victim.start();
        await until(
          async () => (await Promise.all(nodes.map(isReady))).every(Boolean),
          'all nodes are ready',
          STEP_MS_MAX,
        );
      }
      await until(async () => done.size === JOBS, 'every job is done', STEP_MS_MAX);
    };
    await Promise.all([run().finally(() => stop.abort()), workers]);
    expect([...done].sort((a, b) => a - b)).toEqual(Array.from({ length: JOBS }, (_, i) => i));
  },
);

/** The SDK sends its pops to this node. */
async function nodeOfWorkers(): Promise<ServerNode> {
  const { dispatcher } = ConnectedClient.depsOf(cache);
  const find = (): ServerNode | undefined =>
    nodes.find(
      ({ grpc }) =>
        grpc === dispatcher.addressOf(dispatcher.routes.shardOfKey(Buffer.from('jobs')), new Set()),
    );
  let node: ServerNode | undefined;
  await until(async () => (node = find()) !== undefined, 'the SDK has a node for the queue', STEP_MS_MAX);
  return node as ServerNode;
}
