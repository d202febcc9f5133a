/** Keeps the proxy's address book current, with health checks and the nodes' own list. */
import { AddressBook, isAddress, KnownAddress } from '../foundation/base/index.js';
import { contentOf, elementsOf, ERROR } from './frames.js';
import { Link, NOT_RESP, type LinkListener } from './link.js';
import { TICK_MS, type ProxyOptions, type ProxyPorts } from './options.js';

const CHECK_EVERY_MS = 300;
/** A node that doesn't answer a health check for this long is failing. */
export const SILENT_MS_MAX = 1_500;
/** Nodes notice an outage up to a second apart, because an idle link between them carries one frame a second. */
const OUTAGE_NOTICED_MS_MAX = 1_200 + CHECK_EVERY_MS;
/** How long a new connection may take to deliver its first reply. */
export const CONNECT_MS_MAX = 5_000;
const LIST_EVERY_MS = 10_000;
const NOT_QUORATE = "it doesn't know the SESSION command, so it isn't a Quorate node's standalone Redis port";

export const NODE_IS_FULL = 'ERR max number of clients';
/** Starts the reply of a node that serves some shards, and whose problem the other nodes may have too. */
const OUTAGE = 'CLUSTERDOWN';
export const HEALTH = ['SESSION', 'HEALTH'];

export class KnownNode extends KnownAddress implements LinkListener {
  problem = '';
  /** Whether a failing node still answers. If most shards are down, all nodes fail, but those that answer serve the rest. */
  answers = false;
  /** The number of links that use this address, apart from the health check's. */
  users = 0;
  /** `Scripts.doubts` when the node last got the scripts. */
  restoredDoubts = 0;
  private link: Link | null = null;
  private isChecking = false;
  private restMs = 0;
  private failingMs = 0;

  constructor(
    address: string,
    private readonly ports: ProxyPorts,
    private readonly nodes: Nodes,
  ) {
    super(address);
  }

  /** Whether something other than a node's Redis port is at this address. */
  get isForeign(): boolean {
    return this.problem === NOT_RESP || this.problem === NOT_QUORATE;
  }

  /** Whether the node has reported an outage so recently that the other nodes may not have noticed it yet. */
  get hasNewOutage(): boolean {
    return this.problem.startsWith(OUTAGE) && this.failingMs < OUTAGE_NOTICED_MS_MAX;
  }

  check(): void {
    this.failingMs = this.status === 'failing' ? this.failingMs + TICK_MS : 0;
    this.link?.tick();
    if (this.link !== null && this.isChecking) {
      if (this.link.silentMs >= SILENT_MS_MAX) this.fail("it doesn't respond");
      if (this.link.silentMs >= CONNECT_MS_MAX) this.disconnect();
    } else if ((this.restMs -= TICK_MS) <= 0) {
      this.restMs = CHECK_EVERY_MS;
      this.isChecking = true;
      this.link ??= new Link(this.ports.connect, this.address, this);
      this.link.silentMs = 0;
      this.link.add(HEALTH);
      this.link.flush();
    }
  }

  stopChecking(): void {
    this.disconnect();
    if (this.status === 'healthy') this.status = 'unknown';
  }

  /** Takes a reply to SESSION HEALTH from any connection. */
  onHealth(reply: Uint8Array): void {
    if (reply[0] === ERROR) {
      const text = contentOf(reply);
      // A full node still serves the connections that it has.
      if (text.startsWith(NODE_IS_FULL)) return;
      return /^(ERR unknown command|NOAUTH)/.test(text) ? this.fail(NOT_QUORATE) : this.fail(text, true);
    }
    if (this.status === 'failing')
      this.ports.logger.info('a node is usable again', { address: this.address });
    this.nodes.book.onAnswer(this);
    this.problem = '';
  }

  fail(why: string, answers = false): void {
    const dns =
      answers || why === NOT_RESP || why === NOT_QUORATE ? '' : this.ports.dnsProblemOf?.(this.address);
    const problem = dns && !why.includes(dns) ? `${why}; ${dns}` : why;
    if (this.status !== 'failing')
      this.ports.logger.warn('a node is unusable', { address: this.address, why: problem });
    this.nodes.book.onFailure(this, this.ports);
    this.problem = problem;
    this.answers = answers;
  }

  onFrame(bytes: Uint8Array, start: number, end: number): void {
    this.isChecking = false;
    this.onHealth(bytes.subarray(start, end));
  }

