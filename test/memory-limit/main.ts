/** `npm run e2e -- memory-limit`: floods nodes that run in memory cgroups (docs/internals/testing.md#the-memory-limit-run). */
import { copyFileSync, existsSync, mkdirSync } from 'node:fs';
import path from 'node:path';
import { parseArgs } from 'node:util';

import { parseInteger, UsageError } from '../../chaos/options.js';
import { Sandbox } from '../../chaos/processes/process-cluster.js';
import { SKIPPED_EXIT_CODE } from '../../scripts/run-child.mjs';
import { runMain } from '../support/processes/run-main.js';
import { MemoryGroup } from './cgroup.js';
import { FLOODS, type FloodName } from './floods.js';
import { LimitRun, type Setup } from './run.js';

const LOGS = 'data/memory-limit';
const ALL_FLOODS = Object.keys(FLOODS) as FloodName[];

const SETUPS: Readonly<Record<string, Setup>> = {
  smallest: { limitMib: 320, floods: ALL_FLOODS },
  medium: {
    limitMib: 512,
    countsSockets: false,
    floods: ['readers', 'writers', 'unfinished-writers', 'largest-commands', 'used-connections', 'idle'],
  },
  middling: { limitMib: 896, floods: ['scripts', 'scripts-and-clients'] },
  large: {
    limitMib: 1024,
    floods: [
      'readers',
      'compressed-readers',
      'writers',
      'largest-commands',
      'scripts',
      'scripts-and-clients',
    ],
  },
  larger: { limitMib: 2048, floods: ['writers', 'scripts', 'scripts-and-clients'] },
  tls: {
    limitMib: 320,
    hasTls: true,
    scale: 0.25,
    floods: ['readers', 'writers', 'grpc-readers', 'http-readers', 'idle'],
  },
  processes: {
    limitMib: 640,
    processes: 2,
    floods: ['readers', 'writers', 'large-readers', 'compressed-readers'],
  },
  cluster: { limitMib: 320, nodeCount: 3, floods: ['readers', 'writers', 'large-readers', 'large-commands'] },
};

const HELP = `npm run e2e -- memory-limit [options]
  --setup NAMES  some of ${Object.keys(SETUPS).join(', ')} (default: all)
  --flood NAMES  some of ${ALL_FLOODS.join(', ')} (default: those of each setup)
  --seconds N    the length of each flood (default: 3)
  --help
It needs Linux, and the permission to create a memory cgroup. Without them, the exit code is ${SKIPPED_EXIT_CODE}.
The exit code is 1 if a check fails. The nodes' logs are saved in ${LOGS}.`;

const note = (line: string): void => console.log(`${process.uptime().toFixed(0).padStart(4)} s  ${line}`);

/** Returns whether all floods have passed. */
async function runSetup(name: string, setup: Setup, floodMs: number): Promise<boolean> {
  const sandbox = new Sandbox();
  const run = new LimitRun(sandbox, setup);
  const close = async (): Promise<void> => {
    mkdirSync(LOGS, { recursive: true });
    for (const { logFile } of run.nodes.filter((node) => existsSync(node.logFile)))
      copyFileSync(logFile, path.join(LOGS, `${name}-${path.basename(logFile)}`));
    await sandbox.close();
    await run.removeGroups();
  };
  const onSignal = (): void => void close().finally(() => process.exit(130));
  const signals = ['SIGINT', 'SIGTERM', 'SIGHUP'];
  for (const signal of signals) process.once(signal, onSignal);
  try {
    await run.start();
    let hasPassed = true;
    for (const flood of setup.floods) {
      const { summary, failures } = await run.flood(flood, floodMs);
      note(`${name}, ${flood}: ${summary}${failures.map((failure) => `; FAILED: ${failure}`).join('')}`);
      hasPassed &&= failures.length === 0;
      if (run.hasNodeEnded) return false;
    }
    return hasPassed;
  } finally {
    await close();
    for (const signal of signals) process.off(signal, onSignal);
  }
}

function namesOf<Name extends string>(list: string, known: readonly Name[], option: string): Name[] {
  return list.split(',').map((word) => {
    const name = known.find((each) => each === word);
    if (name === undefined) throw new UsageError(`--${option} must be some of ${known.join(', ')}`);
    return name;
  });
}

async function main(): Promise<number> {
  const { values } = parseArgs({
    options: {
      setup: { type: 'string', default: Object.keys(SETUPS).join() },
      flood: { type: 'string' },
      seconds: { type: 'string', default: '3' },
      help: { type: 'boolean', default: false },
    },
  });
  if (values.help) {
    console.log(HELP);
    return 0;
  }
  const names = namesOf(values.setup, Object.keys(SETUPS), 'setup');
  const floods = values.flood === undefined ? {} : { floods: namesOf(values.flood, ALL_FLOODS, 'flood') };
  const floodMs = parseInteger(values.seconds, 1, 60, 'seconds') * 1000;
  let trial: MemoryGroup;
  try {
    trial = new MemoryGroup(2 ** 30);
  } catch (error) {
    console.log(`SKIPPED: this needs Linux, and the permission to create a memory cgroup: ${String(error)}`);
    return SKIPPED_EXIT_CODE;
  }
  await trial.remove();
  note(`Node.js ${process.version}, cgroups v${trial.version}`);
  let hasPassed = true;
  for (const name of names)
    if (!(await runSetup(name, { ...(SETUPS[name] as Setup), ...floods }, floodMs))) hasPassed = false;
  note(hasPassed ? 'PASSED' : `FAILED; the nodes' logs are in ${LOGS}`);
  return hasPassed ? 0 : 1;
}

await runMain('memory-limit', main);
