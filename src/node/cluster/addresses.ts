/** The addresses that this node advertises and joins, and reports about those that don't lead to the right node. */
import type { MonoMs } from '../../base/index.js';
import type {
  Clock,
  ControlClient,
  ControlFailure,
  HelloResponse,
  Instance,
  Logger,
  Timers,
} from '../../ports/index.js';
import type { RespListener, RespRouting } from '../../settings/index.js';

// ---- advertised address -----------------------------------------------------------------------------------------
//
// The addresses that this node advertises to others: how they follow from the settings, and whether they lead to this node.
//
// A host name that can't be resolved is the usual mistake, and other nodes don't notice it: they just never hear of this node.
// So the node calls itself at its advertised address. Some networks let other nodes through and not the node itself, so a
// failure is only reported.

const RETRY_MS = 5000;
const CALL_MS = 2000;

/** The answer of a node that has not opened its directory yet. */
export const STILL_STARTING = 'this node is still starting';

export interface AdvertisedAddressDeps {
  readonly self: Instance;
  readonly client: ControlClient;
  readonly timers: Timers;
  readonly problems: AddressProblems;
  readonly isStopped: () => boolean;
}

/** Calls the address until this node answers there. */
export function checkAdvertisedAddress(deps: AdvertisedAddressDeps): void {
  const { self, client, timers, problems, isStopped } = deps;
  const address = self.addresses.grpc;
  client.call(address, 'hello', { from: self, clusterId: '' }, CALL_MS, (failure, response) => {
    if (isStopped()) return;
    const isStarting = failure?.message === STILL_STARTING;
    const problem = isStarting ? null : problemWith(self, failure, response);
    if (problem === null) problems.clear(address);
    else problems.note(address, `${problem}, and others are told that this node is there (--advertise-host)`);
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
  if (response === null) return failure?.message ?? `${grpc} does not answer`;
  return response.self.profile.nonce === self.profile.nonce ? null : `another node answers at ${grpc}`;
}

export function advertisedAddress(listening: string, advertiseHost: string): string {
  if (advertiseHost === '') return listening;
  const port = listening.slice(listening.lastIndexOf(':') + 1);
  const host =
    advertiseHost.includes(':') && !advertiseHost.startsWith('[') ? `[${advertiseHost}]` : advertiseHost;
  return `${host}:${port}`;
}

/** The address of the first listener with this routing; empty when there is none. */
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
 * Remembers addresses that don't lead to the right node: those of `--join`, and the one that this node advertises. Each problem
 * is logged at once, and again every minute while it lasts. `/readyz`, `quorate status` and `quorate doctor` show it. Without
 * that a wrong port looks like a slow cluster.
 */
export class AddressProblems {
  private readonly known = new Map<string, { readonly text: string; readonly toldAtMs: MonoMs }>();

  constructor(
    private readonly clock: Clock,
    private readonly logger: Logger,
  ) {}

  /** One sentence for each address. */
  list(): string[] {
    return [...this.known.values()].map(({ text }) => text);
  }

  /** `text`: a whole sentence that says what is wrong, and names the address. */
  note(address: string, text: string): void {
    const known = this.known.get(address);
    const nowMs = this.clock.monoMs();
    if (known?.text === text && nowMs - known.toldAtMs < LOG_INTERVAL_MS) return;
    this.known.set(address, { text, toldAtMs: nowMs });
    this.logger.warn('an address is wrong, or does not answer', { address, reason: text });
  }

  /** The address leads to the right node, or is not needed at the moment. */
  clear(address: string): void {
    this.known.delete(address);
  }
}
