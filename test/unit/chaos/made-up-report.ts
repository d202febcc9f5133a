/** A small report with every kind of content, for tests of code that processes reports. */
import type { Report } from '../../../chaos/report/report.js';

const SHARDS = 4;
const SECONDS = 30;

export function madeUpReport(more: Partial<Report> = {}): Report {
  const durationMs = SECONDS * 1000;
  return {
    seed: 7,
    nodes: 3,
    durationMs,
    faultsMs: 24_000,
    repeat: 'npm run chaos -- --seed 7',
    verdict: { safety: 'passed', speed: 'passed', cores: 1.9 },
    checks: [{ name: 'sets', holds: 'all 12 acknowledged members are there', problems: [] }],
    seconds: Array.from({ length: SECONDS }, (_, i) => {
      const isFaulty = i >= 8 && i < 11;
      return {
        acknowledged: isFaulty ? 300 : 1200 + 40 * (i % 5),
        rejected: isFaulty ? 90 : 0,
        unknown: isFaulty ? 20 : 0,
        p50Ms: isFaulty ? 9 : 4,
        p99Ms: isFaulty ? 1800 : 22 + (i % 7),
      };
    }),
    faults: [
      { kind: 'kill', node: 2, fromMs: 8_000, untilMs: 12_500 },
      { kind: 'partition', node: 3, fromMs: 17_000, untilMs: 20_000 },
      { kind: 'migrate', node: 0, fromMs: 14_000, untilMs: 14_100 },
    ],
    oneFault: {
      longest: { shard: 2, fromMs: 8_000, untilMs: 9_600, replicas: 3, faulty: 1 },
      fault: { kind: 'kill', node: 2, fromMs: 8_000, untilMs: 12_500 },
    },
    plans: [{ id: 1, kind: 'migrate', node: 0, state: 'done', shards: [4], fromMs: 14_000, untilMs: 19_000 }],
    ranges: Array.from({ length: SHARDS }, (_, i) => {
      const isHit = i === 1;
      const longest = {
        ...(isHit ? { fromMs: 8_000, untilMs: 9_600 } : { fromMs: 3_000, untilMs: 3_150 }),
        ...{ shard: i + 1, replicas: 3, faulty: isHit ? 1 : 0 },
      };
      const first = (i % 3) + 1;
      return {
        firstSlot: i * 4096,
        lastSlot: i * 4096 + 4095,
        longest,
        outages: isHit ? [longest] : [],
        leaders: [
          { node: first, fromMs: 0, untilMs: 9_000 },
          { node: isHit ? 3 : first, fromMs: 9_000, untilMs: durationMs },
        ],
      };
    }),
    ...more,
  };
}
