/**
 * Opens a chaos report's timeline in a browser. It must be complete, have no script errors, and load no external
 * resources.
 */
import { execFile } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { promisify } from 'node:util';
import { afterEach, beforeEach, expect, it } from 'vitest';

import { timelineOf } from '../../../chaos/report/timeline.js';
import { hasTool, Sandbox } from '../../../chaos/processes/process-cluster.js';
import { madeUpReport } from '../../unit/chaos/made-up-report.js';

const NO_BROWSER = 'no chromium on the PATH (Debian: apt-get install chromium)';
const hasBrowser = hasTool('chromium');
const FLAGS = [
  ...['--headless', '--disable-gpu', '--disable-background-networking', '--disable-component-update'],
  ...['--disable-sync', '--no-first-run', '--window-size=1360,1000', '--dump-dom'],
  // The browser's sandbox isn't available to root.
  ...(process.getuid?.() === 0 ? ['--no-sandbox'] : []),
];

let sandbox: Sandbox;
beforeEach(() => {
  sandbox = new Sandbox();
});
afterEach(() => sandbox.close());

/** Returns the page after its scripts have run, with the scripts removed. */
async function shown(html: string): Promise<string> {
  const file = sandbox.path('timeline.html');
  writeFileSync(file, html);
  const words = [...FLAGS, `--user-data-dir=${sandbox.path('browser')}`, `file://${file}`];
  const { stdout } = await promisify(execFile)('chromium', words, { maxBuffer: 64 * 1024 * 1024 });
  return stdout.replaceAll(/<script[^]*?<\/script>/g, '');
}

const errorIn = (page: string): string | undefined => /data-error="([^"]*)"/.exec(page)?.[1];

it('shows the events of the run without external resources', async (context) => {
  if (!hasBrowser) context.skip(NO_BROWSER);
  const checks = [
    { name: 'sets', holds: 'all is there', problems: ['</script><b>a</b> is missing'] },
    { name: 'plans', holds: 'every plan has ended', problems: [] },
    { name: 'enough', holds: 'enough was done', problems: [], unmeasurable: ['only 3 operations'] },
  ];
  const verdict = { safety: 'failed', speed: 'not measurable', cores: 1 } as const;
  const page = await shown(timelineOf(madeUpReport({ checks, verdict })));
  expect(errorIn(page)).toBe(undefined);
  expect(page).toContain('>Safety failed, speed not measurable: sets</h1>');
  expect(page).toContain('enough: not measurable: only 3 operations');
  expect(page).toContain('sets: &lt;/script&gt;&lt;b&gt;a&lt;/b&gt; is missing');
  expect(page).toContain('plans: every plan has ended');
  expect(page).toContain('<b>35,420</b>');
  expect(page).toContain('longest outage with only one active fault, kill of node 2: shard 2, at 0:08');
  for (const lane of ['Operations', 'Latency', 'Faults', 'Plans', 'Shards'])
    expect(page).toContain(`class="lane">${lane}</text>`);
  for (const label of [
    'kill',
    'partition',
    'migrate',
    'migrate shard 4',
    'slots 0-4095',
    'slots 12288-16383',
    '0:30',
  ])
    expect(page).toContain(`>${label}</text>`);
  expect(page.match(/class="outage"/g)).toHaveLength(1);
  expect(page).toContain('npm run chaos -- --seed 7</code>');
  expect(page).not.toMatch(/NaN|undefined|Infinity/);
});

it('reports a failing script, and loads no external resources', async (context) => {
  if (!hasBrowser) context.skip(NO_BROWSER);
  const html = timelineOf(madeUpReport());
  expect(errorIn(await shown(html.replace('writeWords();', 'nowhere();')))).toContain('nowhere');
  const foreign = html.replace('<h1', '<img src="http://127.0.0.1:9/x.png" /><h1');
  expect(errorIn(await shown(foreign))).toContain('http://127.0.0.1:9/x.png');
});
