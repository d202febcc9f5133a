/**
 * Runs a command against a cluster, either once or repeatedly with `--watch`. Results go to standard output, and
 * everything else goes to standard error.
 */
import { QuorateError } from '../../foundation/base/errors/index.js';
import { AdminClient, Interrupt } from '../../operations/cluster.js';
import { fitLines } from '../output/tables.js';
import { tlsFilesOf, type LoginFlags, type TlsOptions } from './arguments.js';
import type { CliDeps } from './cli-deps.js';
import { addressesOf, chooseContext, contextNamed, withNodeTracking, readContexts } from './contexts.js';
import { EXIT } from './exit-codes.js';
import { nextStepOf } from './failures.js';
import { readLogin } from './secrets.js';

/** The options that every cluster command takes. */
export interface CommonOptions extends TlsOptions, LoginFlags {
  /** Name of the context (contexts.ts). */
  readonly context?: string;
  /** Undefined if the user specified no endpoint. */
  readonly endpoint?: readonly string[];
  readonly timeout?: number;
  readonly json?: boolean;
  readonly yes?: boolean;
  readonly wait?: boolean;
  readonly watch?: boolean;
}

/** These commands don't connect to a cluster as its administrator, and reject the options for that. */
const LOCAL_COMMAND =
  /^quorate (assess|cert|completion|config check|context|dev|proxy|recover-meta|server)( |$)| --(data|help)\b/;

export function takesConnectionOptions(command: string): boolean {
  return command.startsWith('quorate ') && !LOCAL_COMMAND.test(command);
}

export class CommandRun extends AdminClient {
  /**
   * Whether this run prints the refreshes of `--watch`. JSON is then printed on one line, and text replaces the
   * previous output.
   */
  private isFrame = false;

  constructor(
    readonly deps: CliDeps,
    readonly options: CommonOptions,
    timeoutMs: number,
  ) {
    super(
      {
        control: deps.control,
        connect: (settings) => deps.connect(settings),
        defaultEndpoints: () => deps.defaultEndpoints(),
        entropy: deps.entropy,
        monoMs: () => deps.tty.monoMs(),
        sleep: (ms) => deps.tty.sleep(ms),
        onInterrupt: (listener) => deps.tty.onInterrupt(listener),
        confirm: (what) => this.confirm(what),
      },
      timeoutMs,
      options.endpoint,
    );
  }

  /** Returns a copy of this run that prints the refreshes of `--watch`. */
  asFrame(print: (line: string) => void): CommandRun {
    const frame = new CommandRun({ ...this.deps, print }, this.options, this.timeoutMs);
    frame.isFrame = true;
    frame.clusterId = this.clusterId;
    return frame;
  }

  /** Appends the user's connection options to a suggested command, so that it reaches the same cluster. */
  asTyped(command: string): string {
    if (!takesConnectionOptions(command)) return command;
    const { context, endpoint, tls, tlsCa, tlsCert, tlsKey, user, passwordFile, tokenFile } = this.options;
    const given = {
      context,
      endpoint: command.includes(' --endpoint ') ? undefined : endpoint?.join(','),
      'tls-ca': tlsCa,
      'tls-cert': tlsCert,
      'tls-key': tlsKey,
      user,
      'password-file': passwordFile,
      'token-file': tokenFile,
    };
    const words = Object.entries(given).flatMap(([name, value]) => (value ? [`--${name} ${value}`] : []));
    return [command, ...words, ...(tls === true ? ['--tls'] : [])].join(' ');
  }

