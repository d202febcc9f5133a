/**
 * Connects operations to their cluster. Every operation is a function `(admin, options, onProgress) -> result` that
 * takes an `AdminClient`. The client does its I/O through `AdminPorts`, which either the CLI or a node's HTTP API
 * implements (docs/design/copies.md).
 *
 * The result is the JSON that `--json` prints and the HTTP API returns, or only its `summary` if it has one. A failure is
 * a `QuorateError`, whose `next` hint is worded for the command line. This directory has no index, so that a command or a
 * node loads only the operations that it runs. The console imports health.ts, plans.ts and text.ts, which must stay pure.
 */
import {
  AddressBook,
  KnownAddress,
  QuorateError,
  type ErrorReason,
  type NodeId,
} from '../foundation/base/index.js';
import type { CacheClient, ConnectOptions } from '../client/index.js';
import type {
  ClusterResponse,
  ControlClient,
  ControlMethod,
  ControlMethods,
  Entropy,
  StatusResponse,
} from '../foundation/ports/index.js';

/**
 * Default timeouts. `backup` is how long a backup or restore retries without progress. `copy` limits each call of an
 * operation that copies keys, such as import or export, and is long enough for a leader election. `promotion` is how
 * long `quorate promote` waits for a following cluster to catch up.
 */
export const TIMEOUTS_MS = { backup: 60_000, copy: 30_000, promotion: 30_000 } as const;
/** How many nodes are queried concurrently. */
const CONCURRENCY_MAX = 64;
/** How long to wait for each node when probing several endpoints. */
const PROBE_MS = 2_000;
/** How much longer to wait if no node responded in time. DNS can be slow, and so can a login on a busy machine. */
const SLOW_PROBE_MS = 8_000;

const LOST_REPLIES: ReadonlySet<ErrorReason> = new Set(['DEADLINE_EXCEEDED', 'OUTCOME_UNKNOWN']);

const NOTHING_CHANGED = 'nothing was changed; check that node, or try other nodes with --endpoint A,B';

const MAY_HAVE_APPLIED = 'the write may still have been applied; read the key before you retry';

const SEE_HELP = 'run the command with --help for usage';

/** Advice for data commands, where the default advice for cluster commands doesn't apply. */
const NEXT_BY_CODE: Partial<Record<ErrorReason, string>> = {
  INVALID_ARGUMENT: SEE_HELP,
  OUTCOME_UNKNOWN: MAY_HAVE_APPLIED,
  DEADLINE_EXCEEDED: 'check with `quorate status` that every shard has a leader, or raise --timeout',
  LOADING: 'nothing was changed; `quorate status` shows the time left',
  OUT_OF_MEMORY: 'nothing was written; run `quorate doctor` for advice on memory',
  SHARD_FULL: 'nothing was written; `quorate doctor` shows why the shard has not been split',
  MEMORY_SHARE_EXCEEDED: 'nothing was written; retry in a few seconds, or raise memory.max',
  LOW_MEMORY: 'nothing was written; run `quorate doctor` for advice on memory',
  DISK_FULL:
    'nothing was written; free up disk space, or run `quorate doctor` for advice on disk.reserveBytes',
  PREFIX_FULL: 'nothing was written; `quorate rules list` shows the limit',
  READ_ONLY: 'nothing was written; `quorate status` shows why the cluster is read-only',
  TOO_LARGE: 'nothing was written; see docs/reference/settings.md for the limits',
};

export interface AdminPorts {
  readonly control: ControlClient;
  /** Rejects with the same errors as the SDK's `connect`. */
  connect(options: ConnectOptions): Promise<CacheClient>;
  /** The gRPC addresses to try if the caller specified none. */
  defaultEndpoints(): Promise<readonly string[]>;
  readonly entropy: Pick<Entropy, 'bytes'>;
  monoMs(): number;
  sleep(ms: number): Promise<void>;
  /**
   * Asks for confirmation before a step that is hard to undo. If the promise rejects, the step doesn't run. If this
   * port is absent, the step goes ahead.
   */
  confirm?(what: string): Promise<void>;
  /**
   * Registers a listener that runs if the user cancels the operation. Returns a function that removes the listener. If
   * this port is absent, there is no cancellation.
   */
  onInterrupt?(listener: () => void): () => void;
}

/** Sends control calls to any responsive node of one cluster. */
export class AdminClient {
  /** The node that responded most recently. */
  private address: string | null = null;
  private book: AddressBook;
  /** The cluster id from the first response. Empty until then. */
  protected clusterId = '';

  constructor(
    readonly ports: AdminPorts,
    /** The timeout for one call. */
    readonly timeoutMs: number,
    /** The gRPC addresses to use. Undefined if the caller specified none. */
    private readonly endpoints?: readonly string[],
  ) {
    this.book = bookOf(endpoints ?? []);
  }

