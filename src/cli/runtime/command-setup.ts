/**
 * Helpers that define commands: their examples, and the options that all cluster commands take. The code that runs a
 * command is loaded only when it is called.
 */
import { Option, type Command } from 'commander';
import { durationMs, endpoints, withLoginOptions, withTlsOptions } from './arguments.js';
import type { CliDeps } from './cli-deps.js';
import type { CommandRun, CommonOptions } from './command-run.js';
import { EXIT_HELP } from './exit-codes.js';

export interface CommandSetup {
  readonly deps: CliDeps;
  /** Defines commands that ask a cluster. */
  readonly cluster: ClusterCommands;
  setExitCode(code: number): void;
  /** Adds all commands to a program, with their options. */
  defineAll(program: Command): Promise<void>;
}

/** Adds arguments, options, subcommands and an action to a command that has its name and description. */
export type DefineCommand = (command: Command, setup: CommandSetup) => void;

const TIMEOUT_MS = 10_000;
const ENDPOINT_HELP =
  'gRPC addresses of nodes: the first that answers is asked (default: the current context, those of `quorate dev` here, or ports 7600 to 7602)';

/**
 * Which of the common options have a meaning for a command. The others are accepted, and left out of its help.
 */
export interface CommandTraits {
  readonly examples: readonly string[];
  /** For one call, without `--timeout`. */
  readonly timeoutMs?: number;
  readonly timeoutHelp?: string;
  /** It changes nothing, and takes `--watch`. */
  readonly watches?: boolean;
  /** It asks for confirmation. */
  readonly asks?: boolean;
  /**
   * Whether it follows a plan to its end without `--wait` and `--no-wait`. `own`: it has a `--wait` of its own.
   */
  readonly waits?: 'by default' | 'on request' | 'own';
}

const ANSWER_HELP = 'how long to wait for the answer';
const PLAN_HELP = 'how long to wait for an answer, and if given for the end of the plan';

/**
 * Defines commands that ask a cluster, with the options that all of them take. The code that runs a command is
 * loaded only when that command is called.
 */
export class ClusterCommands {
  constructor(
    private readonly deps: CliDeps,
    private readonly setExitCode: (code: number) => void,
  ) {}

  /** `body` gets the command's arguments, then its options. It returns the exit code; none means 0. */
  define<A extends unknown[]>(
    command: Command,
    body: (run: CommandRun, ...words: A) => Promise<number | void>,
    traits: CommandTraits,
  ): Command {
    const { timeoutMs = TIMEOUT_MS, watches, asks, waits, examples } = traits;
    const followsPlans = waits === 'by default' || waits === 'on request';
    const timeoutHelp = traits.timeoutHelp ?? (followsPlans ? PLAN_HELP : ANSWER_HELP);
    withLoginOptions(withTlsOptions(withExamples(command, ...examples)))
      .addOption(
        new Option('--context <NAME>', 'cluster by its name (quorate context)').env('QUORATE_CONTEXT'),
      )
      .addOption(
        new Option('--endpoint <A,B,…>', ENDPOINT_HELP).env('QUORATE_ENDPOINTS').argParser(endpoints),
      )
      .addOption(
        new Option('--timeout <DURATION>', `${timeoutHelp} (default: ${timeoutMs / 1000}s)`).argParser(
          durationMs,
        ),
      )
      .option('--json', 'print as JSON')
      .addOption(new Option('--yes', 'do it without asking').hideHelp(asks !== true))
      .addHelpText('afterAll', `\n${EXIT_HELP}`)
      .action(async (...given: unknown[]) => {
        const { runOnCluster } = await import('./command-run.js');
        const words = given.slice(0, -1) as A;
        const options = words.at(-1) as CommonOptions;
        dropOvertaken(command);
        const context = { group: command.parent?.name() ?? '', options, timeoutMs };
        this.setExitCode(await runOnCluster(this.deps, context, (run) => body(run, ...words)));
      });
    if (watches === true) command.option('--watch', 'look again every 2 seconds, until Ctrl-C');
    if (waits === 'own') return command;
    return command
      .addOption(new Option('--wait', 'follow the plan to its end').hideHelp(waits !== 'on request'))
      .addOption(
        new Option('--no-wait', "don't follow the plan to its end").hideHelp(waits !== 'by default'),
      );
  }
}

/** A context that is named on the command line counts for more than addresses and files that the environment names. */
function dropOvertaken(command: Command): void {
  if (command.getOptionValueSource('context') !== 'cli') return;
  for (const name of ['endpoint', 'tlsCa', 'tlsCert', 'tlsKey', 'user', 'passwordFile', 'tokenFile']) {
    if (command.getOptionValueSource(name) === 'env') command.setOptionValue(name, undefined);
  }
}

/** For a command that needs no cluster, next to others that do: a script can pass the same connection options to all of them. */
export function ignoringConnectionOptions(command: Command): Command {
  const known = command.options.length;
  withLoginOptions(withTlsOptions(command))
    .option('--context <NAME>')
    .option('--endpoint <A,B,…>')
    .option('--timeout <DURATION>')
    .option('--yes');
  for (const option of command.options.slice(known)) option.hideHelp();
  return command;
}

const EXAMPLES = new WeakMap<Command, readonly string[]>();

/** The part behind `#` says what an example is for. Returns the command. */
export function withExamples(command: Command, ...lines: readonly string[]): Command {
  EXAMPLES.set(command, lines);
  return command;
}

/** A command's own; of a group, one of each of its commands. */
export function examplesOf(command: Command): readonly string[] {
  return EXAMPLES.get(command) ?? command.commands.flatMap((child) => examplesOf(child).at(-1) ?? []);
}

/**
 * Adds their examples to the help of all commands below this one. A usage error names the command whose help
 * tells more.
 */
export function addExamplesToHelp(parent: Command, path = 'quorate'): void {
  for (const command of parent.commands) {
    const name = `${path} ${command.name()}`;
    command.showHelpAfterError(`  next: \`${name} --help\` shows what it accepts`);
    const lines = examplesOf(command);
    if (lines.length > 0)
      command.addHelpText('before', ['Examples:', ...lines.map((line) => `  ${line}`), ''].join('\n'));
    addExamplesToHelp(command, name);
  }
}
