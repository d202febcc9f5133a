/**
 * One run of a command that asks a cluster. It finds a node that answers, prints data on standard output and
 * everything else on standard error, and asks for confirmation.
 */
import { QuorateError, type ErrorReason } from '../../base/errors/index.js';
import type { NodeId } from '../../base/index.js';
import type { ControlMethod, ControlMethods, StatusResponse } from '../../ports/index.js';
import { fitLines } from '../../operations/text.js';
import type { CliDeps } from './cli-deps.js';
import { callControl } from '../../operations/control-call.js';
import { isAccessError, nextStepOf } from './failures.js';
import { unlessInterrupted } from '../../operations/interrupt.js';
import type { LoginFlags, TlsOptions } from './security/options.js';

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
