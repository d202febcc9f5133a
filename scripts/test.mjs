/**
 * The single quality gate: build, types, lint, format and tests. Each non-test step counts as one test. All steps run
 * even after a failure. The last line shows the totals, and the exit code is 0 only if nothing failed.
 *
 * Without `--all` it skips most whole-node tests (test/support/runner/run-length.ts) and all static checks but the
 * first, unless other arguments select tests by path. `npm run check` runs all static checks. `--ci` is like `--all`, but
 * leaves out the files that only the nightly run includes (test/support/runner/test-parts.ts).
 *
 * Tests with real processes and sockets mostly wait, but are sensitive to CPU delays. The static checks, the other unit
 * tests and the simulator are CPU-bound, so they run concurrently at a low priority.
 */
import { spawn } from 'node:child_process';
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { fileURLToPath } from 'node:url';

const root = path.dirname(path.dirname(fileURLToPath(import.meta.url)));
const bin = (...parts) => [process.execPath, path.join(root, 'node_modules', ...parts)];

const args = process.argv.slice(2);
/** The paths of the selected tests. */
const picked = args.filter((arg) => arg !== '--all' && arg !== '--ci');
const isShort = args.length === 0;

/** The static checks, which run sequentially. */
const checks = [
  ['typecheck', [...bin('typescript-native', 'bin', 'tsc'), '-p', 'tsconfig.json', '--noEmit']],
  ['typecheck of the console', [...bin('typescript-native', 'bin', 'tsc'), '-p', 'console']],
  ['lint', bin('oxlint', 'bin', 'oxlint')],
  ['format', [...bin('oxfmt', 'bin', 'oxfmt'), '--check']],
];
const LOW_PRIORITY = Math.min(os.getPriority() + 10, os.constants.priority.PRIORITY_LOW);

/** Returns the exit code. */
function run([program, ...args], priority, environment = {}) {
  return new Promise((resolve) => {
    const child = spawn(program, args, {
      cwd: root,
      stdio: 'inherit',
      env: { ...process.env, ...environment },
    });
    if (priority !== undefined && child.pid !== undefined) os.setPriority(child.pid, priority);
    child.on('close', (code) => resolve(code ?? 1));
    child.on('error', () => resolve(1));
  });
}

const total = { passed: 0, failed: 0, skipped: 0 };
/** Printed last, so that a truncated CI log still shows them. */
const failures = [];
/** The duration of each step and test file, as `{ name, seconds }`. */
const times = [];
const TIMES_FILE = 'build/test-times.tsv';
const SLOWEST_SHOWN = 15;

async function runStep(name, command, priority) {
  const startedMs = performance.now();
  const code = await run(command, priority);
  const seconds = (performance.now() - startedMs) / 1000;
  times.push({ name, seconds });
  console.log(`${code === 0 ? 'ok    ' : 'FAILED'} ${name} (${seconds.toFixed(1)} s)`);
  total[code === 0 ? 'passed' : 'failed']++;
}

async function runTests(options, priority) {
  const directory = mkdtempSync(path.join(os.tmpdir(), 'quorate-test-'));
  const counts = path.join(directory, 'counts.json');
  const code = await run([...bin('vitest', 'vitest.mjs'), 'run', ...options], priority, {
    QUORATE_TEST_COUNTS: counts,
    ...(isShort ? { QUORATE_TEST_LENGTH: 'short' } : {}),
    ...(args.includes('--ci') ? { QUORATE_TEST_PART: 'ci' } : {}),
  });
  let result = { passed: 0, failed: 0, skipped: 0 };
  try {
    result = JSON.parse(readFileSync(counts, 'utf8'));
  } catch {
    console.log('FAILED the test run did not finish');
  }
  rmSync(directory, { recursive: true, force: true });
  // A failure outside any test, such as a file that doesn't load or an unhandled error, counts as one failed test.
  if (code !== 0 && result.failed === 0) result.failed = 1;
  if (result.passed + result.failed + result.skipped === 0) result.failed = 1;
  for (const kind of Object.keys(total)) total[kind] += result[kind];
  failures.push(...(result.failures ?? []));
  times.push(...(result.times ?? []));
}

function reportTimes() {
  times.sort((a, b) => b.seconds - a.seconds);
  const lines = times.map(({ name, seconds }) => `${seconds.toFixed(1)}\t${name}\n`);
  mkdirSync(path.dirname(path.join(root, TIMES_FILE)), { recursive: true });
  writeFileSync(path.join(root, TIMES_FILE), lines.join(''));
  console.log(`\nThe slowest files, in seconds (${TIMES_FILE} has all of them):`);
  console.log(lines.slice(0, SLOWEST_SHOWN).join(''));
}

const projects = (...names) => names.flatMap((name) => ['--project', name]);

async function runForeground() {
  if (picked.length > 0) return runTests(picked);
  // A short run starts few real processes, so the simulator runs here to balance the foreground and background work.
  if (isShort) return runTests(projects('io', 'integration', 'sim'));
  await runTests(projects('io', 'integration'));
  // The Redis library tests share a cluster, which would interfere with the other tests.
  await runTests(projects('libraries'));
}

async function runBackground() {
  // The static checks add nothing to `npm run check -- coverage`.
  if (process.env.QUORATE_TEST_COVERAGE === undefined) {
    for (const [name, command] of isShort ? checks.slice(0, 1) : checks)
      await runStep(name, command, LOW_PRIORITY);
  }
  if (picked.length > 0) return;
  await runTests(projects('quick'), LOW_PRIORITY);
  if (!isShort) await runTests(projects('sim'), LOW_PRIORITY);
}

await runStep('build', [process.execPath, path.join(root, 'scripts', 'build.mjs'), '--if-needed']);
await Promise.all([runForeground(), runBackground()]);
reportTimes();
for (const failure of failures) console.log(failure);
if (total.skipped > 0)
  console.log(`${total.skipped} tests were skipped; the output above shows what each one needs`);
console.log(`${total.passed} passed, ${total.failed} failed`);
process.exitCode = total.failed > 0 ? 1 : 0;
