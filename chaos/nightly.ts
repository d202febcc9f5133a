/**
 * `npm run chaos:nightly` performs three long runs with every kind of fault, each with its own report. The first uses a
 * cold tier, and the second uses TLS and users. The third also reads the change feeds, which requires an edited build.
 * The command passes only if every run passes and every kind of fault occurred often enough to be meaningful.
 */
import path from 'node:path';
import { parseArgs } from 'node:util';

import { WORKLOADS } from './clients/workloads.js';
import { FAULTS } from './faults.js';
import { readCommandLine, type CommandLine } from './options.js';
import { play } from './play.js';
import { hasPassed, type Report } from './report/report.js';

/** The extra arguments for each run. */
const RUNS = [['--tier'], ['--secure'], ['--workload', WORKLOADS.join(',')]];
const TIMES_MIN = 20;

const { values } = parseArgs({
  options: {
    seed: { type: 'string', default: String(Math.floor(Math.random() * 1e6)) },
    minutes: { type: 'string', default: '20' },
    report: { type: 'string', default: 'data/chaos-nightly' },
  },
});

const reports: Report[] = [];
for (const [i, own] of RUNS.entries()) {
  const seed = String(Number(values.seed) + i);
  const directory = path.join(values.report, seed);
  const args = ['--seed', seed, '--minutes', values.minutes, '--report', directory, ...own];
  reports.push(await play(readCommandLine(args, () => 0) as CommandLine));
}

const played = reports.flatMap(({ faults }) => faults.map(({ kind }) => kind));
const counts = FAULTS.map((kind) => ({ kind, times: played.filter((other) => other === kind).length }));
const rare = counts.filter(({ times }) => times < TIMES_MIN);
process.stdout.write(`faults: ${counts.map(({ kind, times }) => `${kind} ${times}`).join(', ')}\n`);
for (const { kind, times } of rare)
  process.stdout.write(`${kind} was injected only ${times} times; expected at least ${TIMES_MIN}\n`);
const passed = reports.filter(hasPassed).length;
process.stdout.write(`${passed} of ${RUNS.length} runs passed\n`);
process.exitCode = passed === RUNS.length && rare.length === 0 ? 0 : 1;
