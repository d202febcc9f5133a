/**
 * A short chaos run (`npm run chaos`) on five real nodes, from startup to the verdict. Any kind of fault may be picked.
 */
import { afterEach, beforeEach, expect, it, onTestFailed } from 'vitest';

import { readCommandLine, type CommandLine } from '../../../chaos/options.js';
import { reportOf } from '../../../chaos/report/report.js';
import { summaryOf } from '../../../chaos/report/summary.js';
import { runChaos } from '../../../chaos/run.js';
import { checkRun } from '../../../chaos/verdict/check-run.js';
import { Sandbox } from '../../../chaos/processes/process-cluster.js';
import { TEST_SEED } from '../../support/runner/test-seed.js';

/** The run waits for every fault to end. On a busy machine a drain or a split under load takes minutes. */
const RUN_MS_MAX = 480_000;

let sandbox: Sandbox;
beforeEach(() => {
  sandbox = new Sandbox();
});
afterEach(() => sandbox.close());

it(
  'a cluster keeps all its guarantees under injected faults',
  async () => {
    // The time that a drain takes, and the harness's own writes, grow with the number of shards.
    const { options } = readCommandLine(
      ['--minutes', '0.25', '--shards', '4'],
      () => TEST_SEED,
    ) as CommandLine;
    const notes: string[] = [];
    // After a timeout, only the notes show what the run was waiting for.
    onTestFailed(() => console.log(notes.join('\n')));
    // Moving all of a node's data takes longer than this run.
    const faults = options.faults.filter((kind) => kind !== 'exchange');
    // These are counts rather than rates, because the duration depends on the seed and the machine's load.
    const atLeast = { faults: 4, acknowledged: 3000 };
    const note = (line: string): void => void notes.push(`${Math.round(process.uptime())} s: ${line}`);
    // Under full load on a busy machine, the last drain or split would take many times as long as the run itself.
    const healingPauseMs = 10_000;
    const run = await runChaos(sandbox, { ...options, faults, atLeast, healingPauseMs, note });
    const report = reportOf(run, checkRun(run));
    // One power cut may take half of such a short run, and other tests share the machine, so only safety must pass.
    const checks = report.checks.filter(({ kind }) => kind !== 'speed');
    const problems = checks.flatMap((check) => check.problems);
    expect(problems, [...notes, ...summaryOf(report)].join('\n')).toEqual([]);
    expect(Math.min(run.near.reads.length, run.keyWatch?.writes.length ?? 0)).toBeGreaterThan(0);
    expect(report.verdict.cores, 'the machine was measured').not.toBeNull();
    expect(run.faults.length).toBeGreaterThanOrEqual(atLeast.faults);
    expect(run.history.acknowledged).toBeGreaterThanOrEqual(atLeast.acknowledged);
  },
  RUN_MS_MAX,
);
