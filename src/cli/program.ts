/**
 * Runs the command line: takes the arguments and returns the exit code. Usage errors always exit with 2, overriding
 * commander's default. A failure is printed with a next step and without a stack trace, on standard error, or with
 * `--json` as JSON on standard output.
 *
 * Help must appear instantly, so this file has only a few small imports. Everything else is loaded on demand.
 */
import { Command, CommanderError } from 'commander';
import { addCommands } from './command-list.js';
import type { CliDeps } from './runtime/cli-deps.js';
import { EXIT, EXIT_HELP } from './runtime/exit-codes.js';

const EXAMPLES = `Examples:
  quorate dev                               run a three-node cluster on this machine
  quorate status --endpoint 10.0.0.1:7600   show the cluster and any problems
  quorate explain session:7                 show where a key is stored, or why it is missing
  quorate node drain 3                      move everything off a node before you retire it
  quorate COMMAND --help                    show a command's options and examples
`;

/** `given` is the list of arguments after the program name. Resolves to the exit code. */
export async function runCommandLine(given: readonly string[], deps: CliDeps): Promise<number> {
  // Commander's built-in `help` takes only one word, so `quorate help node drain` would show the help for `node`.
  const words = given[0] === 'help' ? [...given.slice(1), '--help'] : given;
  let exitCode: number = EXIT.done;
  const setExitCode = (code: number): void => {
    exitCode = code;
  };
  const isJson = words.includes('--json');
  const asksVersion = words.includes('--version') || words.includes('-V');
  const program = new Command('quorate')
    .description('A sharded key-value cache in which every shard is its own Raft group.')
    .version(asksVersion ? await deps.readVersion() : '', '-V, --version', 'print the version')
    .showHelpAfterError('  next: `quorate --help` lists the commands')
    .allowExcessArguments(false)
    .addHelpText('before', EXAMPLES)
    .addHelpText('after', `\n${EXIT_HELP}`)
    .configureOutput({
      writeOut: (text) => deps.print(text.replace(/\n$/, '')),
      writeErr: (text) => {
        if (!isJson) deps.printError(text.trimEnd());
      },
      outputError: (text, write) => write(text.replace(/^error: /, 'quorate: ')),
    })
    .exitOverride();
  // Only the first word names a command: `quorate config set` must not load `quorate set`.
  const named = words.filter((word) => !word.startsWith('-')).slice(0, 1);
  await addCommands(program, named, deps, setExitCode);
  try {
    // Node.js has already replaced invalid bytes with U+FFFD, so such an argument would name a different key or value.
    const invalid = words.findIndex((word) => word.includes('\ufffd'));
    if (invalid >= 0)
      program.error(
        `error: argument ${invalid + 1} is not valid UTF-8, or contains U+FFFD; pass a binary value on standard input, and use a Redis client for a binary key`,
      );
    await program.parseAsync(words, { from: 'user' });
    return exitCode;
  } catch (thrown) {
    if (thrown instanceof CommanderError && thrown.exitCode === 0) return EXIT.done;
    const { reportFailure } = await import('./runtime/failures.js');
    return reportFailure(thrown, isJson, deps);
  }
}

/** A local cluster's default ports. There are several, because any node may be down. */
const LOCAL_ENDPOINTS = ['127.0.0.1:7600', '127.0.0.1:7601', '127.0.0.1:7602'];

/**
 * The endpoints to use if the user specifies none: the local cluster running in this directory, or the default ports.
 */
export async function defaultEndpoints(): Promise<readonly string[]> {
  const { DEV_DATA, runningEndpoints } = await import('./commands/dev/data-directory.js');
  const running = await runningEndpoints(DEV_DATA);
  return running.length > 0 ? running : LOCAL_ENDPOINTS;
}
