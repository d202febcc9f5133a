/**
 * The simulated network, which carries peer frames, client streams, control calls and HTTP over `SimLoop`, with delays,
 * losses, duplicates, reordering, resets and partitions. One `SimNetwork` serves all of a run's nodes and clients, and
 * gives each process its ports, by owner. It is deterministic, because all randomness comes from named PRNG streams.
 *
 * This file holds the state that all kinds of traffic share: listeners, each owner's node, partitions, delays and
 * counters. The kinds of traffic are in network-peers.ts, network-streams.ts, network-control.ts and network-cache.ts.
 *
 * In a crash, `loop.kill(owner)` drops the process's events, and `network.nodeDown(owner)` closes its listeners and
 * connections.
 */
import type { NodeId, Prng } from '../../../src/foundation/base/index.js';
import type {
  ByteStream,
  ClientTransport,
  ControlClient,
  HttpListeners,
  HttpResponse,
  NodeCallServer,
  PeerNetwork,
  RpcServer,
  StreamHandler,
  StreamListeners,
} from '../../../src/foundation/ports/index.js';
import type { Owner, SimLoop } from './loop.js';
import { SimCacheTransport } from './network-cache.js';
import { SimControl } from './network-control.js';
import { SimHttp } from './network-http.js';
import { SimPeerWorld } from './network-peers.js';
import { SimStreamWorld } from './network-streams.js';
import {
  DEFAULT_SIM_NETWORK_OPTIONS,
  SimNetworkCounters,
  type SimListener,
  type SimNetworkOptions,
  type SimQuality,
  type SimWire,
} from './network-wire.js';

export { SimNetworkCounters, type SimNetworkOptions, type SimQuality } from './network-wire.js';

const FIRST_FREE_PORT = 20_000;

export class SimNetwork implements SimWire {
  /** The current options: the run's own, or those from `setQuality`. */
  options: SimNetworkOptions;
  readonly counters = new SimNetworkCounters();
  /**
   * A test sets this to collect callbacks that redeliver old messages, and can call them at any time and repeatedly.
   */
  repeats: (() => void)[] | null = null;
  private readonly listeners = new Map<string, SimListener>();
  private readonly nodes = new Map<Owner, NodeId>();
  /** Directed cuts, as 'from>to'. */
  private readonly cuts = new Set<string>();
  /** Processes outside the cluster that are completely partitioned. */
  private readonly hidden = new Set<Owner>();
  private freePort = FIRST_FREE_PORT;
  readonly peerWorld: SimPeerWorld;
  private readonly streamWorld: SimStreamWorld;
  private readonly controlPrng: Prng;
  private readonly ownOptions: SimNetworkOptions;

  constructor(
    readonly loop: SimLoop,
    prng: Prng,
    options: Partial<SimNetworkOptions> = {},
  ) {
    this.ownOptions = { ...DEFAULT_SIM_NETWORK_OPTIONS, ...options };
    this.options = this.ownOptions;
    this.peerWorld = new SimPeerWorld(this, prng.stream('network/peers'));
    this.streamWorld = new SimStreamWorld(this, prng.stream('network/streams'));
    this.controlPrng = prng.stream('network/control');
  }

  /** The peer network of one life of a node. */
  peers(owner: Owner): PeerNetwork {
    return this.peerWorld.create(owner);
  }

  /** Listeners for client streams (RESP). */
  streams(owner: Owner): StreamListeners {
    const listeners = this.streamWorld.listeners(owner);
    return {
      listen: (address, accept, done) =>
        listeners.listen(address, (stream) => lendingInput(accept(stream)), done),
    };
  }

  /**
   * Opens a client connection. It is usable immediately, and early writes are sent once it is accepted. `onClose` is
   * also called if nothing listens at the address.
   */
  connectStream(owner: Owner, address: string, handler: StreamHandler): ByteStream {
    return this.streamWorld.connect(owner, address, handler);
  }

  control(owner: Owner): {
    server: RpcServer;
    nodeCalls: NodeCallServer;
    client: ControlClient & { authorization: string };
  } {
    const control = new SimControl(this, this.controlPrng, owner, this.streamWorld);
    return { server: control, nodeCalls: control.nodeCalls, client: control };
  }

  /** One SDK client's transport. `resolve` maps a name to its current address. */
  cacheTransport(owner: Owner, resolve = (address: string): string => address): ClientTransport {
    return new SimCacheTransport(this.streamWorld, owner, resolve);
  }

  http(owner: Owner): HttpListeners {
    return new SimHttp(this, this.controlPrng, owner);
  }

