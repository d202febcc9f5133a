/** `docs/reference/metrics.md`: every metric, and what each alert means. */
import { ALERTS } from './alerts.js';
import { metricsCatalogue } from './metrics-catalogue.js';
import { table } from './table.js';

const HEAD = `# Metrics

This page is made from the code by \`npm run docs\`.

Each node shows its metrics at \`/metrics\` of its HTTP address, in Prometheus' format, together with prom-client's metrics of the
process (\`process_*\`, \`nodejs_*\`). A counter with labels appears when it first counts something. No label holds a key, or anything
else that clients choose.
`;

const ALERT_HEAD = `## Alerts

\`deploy/prometheus/alerts.yml\` has the rules for Prometheus, and \`deploy/grafana/dashboards/quorate.json\` is a dashboard. Both need the
label \`node\`, which the scrape adds (\`deploy/prometheus/prometheus.yml\` shows how). Severity \`page\` needs somebody now, \`ticket\` in
working hours.
`;

export function metricsPage(): string {
  const metrics = metricsCatalogue().map(({ name, kind, labels, help }) => [
    `\`${name}\``,
    kind,
    labels.map((label) => `\`${label}\``).join(', '),
    help,
  ]);
  const alerts = ALERTS.map(({ name, severity, means, todo }) => [`\`${name}\``, severity, means, todo]);
  return [
    HEAD,
    table(['name', 'kind', 'labels', 'what it shows'], metrics),
    ALERT_HEAD,
    table(['alert', 'severity', 'means', 'what to do'], alerts),
  ].join('\n');
}
