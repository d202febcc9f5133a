/**
 * Builds dist/ from src/. `dist/src` has one file per module, for the SDK and for debugging. `dist/bin` is the program,
 * bundled into a few files because Node.js takes about a millisecond to load each file. `dist/entries` has the modules
 * that users import as `quorate/NAME`. `dist/console` is the web console, `dist/chaos` is the `quorate chaos` harness,
 * and `dist/reflection` has the libraries for gRPC reflection. packages/build.mjs adds the files that only the npm packages need.
 *
 * To keep the build fast, types aren't checked here; `npm run check -- types` and `npm test` check them. With `--if-needed`,
 * the build runs only if a source file is newer than the last build.
 *
 * The output is compiled into a temporary directory and then renamed, so a failed build leaves the previous one intact,
 * and concurrent builds don't mix their files. The stamp file is written last, so an interrupted build doesn't count as
 * up to date. A later build deletes its leftovers.
 */
import { spawnSync } from 'node:child_process';
import {
  chmodSync,
  copyFileSync,
  cpSync,
  existsSync,
  mkdirSync,
  readdirSync,
  renameSync,
  rmSync,
  statSync,
  utimesSync,
  writeFileSync,
} from 'node:fs';
import { findPackageJSON } from 'node:module';
import path from 'node:path';
import { buildSync } from 'esbuild';

import { CLIENT_ENTRIES, SERVER_ENTRIES } from './packages/entries.mjs';
import { bundleServer } from './packages/bundle-server.mjs';
import { EXTERNAL_PACKAGES, licensesOf, REQUIRE, root } from './packages/bundling.mjs';

/** `npm run check -- coverage` builds the program from instrumented modules. Other runs don't accept that build as up to date. */
const isInstrumented = process.env.QUORATE_TEST_COVERAGE !== undefined;
const stamps = ['.built', '.built-instrumented'].map((name) => path.join(root, 'dist', name));
const stamp = stamps[isInstrumented ? 1 : 0];
const inputs = [
  'src',
  'console',
  'chaos',
  'scripts/build.mjs',
  'scripts/packages',
  'package.json',
  'package-lock.json',
  'tsconfig.json',
  'tsconfig.build.json',
];
const modules = path.join(root, 'dist', 'src');
const programDirectory = path.join(root, 'dist', 'bin');
const program = path.join(programDirectory, 'quorate.js');

/**
 * Returns the latest modification time under a path. Directories count too, because removing a file modifies its
 * directory.
 */
function newestMs(file) {
  const stats = statSync(file);
  if (!stats.isDirectory()) return stats.mtimeMs;
  return Math.max(stats.mtimeMs, ...readdirSync(file).map((name) => newestMs(path.join(file, name))));
}

function isFresh() {
  if (!existsSync(stamp) || !existsSync(program)) return false;
  const builtMs = statSync(stamp).mtimeMs;
  return inputs.every((input) => newestMs(path.join(root, input)) <= builtMs);
}

/** Far longer than a build takes, so any older temporary directory was left by an interrupted build. */
const STALE_MS = 600_000;

function sweepStale() {
  const dist = path.dirname(modules);
  for (const name of readdirSync(dist)) {
    const directory = path.join(dist, name);
    if (!name.startsWith('.building-')) continue;
    const stats = statSync(directory, { throwIfNoEntry: false }); // another build may have just removed its own
    if (stats && Date.now() - stats.mtimeMs > STALE_MS) rmSync(directory, { recursive: true, force: true });
  }
}

/** Keeps the installed package small. Names stay, so stack traces are readable. */
const COMPACT = { minifyWhitespace: true, lineLimit: 200 };

/** How `quorate.js` imports the server. */
const SERVER = './roots/server.js';

/** Bundles the CLI, and returns its source files. Modules that a command loads lazily stay in separate files. */
function bundleCli(entry, directory) {
  const { metafile } = buildSync({
    absWorkingDir: root,
    entryPoints: [entry],
    outdir: directory,
    bundle: true,
    splitting: true,
    chunkNames: 'parts/[hash]',
    platform: 'node',
    format: 'esm',
    target: 'node26',
    ...COMPACT,
    external: [...EXTERNAL_PACKAGES, SERVER],
    banner: { js: REQUIRE },
    legalComments: 'none', // full licenses are in a separate file
    metafile: true,
    logLevel: 'warning',
  });
  return Object.keys(metafile.inputs);
}

async function buildProgram(modulesDirectory, directory) {
  const sources = [
    ...bundleCli(path.join(modulesDirectory, 'quorate.js'), directory),
    ...(await bundleServer(path.join(modulesDirectory, SERVER), path.join(directory, SERVER))),
  ];
  writeFileSync(path.join(directory, 'LICENSES'), licensesOf(sources));
}

/** For each package entry point, writes a module and a declaration file that re-export its file in dist/src. */
function writeEntries(directory) {
  mkdirSync(directory);
  for (const [name, file] of Object.entries({ ...CLIENT_ENTRIES, ...SERVER_ENTRIES })) {
    for (const extension of ['.js', '.d.ts'])
      writeFileSync(path.join(directory, `${name}${extension}`), `export * from '../src/${file}.js';\n`);
  }
}

