/**
 * `npm run chaos -- long --run NAME` performs one long run with every kind of fault. The run `tier` uses a cold tier,
 * `secure` uses TLS, users and encryption at rest, and `feed` also reads the change feeds, which requires an edited build. The command passes
 * only if the run passes and every kind of fault occurred often enough to be meaningful.
 */
import { parseArgs } from 'node:util';

import { WORKLOADS } from './clients/workloads.js';
import { countOfKind, FAULTS, rareKinds, type FaultName } from './faults.js';
import { readCommandLine, type CommandLine } from './options.js';
import { play } from './play.js';
import { hasPassed } from './report/report.js';

/** The extra arguments for each run. */
const RUNS = new Map([
  ['tier', ['--tier']],
  ['secure', ['--secure']],
  ['feed', ['--workload', WORKLOADS.join(',')]],
]);
/** Together, the three runs inject each kind of fault more than 20 times. */
const TIMES_MIN = 7;

const { run, seed, minutes, report } = parseArgs({
  options: {
    run: { type: 'string', default: '' },
    seed: { type: 'string', default: String(Math.floor(Math.random() * 1e6)) },
    minutes: { type: 'string', default: '20' },
    report: { type: 'string' },
  },
}).values;
const own = RUNS.get(run);
if (own === undefined) {
  process.stderr.write(`chaos long: --run must be one of ${[...RUNS.keys()].join(', ')}\n`);
  process.exit(2);
}

const args = ['--seed', seed, '--minutes', minutes, '--report', report ?? `data/chaos-${run}`, ...own];
const { options, directory } = readCommandLine(args, () => 0) as CommandLine;
const outcome = await play({ options: { ...options, atLeast: { faultsOfEachKind: TIMES_MIN } }, directory });

const timesOf = (kind: FaultName): number => countOfKind(outcome.faults, kind);
const rare = rareKinds(FAULTS, outcome.faults, TIMES_MIN);
process.stdout.write(`faults: ${FAULTS.map((kind) => `${kind} ${timesOf(kind)}`).join(', ')}\n`);
for (const kind of rare)
  process.stdout.write(`${kind} was injected only ${timesOf(kind)} times; expected at least ${TIMES_MIN}\n`);
process.exitCode = hasPassed(outcome) && rare.length === 0 ? 0 : 1;
