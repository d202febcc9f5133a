/**
 * Estimates hit rate and memory use by key prefix (docs/decisions/0120-prefix-statistics.md). Read counts come from the
 * key sampler. Memory use is estimated on demand, by sampling keys in the shards that this node leads. Commands do no
 * extra work for either.
 */
import {
  copyBytes,
  decodeLatin1,
  EMPTY_BYTES,
  type Counter,
  type MetricsRegistry,
  type MonoMs,
} from '../base/index.js';
import type { Host } from '../host/index.js';
import { PREFIXES_MAX, prefixOfKey } from '../kv/index.js';
import type { MetaState } from '../meta/index.js';
import type { Clock, PrefixesResponse, PrefixStats } from '../ports/index.js';
import { clusterSettingsOf, isMetricsPrefix, rulesOf } from '../settings/index.js';
import type { ClusterView } from '../membership/index.js';
import type { Replies } from './cluster-stats.js';
import { sampleKeySizes } from './key-sizes.js';
import type { KeySampling } from './node-stats.js';

/** The sample size, divided among all shards that the node leads, so that sampling takes a few milliseconds. */
const SAMPLE_KEYS_MAX = 4096;
/** Requests and scrapes reuse a sample for this long. */
const SAMPLE_KEPT_MS = 5_000;

const FIELDS = ['reads', 'misses', 'evictedKeys', 'keys', 'memoryBytes'] as const;
type Row = Pick<PrefixStats, 'prefix'> & Partial<PrefixStats>;
/** The keys of these maps are prefixes, as `decodeLatin1` returns them. */
type Sums = Map<string, PrefixStats>;

export interface PrefixMeterDeps {
  readonly host: Pick<Host, 'all'>;
  readonly view: Pick<ClusterView, 'state'>;
  readonly clock: Clock;
  readonly metrics: MetricsRegistry;
}

export class PrefixMeter {
  /**
   * Metrics only report prefixes that an administrator has configured. This bounds the labels, and keeps key names
   * private.
   */
  private readonly exported = new Map<string, { readonly reads: Counter; readonly hits: Counter }>();
  private sample: { readonly untilMs: MonoMs; readonly sizes: Sums } | null = null;

  constructor(
    private readonly deps: PrefixMeterDeps,
    private readonly sampling: KeySampling,
  ) {
    this.onMap(deps.view.state);
    sampling.sampler.onSampledRead = ({ key, kind, weight }) => {
      const counters = this.exported.get(decodeLatin1(prefixOfKey(key)));
      counters?.reads.inc(weight);
      if (kind === 'hit') counters?.hits.inc(weight);
    };
    const sizeGauge = (name: string, help: string, field: 'keys' | 'memoryBytes'): void =>
      deps.metrics.gauge(name, help, () =>
        [...this.exported.keys()].map((prefix) => ({
          labels: { prefix },
          value: Math.round(this.sizes().get(prefix)?.[field] ?? 0),
        })),
      );
    sizeGauge(
      'prefix_keys',
      'Estimated number of keys with a prefix, in the shards that this node leads',
      'keys',
    );
    sizeGauge(
      'prefix_memory_bytes',
      'Estimated memory used by the keys with a prefix, in the shards that this node leads',
      'memoryBytes',
    );
  }

  onMap(state: MetaState): void {
    const { metrics } = this.deps;
    const ofRules = rulesOf(state.settings).map(({ pattern }) => pattern.slice(0, -1));
    const wanted = new Set([...clusterSettingsOf(state).metricsPrefixes, ...ofRules.filter(isMetricsPrefix)]);
    for (const [prefix, { reads, hits }] of this.exported) {
      if (wanted.delete(prefix)) continue;
      metrics.removeCounter(reads);
      metrics.removeCounter(hits);
      this.exported.delete(prefix);
    }
    for (const prefix of wanted) {
      this.exported.set(prefix, {
        reads: metrics.counter('prefix_reads_total', 'Estimated reads of keys with a prefix', { prefix }),
        hits: metrics.counter(
          'prefix_hits_total',
          'Estimated cache hits (reads that found the key) for keys with a prefix',
          {
            prefix,
          },
        ),
      });
    }
  }

  /** Returns this node's part of the cluster's statistics. */
  report(): PrefixesResponse {
    const { sampler, isOn } = this.sampling;
    return {
      isSampling: isOn,
      windowMs: sampler.prefixes.windowMs,
      prefixes: largestPrefixes([...this.sizes().values(), ...sampler.prefixes.all()]),
      silentNodes: [],
    };
  }

  private sizes(): Sums {
    const nowMs = this.deps.clock.monoMs();
    if (this.sample !== null && nowMs < this.sample.untilMs) return this.sample.sizes;
    const led = [...this.deps.host.all()].filter(
      ({ serves, machine }) => serves && machine.sweep !== undefined,
    );
    const sampled = led.flatMap(({ machine }) =>
      sampleKeySizes(machine, SAMPLE_KEYS_MAX / led.length, ({ keyBytes, keyStart, keyEnd }) =>
        copyBytes(prefixOfKey(keyBytes.subarray(keyStart, keyEnd))),
      ),
    );
    const sizes = sumRows(
      sampled.map(({ label, keys, memoryBytes }) => ({ prefix: label, keys, memoryBytes })),
    );
    this.sample = { untilMs: nowMs + SAMPLE_KEPT_MS, sizes };
    return sizes;
  }
}

export function joinPrefixes({ replies, silentNodes }: Replies<PrefixesResponse>): PrefixesResponse {
  return {
    isSampling: replies[0].isSampling,
    windowMs: Math.max(...replies.map(({ windowMs }) => windowMs)),
    prefixes: largestPrefixes(replies.flatMap(({ prefixes }) => prefixes)),
    silentNodes,
  };
}

/**
 * Adds up the rows of each prefix, and rounds the sums. Keeps the `PREFIXES_MAX` prefixes that use the most memory, and
 * merges the rest into the empty prefix.
 */
function largestPrefixes(rows: readonly Row[]): PrefixStats[] {
  const sorted = (sums: Sums): PrefixStats[] =>
    [...sums.values()].sort((a, b) => b.memoryBytes - a.memoryBytes || b.reads - a.reads);
  const bounded = sorted(sumRows(rows)).map((row, rank) => ({
    ...row,
    prefix: rank < PREFIXES_MAX ? row.prefix : EMPTY_BYTES,
  }));
  return sorted(sumRows(bounded)).map((row) => ({
    ...row,
    ...Object.fromEntries(FIELDS.map((field) => [field, Math.round(row[field])])),
  }));
}

function sumRows(rows: readonly Row[]): Sums {
  const sums = new Map<
    string,
    Pick<PrefixStats, 'prefix' | 'isHidden'> & Record<(typeof FIELDS)[number], number>
  >();
  for (const row of rows) {
    const name = decodeLatin1(row.prefix);
    const sum = sums.get(name) ?? {
      prefix: row.prefix,
      isHidden: false,
      reads: 0,
      misses: 0,
      evictedKeys: 0,
      keys: 0,
      memoryBytes: 0,
    };
    for (const field of FIELDS) sum[field] += row[field] ?? 0;
    sums.set(name, sum);
  }
  return sums;
}