  /** Sends a GET as a browser or scraper would. The result is null if there is no response. */
  httpGet(owner: Owner, address: string, path: string, done: (response: HttpResponse | null) => void): void {
    new SimHttp(this, this.controlPrng, owner).get(address, path, done);
  }

  /** Changes the network's quality. Null restores the run's own options. */
  setQuality(quality: SimQuality | null): void {
    this.options = { ...this.ownOptions, ...quality };
    this.loop.note('net quality');
  }

  /** Blocks traffic between the two nodes in both directions. */
  cut(a: NodeId, b: NodeId): void {
    this.addCut(a, b);
    this.addCut(b, a);
    this.afterCut();
  }

  /** Blocks traffic in one direction only, which still breaks connections. */
  cutOneWay(from: NodeId, to: NodeId): void {
    this.addCut(from, to);
    this.afterCut();
  }

  /** Cuts a node off from all other known nodes. */
  isolate(node: NodeId): void {
    for (const other of new Set(this.nodes.values())) {
      if (other === node) continue;
      this.addCut(node, other);
      this.addCut(other, node);
    }
    this.afterCut();
  }

  /** Restores all cut links. */
  heal(): void {
    if (this.cuts.size === 0) return;
    this.cuts.clear();
    this.counters.heals++;
    this.loop.note('net heal');
    this.peerWorld.onHeal();
  }

  /** Restores the link between two nodes. */
  healPair(a: NodeId, b: NodeId): void {
    this.healOneWay(a, b);
    this.healOneWay(b, a);
  }

  healOneWay(from: NodeId, to: NodeId): void {
    if (!this.cuts.delete(`${from}>${to}`)) return;
    this.counters.heals++;
    this.loop.note(`net heal ${from}>${to}`);
    this.peerWorld.onHeal();
  }

  /**
   * Silently partitions a client in both directions. Data in flight waits, because TCP would retransmit it. Each stream
   * breaks with probability `breakChance` before the partition ends.
   */
  hideClient(owner: Owner): void {
    this.hidden.add(owner);
    this.loop.note(`net hide ${owner}`);
  }

  showClient(owner: Owner, breakChance = 0): void {
    if (!this.hidden.delete(owner)) return;
    this.loop.note(`net show ${owner}`);
    this.streamWorld.onShow(owner, breakChance);
  }

  isCut(from: NodeId, to: NodeId): boolean {
    return this.partitioned && this.cuts.has(`${from}>${to}`);
  }

  /** Whether any link is cut. */
  get partitioned(): boolean {
    return this.cuts.size > 0;
  }

  /** Called when a node or client process exits. Removes its listeners and breaks its connections. */
  nodeDown(owner: Owner): void {
    for (const [address, listener] of this.listeners) {
      if (listener.owner === owner) this.listeners.delete(address);
    }
    this.peerWorld.ownerDown(owner);
    this.streamWorld.ownerDown(owner);
    this.nodes.delete(owner);
    this.loop.note(`net down ${owner}`);
  }

  reaches(from: Owner, to: Owner): boolean {
    if (this.hidden.size > 0 && (this.hidden.has(from) || this.hidden.has(to))) return false;
    if (!this.partitioned) return true;
    const a = this.nodes.get(from);
    const b = this.nodes.get(to);
    return a === undefined || b === undefined || !this.isCut(a, b);
  }

  drawDelay(prng: Prng): number {
    const { delayMs } = this.options;
    return delayMs[0] + prng.unit() * (delayMs[1] - delayMs[0]);
  }

  bind(address: string, listener: SimListener): string | null {
    const colon = address.lastIndexOf(':');
    const host = address.slice(0, colon);
    let bound = address;
    if (address.endsWith(':0')) {
      do bound = `${host}:${this.freePort++}`;
      while (this.listeners.has(bound));
    }
    if (this.listeners.has(bound)) return null;
    this.listeners.set(bound, listener);
    return bound;
  }

  release(address: string): void {
    this.listeners.delete(address);
  }

  listenerAt(address: string): SimListener | undefined {
    return this.listeners.get(address);
  }

  setNode(owner: Owner, node: NodeId): void {
    this.nodes.set(owner, node);
  }

  private addCut(from: NodeId, to: NodeId): void {
    this.cuts.add(`${from}>${to}`);
    this.loop.note(`net cut ${from}>${to}`);
  }

  private afterCut(): void {
    this.counters.partitions++;
    this.peerWorld.onCut();
  }
}

/** Overwrites each chunk once the handler has seen it, as the next read from a real socket does. */
function lendingInput(handler: StreamHandler): StreamHandler {
  const onData = handler.onData.bind(handler);
  handler.onData = (bytes) => {
    onData(bytes);
    bytes.fill(0xdb);
  };
  return handler;
}