  /**
   * Returns the error with advice (`next`) whose commands can be pasted into a shell. `list` is a command that lists
   * valid names, such as `quorate node list`. It is suggested for an INVALID_ARGUMENT that has no advice of its own.
   */
  explained(error: QuorateError, list: string): QuorateError {
    const isUnknownName = error.code === 'INVALID_ARGUMENT' && error.details['next'] === undefined;
    const next = isUnknownName ? `run \`${list}\` to see the valid names` : nextStepOf(error);
    const typed = next.replace(/`(quorate [^`]+)`/g, (_, command: string) => `\`${this.asTyped(command)}\``);
    return new QuorateError(error.code, error.message, { ...error.details, next: typed });
  }

  /** Prints the command's result on standard output: as JSON with `--json`, otherwise as lines of text. */
  print(data: unknown, lines: readonly string[]): void {
    this.printData(data);
    this.printLines(lines);
  }

  /** Prints only with `--json`. */
  printData(data: unknown): void {
    if (this.options.json === true)
      this.deps.print(JSON.stringify(data, withPlainNames, this.isFrame ? 0 : 2));
  }

  /** Prints only without `--json`. Lines that start with `!` are highlighted. */
  printLines(lines: readonly string[]): void {
    if (this.options.json === true) return;
    const { print, tty } = this.deps;
    const fitting = fitLines(lines, tty.width, this.isFrame && tty.screen !== null);
    for (const parts of fitting) {
      const isWarning = parts[0]?.startsWith('! ') === true;
      parts.forEach((part) => print(isWarning ? tty.emphasize(part) : part));
    }
  }

  /** Prints a line that isn't part of the result, on standard error. */
  printNote(line: string): void {
    this.deps.printError(line);
  }

  /**
   * Asks for confirmation before an action that is hard to undo, unless `--yes` was given. The lines from `preview` are
   * shown first. Throws `REJECTED` if the answer is no, or if the session isn't interactive.
   */
  async confirm(what: string, preview?: () => Promise<readonly string[]>): Promise<void> {
    if (this.options.yes === true) return;
    const { ask } = this.deps.tty;
    if (ask === null) {
      throw new QuorateError(
        'REJECTED',
        `${what}: nothing was changed, because there is no terminal to ask for confirmation`,
        {
          next: 'run the command again with --yes',
        },
      );
    }
    if (preview !== undefined) (await preview()).forEach((line) => this.printNote(line));
    const reply = await ask(`${what}. Continue? [y/N] `);
    if (/^\s*y(es)?\s*$/i.test(reply)) return;
    throw new QuorateError('REJECTED', 'not confirmed, so nothing was changed', {
      next: 'answer y, or pass --yes',
    });
  }
}

/** Drops the `is` prefix in JSON output: `isAlive` becomes `alive`. */
function withPlainNames(_key: string, value: unknown): unknown {
  if (typeof value !== 'object' || value === null || Array.isArray(value)) return value;
  return Object.fromEntries(
    Object.entries(value).map(([name, inner]) => [
      /^is[A-Z]/.test(name) ? name.charAt(2).toLowerCase() + name.slice(3) : name,
      inner as unknown,
    ]),
  );
}

const WATCH_MS = 2_000;

/** For each command group, the command that lists the valid names. */
const LISTS: Readonly<Record<string, string>> = {
  node: 'quorate node list',
  shard: 'quorate shard list',
  user: 'quorate user list',
  role: 'quorate role list',
  token: 'quorate token list',
  plan: 'quorate plan list',
  config: 'quorate config list',
};

/** Resolves to the exit code. `group` is the parent command's name, such as `node` in `quorate node list`. */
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

/** Applies the selected context, if there is one. Options take precedence over the context. */
async function inContext(deps: CliDeps, options: CommonOptions): Promise<CliDeps> {
  const { control } = deps;
  const file = await deps.findContextsFile();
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
    control: withNodeTracking(await deps.loadPlatform(), control, file, name),
    defaultEndpoints: () => Promise.resolve(addressesOf(context)),
  };
}

/**
 * Runs the body repeatedly, until Ctrl-C or until the output is closed. On a terminal, each refresh replaces the
 * previous one. Otherwise the refreshes are printed one after another, with one line each for JSON.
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
    while (!interrupt.hasFired && deps.hasReader()) {
      const before = lines;
      lines = [];
      try {
        await Promise.race([body(frame), interrupt.fired]);
        hasSucceeded = true;
      } catch (error) {
        // A cluster that has responded before may recover. If it has never responded, the address is most likely wrong.
        if (!hasSucceeded || !QuorateError.is(error)) throw error;
        if (screen === null) run.printNote(`quorate: ${error.message} (${error.code})`);
        else
          lines = [
            `no response: ${error.message}`,
            ...before.filter((line) => !line.startsWith('no response: ')),
          ];
      }
      if (interrupt.hasFired) break;
      if (screen !== null) screen.draw(lines);
      else lines.forEach((line) => deps.print(line));
      await Promise.race([deps.tty.sleep(everyMs), interrupt.fired]);
    }
    return EXIT.done;
  } finally {
    interrupt.dispose();
  }
}

/** Writes to standard output with backpressure. Returns false if the reader has closed it, which is not an error. */
export async function writeOut(run: CommandRun, data: Uint8Array | string): Promise<boolean> {
  const error: NodeJS.ErrnoException | null = await run.deps.write(data);
  if (error === null) return true;
  if (error.code === 'EPIPE' || error.code === 'ECONNRESET') return false;
  throw new QuorateError('INTERNAL', `standard output can't be written: ${error.message}`, {
    next: 'the output is incomplete; check its destination and run the command again',
  });
}
