/**
 * Derives the addresses that this node advertises. Warns if an advertised address or a `--join` address doesn't reach
 * the expected node.
 */
import { describesLoading, type MonoMs } from '../../foundation/base/index.js';
import type {
  Clock,
  ControlClient,
  ControlFailure,
  HelloResponse,
  Instance,
  Logger,
  Timers,
} from '../../foundation/ports/index.js';
import type { RespListener, RespRouting } from '../../foundation/settings/index.js';

// ---- advertised address -----------------------------------------------------------------------------------------
//
// Derives the advertised addresses from the settings, and checks that they reach this node.
//
// The usual mistake is a host name that doesn't resolve. Other nodes can't detect that, because they simply never reach
// this node. The node therefore calls itself at its advertised address. Some networks allow connections from other
// nodes but not from the node itself, so a failure is only a warning.

const RETRY_MS = 5000;
const CALL_MS = 2000;

/** The response from a node that hasn't opened its data directory yet. */
export const STILL_STARTING = 'this node is still starting';

/** Whether a node responded that it can't handle the call yet. Nothing is wrong with its address in that case. */
export function isStillStarting(failure: ControlFailure | null): boolean {
  return failure !== null && (failure.message === STILL_STARTING || describesLoading(failure.message));
}

export interface AdvertisedAddressDeps {
  readonly self: Instance;
  readonly client: ControlClient;
  readonly timers: Timers;
  readonly problems: AddressProblems;
  readonly isStopped: () => boolean;
}

/** Keeps calling the advertised address until this node responds there. */
export function checkAdvertisedAddress(deps: AdvertisedAddressDeps): void {
  const { self, client, timers, problems, isStopped } = deps;
  const address = self.addresses.grpc;
  client.call(address, 'hello', { from: self, clusterId: '' }, CALL_MS, (failure, response) => {
    if (isStopped()) return;
    const isStarting = isStillStarting(failure);
    const problem = isStarting ? null : problemWith(self, failure, response);
    if (problem === null) problems.clear(address);
    else problems.note(address, `${problem}, but this node advertises that address (--advertise-host)`);
    if (problem === null && !isStarting) return;
    timers.after(RETRY_MS, () => {
      if (!isStopped()) checkAdvertisedAddress(deps);
    });
  });
}

function problemWith(
  self: Instance,
  failure: ControlFailure | null,
  response: HelloResponse | null,
): string | null {
  const { grpc } = self.addresses;
  if (response === null) return failure?.message ?? `${grpc} isn't responding`;
  return response.self.profile.nonce === self.profile.nonce ? null : `a different node responds at ${grpc}`;
}

export function advertisedAddress(listening: string, advertiseHost: string): string {
  if (advertiseHost === '') return listening;
  const port = listening.slice(listening.lastIndexOf(':') + 1);
  const host =
    advertiseHost.includes(':') && !advertiseHost.startsWith('[') ? `[${advertiseHost}]` : advertiseHost;
  return `${host}:${port}`;
}

/** The address of the first listener with this routing mode, or '' if there is none. */
export function advertisedResp(
  listeners: readonly RespListener[],
  routing: RespRouting,
  advertiseHost: string,
): string {
  const first = listeners.find((listener) => listener.routing === routing);
  if (first === undefined) return '';
  return first.advertise === '' ? advertisedAddress(first.address, advertiseHost) : first.advertise;
}

const LOG_INTERVAL_MS = 60_000;

/**
 * Tracks `--join` and advertised addresses that don't reach the expected node. Each problem is logged immediately and
 * then once a minute, and is shown by `/readyz`, `quorate status` and `quorate doctor`. Otherwise, a wrong port would
 * look like a slow cluster.
 */
export class AddressProblems {
  private readonly known = new Map<string, { readonly text: string; readonly loggedAtMs: MonoMs }>();

  constructor(
    private readonly clock: Clock,
    private readonly logger: Logger,
  ) {}

  /** One sentence for each address. */
  list(): string[] {
    return [...this.known.values()].map(({ text }) => text);
  }

  /** `text` is a full sentence that describes the problem and names the address. */
  note(address: string, text: string): void {
    const known = this.known.get(address);
    const nowMs = this.clock.monoMs();
    if (known?.text === text && nowMs - known.loggedAtMs < LOG_INTERVAL_MS) return;
    this.known.set(address, { text, loggedAtMs: nowMs });
    this.logger.warn('an address is wrong or unreachable', { address, reason: text });
  }

  /** Records why a call to a `--join` address failed. */
  noteFailedJoin(address: string, failure: ControlFailure | null): void {
    if (isStillStarting(failure)) return this.clear(address);
    const reason = failure?.message ?? 'no response';
    this.note(address, `--join ${reason.startsWith(address) ? reason : `${address}: ${reason}`}`);
  }

  /** Called when the address reaches the expected node, or is no longer needed. */
  clear(address: string): void {
    this.known.delete(address);
  }
}
