/**
 * Chooses the node that the SDK, the proxy or the CLI tries next (docs/design/clients.md#reaching-a-node). It does no I/O.
 *
 * A caller uses the node that it prefers for as long as that node answers. Otherwise it tries the address that failed least
 * recently, and all addresses that were neither listed nor ever reached share a single turn.
 */
import { Backoff } from './backoff.js';
import type { MonoMs } from './ids.js';

export const RECONNECT_BACKOFF = new Backoff(20, 500);
/** After this long, a node that has worked before has probably recovered. */
const FAILURE_COUNTS_FOR_MS = 10_000;

export interface AddressPorts {
  readonly clock: { monoMs(): MonoMs };
  readonly entropy: { below(limit: number): number };
}

export class KnownAddress {
  status: 'unknown' | 'healthy' | 'failing' = 'unknown';
  /** It left requests unanswered. A frozen or cut-off node may still accept connections, so only an answer clears this. */
  isSilent = false;
  /** False for an endpoint that no node advertises. Each connection to it may reach a different node. */
  isAdvertised = false;
  /** Whether the user listed it, or it has accepted a connection. Other addresses may be on a network that we can't reach. */
  isProven = false;
  /** Whether its node is in the caller's zone. */
  isLocal = false;
  failures = 0;
  /** It isn't tried again before this time. */
  retryAt: MonoMs = 0;
  /** Its place in line. 0 is the front. */
  turn = 0;

  constructor(readonly address: string) {}

  hasFailedRecently(now: MonoMs): boolean {
    return this.status === 'failing' && (!this.isProven || now - this.retryAt <= FAILURE_COUNTS_FOR_MS);
  }
}

export class AddressBook<Known extends KnownAddress = KnownAddress> {
  /** The advertised addresses, those in the caller's zone first, and then the endpoints. */
  all: readonly Known[] = [];
  /** They are called when an address has gone silent, so that every stream can leave it. */
  readonly silenceListeners = new Set<(address: string) => void>();
  private byAddress = new Map<string, Known>();
  private lastTurn = 0;
  private unprovenTurn = 0;

  /** Among equal addresses, the one at `offset` is first. A random offset spreads callers over the nodes. */
  constructor(
    readonly endpoints: readonly string[],
    private readonly create: (address: string) => Known,
    private readonly zone = '',
    private readonly offset = 0,
  ) {
    this.advertise([]);
  }

  /** Replaces the nodes' addresses. The endpoints and the `kept` addresses stay. */
  advertise(nodes: readonly { address: string; zone?: string }[], kept: readonly string[] = []): void {
    const zones = new Map(nodes.map(({ address, zone }) => [address, zone]));
    const all = [...new Set([...zones.keys(), ...this.endpoints, ...kept])].map((each) => this.get(each));
    for (const known of all) {
      known.isAdvertised = zones.has(known.address);
      known.isLocal = this.zone !== '' && zones.get(known.address) === this.zone;
      known.isProven ||= this.endpoints.includes(known.address);
    }
    this.all = all.sort((a, b) => Number(b.isLocal) - Number(a.isLocal));
    this.byAddress = new Map(all.map((known) => [known.address, known]));
  }

  /** Nothing is remembered about an address that isn't in the book. */
  get(address: string): Known {
    return this.byAddress.get(address) ?? this.create(address);
  }

  /** The addresses in the order in which to try them. */
  inOrder(): Known[] {
    const first = this.offset % this.all.length;
    const turnOf = ({ isProven, turn }: Known): number => (isProven ? turn : this.unprovenTurn);
    return [...this.all.slice(first), ...this.all.slice(0, first)].sort(
      (a, b) =>
        turnOf(a) - turnOf(b) ||
        Number(b.isProven) - Number(a.isProven) ||
        a.turn - b.turn ||
        Number(b.isLocal) - Number(a.isLocal) ||
        Number(b.status === 'healthy') - Number(a.status === 'healthy'),
    );
  }

  /** Returns the first eligible address. If it is unproven, all such addresses have had their turn. */
  next(isEligible: (known: Known) => boolean = () => true): Known | undefined {
    const known = this.inOrder().find(isEligible);
    if (known?.isProven === false) this.unprovenTurn = this.passOver(known);
    return known;
  }

  /** Sends the address to the back of the line, without blaming it. */
  passOver(known: Known): number {
    return (known.turn = ++this.lastTurn);
  }

  onAnswer(known: Known): void {
    if (known.status === 'healthy') return;
    known.status = 'healthy';
    known.isProven = true;
    known.isSilent = false;
    known.failures = known.retryAt = known.turn = 0;
  }

  onFailure(known: Known, { clock, entropy }: AddressPorts): void {
    known.status = 'failing';
    known.retryAt = clock.monoMs() + RECONNECT_BACKOFF.jitteredMs(++known.failures, entropy);
    this.passOver(known);
  }

  onSilence(known: Known, ports: AddressPorts): void {
    this.onFailure(known, ports);
    known.isSilent = true;
    for (const listener of [...this.silenceListeners]) listener(known.address);
  }
}

/**
 * Takes one long-lived stream through the addresses. A node may be of no use to this stream although it answers others, so
 * each round tries all of them. Only later rounds back off.
 */
export class AddressRounds {
  /** The stream's current or last address. */
  address = '';
  /** The number of rounds that have failed since `reset`. */
  failedCount = 0;
  private readonly left = new Set<string>();

  constructor(
    private readonly book: AddressBook,
    private readonly ports: AddressPorts,
  ) {}

  next(preferred = ''): string {
    const { book, left } = this;
    if (preferred !== '' && book.get(preferred).status !== 'failing') return (this.address = preferred);
    // Otherwise an endpoint that has failed once would wait for a timeout at each unreachable address.
    const mayReturn = !book.get(this.address).isProven;
    const now = this.ports.clock.monoMs();
    const known = book.next(
      ({ address, isProven, retryAt }) => !left.has(address) || (mayReturn && isProven && retryAt <= now),
    );
    return (this.address = (known ?? book.next())?.address ?? '');
  }

  /** Whether the stream has left at most one address since it last worked. */
  get isFirstMove(): boolean {
    return this.failedCount === 0 && this.left.size <= 1;
  }

  /** The stream has left its address. Returns how long to wait before `next`. */
  leave(): number {
    this.left.add(this.address);
    if (this.book.all.every(({ address }) => this.left.has(address))) {
      this.left.clear();
      this.failedCount++;
    }
    return this.failedCount === 0 ? 0 : RECONNECT_BACKOFF.jitteredMs(this.failedCount, this.ports.entropy);
  }

  /** Returns a better address if the stream may be at this silent node. An endpoint may lead to any node. */
  awayFrom(silent: string): string | undefined {
    const { isAdvertised } = this.book.get(silent);
    const own = this.book.get(this.address);
    if (silent !== own.address && (own.isAdvertised || !isAdvertised)) return undefined;
    return this.book.next(
      (known) => known !== own && known.status !== 'failing' && (known.isProven || isAdvertised),
    )?.address;
  }

  /** The stream works. */
  reset(): void {
    this.left.clear();
    this.failedCount = 0;
  }
}
