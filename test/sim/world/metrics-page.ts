/** A simulated node's `/metrics`. The real renderer is asynchronous, so the simulator can't use it. */
import { Counter, type MetricsRegistry } from '../../../src/foundation/base/index.js';

/** Formats counters, gauges and histogram buckets in the Prometheus text format. */
export function pageOf(metrics: MetricsRegistry): string {
  const lines: string[] = [];
  const add = (name: string, labels: Readonly<Record<string, string>>, value: number): void => {
    const text = Object.entries(labels).map(([label, of]) => `${label}="${of}"`);
    lines.push(`quorate_${name}${text.length === 0 ? '' : `{${text.join()}}`} ${value}`);
  };
  for (const { name, cells, read } of metrics.list()) {
    for (const { labels, value } of read?.() ?? []) add(name, labels, value);
    for (const { labels, cell } of cells) {
      if (cell instanceof Counter) {
        add(name, labels, cell.value);
        continue;
      }
      let below = 0;
      for (const [i, bound] of cell.bounds.entries()) {
        below += cell.counts[i] ?? 0;
        add(`${name}_bucket`, { ...labels, le: String(bound) }, below);
      }
      add(`${name}_bucket`, { ...labels, le: '+Inf' }, cell.count);
    }
  }
  return lines.join('\n');
}
