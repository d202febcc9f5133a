/**
 * `npm run release`: builds the files of a release into build/release, and tests them as users get them. It publishes
 * nothing. SHA256SUMS is written last, so only a release that passed every check has one.
 */
import { spawnSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import {
  copyFileSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  renameSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { Command } from 'commander';

import { VERSION } from '../../src/foundation/base/index.js';
import { apparentBytes, ARTIFACTS, installInNewProject, RELEASE_DIRECTORY } from './artifacts.js';
import { CHART_DIRECTORY, declaredVersions, freezeProblems, versionProblems } from './versions.js';

const INSTALLED_BYTES_MAX = 40_000_000;
const ARCHIVE_TESTS = [
  'test/integration/operations/readme.test.ts',
  'test/integration/clients/sdk-package.test.ts',
];

const { tag, requireAudit } = new Command('npm run release --')
  .description('build and test the files of a release in build/release, without publishing them')
  .option('--tag <TAG>', 'fail unless this Git tag matches the version, and the version has frozen formats')
  .option('--require-audit', 'fail if the registry does not support audits', false)
  .parse()
  .opts<{ tag?: string; requireAudit: boolean }>();

function fail(message: string): never {
  console.error(`release: FAILED: ${message}`);
  process.exit(1);
}

function run(command: string, args: readonly string[], environment: NodeJS.ProcessEnv = {}): void {
  const { status } = spawnSync(command, args, { stdio: 'inherit', env: { ...process.env, ...environment } });
  if (status !== 0) fail(`\`${command} ${args.join(' ')}\` failed; see its output above`);
}

const megabytes = (bytes: number): string => `${(bytes / 1_000_000).toFixed(1)} MB`;

function checkPrerequisites(): void {
  const problems = versionProblems(declaredVersions(), tag);
  if (tag !== undefined) problems.push(...freezeProblems(VERSION));
  if (problems.length > 0) fail(problems.join('; '));
  if (spawnSync('helm', ['version']).status !== 0)
    fail('packaging the chart needs `helm`; install it, and add it to PATH');
  run('npm', [
    'run',
    '--silent',
    'check',
    '--',
    'dependencies',
    ...(requireAudit ? ['--require-audit'] : []),
  ]);
}

function buildArtifacts(): void {
  mkdirSync(RELEASE_DIRECTORY, { recursive: true });
  // Helm gives the chart the same file name as the server's archive, so it is packaged first and renamed.
  run('helm', ['package', CHART_DIRECTORY, '--destination', RELEASE_DIRECTORY]);
  renameSync(ARTIFACTS.server, ARTIFACTS.chart);
  run(process.execPath, ['scripts/build.mjs']);
  run('npm', ['pack', '--silent', '--pack-destination', RELEASE_DIRECTORY, '.', './packages/client']);
  copyFileSync('dist/sbom.cdx.json', ARTIFACTS.sbom);
}

function measureInstalledBytes(): number {
  const project = mkdtempSync(path.join(os.tmpdir(), 'quorate-release-'));
  try {
    installInNewProject(project, ARTIFACTS.server);
    return apparentBytes(path.join(project, 'node_modules'));
  } finally {
    rmSync(project, { recursive: true, force: true });
  }
}

function testArchives(): void {
  // Some tests of the docs' examples need BullMQ or Jest, and would be skipped without them.
  if (!existsSync('test/libraries/node_modules'))
    run('npm', ['ci', '--prefix', 'test/libraries', '--ignore-scripts', '--no-audit', '--no-fund']);
  run(process.execPath, ['node_modules/vitest/vitest.mjs', 'run', ...ARCHIVE_TESTS], {
    QUORATE_TEST_RELEASE: '1',
  });
}

function writeChecksums(): void {
  const lines = Object.values(ARTIFACTS).map(
    (file) => `${createHash('sha256').update(readFileSync(file)).digest('hex')}  ${path.basename(file)}\n`,
  );
  writeFileSync(path.join(RELEASE_DIRECTORY, 'SHA256SUMS'), lines.join(''));
}

rmSync(RELEASE_DIRECTORY, { recursive: true, force: true });
checkPrerequisites();
buildArtifacts();
const installedBytes = measureInstalledBytes();
const size = `quorate installs ${megabytes(installedBytes)} into node_modules; the limit is ${megabytes(INSTALLED_BYTES_MAX)}`;
if (installedBytes > INSTALLED_BYTES_MAX) fail(size);
testArchives();
writeChecksums();

console.log(`release: ${size}`);
console.log(`release: version ${VERSION} is in build/release, with SHA256SUMS. Nothing was published.`);
for (const file of Object.values(ARTIFACTS))
  console.log(`  ${path.basename(file)} (${megabytes(statSync(file).size)})`);
