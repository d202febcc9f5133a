/**
 * Simulates what `/v1/live` would send for a cluster that is too large, or a period that is too long, to run in a test.
 */
import type { Load } from '../../../src/server/api/http/cluster-load.js';
import type { ClusterResponse } from '../../../src/foundation/ports/index.js';

const RATES = {
  requestsPerSecond: 1000,
  errorsPerSecond: 0,
  readsPerSecond: 900,
  writesPerSecond: 100,
  evictedPerSecond: 0,
  hitRatio: 0.9,
  p50Ms: 1,
  p90Ms: 2,
  p99Ms: 4,
  p999Ms: 8,
  cpuCores: 0.5,
  residentBytes: 2 ** 31,
  dataBytes: 2 ** 30,
};
const DAY_MS = 86_400_000;

const eventOf = (name: string, data: Partial<ClusterResponse> | Load): string =>
  `event: ${name}\ndata: ${JSON.stringify(data)}\n\n`;
const numbers = (count: number): number[] => Array.from({ length: count }, (_, i) => i + 1);

/** A thousand nodes in four zones, with 4,096 shards. Node 777 is down. */
export function thousandNodes(): string {
  const nodes = numbers(1000).map((id) => ({
    id,
    state: 'up',
    isAlive: id !== 777,
    addresses: { grpc: `host-${id}:7600`, peer: '', resp: '', http: '', respMoved: '', respSentinel: '' },
    labels: [`zone=z${id % 4}`],
    weight: 100,
    bootNumber: 1,
    versions: { min: 7, max: 7 },
    replicas: 12,
    leaders: 4,
    unreachableFrom: [],
    isFlapping: false,
  }));
  const shards = [0, ...numbers(4096)].map((id) => ({
    id,
    firstSlot: Math.max(0, id * 4 - 4),
    lastSlot: Math.max(0, id * 4 - 1),
    leader: (id % 1000) + 1,
    configurationVersion: 1,
    replicas: numbers(3).map((replica) => ({
      replica,
      node: ((id + replica - 1) % 1000) + 1,
      isLearner: false,
    })),
  }));
  const figures = {
    ...RATES,
    dataLimitBytes: 2 ** 32,
    residentLimitBytes: 2 ** 33,
    diskFreeBytes: 2 ** 38,
    logBytes: 0,
    connections: 50,
    lagEntries: 0,
  };
  return (
    eventOf('cluster', {
      clusterId: 'large',
      clusterVersion: 7,
      mapVersion: 1,
      coordinator: 1,
      replicas: 3,
      nodes,
      shards,
      plans: [],
    }) +
    eventOf('load', {
      samples: [{ atMs: DAY_MS, ...RATES, nodes: [] }],
      nodes: nodes.filter(({ isAlive }) => isAlive).map(({ id }) => ({ id, ...figures })),
      silent: [{ id: 777, message: 'no answer' }],
      shards: numbers(4096).map((shard) => ({ shard, items: 1e6, bytes: 1e6 * (50 + (shard % 47)) })),
    })
  );
}

/** A day of samples, with one minute in each event. The last sample has 4,242 requests per second. */
export function dayOfSamples(): string {
  return numbers(1440)
    .map((minute) => {
      const requestsPerSecond = minute === 1440 ? 4242 : 1;
      const samples = numbers(30).map((i) => ({
        ...RATES,
        requestsPerSecond,
        nodes: [],
        atMs: 2 * DAY_MS + minute * 60_000 + i * 2000,
      }));
      return eventOf('load', { samples, nodes: [], silent: [], shards: [] });
    })
    .join('');
}
