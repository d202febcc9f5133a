/**
 * How an operation reaches its cluster. Every operation is a function `(admin, options, onProgress) -> result` on an
 * `AdminClient`, whose ports come from the command line or from a node's HTTP API (docs/decisions/0089-operations.md).
 */
import { QuorateError, type ErrorReason, type NodeId } from '../base/index.js';
import type { CacheClient, ConnectOptions } from '../client/index.js';
import type {
  ControlClient,
  ControlMethod,
  ControlMethods,
  Entropy,
  StatusResponse,
} from '../ports/index.js';

/** Default timeouts. For backups and restores: how long to retry without progress. For copies: one call, which outlasts an election. */
export const TIMEOUTS_MS = { backup: 60_000, copy: 30_000, promotion: 30_000 } as const;
/** Nodes that are asked at the same time. */
const ASKED_AT_ONCE = 64;
/** How long one of several nodes may take to show that it is there. */
const PROBE_MS = 2_000;

const LOST_ANSWERS: ReadonlySet<ErrorReason> = new Set(['DEADLINE_EXCEEDED', 'OUTCOME_UNKNOWN']);

const NOTHING_CHANGED = 'nothing was changed; check that node, or name others: --endpoint A,B';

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
  TOO_LARGE: 'nothing was written; docs/reference/settings.md has the limits',
};

export interface AdminPorts {
  readonly control: ControlClient;
  /** Rejects as `connect` of the SDK does. */
  connect(options: ConnectOptions): Promise<CacheClient>;
  /** gRPC addresses to try if the caller has named none. */
  defaultEndpoints(): Promise<readonly string[]>;
  readonly entropy: Pick<Entropy, 'bytes'>;
  monoMs(): number;
  sleep(ms: number): Promise<void>;
  /** Called before a step that is hard to undo; rejects to prevent it. Without this port, the step is taken. */
  confirm?(what: string): Promise<void>;
  /** Calls the listener if the caller gives up, until the returned function is called. Without this port, it never does. */
  onInterrupt?(listener: () => void): () => void;
}

/** Makes control calls at any node of one cluster that answers. */
export class AdminClient {
  /** The node that answered last. */
  private address: string | null = null;
  private addresses: readonly string[];
  /** The cluster to which the first answer belonged; empty before that. */
  protected clusterId = '';

  constructor(
    readonly ports: AdminPorts,
    /** For one call. */
    readonly timeoutMs: number,
    /** Undefined if the caller has named none. */
    private readonly endpoints?: readonly string[],
  ) {
    this.addresses = endpoints ?? [];
  }

