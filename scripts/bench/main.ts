/** `npm run bench -- SUITE`: picks the suite, gives it a temporary directory, cleans up after it, and sets the exit code. */
import { mkdtempSync, rmSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { fileURLToPath } from 'node:url';

import { print, UsageError, type Suite } from './bench-context.js';
import { DEFAULT_OPTIONS } from './options.js';
import { Children } from './processes/children.js';
import { DEFAULT_SUITE, overview, SUITES } from './suite-list.js';

const SIGNAL_EXIT_CODE = 130;

async function run(suite: Suite, args: string[]): Promise<number> {
  const root = fileURLToPath(new URL('../..', import.meta.url));
  const children = new Children();
  const scratch = mkdtempSync(path.join(os.tmpdir(), 'quorate-bench-'));
  const cleanUp = async (): Promise<void> => {
    await children.stopAll();
    rmSync(scratch, { recursive: true, force: true });
  };
  // The first Ctrl-C shuts the processes down gracefully, and a second one kills them.
  const onSignal = (signal: NodeJS.Signals): void => {
    if (children.isClosed) {
      children.killAll();
      process.exit(SIGNAL_EXIT_CODE);
    }
    print(`${signal}: stopping the processes that were started`);
    void cleanUp().then(() => process.exit(SIGNAL_EXIT_CODE));
  };
  process.on('SIGINT', onSignal).on('SIGTERM', onSignal);
  const program = path.join(root, 'dist', 'bin', 'quorate.js');
  const defaults = { options: DEFAULT_OPTIONS, etcdload: null, hasMoved: true, nodeArgs: [] };
  try {
    return await suite.run({ ...defaults, children, scratch, root, program }, args);
  } finally {
    await cleanUp();
  }
}

async function main(args: string[]): Promise<number> {
  const named = args[0]?.startsWith('-') === false ? args.shift() : undefined;
  const wantsHelp = args.includes('--help') || args.includes('-h');
  if (named === undefined && wantsHelp) {
    print(overview());
    return 0;
  }
  const name = named ?? DEFAULT_SUITE;
  const suite = await SUITES.find((known) => known.name === name)?.load();
  if (suite === undefined) {
    process.stderr.write(`bench: there is no suite "${name}"\n\n${overview()}\n`);
    return 2;
  }
  if (wantsHelp) {
    print(suite.HELP);
    return 0;
  }
  try {
    return await run(suite, args);
  } catch (error) {
    const { message, code } = error as NodeJS.ErrnoException;
    const isUsage = error instanceof UsageError || String(code).startsWith('ERR_PARSE_ARGS');
    const hint = isUsage ? `\nnpm run bench -- ${name} --help lists the options` : '';
    process.stderr.write(`bench ${name}: ${message}${hint}\n`);
    return isUsage ? 2 : 1;
  }
}

process.exitCode = await main(process.argv.slice(2));
