/** Shared code for the builds that bundle modules and libraries. */
import { readdirSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { fileURLToPath } from 'node:url';

export const root = path.resolve(fileURLToPath(import.meta.url), '../../..');

/**
 * Packages that aren't bundled into the program. The first two have native code, a worker thread loads the third, and the fourth is optional. grpc-js
 * loads the last one only for channelz and load reports, which Quorate doesn't use.
 */
export const EXTERNAL_PACKAGES = [
  'classic-level',
  'koffi',
  'lz4js',
  '@aws-sdk/client-s3',
  '@grpc/proto-loader',
];

/** CommonJS modules need `require`. */
export const REQUIRE = `import { createRequire as makeRequire } from 'node:module';
const require = makeRequire(import.meta.url);`;

/** The licenses of all packages that these files belong to. */
export function licensesOf(files) {
  const directories = new Set(
    files.map((file) => /^.*node_modules\/(?:@[^/]+\/)?[^/]+/u.exec(file.replaceAll(path.sep, '/'))?.[0]),
  );
  directories.delete(undefined);
  const texts = [...directories].sort().map((directory) => {
    const { name, version, license } = JSON.parse(
      readFileSync(path.resolve(root, directory, 'package.json'), 'utf8'),
    );
    const file = readdirSync(path.resolve(root, directory)).find((entry) => /^licen[cs]e/iu.test(entry));
    const text = file
      ? readFileSync(path.resolve(root, directory, file), 'utf8').trim()
      : `License: ${license}`;
    return `${name} ${version}\n\n${text}\n`;
  });
  return texts.join(`\n${'-'.repeat(80)}\n\n`);
}
