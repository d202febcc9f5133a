/** Runs the body of a command that asks a cluster: once, or with `--watch` again and again. */
import { QuorateError } from '../../base/errors/index.js';
import type { CliDeps } from './cli-deps.js';
import { CommandRun, type CommonOptions } from './command-run.js';
import { addressesOf, chooseContext, contextNamed, learningNodes, readContexts } from './contexts.js';
import { EXIT } from './exit-codes.js';
import { Interrupt } from '../../operations/interrupt.js';
import { tlsFilesOf } from './security/options.js';
import { readLogin } from './security/secrets.js';

const WATCH_MS = 2_000;

/** By the group of commands: what lists the names that they accept. */
const LISTS: Readonly<Record<string, string>> = {
  node: 'quorate node list',
  shard: 'quorate shard list',
  user: 'quorate user list',
  role: 'quorate role list',
  token: 'quorate token list',
  plan: 'quorate plan list',
  config: 'quorate config list',
};

/** Resolves to the exit code. `group`: the word before the command's own, as in `quorate node list`. */
export async function runOnCluster(
  deps: CliDeps,
  { group, options, timeoutMs }: { group: string; options: CommonOptions; timeoutMs: number },
  body: (run: CommandRun) => Promise<number | void>,
): Promise<number> {
  const run = new CommandRun(await inContext(deps, options), options, options.timeout ?? timeoutMs);
  try {
    const code = await (options.watch === true ? repeat(run, WATCH_MS, body) : body(run));
    return code ?? EXIT.done;
  } catch (error) {
    throw QuorateError.is(error) ? run.explained(error, LISTS[group] ?? 'quorate status') : error;
  }
}

/** Applies the context that counts, if there is one. Options take precedence over it. */
async function inContext(deps: CliDeps, options: CommonOptions): Promise<CliDeps> {
  const { contextsFile: file, control } = deps;
  const known = file === null ? null : readContexts(file);
  const name = known === null ? '' : chooseContext(known, options.context, options.endpoint);
  const context = known === null || name === '' ? null : contextNamed(known, name);
  const tls = tlsFilesOf(options) ?? context?.tls ?? null;
  if (tls !== null) await deps.useTls(tls);
  const login = await readLogin(options, context?.login ?? {}, deps.tty);
  if (login !== null) await deps.useLogin(login);
  if (file === null || context === null) return deps;
  return {
    ...deps,
    control: learningNodes(control, file, name),
    defaultEndpoints: () => Promise.resolve(addressesOf(context)),
  };
}

/**
 * Runs the body again and again, until Ctrl-C or until the reader of the output is gone. On a terminal each
 * output is drawn over the one before; elsewhere they follow each other, in JSON a line each.
 */
export async function repeat(
  run: CommandRun,
  everyMs: number,
  body: (run: CommandRun) => Promise<unknown>,
): Promise<number> {
  const { deps, options } = run;
  const screen = options.json === true ? null : deps.tty.screen;
  const interrupt = new Interrupt(deps.tty);
  let lines: string[] = [];
  let hasSucceeded = false;
  const frame = run.asFrame((line) => void lines.push(line));
  try {
    while (!interrupt.hasCome && deps.hasReader()) {
      const before = lines;
      lines = [];
      try {
        await Promise.race([body(frame), interrupt.came]);
        hasSucceeded = true;
      } catch (error) {
        // A cluster that answered may answer again. One that never did is most likely the wrong address.
        if (!hasSucceeded || !QuorateError.is(error)) throw error;
        if (screen === null) run.printNote(`quorate: ${error.message} (${error.code})`);
        else
          lines = [
            `no answer: ${error.message}`,
            ...before.filter((line) => !line.startsWith('no answer: ')),
          ];
      }
      if (interrupt.hasCome) break;
      if (screen !== null) screen.draw(lines);
      else lines.forEach((line) => deps.print(line));
      await Promise.race([deps.tty.sleep(everyMs), interrupt.came]);
    }
    return EXIT.done;
  } finally {
    interrupt.forget();
  }
}
