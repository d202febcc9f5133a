/**
 * A custom reporter that prints a line per file, every failure in full, and finally `N passed, N failed`. Skipped tests
 * are listed with their reason, so that they don't go unnoticed. With QUORATE_TEST_SKIPS=fail, which the scripts in
 * `.ci` set, they are failures. If QUORATE_TEST_COUNTS is set, the counts, failures and durations go to that file, and
 * scripts/test.mjs prints them after all of its runs.
 */
import { writeFileSync } from 'node:fs';
import type { UserConsoleLog } from 'vitest';
import type { Reporter, SerializedError, TestCase, TestModule, Vitest } from 'vitest/node';

import { withSourcePositions } from './bundled-tests.js';
import { TEST_SEED } from './test-seed.js';

interface Counts {
  passed: number;
  failed: number;
  skipped: number;
}

export class SummaryReporter implements Reporter {
  private vitest: Vitest | null = null;
  private readonly failures: string[] = [];

  onInit(vitest: Vitest): void {
    this.vitest = vitest;
  }

  onTestRunStart(): void {
    this.print(`seed: QUORATE_TEST_SEED=${TEST_SEED}`);
  }

  onUserConsoleLog(log: UserConsoleLog): void {
    this.print(`       ${log.content.trimEnd()}`);
  }

  onTestModuleEnd(module: TestModule): void {
    const counts = count([module]);
    const seconds = secondsOf(module).toFixed(1);
    const skipped = counts.skipped > 0 ? `, ${counts.skipped} skipped` : '';
    this.print(
      `${module.ok() ? 'ok    ' : 'FAILED'} ${module.relativeModuleId} (${counts.passed} passed${skipped}, ${seconds} s)`,
    );
    for (const skip of skipsOf(module)) this.print(`       SKIPPED ${skip}`);
    // The full failures are printed when the run ends, which may be half an hour later.
    for (const test of module.children.allTests('failed'))
      this.print(`       ${test.fullName}: ${errorsOf(test)[0]?.message.split('\n')[0]}`);
  }

  onTestRunEnd(modules: readonly TestModule[], unhandled: readonly SerializedError[]): void {
    for (const module of modules) this.collectFailures(module);
    for (const error of unhandled) this.addFailure('outside of any test', error);
    const counts = count(modules);
    counts.failed += unhandled.length;
    if (process.env['QUORATE_TEST_SKIPS'] === 'fail') this.failSkips(modules, counts);
    const times = modules.map((module) => ({ name: module.relativeModuleId, seconds: secondsOf(module) }));
    const file = process.env['QUORATE_TEST_COUNTS'];
    const failures = this.failures.splice(0);
    if (file === undefined) this.print([...failures, describeCounts(counts)].join('\n'));
    else writeFileSync(file, JSON.stringify({ ...counts, failures, times }));
  }

  private failSkips(modules: readonly TestModule[], counts: Counts): void {
    for (const module of modules) {
      for (const skip of skipsOf(module))
        this.failures.push(
          `\nFAILED ${module.relativeModuleId} > ${skip}\n  CI doesn't allow skipped tests.`,
        );
    }
    if (counts.skipped > 0) process.exitCode = 1;
    counts.failed += counts.skipped;
    counts.skipped = 0;
  }

  private collectFailures(module: TestModule): void {
    for (const error of module.errors()) this.addFailure(module.relativeModuleId, error);
    for (const suite of module.children.allSuites()) {
      for (const error of suite.errors())
        this.addFailure(`${module.relativeModuleId} > ${suite.fullName}`, error);
    }
    for (const test of module.children.allTests('failed')) {
      for (const error of errorsOf(test))
        this.addFailure(`${module.relativeModuleId} > ${test.fullName}`, error);
    }
  }

  private addFailure(where: string, error: SerializedError): void {
    // A timeout's stack doesn't include its message, so only the frames are used.
    const frames = withSourcePositions(error.stack ?? '')
      .split('\n')
      .filter((line) => /^\s+at /.test(line));
    const diff = typeof error['diff'] === 'string' ? error['diff'].split('\n') : [];
    const lines = [`${error.name}: ${error.message}`, ...frames, ...diff];
    this.failures.push(`\nFAILED ${where}\n  ${lines.join('\n  ')}`);
  }

  private print(line: string): void {
    if (this.vitest) this.vitest.logger.log(line);
    else process.stdout.write(`${line}\n`);
  }
}

/** Includes the time to load the file, since some files do their work while they define their tests. */
function secondsOf(module: TestModule): number {
  const { collectDuration, duration } = module.diagnostic();
  return (collectDuration + duration) / 1000;
}

/** Returns each skipped test's name and reason. */
function skipsOf(module: TestModule): string[] {
  return [...module.children.allTests('skipped')].map((test) => {
    const result = test.result();
    const note = result.state === 'skipped' ? result.note : undefined;
    return note === undefined ? test.fullName : `${test.fullName}: ${note}`;
  });
}

function errorsOf(test: TestCase): readonly SerializedError[] {
  const result = test.result();
  return result.state === 'failed' ? result.errors : [];
}

/** A file that fails to load, and a failing hook of a suite, count as one failure each. */
function count(modules: readonly TestModule[]): Counts {
  const counts: Counts = { passed: 0, failed: 0, skipped: 0 };
  for (const module of modules) {
    if (module.errors().length > 0) counts.failed++;
    for (const suite of module.children.allSuites()) if (suite.errors().length > 0) counts.failed++;
    for (const test of module.children.allTests()) {
      const { state } = test.result();
      if (state === 'passed') counts.passed++;
      else if (state === 'failed') counts.failed++;
      else counts.skipped++;
    }
  }
  return counts;
}

export function describeCounts(counts: Counts): string {
  const skipped = counts.skipped > 0 ? `, ${counts.skipped} skipped` : '';
  return `${counts.passed} passed, ${counts.failed} failed${skipped}`;
}
