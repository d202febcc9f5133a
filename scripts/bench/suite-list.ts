/** The suites of `npm run bench`. Each is a module in `suites/` that is loaded only when it runs. */
import type { Suite } from './bench-context.js';

export const DEFAULT_SUITE = 'compare';

export const SUITES: readonly { name: string; summary: string; load(): Promise<Suite> }[] = [
  {
    name: 'compare',
    summary: 'throughput, latency and CPU time, compared with the floor, etcd, Redis and memcached',
    load: () => import('./suites/compare.js'),
  },
  {
    name: 'wide',
    summary: 'every command family and SDK feature through each interface, compared with Redis, worst first',
    load: () => import('./suites/wide.js'),
  },
  {
    name: 'targets',
    summary: 'only the rows that have a target, compared with the floor',
    load: () => import('./suites/targets.js'),
  },
  {
    name: 'programs',
    summary:
      'BullMQ, Sidekiq, sessions and a rate limiter: rates and CPU time, compared with Redis and Valkey',
    load: () => import('./suites/programs.js'),
  },
  {
    name: 'ycsb',
    summary: "YCSB's workloads A, B and C through one client: read and write latency, also on a slow disk",
    load: () => import('./suites/ycsb.js'),
  },
  {
    name: 'sizes',
    summary: 'values of 2 KB to 2 MB through each interface: rates and CPU time, compared with Redis',
    load: () => import('./suites/sizes.js'),
  },
  {
    name: 'hit-ratio',
    summary: 'hit ratios of full caches, compared with Redis, memcached, exact LRU, S3-FIFO and the optimum',
    load: () => import('./suites/hit-ratio.js'),
  },
  {
    name: 'fill',
    summary: 'write amplification, rate and restart time with 4 million keys',
    load: () => import('./suites/fill.js'),
  },
  {
    name: 'guard',
    summary: 'fails if this checkout is slower than another commit',
    load: () => import('./suites/guard.js'),
  },
  {
    name: 'profile',
    summary: 'the CPU time of a SET and a GET, by stage',
    load: () => import('./suites/profile.js'),
  },
  {
    name: 'scale-out',
    summary: 'messages, bytes, socket writes, log entries and fsyncs per command as nodes are added',
    load: () => import('./suites/scale-out.js'),
  },
  {
    name: 'sizing',
    summary: 'memory, disk space and CPU time for the sizing guide, and latency by distance between nodes',
    load: () => import('./suites/sizing.js'),
  },
  {
    name: 'zones',
    summary: 'latency, round trips and bytes between zones for a read and a write, with and without leases',
    load: () => import('./suites/zones.js'),
  },
  {
    name: 'large',
    summary: 'values of 1, 4 and 8 MiB: stalls, elections, and the latency of small commands',
    load: () => import('./suites/large.js'),
  },
  {
    name: 'scripts',
    summary: 'the cost of a script call, and how long the longest requests block a node',
    load: () => import('./suites/scripts.js'),
  },
  {
    name: 'transactions',
    summary: "transactions, MSET and MGET across shards, and the pause of writes for a backup's cut",
    load: () => import('./suites/transactions.js'),
  },
  {
    name: 'tier',
    summary: 'Zipf reads with 90 % of the keys in the cold tier',
    load: () => import('./suites/tier.js'),
  },
  {
    name: 'split',
    summary: 'the pause and the latency of writes while a large shard splits, or a long list moves',
    load: () => import('./suites/split.js'),
  },
];

export function overview(): string {
  return `npm run bench -- [SUITE] [options]

${SUITES.map(({ name, summary }) => `  ${name.padEnd(14)}${summary}`).join('\n')}

The default suite is ${DEFAULT_SUITE}. Run benchmarks on a quiet machine; docs/internals/benchmarks.md explains the method.

  npm run bench -- --quick               a rough comparison in about a minute
  npm run bench -- guard --base main     compare this checkout with main
  npm run bench -- SUITE --help          the options of a suite`;
}
