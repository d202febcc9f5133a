/** The GitHub Actions workflows are valid, use least privilege, and agree with the rest of the repository. */
import { spawnSync } from 'node:child_process';
import { readdirSync, readFileSync } from 'node:fs';
import { expect, it } from 'vitest';
import { parse } from 'yaml';

import { hasTool } from '../../chaos/processes/process-cluster.js';

interface Job {
  readonly permissions?: Readonly<Record<string, string>>;
  readonly strategy?: { readonly matrix: { node: string[]; include: { node: string }[] } };
  readonly steps?: readonly { readonly run?: string; readonly uses?: string }[];
}

const read = (file: string): string => readFileSync(file, 'utf8');
const files = readdirSync('.github/workflows').map((name) => `.github/workflows/${name}`);
const workflows = files.map(
  (file) => parse(read(file)) as { permissions: unknown; jobs: Record<string, Job> },
);
const jobs = workflows.flatMap((workflow) => Object.values(workflow.jobs));
const manifest = JSON.parse(read('package.json')) as { scripts: object; engines: { node: string } };

it('are accepted by actionlint', (context) => {
  if (!hasTool('actionlint')) context.skip('actionlint is not installed (conda-forge has it)');
  const { status, stdout, stderr } = spawnSync('actionlint', files, { encoding: 'utf8' });
  expect([status, stdout + stderr]).toEqual([0, '']);
});

it('call only npm scripts that exist', () => {
  const called = files.flatMap((file) => [...read(file).matchAll(/npm run ([\w:]+)/g)]);
  expect(called.map(([, name = '']) => name).filter((name) => !(name in manifest.scripts))).toEqual([]);
});

it("give write access only to a job that doesn't check out the code", () => {
  for (const { permissions } of workflows) expect(permissions).toEqual({ contents: 'read' });
  const privileged = jobs.filter(({ permissions }) => permissions !== undefined);
  expect(privileged.map(({ permissions }) => permissions)).toEqual([{ contents: 'write' }]);
  expect(JSON.stringify(privileged)).not.toMatch(/actions\/checkout|npm/);
});

it('test the same versions of Node.js as .ci/runtimes, from the oldest supported to that of the image', () => {
  const { node = [], include = [] } = jobs.find(({ strategy }) => strategy)?.strategy?.matrix ?? {};
  const versions = [...node, ...include.map((one) => one.node)].sort();
  expect(read('.ci/runtimes')).toContain(`set -- ${versions.join(' ')}\n`);
  expect(manifest.engines.node).toBe(`>=${versions[0]}`);
  const ofImage = [...read('Dockerfile').matchAll(/^FROM node:(\d+)/gm)].map(([, version]) => version);
  expect(new Set(ofImage)).toEqual(new Set([versions.at(-1)]));
});
