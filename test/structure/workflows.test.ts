/** The GitHub Actions workflows are valid, use least privilege, and agree with the rest of the repository. */
import { execFileSync, spawnSync } from 'node:child_process';
import { mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { describe, expect, it, onTestFinished } from 'vitest';
import { parse } from 'yaml';

import { hasTool } from '../../chaos/processes/process-cluster.js';
import { partsOf, SCHEDULE } from '../../scripts/nightly/parts.js';
import { skipWithout } from '../support/platforms/features.js';

interface Job {
  readonly needs?: string | readonly string[];
  readonly environment?: string;
  readonly permissions?: Readonly<Record<string, string>>;
  readonly strategy?: { readonly matrix: object };
  readonly steps?: readonly { readonly run?: string; readonly uses?: string; readonly env?: object }[];
}

/** Dependabot's name for each kind of file that lists dependencies. */
const ECOSYSTEMS: Readonly<Record<string, string>> = {
  'package.json': 'npm',
  Dockerfile: 'docker',
  'docker-compose.yml': 'docker-compose',
  'compose.yml': 'docker-compose',
};
const UNTRACKED = /^(\..*|node_modules|dist|build|data|pages)$/;

const read = (file: string): string => readFileSync(file, 'utf8');
const files = readdirSync('.github/workflows').map((name) => `.github/workflows/${name}`);
const workflows = files.map(
  (file) => parse(read(file)) as { permissions: unknown; jobs: Record<string, Job> },
);
const jobs = workflows.flatMap((workflow) => Object.values(workflow.jobs));
const jobsOf = (name: string): Record<string, Job> =>
  workflows[files.indexOf(`.github/workflows/${name}.yml`)]?.jobs ?? {};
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

const isPrivileged = (job: Job): boolean =>
  job.permissions !== undefined || job.environment !== undefined || /\bsecrets\b/.test(JSON.stringify(job));

it('give credentials and write access only to jobs that run no code of the repository or of third parties', () => {
  for (const { permissions } of workflows) expect(permissions).toEqual({ contents: 'read' });
  const privileged = workflows
    .flatMap((workflow) => Object.entries(workflow.jobs))
    .filter(([, job]) => isPrivileged(job));
  expect(Object.fromEntries(privileged.map(([name, { permissions }]) => [name, permissions]))).toEqual({
    credentials: {},
    'publish-image': { 'id-token': 'write', attestations: 'write' },
    'publish-packages': { 'id-token': 'write' },
    draft: { contents: 'write' },
  });
  for (const { uses, run = '' } of privileged.flatMap(([, { steps = [] }]) => steps)) {
    if (uses !== undefined) expect(uses).toMatch(/^actions\/(?!checkout)/);
    expect(run).not.toMatch(/\bnpx\b|\bnpm (ci|install|run|exec|test)\b|docker (run|build|compose)/);
  }
});

describe('a release', () => {
  const release = jobsOf('release');
  const predecessorsOf = (name: string): string[] =>
    [release[name]?.needs ?? []].flat().flatMap((other) => [other, ...predecessorsOf(other)]);

  it('publishes only after CI, every nightly part and the tests of its files have passed', () => {
    expect(release['ci']).toMatchObject({ uses: './.github/workflows/ci.yml' });
    expect(release['nightly']).toMatchObject({
      uses: './.github/workflows/nightly.yml',
      with: { all: true },
    });
    const evidence = ['ci', 'nightly', 'build'];
    const publishing = Object.keys(release).filter(
      (name) => !['check', 'credentials', ...evidence].includes(name),
    );
    expect(publishing).toEqual(['publish-image', 'publish-packages', 'draft']);
    for (const name of publishing) expect(predecessorsOf(name)).toEqual(expect.arrayContaining(evidence));
    for (const name of evidence) expect(predecessorsOf(name)).toEqual(['credentials', 'check']);
    // A condition could skip a job, or run it after a failure.
    expect(jobs.filter((job) => 'if' in job)).toEqual([]);
    expect(files.filter((file) => read(file).includes('continue-on-error'))).toEqual([]);
  });

  it('has a job for each part of `.ci/nightly --all`', (context) => {
    skipWithout('a Unix shell', context);
    if (!hasTool('jq')) context.skip('jq is not installed (apt-get install jq)');
    const { list, part } = jobsOf('nightly');
    const { run = '', env } = list?.steps?.at(-1) ?? {};
    expect(env).toEqual({ ALL: '${{ inputs.all }}' });
    const directory = mkdtempSync(path.join(os.tmpdir(), 'quorate-workflow-'));
    onTestFinished(() => rmSync(directory, { recursive: true }));
    const GITHUB_OUTPUT = path.join(directory, 'output');
    // The function leaves out the script's installation of the dependencies.
    const nightly = '.ci/nightly() { node --import tsx scripts/nightly/main.ts "$@"; }';
    execFileSync('bash', ['-eo', 'pipefail', '-c', `${nightly}\n${run}`], {
      env: { ...process.env, ALL: 'true', GITHUB_RUN_ID: '1', GITHUB_OUTPUT },
    });
    expect(read(GITHUB_OUTPUT)).toBe(
      `parts=${JSON.stringify(Object.keys(partsOf(SCHEDULE, null)))}\nseed=1\n`,
    );
    expect(part?.strategy?.matrix).toEqual({ part: '${{ fromJSON(needs.list.outputs.parts) }}' });
  });

  it('uses only secrets that maintainers are told to supply', () => {
    const used = [...read('.github/workflows/release.yml').matchAll(/\bsecrets\.(\w+)/g)];
    expect(used).not.toEqual([]);
    for (const [, name] of used) expect(read('CONTRIBUTING.md')).toContain(`\`${name}\``);
  });
});

it('Dependabot covers every package.json, Dockerfile and Compose file, and the workflows', () => {
  const { updates } = parse(read('.github/dependabot.yml')) as {
    updates: { 'package-ecosystem': string; directories: string[] }[];
  };
  const covered = updates.flatMap((update) =>
    update.directories.map((directory) => `${update['package-ecosystem']} ${directory}`),
  );
  const manifestsIn = (directory: string): string[] =>
    readdirSync(`.${directory}`, { withFileTypes: true }).flatMap((entry) => {
      if (!entry.isDirectory()) return ECOSYSTEMS[entry.name]?.concat(' ', directory) ?? [];
      return UNTRACKED.test(entry.name) ? [] : manifestsIn(path.posix.join(directory, entry.name));
    });
  expect(covered.sort()).toEqual(['github-actions /', ...manifestsIn('/')].sort());
});

it('use the version of Node.js that the packages require, as the image does', () => {
  const used = [...files, 'Dockerfile'].flatMap((file) => [
    ...read(file).matchAll(/node(?::|-version: ')(\d+)/g),
  ]);
  const client = JSON.parse(read('packages/client/package.json')) as typeof manifest;
  const ranges = [client.engines.node, ...used.map(([, version]) => `>=${version}`)];
  expect(new Set(ranges)).toEqual(new Set([manifest.engines.node]));
});
