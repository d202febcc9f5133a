/**
 * Simulates a newer build with a copy of the current build that also supports a synthetic next cluster version, or an
 * older build with one that supports fewer. It edits the bundled program, because `makeEditedBuild` doesn't edit the CLI.
 */
import { cpSync, readdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import path from 'node:path';

import { KNOWN_VERSIONS } from '../../../src/foundation/base/index.js';

export const NEXT_VERSION = KNOWN_VERSIONS.max + 1;

/** In `npm run check -- coverage`, a probe may precede the object. */
const VERSION_MAX = /KNOWN_VERSIONS\s*=\s*(?:\(\$hits[^{]*?,\s*)?\{\s*min:\s*\w+,\s*max:\s*\w+/;

/** Creates the build in `directory`, and returns the script to run. */
export function makeNewerBuild(directory: string): string {
  return makeBuild(directory, NEXT_VERSION);
}

/** Like `makeNewerBuild`, for a build whose newest cluster version is `versionMax`. */
export function makeBuild(directory: string, versionMax: number): string {
  const bin = path.join(directory, 'dist', 'bin');
  cpSync('dist/bin', bin, { recursive: true });
  cpSync('package.json', path.join(directory, 'package.json'));
  for (const name of ['proto', 'node_modules']) symlinkSync(path.resolve(name), path.join(directory, name));
  const files = readdirSync(bin, { recursive: true, encoding: 'utf8' })
    .map((name) => path.join(bin, name))
    .filter((file) => /\.c?js$/.test(file) && VERSION_MAX.test(readFileSync(file, 'utf8')));
  if (files.length === 0) throw new Error(`no file in dist/bin matches ${VERSION_MAX}`);
  for (const file of files)
    writeFileSync(
      file,
      readFileSync(file, 'utf8').replace(VERSION_MAX, `$& + (${versionMax - KNOWN_VERSIONS.max})`),
    );
  return path.join(bin, 'quorate.js');
}