  /** A client for one node of the same cluster. */
  at(address: string): AdminClient {
    const client = new AdminClient(this.ports, this.timeoutMs, [address]);
    client.clusterId = this.clusterId;
    return client;
  }

  /** Returns the node's own status. Fails if a different node now has that address. */
  async statusOfNode(id: NodeId, address: string): Promise<StatusResponse> {
    const status = await this.at(address).call('status', {});
    if (status.nodeId === id) return status;
    const found = status.nodeId === 0 ? 'a node that belongs to no cluster' : `node ${status.nodeId}`;
    throw new QuorateError(
      'UNAVAILABLE',
      `node ${id} is no longer at ${address}: ${found} responds there instead`,
      {
        next: 'check whether and where it is running with quorate node list',
      },
    );
  }

  /** Adds fallback addresses to use if none of the endpoints responds anymore. */
  addAddresses(addresses: readonly string[]): void {
    const known = this.book.all.map(({ address }) => address);
    this.book.advertise([...known, ...addresses].map((address) => ({ address })));
  }

  /** Describes the cluster, and adds its live nodes' addresses, because a long command may outlive the node that it uses. */
  async describe(
    request: ControlMethods['cluster']['request'],
    deadlineMs?: number,
  ): Promise<ClusterResponse> {
    const cluster = await this.call('cluster', request, deadlineMs);
    this.addAddresses(cluster.nodes.filter(({ isAlive }) => isAlive).map(({ addresses }) => addresses.grpc));
    return cluster;
  }

  /** The address of the node that calls are sent to. */
  async chosenAddress(): Promise<string> {
    return (this.address ??= await this.findNode());
  }

  /**
   * Calls the first address that responds. After a failure, that address moves to the end of the list. If the user
   * cancels a call that changes something, the call rejects with `interrupted()`.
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
        const reply = await callControl(this.ports.control, address, method, request, deadlineMs);
        this.checkCluster(address, reply);
        return reply;
      } catch (error) {
        this.address = null;
        this.book.passOver(this.book.get(address));
        throw error;
      }
    };
    if (!isReadOnly(method, request)) return unlessInterrupted(this.ports, ask(), interrupted);
    try {
      return await ask();
    } catch (error) {
      if (!QuorateError.is(error) || !LOST_REPLIES.has(error.code)) throw error;
      throw new QuorateError(error.code, error.message, { next: NOTHING_CHANGED });
    }
  }

  /** Throws if the response names a different cluster than earlier ones did. Addresses can be reused. */
  private checkCluster(address: string, reply: object): void {
    const { clusterId = '' } = reply as { clusterId?: string };
    if (clusterId === '') return;
    if (this.clusterId === '') this.clusterId = clusterId;
    if (this.clusterId === clusterId) return;
    const what = `${address} now belongs to cluster ${clusterId}, but earlier responses came from cluster ${this.clusterId}`;
    throw new QuorateError('WRONG_CLUSTER', what, {
      next: 'check which node is running there, or specify other nodes of your cluster with --endpoint A,B',
    });
  }

  /**
   * Finds the first address that responds and belongs to a cluster. It probes with status calls, because trying the
   * actual call on one address after another could run that call twice. All addresses are probed at once, which also
   * reveals whether any of them belongs to another cluster.
   */
  private async findNode(): Promise<string> {
    if (this.book.all.length === 0) this.book = bookOf(await this.ports.defaultEndpoints());
    const addresses = this.book.inOrder().map(({ address }) => address);
    const [first = '', ...others] = addresses;
    if (others.length === 0) return first;
    const probeAll = (deadlineMs: number): Promise<(StatusResponse | QuorateError)[]> =>
      Promise.all(
        addresses.map((address) =>
          orFailure(callControl(this.ports.control, address, 'status', {}, deadlineMs)),
        ),
      );
    let replies = await probeAll(PROBE_MS);
    if (
      replies.every(isUnreachable) &&
      replies.filter(QuorateError.is).some(isLate) &&
      this.timeoutMs > PROBE_MS
    )
      replies = await probeAll(Math.min(SLOW_PROBE_MS, this.timeoutMs - PROBE_MS));
    const replying = replies.flatMap((reply, i) =>
      QuorateError.is(reply) ? [] : { address: addresses[i], clusterId: reply.clusterId },
    );
    // Default endpoints may belong to different clusters; the first that answers is used.
    const compared = this.endpoints === undefined ? replying.slice(0, 1) : replying;
    const members = compared.filter(({ clusterId }) => clusterId !== '');
    if (members.some(({ clusterId }) => clusterId !== members[0]?.clusterId)) {
      const named = members.map(({ address, clusterId }) => `${address} in ${clusterId}`).join(', ');
      throw new QuorateError('WRONG_CLUSTER', `the endpoints belong to different clusters: ${named}`, {
        next: 'nothing was changed; specify nodes from only one cluster',
      });
    }
    const found =
      (members[0] ?? replying[0])?.address ?? addresses[replies.findIndex((reply) => !isUnreachable(reply))];
    if (found !== undefined) {
      this.book.get(found).isProven = true;
      return found;
    }
    const reasons = new Set(replies.filter(QuorateError.is).map(({ message }) => dnsProblemIn(message)));
    const parts = [`no response from ${addresses.join(', ')}`, ...reasons];
    throw new QuorateError('UNAVAILABLE', parts.filter((part) => part !== '').join('; '));
  }
}

