/** The rows of the `ycsb` suite, their figures and their tables. Pure. */
import { table } from '../../docs/table.js';
import type { ApplicationWorkload } from '../load/ycsb.js';
import { decimals } from './report.js';
import type { Results, Sample } from './samples.js';
import { median, ratioOf } from './statistics.js';
import type { Figures } from './targets.js';

/** Each setup is one client of one server. */
export const YCSB_SETUPS = {
  sdk: { server: 'quorate', client: 'sdk', label: 'Quorate, SDK' },
  ioredis: { server: 'quorate', client: 'ioredis', label: 'Quorate, ioredis' },
  redis: { server: 'redis', client: 'ioredis', label: 'Redis, ioredis' },
  memcached: { server: 'memcached', client: 'memcached', label: 'Memcached' },
  etcd: { server: 'etcd', client: 'etcd', label: 'etcd' },
} as const;
export type YcsbSetup = keyof typeof YCSB_SETUPS;
export const YCSB_SETUP_NAMES = Object.keys(YCSB_SETUPS) as YcsbSetup[];

export const DISKS = ['fast', 'slow'] as const;
export type Disk = (typeof DISKS)[number];

const WORKLOAD_LABELS: Readonly<Record<ApplicationWorkload, string>> = {
  'ycsb-a': 'A: 50% writes',
  'ycsb-b': 'B: 5% writes',
  'ycsb-c': 'C: only reads',
};
const WORKLOADS = Object.keys(WORKLOAD_LABELS) as ApplicationWorkload[];

/** A slow disk is left out where nothing is written to it. */
export function workloadsOf(setup: YcsbSetup, disk: Disk): ApplicationWorkload[] {
  if (disk === 'fast') return WORKLOADS;
  return setup === 'memcached' ? [] : WORKLOADS.filter((workload) => workload !== 'ycsb-c');
}

export function ycsbRowId(setup: YcsbSetup, workload: ApplicationWorkload, disk: Disk): string {
  return `${setup}.${workload}.${disk}`;
}

/** In the order of the tables' columns. */
const MEASURES = {
  '': (sample) => sample.perSecond,
  '.read-p50': (sample) => sample.reads?.p50Ms,
  '.read-p99': (sample) => sample.reads?.p99Ms,
  '.write-p50': (sample) => sample.writes?.p50Ms,
  '.write-p99': (sample) => sample.writes?.p99Ms,
} satisfies Record<string, (sample: Sample) => number | undefined>;

export function ycsbFiguresOf(results: Results): Figures {
  const figures: Record<string, number> = {};
  const ids = YCSB_SETUP_NAMES.flatMap((setup) =>
    DISKS.flatMap((disk) => workloadsOf(setup, disk).map((workload) => ycsbRowId(setup, workload, disk))),
  );
  for (const id of ids) {
    for (const [suffix, pick] of Object.entries(MEASURES)) {
      const values = results.of(id).flatMap((sample) => pick(sample) ?? []);
      if (values.length > 0) figures[id + suffix] = median(values);
    }
  }
  const addRatio = (name: string, id: string, divisor: string, suffix: keyof typeof MEASURES): void => {
    const pick = (sample: Sample): number => MEASURES[suffix](sample) ?? 0;
    const ratio = ratioOf(results.byRound(id, pick), results.byRound(divisor, pick));
    if (ratio !== null) figures[name] = ratio.median;
  };
  addRatio('sdk.ycsb-b/ycsb-c', 'sdk.ycsb-b.fast', 'sdk.ycsb-c.fast', '');
  addRatio('sdk.ycsb-b.slow.read-p50/fast', 'sdk.ycsb-b.slow', 'sdk.ycsb-b.fast', '.read-p50');
  return figures;
}

/** For the README. */
export function ycsbSummary(figures: Figures): string {
  const rate = (setup: YcsbSetup): string => decimals(figures[ycsbRowId(setup, 'ycsb-b', 'fast')] ?? NaN);
  return `With 5% writes, three nodes serve ${rate('sdk')} operations per second through
the SDK. Three etcd members serve ${rate('etcd')}, one Redis with fsync ${rate('redis')}, and Memcached ${rate('memcached')}.`;
}

/** One table for each disk. */
export function ycsbTables(figures: Figures): string {
  const columns = [
    'System',
    'Operations per second',
    'Read p50 ms',
    'Read p99 ms',
    'Write p50 ms',
    'Write p99 ms',
  ];
  const tables = DISKS.map((disk) => {
    const lines = WORKLOADS.flatMap((workload) =>
      YCSB_SETUP_NAMES.filter((setup) => ycsbRowId(setup, workload, disk) in figures).map((setup) => [
        WORKLOAD_LABELS[workload],
        YCSB_SETUPS[setup].label,
        ...Object.keys(MEASURES).map((suffix) => {
          const value = figures[ycsbRowId(setup, workload, disk) + suffix];
          return value === undefined ? '' : decimals(value);
        }),
      ]),
    );
    return table([disk === 'fast' ? 'Local disk' : 'Slow disk', ...columns], lines);
  });
  return tables.join('\n');
}
