/**
 * One run of a command against a cluster, once or repeatedly with `--watch`. Results go to standard output, and
 * everything else to standard error.
 */
import { QuorateError, type ErrorReason } from '../../base/errors/index.js';
import type { NodeId } from '../../base/index.js';
import type { CacheClient } from '../../client/index.js';
import { callControl, Interrupt, unlessInterrupted } from '../../operations/cluster.js';
import { fitLines } from '../../operations/text.js';
import type { ControlMethod, ControlMethods, StatusResponse } from '../../ports/index.js';
import { tlsFilesOf, type LoginFlags, type TlsOptions } from './arguments.js';
import type { CliDeps } from './cli-deps.js';
import { addressesOf, chooseContext, contextNamed, learningNodes, readContexts } from './contexts.js';
import { EXIT } from './exit-codes.js';
import { isAccessError, nextStepOf } from './failures.js';
import { readLogin } from './secrets.js';

/** How long one of several nodes may take to show that it is there. */
const PROBE_MS = 2_000;

/** The options that every such command takes. */
export interface CommonOptions extends TlsOptions, LoginFlags {
  /** Name of the context (contexts.ts). */
  readonly context?: string;
  /** Undefined when the user named no endpoint. */
  readonly endpoint?: readonly string[];
  readonly timeout?: number;
  readonly json?: boolean;
  readonly yes?: boolean;
  readonly wait?: boolean;
  readonly watch?: boolean;
}

/** What a command needs that only works on a cluster. Such a command can also be a job inside a node (jobs/job-run.ts). */
type ClusterDeps = Pick<
  CliDeps,
  'control' | 'connect' | 'defaultEndpoints' | 'readVersion' | 'print' | 'printError' | 'tty'
>;
export type ClusterRun = CommandRun<ClusterDeps>;

export class CommandRun<Deps extends ClusterDeps = CliDeps> {
  /** The node that answered last. */
  private address: string | null = null;
  private addresses: readonly string[];
  /** The cluster to which the first answer belonged; empty before that. */
  private clusterId = '';
  /** One refresh under `--watch`: JSON is printed on one line, and text replaces the previous output. */
  private isFrame = false;

  constructor(
    readonly deps: Deps,
    readonly options: CommonOptions,
    /** For one call. */
    readonly timeoutMs: number,
  ) {
    this.addresses = options.endpoint ?? [];
  }

  /** The same run against one node of the same cluster. */
  at(address: string): CommandRun<Deps> {
    const run = new CommandRun(this.deps, { ...this.options, endpoint: [address] }, this.timeoutMs);
    run.clusterId = this.clusterId;
    return run;
  }

  /** The node's own status. Fails if another node has its address now. */
  async statusOfNode(id: NodeId, address: string): Promise<StatusResponse> {
    const status = await this.at(address).call('status', {});
    if (status.nodeId === id) return status;
    const found = status.nodeId === 0 ? 'a node that belongs to no cluster' : `node ${status.nodeId}`;
    throw new QuorateError(
      'UNAVAILABLE',
      `node ${id} is not at ${address} any more: ${found} answers there`,
      {
        next: 'check where it runs, and whether it runs: quorate node list',
      },
    );
  }

  /** The same run, for one refresh under `--watch`. */
  asFrame(print: (line: string) => void): CommandRun<Deps> {
    const frame = new CommandRun<Deps>({ ...this.deps, print }, this.options, this.timeoutMs);
    frame.isFrame = true;
    frame.clusterId = this.clusterId;
    return frame;
  }

  /** Nodes to ask when none of the endpoints answers any more. */
  addAddresses(addresses: readonly string[]): void {
    this.addresses = [...new Set([...this.addresses, ...addresses])];
  }

  /** The address of the node that this run asks. */
  async chosenAddress(): Promise<string> {
    return (this.address ??= await this.findNode());
  }

  /**
   * Asks the first address that answers; after a failure that one is the last choice. Ctrl-C during a call that
   * changes something ends the command with the error `interrupted()`.
   */
  async call<M extends ControlMethod>(
    method: M,
    request: ControlMethods[M]['request'],
    deadlineMs = this.timeoutMs,
    interrupted = interruptedCall,
  ): Promise<ControlMethods[M]['response']> {
    const ask = async (): Promise<ControlMethods[M]['response']> => {
      const address = await this.chosenAddress();
      try {
        const answer = await callControl(this.deps.control, address, method, request, deadlineMs);
        this.checkCluster(address, answer);
        return answer;
      } catch (error) {
        this.address = null;
        this.addresses = [...this.addresses.filter((other) => other !== address), address];
        throw error;
      }
    };
    if (!isReadOnly(method, request)) return unlessInterrupted(this.deps.tty, ask(), interrupted);
    try {
      return await ask();
    } catch (error) {
      if (!QuorateError.is(error) || !LOST_ANSWERS.has(error.code)) throw error;
      throw new QuorateError(error.code, error.message, { next: NOTHING_CHANGED });
    }
  }

