/** The two builds of the upgrade run: the last release, which is built from the Git history, and the checkout. */
import { execFileSync, spawnSync } from 'node:child_process';
import { mkdirSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { pathToFileURL } from 'node:url';

import { UsageError } from '../../../chaos/options.js';
import type { VersionRange } from '../../../src/foundation/base/index.js';
import type { connect } from '../../../src/roots/sdk.js';

/** Release 0.1.0. */
export const RELEASE_COMMIT = 'd3c65f313ff98ebaa90682f09bd0cff8bb648cfc';

export interface Build {
  readonly version: string;
  readonly program: string;
  /** The newest cluster version that it supports. */
  readonly clusterVersion: number;
  readonly connect: typeof connect;
}

/** Builds the release in a new directory, with the dependencies of its own lock file. */
export function buildRelease(directory: string): void {
  if (spawnSync('git', ['cat-file', '-e', `${RELEASE_COMMIT}^{commit}`]).status !== 0)
    throw new UsageError(`this repository lacks the commit ${RELEASE_COMMIT}; fetch its whole history`);
  const archive = `${directory}.tar`;
  execFileSync('git', ['archive', '--output', archive, RELEASE_COMMIT]);
  mkdirSync(directory);
  const run = (command: string, ...args: string[]): unknown =>
    execFileSync(command, args, { cwd: directory, stdio: 'inherit' });
  run('tar', '-xf', archive);
  run(process.execPath, 'scripts/setup.mjs');
  run(process.execPath, 'scripts/build.mjs');
}

/** `directory` is a checkout that has been built. */
export async function loadBuild(directory: string): Promise<Build> {
  const load = <T>(file: string): Promise<T> =>
    import(pathToFileURL(path.resolve(directory, 'dist', file)).href) as Promise<T>;
  const manifest = JSON.parse(readFileSync(path.join(directory, 'package.json'), 'utf8')) as {
    version: string;
  };
  const { KNOWN_VERSIONS } = await load<{ KNOWN_VERSIONS: VersionRange }>(
    'src/foundation/base/cluster-version.js',
  );
  return {
    version: manifest.version,
    program: path.resolve(directory, 'dist/bin/quorate.js'),
    clusterVersion: KNOWN_VERSIONS.max,
    connect: (await load<Pick<Build, 'connect'>>('entries/client.js')).connect,
  };
}