/** Bundles the web console and its libraries into one script and one style sheet. */
function buildConsole(directory) {
  const { metafile } = buildSync({
    absWorkingDir: root,
    entryPoints: ['console/main.tsx', 'console/styles/console.css'],
    entryNames: 'console',
    outdir: directory,
    bundle: true,
    minify: true,
    format: 'esm',
    target: 'es2023',
    tsconfig: 'console/tsconfig.json',
    legalComments: 'none',
    metafile: true,
    logLevel: 'warning',
  });
  for (const name of ['index.html', 'icon.svg'])
    copyFileSync(path.join(root, 'console', name), path.join(directory, name));
  writeFileSync(path.join(directory, 'LICENSES'), licensesOf(Object.keys(metafile.inputs)));
}

/** Bundles the chaos harness and the module that it preloads into its nodes. Neither is part of the main program. */
function buildChaos(directory) {
  const { metafile } = buildSync({
    absWorkingDir: root,
    entryPoints: { harness: 'chaos/command.ts', preload: 'chaos/preload/main.ts' },
    outdir: directory,
    bundle: true,
    platform: 'node',
    format: 'esm',
    target: 'node26',
    ...COMPACT,
    // The preloaded module is copied to a directory without packages.
    external: EXTERNAL_PACKAGES.filter((name) => name !== 'lz4js'),
    banner: { js: REQUIRE },
    legalComments: 'none',
    metafile: true,
    logLevel: 'warning',
  });
  copyFileSync(path.join(root, 'chaos/report/timeline.html'), path.join(directory, 'timeline.html'));
  writeFileSync(path.join(directory, 'LICENSES'), licensesOf(Object.keys(metafile.inputs)));
}

/** Bundles the libraries that src/adapters/grpc/reflection.ts loads on first use, and copies their .proto files. */
function buildReflection(directory) {
  const libraries = ['@grpc/reflection', '@grpc/proto-loader', 'protobufjs/ext/descriptor'];
  const protobufjs = findPackageJSON('protobufjs', import.meta.resolve('@grpc/reflection'));
  const { metafile } = buildSync({
    absWorkingDir: root,
    stdin: {
      contents: libraries.map((name) => `exports['${name}'] = require('${name}');`).join('\n'),
      resolveDir: root,
    },
    outfile: path.join(directory, 'libraries.cjs'),
    bundle: true,
    platform: 'node',
    format: 'cjs',
    target: 'node26',
    ...COMPACT,
    // The libraries need an older protobufjs than the build scripts, and npm installs a copy for each. One is enough.
    alias: { protobufjs: path.dirname(protobufjs) },
    // @grpc/reflection reads its definitions from `../../proto`.
    define: { __dirname: 'libraryDirectory' },
    banner: { js: `'use strict';\nconst libraryDirectory = __dirname + '/src/implementations';` },
    legalComments: 'none',
    metafile: true,
    logLevel: 'warning',
  });
  const definitions = ['node_modules/@grpc/reflection/build/proto', 'node_modules/grpc-health-check/proto'];
  for (const from of definitions)
    cpSync(path.join(root, from), path.join(directory, 'proto'), { recursive: true });
  writeFileSync(
    path.join(directory, 'LICENSES'),
    licensesOf([...Object.keys(metafile.inputs), ...definitions]),
  );
}

async function build() {
  const startedMs = performance.now();
  const startedAt = new Date();
  const staging = path.join(root, 'dist', `.building-${process.pid}`);
  const compiler = path.join(root, 'node_modules', 'typescript-native', 'bin', 'tsc');
  const args = [compiler, '-p', 'tsconfig.build.json', '--noCheck', '--outDir', staging];
  const result = spawnSync(process.execPath, args, { cwd: root, stdio: 'inherit' });
  if (result.status === 0) {
    const compiled = isInstrumented ? path.join(root, 'build', 'coverage') : staging;
    await buildProgram(path.join(compiled, 'src'), path.join(staging, 'bin'));
    writeEntries(path.join(staging, 'entries'));
    buildConsole(path.join(staging, 'console'));
    buildChaos(path.join(staging, 'chaos'));
    buildReflection(path.join(staging, 'reflection'));
    for (const file of stamps) rmSync(file, { force: true });
    rmSync(path.join(root, 'dist', 'cjs'), { recursive: true, force: true }); // it was generated from the previous build
    for (const directory of [
      modules,
      programDirectory,
      ...['entries', 'console', 'chaos', 'reflection'].map((name) => path.join(root, 'dist', name)),
    ]) {
      rmSync(directory, { recursive: true, force: true });
      renameSync(path.join(staging, path.basename(directory)), directory);
    }
    chmodSync(program, 0o755);
    // Use the start time, so that a file that changed during this build triggers another build.
    writeFileSync(stamp, `${startedAt.toISOString()}\n`);
    utimesSync(stamp, startedAt, startedAt);
    console.log(`build: dist/ in ${((performance.now() - startedMs) / 1000).toFixed(1)} s`);
  }
  rmSync(staging, { recursive: true, force: true });
  if (existsSync(path.dirname(modules))) sweepStale();
  return result.status ?? 1;
}

if (process.argv.includes('--if-needed') && isFresh()) console.log('build: dist/ is up to date');
else process.exitCode = await build();
