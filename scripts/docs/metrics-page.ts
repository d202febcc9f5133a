/** Generates `docs/reference/metrics.md`: every metric, and what each alert means. */
import { ALERTS } from './alerts.js';
import { metricsCatalog } from './metrics-catalog.js';
import { table } from './table.js';

const HEAD = `# Metrics

This page lists every Prometheus metric that a node exports, and the [alerts](#alerts) that ship with Quorate. It is
generated from the code by \`npm run docs\`. To set up scraping, see [Monitoring](../operations/monitoring.md).

Each node serves its metrics at \`/metrics\` on its HTTP address, along with prom-client's process metrics (\`process_*\`,
\`nodejs_*\`). A counter with labels appears after its first increment. Labels never contain keys or any other value
that clients choose. The metrics of [the proxy](../guides/proxy.md) have \`proxy\` in their names, and only it exports them.
`;

const ALERT_HEAD = `## Alerts

The Prometheus rules are in \`deploy/prometheus/alerts.yml\`, and a Grafana dashboard is in
\`deploy/grafana/dashboards/quorate.json\`. Both need a \`node\` label, which your scrape configuration must add (see
\`deploy/prometheus/prometheus.yml\`). Severity \`page\` needs immediate attention, and \`ticket\` can wait for working
hours. [Troubleshooting](../operations/troubleshooting.md#alerts-and-runbooks) has the runbooks.
`;

export function metricsPage(): string {
  const metrics = metricsCatalog().map(({ name, kind, labels, help }) => [
    `\`${name}\``,
    kind,
    labels.map((label) => `\`${label}\``).join(', '),
    help,
  ]);
  const alerts = ALERTS.map(({ name, severity, means, todo }) => [`\`${name}\``, severity, means, todo]);
  return [
    HEAD,
    table(['Name', 'Type', 'Labels', 'Description'], metrics),
    ALERT_HEAD,
    table(['Alert', 'Severity', 'Meaning', 'What to do'], alerts),
  ].join('\n');
}