  /** A client for one node of the same cluster. */
  at(address: string): AdminClient {
    const client = new AdminClient(this.ports, this.timeoutMs, [address]);
    client.clusterId = this.clusterId;
    return client;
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

  /** Nodes to ask when none of the endpoints answers any more. */
  addAddresses(addresses: readonly string[]): void {
    this.addresses = [...new Set([...this.addresses, ...addresses])];
  }

  /** The address of the node that is asked. */
  async chosenAddress(): Promise<string> {
    return (this.address ??= await this.findNode());
  }

  /**
   * Asks the first address that answers; after a failure that one is the last choice. An interrupt during a call that
   * changes something rejects with `interrupted()`.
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
        const answer = await callControl(this.ports.control, address, method, request, deadlineMs);
        this.checkCluster(address, answer);
        return answer;
      } catch (error) {
        this.address = null;
        this.addresses = [...this.addresses.filter((other) => other !== address), address];
        throw error;
      }
    };
    if (!isReadOnly(method, request)) return unlessInterrupted(this.ports, ask(), interrupted);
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
    if (this.addresses.length === 0) this.addresses = await this.ports.defaultEndpoints();
    const [first = '', ...others] = this.addresses;
    if (others.length === 0) return first;
    const answers = await Promise.all(
      this.addresses.map(async (address) => ({ address, ...(await this.probe(address)) })),
    );
    const answering = answers.filter(({ status }) => status !== null);
    // Default endpoints may belong to different clusters; the first that answers is used.
    const isNamed = this.endpoints !== undefined;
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
    const status = await orFailure(callControl(this.ports.control, address, 'status', {}, PROBE_MS));
    return QuorateError.is(status)
      ? { status: null, isRefused: isAccessError(status) }
      : { status, isRefused: false };
  }
}

function isReadOnly(method: ControlMethod, request: object): boolean {
  const { action = '' } = request as { action?: string };
  return (
    ['status', 'cluster', 'canStop', 'verify', 'traceKey'].includes(method) ||
    [
      'events',
      'topKeys',
      'slowCommands',
      'clients',
      'transactions',
      'advice',
      'traceClient',
      'nodeReport',
    ].includes(method) ||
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

/** Runs the work with an SDK client, at the node that control calls go to. */
export async function withCache<T>(admin: AdminClient, work: (cache: CacheClient) => Promise<T>): Promise<T> {
  let cache: CacheClient | null = null;
  try {
    cache = await admin.ports.connect({
      endpoints: [await admin.chosenAddress()],
      deadline: admin.timeoutMs,
    });
    return await work(cache);
  } catch (error) {
    if (!QuorateError.is(error)) throw error;
    const next = error.details['next'] ?? NEXT_BY_CODE[error.code];
    throw next === undefined ? error : new QuorateError(error.code, error.message, { next });
  } finally {
    await cache?.close();
  }
}

export function usageError(message: string, next = SEE_HELP): QuorateError {
  return new QuorateError('INVALID_ARGUMENT', message, { next });
}

/** Whether a node has refused the user, and not the request. */
export function isAccessError({ code }: QuorateError): boolean {
  return code === 'UNAUTHENTICATED' || code === 'PERMISSION_DENIED' || code === 'QUOTA_EXCEEDED';
}

/** Resolves to the `QuorateError` in the place of rejecting with it. */
export async function orFailure<T>(work: Promise<T>): Promise<T | QuorateError> {
  try {
    return await work;
  } catch (error) {
    if (QuorateError.is(error)) return error;
    throw error;
  }
}

/** Asks many nodes, a few at a time. The results are in the order of the nodes. */
export async function askInTurns<N, T>(nodes: readonly N[], ask: (node: N) => Promise<T>): Promise<T[]> {
  const results: T[] = [];
  const left = nodes.entries();
  const work = async (): Promise<void> => {
    for (const [i, node] of left) results[i] = await ask(node);
  };
  await Promise.all(Array.from({ length: Math.min(ASKED_AT_ONCE, nodes.length) }, work));
  return results;
}

export function callControl<M extends ControlMethod>(
  control: ControlClient,
  address: string,
  method: M,
  request: ControlMethods[M]['request'],
  deadlineMs: number,
): Promise<ControlMethods[M]['response']> {
  return new Promise((resolve, reject) => {
    control.call(address, method, request, deadlineMs, (failure, response) => {
      if (response) resolve(response);
      else if (failure?.isTimeout === true) reject(new QuorateError('DEADLINE_EXCEEDED', failure.message));
      else reject(new QuorateError(failure?.code ?? 'INTERNAL', failure?.message ?? 'no answer'));
    });
  });
}

/** Notices that the caller gives up, for example by Ctrl-C. What the cluster was asked to do continues. */
export class Interrupt {
  readonly came: Promise<void>;
  /** Stops listening. */
  readonly forget: () => void;
  hasCome = false;

  constructor(ports: Pick<AdminPorts, 'onInterrupt'>) {
    let resolveCame = (): void => undefined;
    this.came = new Promise((resolve) => (resolveCame = resolve));
    const listener = (): void => {
      this.hasCome = true;
      resolveCame();
    };
    this.forget = ports.onInterrupt?.(listener) ?? (() => undefined);
  }
}

/** The answer. If an interrupt comes first, rejects with `interrupted()`, which says what goes on in the cluster. */
export async function unlessInterrupted<T>(
  ports: Pick<AdminPorts, 'onInterrupt'>,
  answer: Promise<T>,
  interrupted: () => QuorateError,
): Promise<T> {
  const interrupt = new Interrupt(ports);
  const rejection = interrupt.came.then(() => {
    throw interrupted();
  });
  try {
    return await Promise.race([answer, rejection]);
  } finally {
    interrupt.forget();
  }
}
