/**
 * `npm run chaos` injects every supported fault into a real cluster (run.ts), checks the results, and writes a report.
 */
import { HELP, readCommandLine, UsageError, type CommandLine } from './options.js';
import { play } from './play.js';
import { exitCodeOf } from './verdict/verdict.js';

function commandLine(): CommandLine {
  try {
    const read = readCommandLine(process.argv.slice(2), () => Math.floor(Math.random() * 1e6));
    if (read !== null) return read;
    process.stdout.write(`${HELP}\n`);
    process.exit(0);
  } catch (error) {
    if (!(error instanceof UsageError)) throw error;
    process.stderr.write(`chaos: ${error.message}\n(npm run chaos -- --help)\n`);
    process.exit(2);
  }
}

process.exitCode = exitCodeOf((await play(commandLine())).verdict);
