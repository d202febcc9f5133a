/** Checks that every part of a release has the same version, and that its formats are frozen. */
import { existsSync, readFileSync } from 'node:fs';
import { parse } from 'yaml';

import { VERSION } from '../../src/foundation/base/index.js';
import { readLockFile } from '../dependencies/locked-packages.js';

export const CHART_DIRECTORY = 'deploy/helm/quorate';

/** Returns each declared version, keyed by where it is declared. */
export function declaredVersions(): Record<string, unknown> {
  // JSON is valid YAML.
  const read = (file: string) =>
    parse(readFileSync(file, 'utf8')) as { version?: string; appVersion?: string };
  const chart = read(`${CHART_DIRECTORY}/Chart.yaml`);
  return {
    'package.json': read('package.json').version,
    'package-lock.json': readLockFile().version,
    'packages/client/package.json': read('packages/client/package.json').version,
    'src/foundation/base/node-info.ts': VERSION,
    [`${CHART_DIRECTORY}/Chart.yaml (version)`]: chart.version,
    [`${CHART_DIRECTORY}/Chart.yaml (appVersion)`]: chart.appVersion,
  };
}

export function versionProblems(versions: Readonly<Record<string, unknown>>, tag?: string): string[] {
  const expected = String(versions['package.json']);
  const problems = Object.entries(versions)
    .filter(([, version]) => version !== expected)
    .map(
      ([where, version]) => `${where} has the version ${String(version)}, but package.json has ${expected}`,
    );
  if (tag !== undefined && tag !== `v${expected}`)
    problems.push(`the tag is ${tag}, but it must be v${expected}`);
  return problems;
}

/** A version may be tagged or published only with its archive (docs/internals/formats.md#released-and-unreleased-data). */
export function freezeProblems(version: string): string[] {
  const archive = `test/releases/${version}.tar.gz`;
  if (existsSync(archive)) return [];
  return [
    `${archive} is missing; run \`npm run release -- freeze\` and commit the file before you tag or publish a release`,
  ];
}
