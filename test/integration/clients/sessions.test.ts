/**
 * Tests sessions on three real processes, with SDK increments while leaders are transferred and killed. With sessions,
 * the SDK retries lost writes, so each sum must equal the number of acknowledged increments unless an outcome is
 * unknown.
 */
import { afterAll, beforeAll, expect, it } from 'vitest';
import { connect, QuorateError, type CacheClient } from '../../../src/roots/sdk.js';
import {
  createNodes,
  isReady,
  Sandbox,
  startCluster,
  until,
  type ServerNode,
} from '../../../chaos/processes/process-cluster.js';

const SHARDS = 4;
const COUNTERS = 8;
const KILLS = 2;
const START_MS_MAX = 120_000;
/** Long enough for a killed node to restart and lead again, even on a busy machine. */
const DEADLINE = '40s';

let sandbox: Sandbox;
let nodes: ServerNode[] = [];
let cache: CacheClient;

beforeAll(async () => {
  sandbox = new Sandbox().withFastElections();
  nodes = await createNodes(sandbox, 3);
  await startCluster(sandbox, nodes, SHARDS);
  cache = await connect({ endpoints: nodes.map((node) => node.grpc), deadline: DEADLINE });
}, START_MS_MAX);

afterAll(async () => {
  await cache?.close();
  await sandbox.close();
});

async function allReady(): Promise<void> {
  await until(
    async () => (await Promise.all(nodes.map(isReady))).every(Boolean),
    'all nodes are ready',
    60_000,
  );
}

interface Counter {
  readonly key: string;
  acknowledged: number;
  unknown: number;
  rejected: number;
}

async function count(counter: Counter, isOver: () => boolean): Promise<void> {
  while (!isOver()) {
    try {
      await cache.increment(counter.key);
      counter.acknowledged++;
    } catch (error) {
      if (!QuorateError.is(error)) throw error;
      if (error.code === 'OUTCOME_UNKNOWN') counter.unknown++;
      else counter.rejected++;
    }
  }
}

it(
  'increments count once each while the nodes that lead are killed and come back',
  { timeout: 240_000 },
  async () => {
    const counters = Array.from({ length: COUNTERS }, (_, i): Counter => {
      return { key: `sum:${i}`, acknowledged: 0, unknown: 0, rejected: 0 };
    });
    let isOver = false;
    const counting = counters.map((counter) => count(counter, () => isOver));
    const enough = async (more: number): Promise<void> => {
      const target = counters.map(({ acknowledged }) => acknowledged + more);
      await until(
        async () => counters.every(({ acknowledged }, i) => acknowledged >= (target[i] as number)),
        'every counter goes on',
        60_000,
      );
    };
    await enough(20);
    for (let kill = 0; kill < KILLS; kill++) {
      const victim = nodes[kill] as ServerNode;
      await victim.kill();
      await enough(20);
      victim.start();
      await allReady();
      await enough(20);
    }
    isOver = true;
    await Promise.all(counting);
    for (const { key, acknowledged, unknown } of counters) {
      const sum = (await cache.get<number>(key)) ?? 0;
      expect(sum).toBeGreaterThanOrEqual(acknowledged);
      expect(sum).toBeLessThanOrEqual(acknowledged + unknown);
    }
    // Sessions retry until the deadline, and every shard had a new leader long before that.
    expect(counters.map(({ unknown, rejected }) => [unknown, rejected])).toEqual(counters.map(() => [0, 0]));
    // Read the metrics from a node that was never killed.
    const text = await (await fetch(`http://127.0.0.1:${nodes[2]?.ports.http ?? 0}/metrics`)).text();
    expect(text).toMatch(/^quorate_sessions\{shard="\d+"\} [1-9]/m);
  },
);
