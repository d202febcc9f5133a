/**
 * Runs operations of the CLI, such as `promote`, for an HTTP client (docs/design/copies.md). This file, the
 * operations and the SDK are loaded on first use.
 */
import { QuorateError } from '../../../foundation/base/index.js';
import { connectWith, type CacheClient, type ConnectOptions } from '../../../client/index.js';
import { AdminClient, type AdminPorts } from '../../../operations/cluster.js';
import type {
  ClientTransport,
  ControlClient,
  ControlFailure,
  ControlHandler,
  Entropy,
} from '../../../foundation/ports/index.js';
import { localTransport, NO_FORMATS } from '../local-client.js';
import type { Caller } from './node-calls.js';

export { explainKey } from '../../../operations/explain.js';
export { promote } from '../../../operations/promote.js';
export { abortRestore } from '../../../operations/restore.js';
export { collectSupportBundle } from '../../../operations/support-bundle.js';

const ABANDONED_SLEEP_MS = 10;
const ABANDONED: ControlFailure = { code: 'REJECTED', message: 'the client disconnected' };

/**
 * Runs `operation` with the caller's login. `timeoutMs` applies to each of its calls. Rejects with NOT_INITIALIZED if
 * this node isn't a member of a cluster.
 */
export async function runOperation<T>(
  caller: Caller,
  timeoutMs: number,
  operation: (admin: AdminClient) => Promise<T>,
): Promise<T> {
  if (caller.deps.nodeId() === 0)
    throw new QuorateError('NOT_INITIALIZED', 'this node is not a member of a cluster yet');
  const ports = new RequestPorts(caller);
  try {
    return await operation(new AdminClient(ports, timeoutMs));
  } finally {
    ports.close();
  }
}

/**
 * Connects an operation to this node's own handlers. The operation uses addresses only to identify members, and never
 * connects to them.
 *
 * Once the HTTP client has disconnected, all new calls fail. That is how an operation is stopped, since nothing
 * interrupts it directly.
 */
class RequestPorts implements AdminPorts {
  readonly entropy: Entropy;
  private readonly transport: ClientTransport;
  private isAbandoned = false;
  private readonly clients: CacheClient[] = [];
  private readonly sleepers = new Set<() => void>();

  constructor(private readonly caller: Caller) {
    this.entropy = caller.deps.entropy;
    this.transport = localTransport(caller);
    caller.request.onAbandoned(() => this.abandon());
  }

  readonly control: ControlClient = {
    call: (address, method, request, deadlineMs, done) => {
      const { timers } = this.caller.deps;
      let isOver = false;
      const finish: typeof done = (failure, response) => {
        if (isOver) return;
        isOver = true;
        cancel();
        done(failure, response);
      };
      const cancel = timers.after(deadlineMs, () =>
        finish(
          { code: 'OUTCOME_UNKNOWN', message: `${address} did not respond in time`, isTimeout: true },
          null,
        ),
      );
      timers.soon(() => this.handlerAt(address)(method, request, finish));
    },
  };

  readonly connect = async (options: ConnectOptions): Promise<CacheClient> => {
    if (this.isAbandoned) throw new QuorateError(ABANDONED.code, ABANDONED.message);
    const { clock, timers, entropy } = this.caller.deps;
    const ports = { clock, timers, entropy, transport: this.transport, formats: NO_FORMATS, tracer: null };
    const client = await connectWith(ports, options);
    this.clients.push(client);
    if (this.isAbandoned) this.abandon();
    return client;
  };

  readonly defaultEndpoints = (): Promise<string[]> => Promise.resolve([this.caller.deps.grpcAddress()]);

  readonly monoMs = (): number => this.caller.deps.clock.monoMs();

  /** After the client has disconnected, this sleeps only long enough to keep a loop from spinning. */
  readonly sleep = (ms: number): Promise<void> =>
    new Promise((resolve) => {
      const wake = (): void => {
        this.sleepers.delete(wake);
        cancel();
        resolve();
      };
      const cancel = this.caller.deps.timers.after(
        this.isAbandoned ? Math.min(ms, ABANDONED_SLEEP_MS) : ms,
        wake,
      );
      this.sleepers.add(wake);
    });

  /** Frees the operation's streams and timers. */
  close(): void {
    this.transport.close();
    for (const wake of this.sleepers) wake();
  }

  /** Returns the handler for a control call to the node at `address`. */
  private handlerAt(address: string): ControlHandler {
    const { deps, session } = this.caller;
    const node = address === deps.grpcAddress() ? deps.nodeId() : deps.memberAt(address);
    if (node === 0)
      return rejecting({ code: 'UNAVAILABLE', message: `${address} is not a node of this cluster` });
    return this.isAbandoned ? rejecting(ABANDONED) : session.control(node === deps.nodeId() ? 0 : node);
  }

  private abandon(): void {
    this.isAbandoned = true;
    for (const client of this.clients.splice(0)) void client.close();
    for (const wake of this.sleepers) wake();
  }
}

function rejecting(failure: ControlFailure): ControlHandler {
  return (_method, _request, reply) => reply(failure, null);
}
