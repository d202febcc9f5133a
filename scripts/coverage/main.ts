/**
 * `npm run check -- coverage`: runs the tests, and reports the line coverage of src/ (docs/internals/testing.md#coverage).
 *
 * Istanbul instruments each source file before it is bundled, so all bundles number the statements alike. V8's own coverage
 * would lose the servers, which the tests kill, and wouldn't see the code that a bundler drops.
 */
import assert from 'node:assert';
import { spawnSync } from 'node:child_process';
import { hash as hashOf } from 'node:crypto';
import { existsSync, mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import * as babel from '@babel/core';
import { Command } from 'commander';
import { transformSync } from 'esbuild';
import { programVisitor } from 'istanbul-lib-instrument';

import { DIRECTORY, HITS_FILE, readSources, SOURCES_FILE, sourcesWithProbes, type Source } from './probes.js';
import { report } from './report.js';

/** This test covers the hottest code first, so that the other tests run it without probes. */
const WARM_UP = 'test/sim/random-runs/smoke.test.ts';

function instrument(file: string, text: string): Pick<Source, 'code' | 'statements'> {
  const istanbul = programVisitor(babel.types, file);
  let statements: Source['statements'] = [];
  const visitor: babel.Visitor = {
    Program: {
      enter: (program) => istanbul.enter(program),
      exit(program) {
        statements = Object.values(istanbul.exit(program).fileCoverage.statementMap);
        program.node.body.splice(0, 2); // these create Istanbul's counters
        program.stop();
      },
    },
  };
  const result = babel.transformSync(text, {
    filename: file,
    babelrc: false,
    configFile: false,
    browserslistConfigFile: false,
    comments: false,
    compact: false,
    retainLines: true,
    // Babel would otherwise drop the parentheses in `(a as number)++`.
    parserOpts: { plugins: ['typescript'], createParenthesizedExpressions: true },
    plugins: [() => ({ visitor })],
  });
  // Probes replace the counters, which exist only in memory. Those for functions and branches aren't needed.
  const code = (result?.code ?? '')
    .replaceAll(/cov_\w+\(\)\.[fb](\[\d+\])+\+\+[,;]/g, '')
    .replaceAll(/cov_\w+\(\)\.s\[(\d+)\]\+\+(?=[,;])/g, '$$probe($1)');
  assert(!/\bcov_\w+\(/.test(code), `${file} has a counter in an unknown form`);
  assert.equal(code.split('$probe(').length - 1, statements.length, `${file} lacks a probe`);
  return { code, statements };
}

/** Instruments the files that have changed since the previous run. Only the others can keep their hits. */
function prepare(keepsHits: boolean): void {
  const previous = new Map((existsSync(SOURCES_FILE) ? readSources() : []).map((each) => [each.file, each]));
  const kept = keepsHits && previous.size > 0 ? readFileSync(HITS_FILE) : null;
  const sources: Source[] = [];
  const hits: number[] = [];
  for (const name of readdirSync('src', { recursive: true, encoding: 'utf8' }).sort()) {
    if (!name.endsWith('.ts') || name.endsWith('.d.ts')) continue;
    const file = path.resolve('src', name);
    const text = readFileSync(file, 'utf8');
    const hash = hashOf('sha256', text);
    const same = previous.get(file)?.hash === hash ? previous.get(file) : undefined;
    const { code, statements } = same ?? instrument(file, text);
    sources.push({ file, hash, code, statements, offset: hits.length });
    hits.push(...statements.map((_, i) => (same && kept?.[same.offset + i]) ?? 0));
  }
  rmSync(DIRECTORY, { recursive: true, force: true });
  mkdirSync(DIRECTORY, { recursive: true });
  writeFileSync(HITS_FILE, Uint8Array.from(hits));
  writeFileSync(SOURCES_FILE, JSON.stringify(sources));
}

/** Writes the modules from which scripts/build.mjs bundles the program. */
function writeModules(): void {
  const tsconfigRaw = readFileSync('tsconfig.json', 'utf8');
  for (const [sourcefile, code] of sourcesWithProbes()) {
    const file = path.join(DIRECTORY, path.relative('.', sourcefile)).replace(/\.ts$/, '.js');
    mkdirSync(path.dirname(file), { recursive: true });
    writeFileSync(file, transformSync(code, { loader: 'ts', sourcefile, tsconfigRaw }).code);
  }
}

/** Returns whether the script succeeded. */
function run(words: readonly string[], environment: NodeJS.ProcessEnv = {}): boolean {
  const env = { ...process.env, QUORATE_TEST_COVERAGE: HITS_FILE, ...environment };
  return spawnSync(process.execPath, words, { stdio: 'inherit', env }).status === 0;
}

function runTests(paths: readonly string[]): boolean {
  const isWarm =
    paths.length > 0 ||
    run(['node_modules/vitest/vitest.mjs', 'run', WARM_UP], { QUORATE_TEST_LENGTH: 'short' });
  writeModules();
  assert(run(['scripts/build.mjs']), 'the instrumented build failed');
  const hasPassed = run(['scripts/test.mjs', '--all', ...paths], { QUORATE_TEST_PART: 'coverage' });
  const isRestored = run(['scripts/build.mjs'], { QUORATE_TEST_COVERAGE: undefined });
  return isWarm && hasPassed && isRestored;
}

const command = new Command('npm run check -- coverage')
  .description('run the tests, and report the line coverage of src/')
  .argument('[paths...]', 'run only these test files or directories')
  .option('--add', 'add to the previous results; source files that have changed start from zero', false)
  .option('--report', 'run no tests, and report the results so far', false)
  .parse();
const options = command.opts<{ add: boolean; report: boolean }>();

if (!options.report) prepare(options.add);
const hasPassed = options.report || runTests(command.args);
const isCovered = report();
if (!hasPassed) console.log('FAILED tests: their failures are above the table');
process.exitCode = hasPassed && isCovered ? 0 : 1;
