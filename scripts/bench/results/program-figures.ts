/** The rows of the `programs` suite, and their figures. Pure. */
import { perOperationUs } from './report.js';
import type { Results, Sample } from './samples.js';
import { median, ratioOf } from './statistics.js';
import type { Figures } from './targets.js';

export const PROGRAM_LABELS = {
  bullmq: 'BullMQ job',
  sidekiq: 'Sidekiq job',
  sessions: 'request with a session',
  limiter: 'Lua rate limiter call',
  set: '`SET`',
} as const;
export type ProgramName = keyof typeof PROGRAM_LABELS;
export const PROGRAM_NAMES = Object.keys(PROGRAM_LABELS) as ProgramName[];

export const QUORATE_SETUPS = ['single', 'processes', 'cluster'] as const;
export const SETUPS = ['redis', 'valkey', ...QUORATE_SETUPS] as const;
export type Setup = (typeof SETUPS)[number];

type Measures = Readonly<Record<string, (sample: Sample) => number>>;

const MEASURES: Measures = {
  '': (sample) => sample.perSecond,
  '.cpu': (sample) => perOperationUs(sample.serverCpuSeconds, sample),
};
const REPLICA_MEASURES: Measures = {
  '.leader-cpu': (sample) => perOperationUs(sample.leaderCpuSeconds ?? 0, sample),
  '.follower-cpu': (sample) =>
    perOperationUs(sample.serverCpuSeconds - (sample.leaderCpuSeconds ?? 0), sample) / 2,
};

export function programFiguresOf(results: Results): Figures {
  const figures: Record<string, number> = {};
  for (const program of PROGRAM_NAMES) {
    for (const setup of SETUPS) {
      const id = `${setup}.${program}`;
      if (results.of(id).length === 0) continue;
      for (const [suffix, pick] of Object.entries(MEASURES)) {
        figures[id + suffix] = median(results.of(id).map(pick));
        const ratio = ratioOf(results.byRound(id, pick), results.byRound(`redis.${program}`, pick));
        if (ratio !== null && setup !== 'redis') figures[`${id}${suffix}/redis`] = ratio.median;
      }
      if (setup !== 'cluster') continue;
      for (const [suffix, pick] of Object.entries(REPLICA_MEASURES))
        figures[id + suffix] = median(results.of(id).map(pick));
    }
  }
  return figures;
}
