/**
 * `npm run chaos -- long --run NAME` performs one long run with every kind of fault. The run `tier` uses a cold tier,
 * `secure` uses TLS, users and encryption at rest, `evict` fills the nodes' memory, `values` compares every byte of
 * large values, and `feed` also reads the change feeds, which requires an edited build. `feed` always uses read leases,
 * and `evict` never does. The command passes only if the run passes and every kind of fault occurred often enough to be
 * meaningful.
 */
import { parseArgs } from 'node:util';

import { COORDINATION_WORKLOADS } from './clients/coordination.js';
import { ATOMIC_WORKLOADS, DEFAULT_WORKLOADS } from './clients/workloads.js';
import { readCommandLine, type CommandLine } from './options.js';
import { play } from './play.js';
import { exitCodeOf } from './verdict/verdict.js';

/** The locks, permits, leaderships and rate limits must not be evicted. */
const EVICT_WORKLOADS = [
  ...DEFAULT_WORKLOADS.filter((name) => !ATOMIC_WORKLOADS.includes(name)),
  ...COORDINATION_WORKLOADS,
];
/** The extra arguments for each run. */
const RUNS = new Map([
  ['tier', ['--tier']],
  ['secure', ['--secure']],
  ['evict', ['--evict', '--workload', EVICT_WORKLOADS.join(','), '--reads', 'quorum']],
  ['feed', ['--workload', [...DEFAULT_WORKLOADS, 'feed'].join(','), '--reads', 'lease']],
  ['values', ['--values', '--workload', 'register,counter,large,proxy']],
]);
const MINUTES = 20;
/** In a run of the usual length. Together, the runs inject each kind of fault more than 20 times. */
const TIMES_MIN = 7;

const { run, seed, minutes, report } = parseArgs({
  options: {
    run: { type: 'string', default: '' },
    seed: { type: 'string', default: String(Math.floor(Math.random() * 1e6)) },
    minutes: { type: 'string', default: String(MINUTES) },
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
const faultsOfEachKind = Math.ceil(TIMES_MIN * Math.min(1, Number(minutes) / MINUTES));
const outcome = await play({ options: { ...options, atLeast: { faultsOfEachKind } }, directory });
process.exitCode = exitCodeOf(outcome.verdict);
