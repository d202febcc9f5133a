/**
 * Builds dist/ from src/. `dist/src` has a file for each module, for the SDK and for debugging. `dist/bin` is the program, with
 * its modules joined into a few files, since Node.js needs about a millisecond to load each file. `dist/entries` has what users
 * import as `quorate/NAME`. `dist/console` is the web console. `dist/chaos` is the harness of `quorate chaos`.
 * packages/build.mjs adds what only the packed packages need.
 *
 * The types are not checked here, so that a build is fast: `npm run typecheck` and `npm test` do that. With `--if-needed` it
 * builds only if a source file is newer than the last build.
 *
 * It compiles into a temporary folder and renames the result, so a failed build leaves the last one as it was, and two builds at
 * once don't mix. The stamp is written last, so an interrupted build doesn't count. The next build deletes what it left.
 */
import { spawnSync } from 'node:child_process';
import {
  chmodSync,
  copyFileSync,
  existsSync,
  mkdirSync,
  readdirSync,
  renameSync,
  rmSync,
  statSync,
  utimesSync,
  writeFileSync,
} from 'node:fs';
import path from 'node:path';
import { buildSync } from 'esbuild';
import { rolldown } from 'rolldown';

import { CLIENT_ENTRIES, SERVER_ENTRIES } from './packages/entries.mjs';
import { APART, licencesOf, root } from './packages/joining.mjs';

const stamp = path.join(root, 'dist', '.built');
const inputs = [
  'src',
  'console',
  'chaos',
  'scripts/packages/entries.mjs',
  'package.json',
  'tsconfig.json',
  'tsconfig.build.json',
];
const modules = path.join(root, 'dist', 'src');
const programFolder = path.join(root, 'dist', 'bin');
const program = path.join(programFolder, 'quorate.js');

/** Newest change below a path, folders included: a removed file changes its folder. */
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

/** Far longer than a build takes: an older temporary folder was left by an interrupted build. */
const STALE_MS = 600_000;

function sweepStale() {
  const dist = path.dirname(modules);
  for (const name of readdirSync(dist)) {
    const folder = path.join(dist, name);
    if (!name.startsWith('.building-')) continue;
    const stats = statSync(folder, { throwIfNoEntry: false }); // another build may have just removed its own
    if (stats && Date.now() - stats.mtimeMs > STALE_MS) rmSync(folder, { recursive: true, force: true });
  }
}

/** CommonJS modules need `require`. */
const REQUIRE = `import { createRequire as makeRequire } from 'node:module';
const require = makeRequire(import.meta.url);`;

/** How `quorate.js` imports the server. */
const SERVER = './roots/server.js';

/**
 * Joins the modules of the command line. Modules that a command loads only when it needs them stay in files of their own.
 * Returns the source files.
 */
function joinCommandLine(entry, folder) {
  const { metafile } = buildSync({
    absWorkingDir: root,
    entryPoints: [entry],
    outdir: folder,
    bundle: true,
    splitting: true,
    chunkNames: 'parts/[hash]',
    platform: 'node',
    format: 'esm',
    target: 'node20',
    external: [...APART, SERVER],
    banner: { js: REQUIRE },
    legalComments: 'none', // full licenses are in a separate file
    metafile: true,
    logLevel: 'warning',
  });
  return Object.keys(metafile.inputs);
}

/**
 * Joins the modules of the server into one CommonJS module, and returns the source files. V8 treats the functions, classes and
 * constants of such a module as compile-time constants, but not those of an ES module, nor those that esbuild has joined
 * (docs/decisions/0101-fewer-rounds.md).
 */
async function joinServer(entry, file) {
  const bundle = await rolldown({
    cwd: root,
    input: entry,
    platform: 'node',
    external: APART,
    optimization: { inlineConst: true },
    logLevel: 'warn',
  });
  const { output } = await bundle.generate({
    format: 'cjs',
    strict: true,
    codeSplitting: { groups: [{ name: 'main', tags: ['$initial'] }] }, // all that is not loaded lazily
    comments: false,
    entryFileNames: 'server.cjs',
    chunkFileNames: '[hash].cjs',
  });
  const folder = path.dirname(file);
  mkdirSync(folder);
  for (const { fileName, code } of output) writeFileSync(path.join(folder, fileName), toAscii(code));
  const names = output.find(({ isEntry }) => isEntry).exports.join(', ');
  writeFileSync(file, `${REQUIRE}\nexport const { ${names} } = require('./server.cjs');\n`);
  return output.flatMap(({ moduleIds }) => moduleIds.map((id) => path.relative(root, id)));
}

