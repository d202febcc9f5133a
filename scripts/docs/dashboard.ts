/** The first dashboard of Grafana: what clients feel on top, then Raft, memory, disks and the process. */

interface Panel {
  readonly title: string;
  readonly unit: string;
  /** Legend (by labels) to expression. */
  readonly queries: Readonly<Record<string, string>>;
}

const COLUMNS = 3;
const WIDTH = 24 / COLUMNS;
const HEIGHT = 8;
const DATASOURCE = { type: 'prometheus', uid: '${datasource}' };

function rate(name: string, by: string): string {
  return `sum by (${by}) (rate(quorate_${name}[$__rate_interval]))`;
}

function quantile(share: number, histogram: string, by = 'node'): string {
  return `histogram_quantile(${share}, ${rate(`${histogram}_bucket`, `${by}, le`)})`;
}

const PANELS: readonly Panel[] = [
  { title: 'Commands', unit: 'ops', queries: { '{{operation}}': rate('requests_total', 'operation') } },
  { title: 'Not answered as they should', unit: 'ops', queries: { '{{outcome}}': rate('requests_total{outcome!="ok"}', 'outcome') } },
  {
    title: 'Time to answer, 99th percentile',
    unit: 's',
    queries: {
      'reads, {{node}}': quantile(0.99, 'cache_get_latency_seconds'),
      'writes, {{node}}': quantile(0.99, 'cache_put_latency_seconds'),
    },
  },
  { title: 'Ready', unit: 'short', queries: { '{{node}}': 'quorate_ready' } },
  { title: 'Shards led', unit: 'short', queries: { '{{node}}': 'quorate_raft_led_groups' } },
  { title: 'Elections', unit: 'ops', queries: { '{{node}}': rate('raft_elections_total', 'node') } },
  {
    title: 'Behind its leader, worst replica',
    unit: 's',
    queries: { '{{node}}': 'max by (node) (quorate_replication_lag_seconds)' },
  },
  { title: 'Log write, 99th percentile', unit: 's', queries: { '{{node}}': quantile(0.99, 'log_fsync_seconds') } },
  { title: 'Disk free', unit: 'bytes', queries: { '{{node}}': 'quorate_disk_free_bytes', 'reserve, {{node}}': 'quorate_disk_reserve_bytes' } },
  {
    title: 'Memory of tables',
    unit: 'bytes',
    queries: {
      '{{node}}': 'sum by (node) (quorate_cache_bytes) + on (node) quorate_cache_overhead_bytes',
      'limit, {{node}}': 'quorate_cache_memory_limit_bytes > 0',
    },
  },
  { title: 'Hit ratio', unit: 'percentunit', queries: { all: `${rate('cache_get_hits_total', 'job')} / ${rate('cache_get_total', 'job')}` } },
  {
    title: 'Items that went',
    unit: 'ops',
    queries: {
      'evicted ({{reason}})': rate('cache_evicted_total', 'reason'),
      expired: rate('cache_expired_total', 'job'),
    },
  },
  { title: 'Forwarded to another node', unit: 'ops', queries: { '{{node}}': rate('forward_total', 'node') } },
  { title: 'Attempts of transactions across shards', unit: 'ops', queries: { '{{outcome}}': rate('cross_shard_attempts_total', 'outcome') } },
  { title: 'Lock conflicts', unit: 'ops', queries: { '{{node}}': rate('lock_conflicts_total', 'node') } },
  { title: 'Stuck transactions', unit: 'short', queries: { '{{node}}': 'quorate_cross_shard_stuck' } },
  { title: 'Moves of replicas under way', unit: 'short', queries: { moves: 'sum(quorate_migration_active)' } },
  {
    title: 'Event loop delay, 99th percentile',
    unit: 's',
    queries: { '{{node}}': 'quorate_event_loop_delay_seconds{quantile="0.99"}' },
  },
];

export function dashboard(): string {
  const panels = PANELS.map(({ title, unit, queries }, i) => ({
    id: i + 1,
    title,
    type: 'timeseries',
    datasource: DATASOURCE,
    gridPos: { x: (i % COLUMNS) * WIDTH, y: Math.floor(i / COLUMNS) * HEIGHT, w: WIDTH, h: HEIGHT },
    fieldConfig: { defaults: { unit, min: 0 }, overrides: [] },
    targets: Object.entries(queries).map(([legendFormat, expr], j) => ({
      refId: String.fromCharCode(65 + j),
      datasource: DATASOURCE,
      expr,
      legendFormat,
    })),
  }));
  const whole = {
    uid: 'quorate',
    title: 'Quorate',
    description: 'Made by `npm run docs` from scripts/docs/dashboard.ts.',
    schemaVersion: 39,
    refresh: '10s',
    time: { from: 'now-30m', to: 'now' },
    templating: { list: [{ name: 'datasource', type: 'datasource', query: 'prometheus', hide: 2 }] },
    panels,
  };
  return `${JSON.stringify(whole, null, 2)}\n`;
}
