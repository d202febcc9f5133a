/** `npm run e2e -- memory`: checks the bound on resident memory under random writes (docs/internals/testing.md#the-memory-run). */
import { copyFileSync, existsSync, mkdirSync } from 'node:fs';
import path from 'node:path';
import { parseArgs } from 'node:util';

import { parseInteger, UsageError } from '../../chaos/options.js';
import { Sandbox } from '../../chaos/processes/process-cluster.js';
import { runMain } from '../support/processes/run-main.js';
import { MemoryRun, Violation, type MemoryRunOptions } from './run.js';

const LOGS = 'data/memory';
const POLICIES = ['none', 'lru', 'lfu'] as const;
const HELP = `npm run e2e -- memory [options]
  --seed N           seed for the phases (default: 1)
  --memory-mib N     each node's memory.max (default: 768)
  --times N          how much to write, as a multiple of memory.max (default: 20)
  --eviction POLICY  none, lru or lfu (default: one run with none, and one with lru)
  --storage WHERE    disk or memory (default: disk)
  --help
The exit code is 1 if a check fails. The nodes' logs are saved in ${LOGS}.`;

const note = (line: string): void => console.log(`${process.uptime().toFixed(0).padStart(4)} s  ${line}`);

/** Returns whether the run has passed. */
async function runWith(options: MemoryRunOptions): Promise<boolean> {
  const sandbox = new Sandbox();
  const run = new MemoryRun(options);
  const close = async (): Promise<void> => {
    run.close();
    try {
      mkdirSync(LOGS, { recursive: true });
      for (const { logFile } of run.nodes.filter((node) => existsSync(node.logFile)))
        copyFileSync(logFile, path.join(LOGS, `${options.eviction}-${path.basename(logFile)}`));
    } finally {
      await sandbox.close();
    }
  };
  const onSignal = (): void => void close().finally(() => process.exit(130));
  const signals = ['SIGINT', 'SIGTERM', 'SIGHUP'];
  for (const signal of signals) process.once(signal, onSignal);
  try {
    note(await run.run(sandbox));
    return true;
  } catch (error) {
    if (!(error instanceof Violation)) throw error;
    note(`eviction ${options.eviction}: ${error.message}`);
    return false;
  } finally {
    await close();
    for (const signal of signals) process.off(signal, onSignal);
  }
}

async function main(): Promise<number> {
  const { values } = parseArgs({
    options: {
      seed: { type: 'string', default: '1' },
      'memory-mib': { type: 'string', default: '768' },
      times: { type: 'string', default: '20' },
      eviction: { type: 'string' },
      storage: { type: 'string', default: 'disk' },
      help: { type: 'boolean', default: false },
    },
  });
  if (values.help) {
    console.log(HELP);
    return 0;
  }
  const seed = parseInteger(values.seed, 0, 2 ** 32 - 1, 'seed');
  const memoryMaxBytes = parseInteger(values['memory-mib'], 32, 8192, 'memory-mib') * 1024 * 1024;
  const times = parseInteger(values.times, 1, 1000, 'times');
  const policies = POLICIES.filter((policy) =>
    values.eviction === undefined ? policy !== 'lfu' : policy === values.eviction,
  );
  if (policies.length === 0) throw new UsageError('--eviction must be none, lru or lfu');
  const { storage } = values;
  if (storage !== 'disk' && storage !== 'memory') throw new UsageError('--storage must be disk or memory');
  let hasPassed = true;
  for (const eviction of policies)
    if (!(await runWith({ seed, memoryMaxBytes, times, eviction, storage, note }))) hasPassed = false;
  note(hasPassed ? 'PASSED' : `FAILED with the seed ${seed}; the nodes' logs are in ${LOGS}`);
  return hasPassed ? 0 : 1;
}

await runMain('memory', main);
