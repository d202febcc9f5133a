/** Drives one chaos run, from its command line to the report in its output directory. */
import { Sandbox } from './processes/process-cluster.js';
import type { Evidence } from './evidence.js';
import { repeatLine, type CommandLine } from './options.js';
import { reportOf, type Report } from './report/report.js';
import { summaryOf } from './report/summary.js';
import { writeReport } from './report/write-report.js';
import { runChaos } from './run.js';
import { checkRun } from './verdict/check-run.js';

const SIGNALS = ['SIGINT', 'SIGTERM', 'SIGHUP'] as const;
const INTERRUPTED = 130;

/** The program that runs the harness. Defaults to `npm run chaos` in the repository. */
export interface Caller {
  readonly program?: string;
  /** The start of the command that repeats the run. */
  readonly command?: string;
  readonly print?: (line: string) => void;
}

export function note(line: string): void {
  process.stderr.write(`chaos: ${line}\n`);
}

/** Writes the report, and prints its summary. */
export function publish(
  directory: string,
  run: Evidence,
  report: Report,
  print: (line: string) => void,
): void {
  writeReport(directory, run, report);
  for (const line of [...summaryOf(report), `report: ${directory}`]) print(line);
}

/** Prints the summary. Progress goes to standard error. */
export async function play({ options, directory }: CommandLine, caller: Caller = {}): Promise<Report> {
  const { program, command, print = (line: string): void => void process.stdout.write(`${line}\n`) } = caller;
  print(`seed: ${options.seed}`);
  const sandbox = new Sandbox(program);
  // Without this, Ctrl-C would leave paused nodes alive and data in the temporary directory.
  const interrupt = (): void => {
    note('interrupted: stopping the nodes; no report will be written');
    void sandbox.close().finally(() => process.exit(INTERRUPTED));
  };
  for (const signal of SIGNALS) process.once(signal, interrupt);
  try {
    const run = await runChaos(sandbox, { ...options, note });
    note(`checking ${run.history.operations.length} operations`);
    const report = { ...reportOf(run, checkRun(run)), repeat: repeatLine(options, command) };
    publish(directory, run, report, print);
    return report;
  } finally {
    for (const signal of SIGNALS) process.off(signal, interrupt);
    await sandbox.close();
  }
}