  /** The address may belong to a node of another cluster by now. */
  private checkCluster(address: string, answer: object): void {
    const { clusterId = '' } = answer as { clusterId?: string };
    if (clusterId === '') return;
    if (this.clusterId === '') this.clusterId = clusterId;
    if (this.clusterId === clusterId) return;
    const what = `${address} belongs to cluster ${clusterId} now; earlier answers were from cluster ${this.clusterId}`;
    throw new QuorateError('WRONG_CLUSTER', what, {
      next: 'check which node runs there; name others of your cluster: --endpoint A,B',
    });
  }

  /**
   * The first address that answers and belongs to a cluster. It is looked for before the call, so that no call
   * is made twice. All are asked at once, which shows whether one of them belongs to another cluster.
   */
  private async findNode(): Promise<string> {
    if (this.addresses.length === 0) this.addresses = await this.deps.defaultEndpoints();
    const [first = '', ...others] = this.addresses;
    if (others.length === 0) return first;
    const answers = await Promise.all(
      this.addresses.map(async (address) => ({ address, ...(await this.probe(address)) })),
    );
    const answering = answers.filter(({ status }) => status !== null);
    // Default endpoints may belong to different clusters; the first that answers is used.
    const isNamed = this.options.endpoint !== undefined;
    const members = (isNamed ? answering : answering.slice(0, 1)).filter(
      ({ status }) => status?.clusterId !== '',
    );
    const other = members.find(({ status }) => status?.clusterId !== members[0]?.status?.clusterId);
    if (other !== undefined) {
      const named = members.map(({ address, status }) => `${address} of ${status?.clusterId}`).join(', ');
      throw new QuorateError('WRONG_CLUSTER', `the endpoints are of different clusters: ${named}`, {
        next: 'nothing was done; name nodes of one cluster',
      });
    }
    // A node that refuses the user runs, and the call itself will say what is missing.
    const found = members[0] ?? answering[0] ?? answers.find(({ isRefused }) => isRefused);
    if (found !== undefined) return found.address;
    throw new QuorateError('UNAVAILABLE', `none of ${this.addresses.join(', ')} answers`);
  }

  private async probe(address: string): Promise<{ status: StatusResponse | null; isRefused: boolean }> {
    try {
      return {
        status: await callControl(this.deps.control, address, 'status', {}, PROBE_MS),
        isRefused: false,
      };
    } catch (error) {
      if (QuorateError.is(error)) return { status: null, isRefused: isAccessError(error) };
      throw error;
    }
  }

  /** Adds what the user gave to another command, so that it reaches the same cluster. */
  asTyped(command: string): string {
    if (!command.startsWith('quorate ') || / --(data|help)\b/.test(command)) return command;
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
   * Returns the error with a next step that can be pasted into a shell. `list`: the command that shows the valid
   * names.
   */
  explained(error: QuorateError, list: string): QuorateError {
    const isUnknownName = error.code === 'INVALID_ARGUMENT' && error.details['next'] === undefined;
    const next = isUnknownName ? `\`${list}\` shows what there is` : nextStepOf(error);
    const typed = next.replace(/`(quorate [^`]+)`/g, (_, command: string) => `\`${this.asTyped(command)}\``);
    return new QuorateError(error.code, error.message, { ...error.details, next: typed });
  }

  /** The result of the command, on standard output: as JSON if that was asked for, else as lines. */
  print(data: unknown, lines: readonly string[]): void {
    this.printData(data);
    this.printLines(lines);
  }

  /** Only with `--json`. */
  printData(data: unknown): void {
    if (this.options.json === true)
      this.deps.print(JSON.stringify(data, withPlainNames, this.isFrame ? 0 : 2));
  }

  /** Only without `--json`. Lines that begin with `!` are highlighted. */
  printLines(lines: readonly string[]): void {
    if (this.options.json === true) return;
    const { print, tty } = this.deps;
    const fitting = fitLines(lines, tty.width, this.isFrame && tty.screen !== null);
    for (const parts of fitting) {
      const isWarning = parts[0]?.startsWith('! ') === true;
      parts.forEach((part) => print(isWarning ? tty.emphasise(part) : part));
    }
  }

  /** A line that is no part of the result, on standard error. */
  printNote(line: string): void {
    this.deps.printError(line);
  }

  /**
   * Asks before something that is hard to undo, unless `--yes` was given. The user is shown what `preview`
   * returns first. Throws `REFUSED` if the answer is no, or there is no user to ask.
   */
  async confirm(what: string, preview?: () => Promise<readonly string[]>): Promise<void> {
    if (this.options.yes === true) return;
    const { ask } = this.deps.tty;
    if (ask === null) {
      throw new QuorateError(
        'REFUSED',
        `${what}: nothing was done, since there is no terminal to confirm it`,
        {
          next: 'repeat it with --yes',
        },
      );
    }
    if (preview !== undefined) (await preview()).forEach((line) => this.printNote(line));
    const answer = await ask(`${what}. Go on? [y/N] `);
    if (/^\s*y(es)?\s*$/i.test(answer)) return;
    throw new QuorateError('REFUSED', 'not confirmed: nothing was done', { next: 'answer y, or give --yes' });
  }
}

