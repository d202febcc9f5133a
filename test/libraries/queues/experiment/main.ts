/** `npm run e2e -- queues`: runs a job queue library on Quorate and on Redis while servers fail, and counts the lost jobs. */
import path from 'node:path';
import { parseArgs } from 'node:util';

import { listOf, UsageError, parseInteger } from '../../../../chaos/options.js';
import { saveExperiment } from '../../../../scripts/bench/results/docs-table.js';
import type { ExperimentRun } from '../../../../scripts/bench/results/queue-experiment.js';
import { hasOldRedis } from '../../../support/clients/old-redis.js';
import { runMain } from '../../../support/processes/run-main.js';
import { QUEUE_LIBRARIES, type LibraryName } from '../libraries.js';
import { runExperiment, SYSTEMS } from './experiment.js';
import { FAULTS } from './system.js';

const LIBRARIES = Object.keys(QUEUE_LIBRARIES) as LibraryName[];
const HELP = `npm run e2e -- queues [options]
  --library LIST  ${LIBRARIES.join(',')} (default: bullmq)
  --system LIST   ${SYSTEMS.join(',')} (default: both)
  --fault LIST    kill (kill -9 and restart), partition (cut off from the other servers for 4 s),
                  or none, which measures jobs per second (default: kill)
  --jobs N        jobs in each run (default: 100000)
  --faults N      faults in each run (default: 20)
  --json          print one JSON object for each run
  --docs          do the runs of docs/reference/benchmarks.md, and update that page and the README
  --help
There is one run for each combination. The exit code is 1 if Quorate lost a job.`;

/** The runs that the docs describe. */
const DOCUMENTED = [
  { fault: 'kill', jobs: 100_000, faults: 20 },
  { fault: 'partition', jobs: 20_000, faults: 4 },
] as const;

async function main(): Promise<number> {
  const { values } = parseArgs({
    options: {
      library: { type: 'string' },
      system: { type: 'string' },
      fault: { type: 'string' },
      jobs: { type: 'string', default: '100000' },
      faults: { type: 'string', default: '20' },
      json: { type: 'boolean', default: false },
      docs: { type: 'boolean', default: false },
      help: { type: 'boolean', default: false },
    },
  });
  if (values.help) {
    console.log(HELP);
    return 0;
  }
  if (values.docs && process.argv.length > 3)
    throw new UsageError('--docs cannot be combined with other options');
  const libraries = listOf(values.library, LIBRARIES, 'library', ['bullmq']);
  const systems = listOf(values.system, SYSTEMS, 'system', SYSTEMS);
  const kinds = listOf(values.fault, FAULTS, 'fault', ['kill']);
  const sizes = {
    jobs: parseInteger(values.jobs, 1, 10_000_000, 'jobs'),
    faults: parseInteger(values.faults, 1, 1_000, 'faults'),
  };
  const plans = values.docs ? DOCUMENTED : kinds.map((fault) => ({ fault, ...sizes }));
  const [missing] = libraries.flatMap((name) => QUEUE_LIBRARIES[name].whyMissing() ?? []);
  if (missing !== undefined) throw new UsageError(missing);
  if (systems.includes('redis') && !hasOldRedis())
    throw new UsageError('Redis 7.0 is not installed (apt-get install redis-tools, or use --system quorate)');

  let interruption = new AbortController();
  for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP']) process.once(signal, () => interruption.abort());
  const runs: ExperimentRun[] = [];
  for (const library of libraries) {
    for (const { fault, jobs, faults } of plans) {
      for (const system of systems) {
        interruption = new AbortController();
        const note = (line: string): void => console.error(`  ${system}: ${line}`);
        const outcome = await runExperiment(
          { system, library, jobs, fault, faults, note },
          interruption.signal,
        );
        const { acknowledged, lost, repeated, victims, restarts, seconds } = outcome;
        const detail =
          fault === 'none'
            ? `${Math.round(jobs / seconds)} jobs per second`
            : `${victims.length} ${fault}s, ${restarts} client restarts, ${Math.round(seconds)} s`;
        const line = `${library} on ${system}: ${acknowledged} acknowledged, ${lost} lost, ${repeated} ran more than once; ${detail}`;
        console.log(values.json ? JSON.stringify({ library, system, fault, ...outcome }) : line);
        runs.push({ system, fault, faults: victims.length, acknowledged, lost, repeated });
      }
    }
  }
  if (values.docs) saveExperiment(path.resolve(import.meta.dirname, '../../../..'), runs);
  return runs.some(({ system, lost }) => system === 'quorate' && lost > 0) ? 1 : 0;
}

await runMain('queues', main);
