/** `npm run growth`: checks that a cluster grows by itself under real applications (docs/internals/testing.md#the-growth-run). */
import { copyFileSync, mkdirSync } from 'node:fs';
import path from 'node:path';
import { parseArgs } from 'node:util';

import { parseInteger, UsageError } from '../../chaos/options.js';
import { Sandbox } from '../../chaos/processes/process-cluster.js';
import { describeCheck } from '../../chaos/verdict/check.js';
import { QUEUE_LIBRARIES } from '../libraries/queues/libraries.js';
import { runMain } from '../support/processes/run-main.js';
import { GrowthRun, LIBRARIES } from './run.js';

const LOGS = 'data/growth';
const HELP = `npm run growth -- [options]
  --seed N  seed for the clients' requests (default: 1)
  --help
The exit code is 1 if a check fails. The nodes' logs are saved in ${LOGS}.`;

async function main(): Promise<number> {
  const { values } = parseArgs({
    options: { seed: { type: 'string', default: '1' }, help: { type: 'boolean', default: false } },
  });
  if (values.help) {
    console.log(HELP);
    return 0;
  }
  const seed = parseInteger(values.seed, 0, 2 ** 32 - 1, 'seed');
  const [missing] = LIBRARIES.flatMap((name) => QUEUE_LIBRARIES[name].whyMissing() ?? []);
  if (missing !== undefined) throw new UsageError(missing);

  const note = (line: string): void => console.log(`${process.uptime().toFixed(0).padStart(4)} s  ${line}`);
  const sandbox = new Sandbox();
  let run: GrowthRun | undefined;
  const close = async (): Promise<void> => {
    run?.close();
    try {
      mkdirSync(LOGS, { recursive: true });
      for (const file of run?.cluster.logFiles() ?? [])
        copyFileSync(file, path.join(LOGS, path.basename(file)));
    } finally {
      await sandbox.close();
    }
  };
  for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'])
    process.once(signal, () => void close().finally(() => process.exit(130)));
  try {
    run = await GrowthRun.begin(sandbox, seed, note);
    const checks = await run.run();
    const hasPassed = checks.every(({ problems }) => problems.length === 0);
    console.log(checks.flatMap(describeCheck).join('\n'));
    note(hasPassed ? 'PASSED' : `FAILED with the seed ${seed}; the nodes' logs are in ${LOGS}`);
    return hasPassed ? 0 : 1;
  } finally {
    await close();
  }
}

await runMain('growth', main);
