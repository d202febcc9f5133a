/**
 * The command line: arguments in, exit code out. Usage errors exit with 2, whatever commander would do. A
 * failure is printed with the next step and without a stack: on standard error, or with `--json` as JSON on
 * standard output.
 *
 * Help has to come at once, so this file and what it imports stay few and small. Everything else is loaded when
 * it is needed.
 */
import { Command, CommanderError } from 'commander';
import { addCommands } from './command-list.js';
import type { CliDeps } from './runtime/cli-deps.js';
import { EXIT, EXIT_HELP } from './runtime/exit-codes.js';

const EXAMPLES = `Examples:
  quorate dev                               a cluster of three nodes on this machine
  quorate status --endpoint 10.0.0.1:7600   the whole cluster, and what is wrong with it
  quorate explain session:7                 where a key lives, or why it is gone
  quorate node drain 3                      before a machine is taken away
  quorate COMMAND --help                    what a command accepts, with examples
`;

/** `given`: the words behind the program's name. Resolves to the exit code. */
export async function runCommandLine(given: readonly string[], deps: CliDeps): Promise<number> {
  // Commander's own `help` knows one word: `quorate help node drain` would show the help of `node`.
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
    await program.parseAsync(words, { from: 'user' });
    return exitCode;
  } catch (thrown) {
    if (thrown instanceof CommanderError && thrown.exitCode === 0) return EXIT.done;
    const { reportFailure } = await import('./runtime/failures.js');
    return reportFailure(thrown, isJson, deps);
  }
}

/** The default ports of a local cluster. There are several, since any node may be down. */
const LOCAL_ENDPOINTS = ['127.0.0.1:7600', '127.0.0.1:7601', '127.0.0.1:7602'];

/** Where to look if the user names no node: the local cluster that runs in this folder, or else the default ports. */
export async function defaultEndpoints(): Promise<readonly string[]> {
  const { DEV_DATA, runningEndpoints } = await import('./commands/dev/data-folder.js');
  const running = runningEndpoints(DEV_DATA);
  return running.length > 0 ? running : LOCAL_ENDPOINTS;
}
