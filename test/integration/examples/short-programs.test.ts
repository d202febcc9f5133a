/** Each program in examples/ prints the output that its comments show, and exits on its own. */
import { spawn } from 'node:child_process';
import { readdirSync, readFileSync } from 'node:fs';
import { afterAll, beforeAll, expect, it } from 'vitest';

import { testCluster, type TestCluster } from '../../../src/roots/testing.js';
import { Running } from '../../../chaos/processes/process-cluster.js';

let cluster: TestCluster;
beforeAll(async () => {
  cluster = await testCluster({ nodes: 1, shards: 4, deadline: '90s' });
});
afterAll(() => cluster.close());

it.each(readdirSync('examples').filter((name) => name.endsWith('.mjs')))('examples/%s', async (name) => {
  const file = `examples/${name}`;
  const lines = [...readFileSync(file, 'utf8').matchAll(/\/\/ prints: (.*)$/gm)].map(
    ([, line]) => `${line}\n`,
  );
  expect(lines).not.toEqual([]);
  expect(readFileSync('examples/README.md', 'utf8')).toContain(`| \`${name}\` |`);
  const env = { ...process.env, QUORATE_ENDPOINTS: cluster.endpoints.join(), FORCE_COLOR: '0' };
  const ended = await new Running(spawn(process.execPath, [file], { env })).ended;
  expect(ended).toEqual({ code: 0, out: lines.join(''), err: '' });
});
