/**
 * Restarts three real processes one at a time with SIGTERM while clients increment counters through all of them
 * (docs/design/cluster.md#shutdown). No increment may be rejected, lost or duplicated. The longest pause is printed but not checked,
 * since the machine may be busy.
 */
import { afterAll, beforeAll, expect, it } from 'vitest';
import { connect, type CacheClient } from '../../../src/roots/sdk.js';
import {
  createNodes,
  isReady,
  Sandbox,
  startCluster,
  until,
  type ServerNode,
} from '../../../chaos/processes/process-cluster.js';
import { Counter } from '../../support/clients/counter.js';
import { RespClient } from '../../../chaos/clients/resp-client.js';

const SHARDS = 8;
const START_MS_MAX = 120_000;
const RUN_MS_MAX = 180_000;
/** The number of increments that each client makes before a node is stopped. */
const COUNTS_BEFORE = 50;

let sandbox: Sandbox;
let nodes: ServerNode[] = [];
let cache: CacheClient;

beforeAll(async () => {
  sandbox = new Sandbox();
  nodes = await createNodes(sandbox, 3);
  await startCluster(sandbox, nodes, SHARDS);
  cache = await connect({ endpoints: nodes.map((node) => node.grpc) });
}, START_MS_MAX);

afterAll(async () => {
  await cache?.close();
  await sandbox.close();
});

/** Returns the longest pause of any counter since the last call. */
function takeWorst(counters: readonly Counter[]): number {
  const worstMs = Math.max(...counters.map((counter) => counter.worstMs));
  for (const counter of counters) counter.worstMs = 0;
  return Math.round(worstMs);
}

/**
 * Increments over RESP, starting at one node. If a connection closes without a reply, the command didn't run and is
 * retried on another node.
 */
function respCounter(key: string, first: number): { counter: Counter; closes: () => number } {
  let at = first;
  let closes = 0;
  let client: RespClient | null = null;
  const counter = new Counter(async () => {
    for (;;) {
      const address = nodes[at % nodes.length]?.resp ?? '';
      try {
        client ??= await RespClient.connect(address);
        return await client.call('INCR', key);
      } catch {
        if (client !== null) closes++;
        client = null;
        at++;
      }
    }
  });
  return { counter, closes: () => closes };
}

it(
  'a rolling restart rejects, loses or duplicates no increment',
  async () => {
    const resp = nodes.map((_, i) => respCounter(`resp-${i}`, i));
    const sdk = [0, 1].map((i) => new Counter(() => cache.increment(`sdk-${i}`)));
    const counters = [...resp.map(({ counter }) => counter), ...sdk];
    for (const node of nodes) {
      const before = counters.map(({ count }) => count);
      const isUnderLoad = (): boolean =>
        counters.every(({ count, wrong }, i) => wrong !== null || count >= (before[i] ?? 0) + COUNTS_BEFORE);
      await until(isUnderLoad, 'there is load', 60_000);
      const stillMs = takeWorst(counters);
      const sinceMs = performance.now();
      expect((await node.kill('SIGTERM')).code).toBe(0);
      const stopMs = performance.now() - sinceMs;
      node.start();
      await until(
        async () => (await Promise.all(nodes.map(isReady))).every(Boolean),
        'all are ready',
        60_000,
      );
      console.log(
        `node ${node.number} stopped in ${Math.round(stopMs)} ms; longest pause ${takeWorst(counters)} ms, ` +
          `while nothing was stopped ${stillMs} ms`,
      );
    }
    await Promise.all(counters.map((counter) => counter.stop()));
    expect(counters.map(({ wrong }) => wrong)).toEqual(counters.map(() => null));
    // Each RESP client was disconnected at least once by its node.
    for (const { closes } of resp) expect(closes()).toBeGreaterThan(0);
  },
  RUN_MS_MAX,
);