/** A node that denies access is running, and the actual call will report what is missing. */
function isUnreachable(reply: StatusResponse | QuorateError): boolean {
  return QuorateError.is(reply) && !isAccessError(reply);
}

function isLate(error: QuorateError): boolean {
  return error.code === 'DEADLINE_EXCEEDED' || isStillResolving(error);
}

function bookOf(endpoints: readonly string[]): AddressBook {
  return new AddressBook(endpoints, (address) => new KnownAddress(address));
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
      'nodeLoad',
    ].includes(method) ||
    ['get', 'list', 'status'].includes(action)
  );
}

function interruptedCall(): QuorateError {
  return new QuorateError('OUTCOME_UNKNOWN', 'interrupted: the cluster may still carry out the request', {
    next: '`quorate status` shows the state of the cluster',
  });
}

/** Runs `work` with an SDK client that is connected to the same node as the control calls. */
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

/** Whether the node rejected the user rather than the request. */
export function isAccessError({ code }: QuorateError): boolean {
  return code === 'UNAUTHENTICATED' || code === 'PERMISSION_DENIED' || code === 'QUOTA_EXCEEDED';
}

/** Whether a call's time ran out during the lookup of the host's name. Another call can use the lookup's answer. */
export function isStillResolving({ details }: QuorateError): boolean {
  return details['waitingFor'] === 'DNS';
}

/** The part of a failed call's message that is about DNS, or ''. */
export function dnsProblemIn(message: string): string {
  return /(?:the )?DNS [^;]+/.exec(message)?.[0] ?? '';
}

/** Resolves to the `QuorateError` instead of rejecting with it. */
export async function orFailure<T>(work: Promise<T>): Promise<T | QuorateError> {
  try {
    return await work;
  } catch (error) {
    if (QuorateError.is(error)) return error;
    throw error;
  }
}

/** Queries many nodes with limited concurrency. The results are in the same order as the nodes. */
export async function mapConcurrently<N, T>(nodes: readonly N[], ask: (node: N) => Promise<T>): Promise<T[]> {
  const results: T[] = [];
  const left = nodes.entries();
  const work = async (): Promise<void> => {
    for (const [i, node] of left) results[i] = await ask(node);
  };
  await Promise.all(Array.from({ length: Math.min(CONCURRENCY_MAX, nodes.length) }, work));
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
      else if (failure?.isResolving === true)
        reject(new QuorateError(failure.code, failure.message, { waitingFor: 'DNS' }));
      else reject(new QuorateError(failure?.code ?? 'INTERNAL', failure?.message ?? 'no response'));
    });
  });
}

/**
 * Detects that the caller has canceled, for example with Ctrl-C. Work that the cluster has already been asked to do
 * continues.
 */
export class Interrupt {
  readonly fired: Promise<void>;
  /** Stops listening. */
  readonly dispose: () => void;
  hasFired = false;

  constructor(ports: Pick<AdminPorts, 'onInterrupt'>) {
    let resolveFired = (): void => undefined;
    this.fired = new Promise((resolve) => (resolveFired = resolve));
    const listener = (): void => {
      this.hasFired = true;
      resolveFired();
    };
    this.dispose = ports.onInterrupt?.(listener) ?? (() => undefined);
  }
}

/**
 * Waits for `reply`. If interrupted first, rejects with `interrupted()`, which explains what continues in the cluster.
 */
export async function unlessInterrupted<T>(
  ports: Pick<AdminPorts, 'onInterrupt'>,
  reply: Promise<T>,
  interrupted: () => QuorateError,
): Promise<T> {
  const interrupt = new Interrupt(ports);
  const rejection = interrupt.fired.then(() => {
    throw interrupted();
  });
  try {
    return await Promise.race([reply, rejection]);
  } finally {
    interrupt.dispose();
  }
}