  onLost(problem: string): void {
    // A healthy node may close a connection too, so only a new connection's failure counts.
    if (this.link?.hasReplied !== true || problem === NOT_RESP) this.fail(problem);
    this.link = null;
  }

  private disconnect(): void {
    this.link?.destroy();
    this.link = null;
  }
}

export class Nodes {
  readonly book: AddressBook<KnownNode>;
  private listDueMs = 0;
  private lastSummary = '';

  constructor(
    ports: ProxyPorts,
    private readonly options: ProxyOptions,
  ) {
    this.book = new AddressBook(
      options.seeds,
      (address) => new KnownNode(address, ports, this),
      options.zone,
    );
  }

  /** In order of preference. */
  get all(): readonly KnownNode[] {
    return this.book.all;
  }

  /** Whether the node is outside the proxy's zone, although that has a healthy one. */
  hasCloserThan({ isLocal }: KnownNode): boolean {
    return !isLocal && this.options.zone !== '' && this.all.find(isHealthy)?.isLocal === true;
  }

  get hasHealthy(): boolean {
    return this.all.some(isHealthy);
  }

  /** Whether a silent connection to an unlisted address may have reached a failing node, and could use a healthy one. */
  get areListedMixed(): boolean {
    const listed = this.all.filter(({ isAdvertised }) => isAdvertised);
    return listed.some(isHealthy) && listed.some(({ status }) => status === 'failing');
  }

  /** Whether connections should leave this node. */
  hasBetterThan({ status, answers }: KnownNode): boolean {
    return status === 'failing' && (this.hasHealthy || (!answers && this.all.some(isAnswering)));
  }

  get areAllForeign(): boolean {
    return this.all.every((node) => node.isForeign);
  }

  /** Returns the best node. `avoided` is chosen only if all others are failing. */
  choose(avoided: KnownNode | null): KnownNode {
    const { book } = this;
    const preferred = this.all.find(isHealthy);
    if (avoided !== null) book.passOver(avoided);
    else if (preferred !== undefined) return preferred;
    const other = book.next((node) => node !== avoided && node.status !== 'failing');
    return (other ?? preferred ?? book.next(isAnswering) ?? book.next()) as KnownNode;
  }

  /** Returns true if anything that decides whether a connection should move has changed since the last call. */
  takeChange(): boolean {
    const last = this.lastSummary;
    this.lastSummary = this.all
      .map(({ address, status, answers, isAdvertised }) => `${address} ${status} ${answers} ${isAdvertised}`)
      .join();
    return this.lastSummary !== last;
  }

  get isListingDue(): boolean {
    return this.listDueMs <= 0 && this.options.discovers;
  }

  /** Returns true if the caller should send SESSION NODES now. */
  claimListing(): boolean {
    if (!this.isListingDue) return false;
    this.listDueMs = LIST_EVERY_MS;
    return true;
  }

  /** Takes the reply to SESSION NODES, or null if there is none, so that another connection should ask. */
  onListing(reply: Uint8Array | null): void {
    if (reply === null) this.listDueMs = 0;
    const listed = elementsOf(reply ?? undefined)
      .map((node) => elementsOf(node).map(contentOf))
      .map(([address = '', zone = '']) => ({ address, zone }))
      .filter(({ address }) => isAddress(address));
    if (listed.length === 0) return;
    const before = this.all;
    const used = before.filter(({ users }) => users > 0).map(({ address }) => address);
    this.book.advertise(listed, used);
    for (const node of before) if (!this.all.includes(node)) node.stopChecking();
  }

  /**
   * Checks the nodes in use, and all nodes up to the first healthy one, which new connections will use. An unlisted address
   * may lead to any node.
   */
  tick(): void {
    this.listDueMs -= TICK_MS;
    const checksAll = this.all.some(({ isAdvertised, users }) => !isAdvertised && users > 0);
    let hasFound = false;
    for (const node of this.all) {
      if (node.users > 0 || !hasFound || checksAll) node.check();
      else node.stopChecking();
      hasFound ||= isHealthy(node);
    }
  }

  close(): void {
    for (const node of this.all) node.stopChecking();
  }
}

function isHealthy(node: KnownNode): boolean {
  return node.status === 'healthy';
}

function isAnswering(node: KnownNode): boolean {
  return node.status === 'failing' && node.answers;
}
