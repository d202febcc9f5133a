/** The alert rules and the dashboard must use only existing metrics, each in a way that fits its type. */
import { readFileSync } from 'node:fs';
import path from 'node:path';
import { expect, it } from 'vitest';
import { parse } from 'yaml';

import { metricsCatalog } from '../../scripts/docs/metrics-catalog.js';

const root = path.resolve(import.meta.dirname, '..', '..');
const catalogue = new Map(metricsCatalog(root).map((metric) => [metric.name, metric]));

interface Rules {
  readonly groups: readonly { readonly rules: readonly { readonly expr: string }[] }[];
}
interface Dashboard {
  readonly panels: readonly { readonly targets: readonly { readonly expr: string }[] }[];
}

function read(file: string): unknown {
  return parse(readFileSync(path.join(root, file), 'utf8'));
}

const EXPRESSIONS = [
  ...(read('deploy/prometheus/alerts.yml') as Rules).groups.flatMap(({ rules }) => rules),
  ...(read('deploy/grafana/dashboards/quorate.json') as Dashboard).panels.flatMap(({ targets }) => targets),
].map(({ expr }) => expr);

/** Returns the problems with the metrics in an expression. */
function problemsOf(expr: string): string[] {
  return [...expr.matchAll(/(\w+\()?(quorate_\w+)(\{[^}]*\})?/g)].flatMap(
    ([, call = '', name = '', filter = '']) => {
      const whole = catalogue.get(name.replace(/_(bucket|sum|count)$/, ''));
      const metric = catalogue.get(name) ?? (whole?.kind === 'histogram' ? whole : undefined);
      if (metric === undefined) return [`there is no ${name}`];
      const isRate = /^(rate|increase)\($/.test(call);
      if (isRate !== (metric.kind !== 'gauge')) return [`${name} is a ${metric.kind}`];
      const labels = [...filter.matchAll(/(\w+)[!=]/g)].map(([, label = '']) => label);
      return labels
        .filter((label) => !metric.labels.includes(label))
        .map((label) => `${name} has no ${label}`);
    },
  );
}

it('expressions use only existing metrics and labels, in a way that fits each metric type', () => {
  expect(EXPRESSIONS.length).toBeGreaterThan(20);
  expect(EXPRESSIONS.flatMap(problemsOf)).toEqual([]);
});

it('detects a wrong name, a wrong label and a wrong use', () => {
  expect(problemsOf('rate(quorate_nothing_total[5m])')).toEqual(['there is no quorate_nothing_total']);
  expect(problemsOf('quorate_requests_total > 1')).toEqual(['quorate_requests_total is a counter']);
  expect(problemsOf('quorate_ready{shard="1"}')).toEqual(['quorate_ready has no shard']);
  expect(problemsOf('quorate_ready_bucket')).toEqual(['there is no quorate_ready_bucket']);
});
