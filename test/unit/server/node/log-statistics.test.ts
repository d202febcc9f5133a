/** The periodic statistics line in a node's log. */
import { expect, it, vi } from 'vitest';

import { MetricsRegistry } from '../../../../src/foundation/base/index.js';
import { LogStatistics } from '../../../../src/server/monitor/load-history.js';
import { silentLogger } from '../../../support/silent-logger.js';

it('every five minutes, one line sums up the load', () => {
  const info = vi.fn();
  const metrics = new MetricsRegistry();
  metrics.gaugeValue('connections', 'Connections', () => 7);
  const counts = { requests: 100, errors: 1, reads: 60, hits: 50, writes: 40, evicted: 0 };
  const sample = {
    ...counts,
    durationMs: 150_000,
    cpuMicros: 2e6,
    residentBytes: 90,
    dataBytes: 9,
    latencies: [0, 90, 0, 10],
  };
  const logger = { ...silentLogger, child: () => ({ ...silentLogger, info }) };
  const statistics = new LogStatistics({ logger, metrics, samples: () => [sample, sample] });
  for (const nowMs of [0, 299_999, 300_000, 300_250]) statistics.poll(nowMs);
  // Nine tenths took 0.05 to 0.1 ms, and one tenth 0.25 to 0.5 ms.
  const [p50Ms, p99Ms] = [0.078, 0.475];
  expect(info.mock.calls).toMatchObject([
    [
      'statistics',
      {
        seconds: 300,
        requests: 200,
        hits: 100,
        p50Ms,
        p99Ms,
        connections: 7,
        cpuSeconds: 4,
        residentBytes: 90,
      },
    ],
  ]);
});
