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
  /** Defines commands that connect to a cluster. */
  readonly cluster: ClusterCommands;
  setExitCode(code: number): void;
  /** Adds all commands to a program, with their options. */
  defineAll(program: Command): Promise<void>;
}

/** Adds arguments, options, subcommands and an action to a command that already has its name and description. */
export type DefineCommand = (command: Command, setup: CommandSetup) => void;

const TIMEOUT_MS = 10_000;
const ENDPOINT_HELP =
  'gRPC addresses of nodes; the first one that responds is used (default: the current context, the `quorate dev` cluster in this directory, or ports 7600 to 7602)';

/** Describes which common options apply to a command. The other options are accepted but hidden from its help. */
export interface CommandTraits {
  readonly examples: readonly string[];
  /** The default timeout for one call. */
  readonly timeoutMs?: number;
  readonly timeoutHelp?: string;
  /** The command is read-only and accepts `--watch`. */
  readonly watches?: boolean;
  /** Replaces the general list of exit codes in the help. */
  readonly exitHelp?: string;
  /** The command asks for confirmation. */
  readonly asks?: boolean;
  /**
   * For a command that starts a plan (a change to the cluster, such as draining a node). Says whether the command waits
   * for the plan if neither `--wait` nor `--no-wait` is given. `own` means that the command defines its own `--wait`.
   */
  readonly waits?: 'by default' | 'on request' | 'own';
}

const REPLY_HELP = 'how long to wait for a response';
const PLAN_HELP = 'how long to wait for a response; if set, it also limits the wait for the plan';

/** Defines commands that connect to a cluster, with the options that all of them take. */
export class ClusterCommands {
  constructor(
    private readonly deps: CliDeps,
    private readonly setExitCode: (code: number) => void,
  ) {}

  /** `body` receives the command's arguments followed by its options. It returns the exit code, or nothing for 0. */
  define<A extends unknown[]>(
    command: Command,
    body: (run: CommandRun, ...words: A) => Promise<number | void>,
    traits: CommandTraits,
  ): Command {
    const { timeoutMs = TIMEOUT_MS, watches, asks, waits, examples } = traits;
    const followsPlans = waits === 'by default' || waits === 'on request';
    const timeoutHelp = traits.timeoutHelp ?? (followsPlans ? PLAN_HELP : REPLY_HELP);
    withLoginOptions(withTlsOptions(withExamples(command, ...examples)))
      .addOption(
        new Option('--context <NAME>', 'the saved cluster to connect to (see quorate context)').env(
          'QUORATE_CONTEXT',
        ),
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
      .addOption(new Option('--yes', 'skip the confirmation prompt').hideHelp(asks !== true))
      .addHelpText('afterAll', `\n${traits.exitHelp ?? EXIT_HELP}`)
      .action(async (...given: unknown[]) => {
        const { runOnCluster } = await import('./command-run.js');
        const words = given.slice(0, -1) as A;
        const options = words.at(-1) as CommonOptions;
        dropOverriddenOptions(command);
        const context = { group: command.parent?.name() ?? '', options, timeoutMs };
        this.setExitCode(await runOnCluster(this.deps, context, (run) => body(run, ...words)));
      });
    if (watches === true) command.option('--watch', 'refresh every 2 seconds until Ctrl-C');
    if (waits === 'own') return command;
    return command
      .addOption(new Option('--wait', 'wait for the plan to finish').hideHelp(waits !== 'on request'))
      .addOption(
        new Option('--no-wait', "don't wait for the plan to finish").hideHelp(waits !== 'by default'),
      );
  }
}

/** A context given on the command line overrides addresses and files from the environment. */
function dropOverriddenOptions(command: Command): void {
  if (command.getOptionValueSource('context') !== 'cli') return;
  for (const name of ['endpoint', 'tlsCa', 'tlsCert', 'tlsKey', 'user', 'passwordFile', 'tokenFile']) {
    if (command.getOptionValueSource(name) === 'env') command.setOptionValue(name, undefined);
  }
}

/**
 * Lets an offline command accept and ignore connection options, so that a script can pass the same options to it and to
 * its sibling commands.
 */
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

/** Attaches examples to the command and returns it. The text after `#` explains each example. */
export function withExamples(command: Command, ...lines: readonly string[]): Command {
  EXAMPLES.set(command, lines);
  return command;
}

/** Returns a command's own examples. For a command group, returns one example from each subcommand. */
export function examplesOf(command: Command): readonly string[] {
  return EXAMPLES.get(command) ?? command.commands.flatMap((child) => examplesOf(child).at(-1) ?? []);
}

/** Adds examples to the help of every command below `parent`. Also makes usage errors point to the right `--help`. */
export function addExamplesToHelp(parent: Command, path = 'quorate'): void {
  for (const command of parent.commands) {
    const name = `${path} ${command.name()}`;
    command.showHelpAfterError(`  next: run \`${name} --help\` for usage`);
    const lines = examplesOf(command);
    if (lines.length > 0)
      command.addHelpText('before', ['Examples:', ...lines.map((line) => `  ${line}`), ''].join('\n'));
    addExamplesToHelp(command, name);
  }
}
