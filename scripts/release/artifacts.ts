/** The files of a release, and how they are installed. The release command and the tests of its archives share this. */
import { execFileSync } from 'node:child_process';
import { lstatSync, mkdirSync, readdirSync, writeFileSync } from 'node:fs';
import path from 'node:path';

import { VERSION } from '../../src/foundation/base/index.js';

export const RELEASE_DIRECTORY = path.resolve('build', 'release');

const inRelease = (name: string): string => path.join(RELEASE_DIRECTORY, name);

export const ARTIFACTS = {
  server: inRelease(`quorate-${VERSION}.tgz`),
  client: inRelease(`quorate-client-${VERSION}.tgz`),
  chart: inRelease(`quorate-chart-${VERSION}.tgz`),
  sbom: inRelease(`quorate-${VERSION}.cdx.json`),
};

/** True while `npm run release` runs the tests, which then install its archives instead of using the clone. */
export const IS_RELEASE_TEST = process.env['QUORATE_TEST_RELEASE'] === '1';

/** Creates an empty project and installs archives into it, with their dependencies from the registry. */
export function installInNewProject(project: string, ...archives: string[]): void {
  mkdirSync(project, { recursive: true });
  writeFileSync(path.join(project, 'package.json'), '{}');
  execFileSync('npm', ['install', '--no-audit', '--no-fund', '--loglevel=error', ...archives], {
    cwd: project,
    stdio: ['ignore', 'ignore', 'inherit'],
  });
}

/** Adds up the sizes of all files and directories, like `du --apparent-size`. */
export function apparentBytes(file: string): number {
  const stats = lstatSync(file);
  const children = stats.isDirectory() ? readdirSync(file) : [];
  return children.reduce((sum, name) => sum + apparentBytes(path.join(file, name)), stats.size);
}
