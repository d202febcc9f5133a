/** Merging a node's two-second load samples into longer ones. */
import { expect, it } from 'vitest';
import { newestSamples } from '../../../../src/server/monitor/load-history.js';

const samples = [1, 2, 3, 4, 5].map((n) => ({
  ...{ durationMs: 2000, requests: n, errors: 0, reads: 2 * n, hits: n, writes: 1, evicted: 0 },
  ...{ cpuMicros: n, residentBytes: 1000 * n, dataBytes: 100 * n, latencies: [n, 1] },
}));

it('merges samples starting from the newest, adding up counts and keeping the latest memory use', () => {
  expect(newestSamples(samples, 9, 2)).toMatchObject([
    { durationMs: 2000, requests: 1, dataBytes: 100 },
    { durationMs: 4000, requests: 5, dataBytes: 300, cpuMicros: 5, residentBytes: 3000 },
    { durationMs: 4000, requests: 9, reads: 18, hits: 9, writes: 2, dataBytes: 500, latencies: [9, 2] },
  ]);
  expect(newestSamples(samples, 2, 1)).toEqual(samples.slice(-2));
  expect(newestSamples(samples, 0, 1)).toEqual([]);
});