/** V8 keeps the source in memory, with two bytes per character if a single one needs them. */
function toAscii(code) {
  return code.replaceAll(/[\u0080-\uffff]/g, (c) => `\\u${c.charCodeAt(0).toString(16).padStart(4, '0')}`);
}

async function buildProgram(modulesFolder, folder) {
  const sources = [
    ...joinCommandLine(path.join(modulesFolder, 'quorate.js'), folder),
    ...(await joinServer(path.join(modulesFolder, SERVER), path.join(folder, SERVER))),
  ];
  writeFileSync(path.join(folder, 'LICENSES'), licencesOf(sources));
}

/** For each entry of the package, a module and its types that pass on what its file in dist/src exports. */
function writeEntries(folder) {
  mkdirSync(folder);
  for (const [name, file] of Object.entries({ ...CLIENT_ENTRIES, ...SERVER_ENTRIES })) {
    for (const ending of ['.js', '.d.ts'])
      writeFileSync(path.join(folder, `${name}${ending}`), `export * from '../src/${file}.js';\n`);
  }
}

/** The web console: one script and one style sheet, with their libraries inside. */
function buildConsole(folder) {
  const { metafile } = buildSync({
    absWorkingDir: root,
    entryPoints: ['console/main.tsx', 'console/styles/console.css'],
    entryNames: 'console',
    outdir: folder,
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
    copyFileSync(path.join(root, 'console', name), path.join(folder, name));
  writeFileSync(path.join(folder, 'LICENSES'), licencesOf(Object.keys(metafile.inputs)));
}

/** The chaos harness, and the module that it has its nodes load first. Neither is a part of the program. */
function buildChaos(folder) {
  buildSync({
    absWorkingDir: root,
    entryPoints: { harness: 'chaos/command.ts', preload: 'chaos/preload/main.ts' },
    outdir: folder,
    bundle: true,
    platform: 'node',
    format: 'esm',
    target: 'node20',
    packages: 'external', // all are dependencies of the package
    logLevel: 'warning',
  });
  copyFileSync(path.join(root, 'chaos/report/timeline.html'), path.join(folder, 'timeline.html'));
}

async function build() {
  const startedMs = performance.now();
  const startedAt = new Date();
  const beside = path.join(root, 'dist', `.building-${process.pid}`);
  const compiler = path.join(root, 'node_modules', 'typescript-native', 'bin', 'tsc');
  const words = [compiler, '-p', 'tsconfig.build.json', '--noCheck', '--outDir', beside];
  const result = spawnSync(process.execPath, words, { cwd: root, stdio: 'inherit' });
  if (result.status === 0) {
    await buildProgram(path.join(beside, 'src'), path.join(beside, 'bin'));
    writeEntries(path.join(beside, 'entries'));
    buildConsole(path.join(beside, 'console'));
    buildChaos(path.join(beside, 'chaos'));
    rmSync(stamp, { force: true });
    rmSync(path.join(root, 'dist', 'cjs'), { recursive: true, force: true }); // it was made from the last build
    for (const folder of [
      modules,
      programFolder,
      ...['entries', 'console', 'chaos'].map((name) => path.join(root, 'dist', name)),
    ]) {
      rmSync(folder, { recursive: true, force: true });
      renameSync(path.join(beside, path.basename(folder)), folder);
    }
    chmodSync(program, 0o755);
    // Dated at the start: what was changed while we compiled makes the next build.
    writeFileSync(stamp, `${startedAt.toISOString()}\n`);
    utimesSync(stamp, startedAt, startedAt);
    console.log(`build: dist/ in ${((performance.now() - startedMs) / 1000).toFixed(1)} s`);
  }
  rmSync(beside, { recursive: true, force: true });
  if (existsSync(path.dirname(modules))) sweepStale();
  return result.status ?? 1;
}

if (process.argv.includes('--if-needed') && isFresh()) console.log('build: dist/ is up to date');
else process.exitCode = await build();
