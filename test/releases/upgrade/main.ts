/** `npm run e2e -- upgrade`: upgrades a cluster of the last release under load (docs/internals/testing.md#the-upgrade-run). */
import { cpSync, mkdirSync, readdirSync } from 'node:fs';
import { parseArgs } from 'node:util';

import { UsageError } from '../../../chaos/options.js';
import { Sandbox } from '../../../chaos/processes/process-cluster.js';
import { runMain } from '../../support/processes/run-main.js';
import { buildRelease, loadBuild, RELEASE_COMMIT } from './builds.js';
import { runUpgrade } from './run.js';

const LOGS = 'data/upgrade';

const HELP = `npm run e2e -- upgrade [options]
  --release DIRECTORY  a built checkout of the release (default: build commit ${RELEASE_COMMIT.slice(0, 9)})
  --help
Exits with 1 if a check fails, and then keeps the nodes' logs in ${LOGS}.`;

async function main(): Promise<number> {
  const { values } = parseArgs({
    options: { release: { type: 'string' }, help: { type: 'boolean', default: false } },
  });
  if (values.help) {
    console.log(HELP);
    return 0;
  }
  const note = (line: string): void => console.log(`${process.uptime().toFixed(0).padStart(4)} s  ${line}`);
  const sandbox = new Sandbox();
  for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'])
    process.once(signal, () => void sandbox.close().finally(() => process.exit(130)));
  try {
    const directory = values.release ?? sandbox.path('release');
    if (values.release === undefined) buildRelease(directory);
    await runUpgrade({ sandbox, release: await loadBuild(directory), current: await loadBuild('.'), note });
    note('PASSED');
    return 0;
  } catch (error) {
    if (error instanceof UsageError) throw error;
    console.error(error);
    mkdirSync(LOGS, { recursive: true });
    for (const name of readdirSync(sandbox.directory).filter((file) => file.endsWith('.log')))
      cpSync(sandbox.path(name), `${LOGS}/${name}`);
    note(`FAILED; the nodes' logs are in ${LOGS}`);
    return 1;
  } finally {
    await sandbox.close();
  }
}

await runMain('e2e -- upgrade', main);
