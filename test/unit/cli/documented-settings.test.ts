/**
 * The settings in the docs and help texts are valid. This covers every command that starts a node, and every
 * quorate.yaml sample.
 */
import { readdirSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { expect, it } from 'vitest';

import { loadSettings } from '../../../src/foundation/settings/index.js';
import { FakeCluster } from '../../support/clients/cluster-replies.js';
import { runCommand, type RanCommand } from '../../support/clients/command-line.js';

const NOBODY = new FakeCluster(() => expect.unreachable('no cluster is asked'));
const PAGES = readdirSync('docs', { recursive: true, encoding: 'utf8' })
  .filter((name) => name.endsWith('.md'))
  .map((name) => path.join('docs', name));
const TEXTS = ['README.md', ...PAGES].map((page) => readFileSync(page, 'utf8'));

/** The lines of code blocks; a backslash at the end joins a line with the next one. */
function blocksOf(text: string, language = ''): string[] {
  return [...text.matchAll(/^```(\w*)\n([^]*?)^```$/gm)]
    .filter((block) => block[1] === language)
    .map((block) => block[2]?.replace(/\\\n\s*/g, '') ?? '');
}

function wordsOfServers(text: string): string[][] {
  const lines = [...text.matchAll(/^ *(?:npm run )?quorate (?:-- )?(server .*)$/gm)];
  // A shell removes the quotes.
  return lines.map((line) => (line[1] ?? '').replace(/\s+#.*$|["']/g, '').split(/\s+/));
}

async function rejectionsOf(commands: readonly string[][]): Promise<string[]> {
  const rejections: string[] = [];
  for (const words of commands) {
    const ran = await runCommand([...words, '--print-config'], NOBODY);
    if (ran.code !== 0) rejections.push(`${words.join(' ')}: ${ran.err}`);
  }
  return rejections;
}

function check(text: string): Promise<RanCommand> {
  const file = { name: 'quorate.yaml', text };
  const readSettings = (): Promise<ReturnType<typeof loadSettings>> =>
    Promise.resolve(loadSettings({ flags: new Map(), environment: {}, file, stored: null }));
  return runCommand(['config', 'check'], NOBODY, {}, { readSettings });
}

it('every line that starts a node has settings that are accepted', async () => {
  const written = TEXTS.flatMap((text) => blocksOf(text).flatMap(wordsOfServers));
  const helped = wordsOfServers((await runCommand(['server', '--help'], NOBODY)).out);
  expect(written.length).toBeGreaterThan(8);
  expect(helped.length).toBeGreaterThan(4);
  expect(await rejectionsOf([...written, ...helped])).toEqual([]);
  expect(await rejectionsOf([['server', '--grpc', '10.0.0.4:7600']])).toEqual([
    expect.stringContaining('--insecure'),
  ]);
});

it('every sample of quorate.yaml is accepted', async () => {
  // The YAML on this page is Helm values, which test/integration/kubernetes/chart.test.ts checks.
  const helmPage = readFileSync('docs/operations/kubernetes.md', 'utf8');
  const samples = TEXTS.filter((text) => text !== helmPage).flatMap((text) => blocksOf(text, 'yaml'));
  expect(samples.length).toBeGreaterThan(0);
  for (const sample of samples) expect(await check(sample)).toMatchObject({ code: 0, err: '' });
});