const LOST_ANSWERS: ReadonlySet<ErrorReason> = new Set(['DEADLINE_EXCEEDED', 'OUTCOME_UNKNOWN']);
const NOTHING_CHANGED = 'nothing was changed; check that node, or name others: --endpoint A,B';

function isReadOnly(method: ControlMethod, request: object): boolean {
  const { action = '' } = request as { action?: string };
  return (
    ['status', 'cluster', 'canStop', 'verify', 'traceKey'].includes(method) ||
    ['events', 'topKeys', 'slowCommands', 'clients', 'advice', 'traceClient', 'nodeReport'].includes(
      method,
    ) ||
    ['get', 'list', 'status'].includes(action)
  );
}

function interruptedCall(): QuorateError {
  return new QuorateError(
    'OUTCOME_UNKNOWN',
    'interrupted: the cluster may still do what it was asked to do',
    {
      next: '`quorate status` shows the state of the cluster',
    },
  );
}

/** In JSON `isAlive` is called `alive`. */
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

const MAY_BE_DONE = 'a write may have been applied all the same: read the key before you repeat it';
const SEE_HELP = '--help shows what the command accepts';

/** Where the advice for commands on the cluster doesn't fit. */
const NEXT_BY_CODE: Partial<Record<ErrorReason, string>> = {
  INVALID_ARGUMENT: SEE_HELP,
  OUTCOME_UNKNOWN: MAY_BE_DONE,
  DEADLINE_EXCEEDED: '`quorate status` shows whether all shards have a leader; --timeout waits longer',
  OUT_OF_MEMORY: 'nothing was written; `quorate doctor` says how to get more memory',
  PREFIX_FULL: 'nothing was written; `quorate rules list` shows the limit',
  READ_ONLY: 'nothing was written; `quorate status` shows why the cluster is read-only',
  TOO_LARGE: 'nothing was written; docs/settings.md has the limits',
};

export async function withCache<T>(run: ClusterRun, work: (cache: CacheClient) => Promise<T>): Promise<T> {
  let cache: CacheClient | null = null;
  try {
    cache = await run.deps.connect({ endpoints: [await run.chosenAddress()], deadline: run.timeoutMs });
    return await work(cache);
  } catch (error) {
    if (!QuorateError.is(error)) throw error;
    const next = error.details['next'] ?? NEXT_BY_CODE[error.code];
    throw next === undefined ? error : new QuorateError(error.code, error.message, { next });
  } finally {
    await cache?.close();
  }
}

/** The result of a write. After Ctrl-C it rejects with OUTCOME_UNKNOWN. */
export function awaitWrite<T>(run: CommandRun, write: Promise<T>): Promise<T> {
  return unlessInterrupted(run.deps.tty, write, () => new QuorateError('OUTCOME_UNKNOWN', 'interrupted'));
}

export function usageError(message: string, next = SEE_HELP): QuorateError {
  return new QuorateError('INVALID_ARGUMENT', message, { next });
}

/** Writes to standard output, as slowly as its reader reads. Returns false if the reader is gone, which is no failure. */
export async function writeOut(run: CommandRun, data: Uint8Array | string): Promise<boolean> {
  const error: NodeJS.ErrnoException | null = await run.deps.write(data);
  if (error === null) return true;
  if (error.code === 'EPIPE' || error.code === 'ECONNRESET') return false;
  throw new QuorateError('INTERNAL', `standard output can't be written: ${error.message}`, {
    next: 'the output is incomplete: check where it goes, and repeat the command',
  });
}
