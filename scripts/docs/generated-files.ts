/** Every generated file in the repository, with its path and expected content. */
import path from 'node:path';

import { MEASURED_PAGES } from '../bench/results/docs-table.js';
import { alertRules, chartAlertRules } from './alerts.js';
import { commandsPage } from './commands-page.js';
import { dashboard } from './dashboard.js';
import { flagDefaults } from './flag-defaults.js';
import { limitsPage } from './limits-page.js';
import { metricsPage } from './metrics-page.js';
import { settingsPage } from './settings-page.js';

const ROOT = path.resolve(import.meta.dirname, '..', '..');

export const GENERATED_FILES: Readonly<Record<string, () => string>> = {
  'src/foundation/settings/flags/defaults.ts': flagDefaults,
  'docs/reference/commands.md': commandsPage,
  'docs/reference/settings.md': settingsPage,
  'docs/reference/limits.md': limitsPage,
  'docs/reference/metrics.md': metricsPage,
  ...Object.fromEntries(
    Object.entries(MEASURED_PAGES).map(([page, generate]) => [page, () => generate(ROOT)]),
  ),
  'deploy/prometheus/alerts.yml': alertRules,
  'deploy/helm/quorate/files/alerts.yml': chartAlertRules,
  'deploy/grafana/dashboards/quorate.json': dashboard,
};
