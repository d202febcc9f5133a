/**
 * The peer port. It serves two protocols: the peer links' frames (network.ts), and gRPC for control calls between nodes
 * (grpc/listeners.ts). A connection's first four bytes distinguish them. HTTP/2 starts with `PRI `. A frame starts with
 * its length. Read as a length, `PRI ` would be 1.3 GB, and no frame is that long. If the nodes have certificates, the
 * port uses TLS, and the bytes are read from inside the TLS stream.
 *
 * Each protocol has its own listener. The address stays open while there is at least one listener, and connections for
 * a protocol without a listener are closed.
 *
 * Before either protocol starts, the other side must authenticate as a node (node-auth/handshake.ts).
 *
 * Invariant: at most `UNIDENTIFIED_MAX` connections are waiting to reach a listener. Each step on the way (TLS,
 * authentication and protocol detection) has a timeout.
 */
import { createServer, type Server, type Socket } from 'node:net';
import { equalBytes } from '../../foundation/base/index.js';
import { OFFER_MAGIC } from '../../replication/codec/index.js';
import type { CloseListener } from '../../foundation/ports/index.js';
import type { SocketAuthenticator } from '../node-auth/socket-authenticator.js';
import { boundAddress, formatAddress, parseAddress } from '../tcp/address.js';
import { closeServer, listenOn, peekFirstBytes, type Admit, type Protect } from '../tcp/listen.js';

/** The accept queue is long, because all other nodes may connect at the same time. */
const BACKLOG = 512;
/** The limits on connections that haven't authenticated yet: their number, and the time for each step. */
const UNIDENTIFIED_MAX = 256;
const UNIDENTIFIED_MS = 2000;
const HTTP2 = new TextEncoder().encode('PRI ');

export type NodeProtocol = 'links' | 'grpc';
type Accept = (socket: Socket) => void;
type ListenDone = (error: Error | null, bound: string, close: CloseListener) => void;

interface OpenAddress {
  readonly server: Server;
  readonly listeners: Partial<Record<NodeProtocol, Accept>>;
  /**
   * Connections that haven't reached a listener yet. They are keyed by remote address, which is the same for a TCP
   * connection and the TLS connection inside it.
   */
  readonly unidentified: Map<string, Socket>;
  /** The outcome of listening, once it is known, and the callbacks that wait for it. */
  outcome: { readonly error: Error | null; readonly bound: string } | null;
  readonly waiting: (() => void)[];
}

export class NodePort {
  private readonly open = new Map<string, OpenAddress>();

  constructor(
    private readonly protect: Protect | null = null,
    private readonly admit: Admit = () => true,
    private readonly authenticator: SocketAuthenticator | null = null,
  ) {}

  /** `done` gets the bound address. Closing the listener doesn't close accepted connections. */
  listen(protocol: NodeProtocol, address: string, accept: Accept, done: ListenDone): void {
    const at = this.open.get(address) ?? this.openAddress(address);
    at.listeners[protocol] = accept;
    const report = (): void => {
      const { error = null, bound = '' } = at.outcome ?? {};
      done(error, bound, (closed) => this.close(protocol, address, at, closed));
    };
    if (at.outcome === null) at.waiting.push(report);
    else process.nextTick(report);
  }

  private openAddress(address: string): OpenAddress {
    const asked = parseAddress(address);
    const identify = (socket: Socket): void => this.authenticate(socket, () => this.identify(at, socket));
    const begin = this.protect?.(identify) ?? identify;
    const server = createServer({ noDelay: true }, (socket) => this.accept(at, socket, begin));
    const at: OpenAddress = { server, listeners: {}, unidentified: new Map(), outcome: null, waiting: [] };
    this.open.set(address, at);
    listenOn(server, { ...asked, backlog: BACKLOG }, address, (error) => {
      if (error !== null) this.open.delete(address);
      at.outcome = { error, bound: error === null ? boundAddress(asked, server.address()) : '' };
      for (const report of at.waiting.splice(0)) report();
    });
    return at;
  }

  private accept(at: OpenAddress, socket: Socket, begin: Accept): void {
    // Every error is followed by 'close', which is handled.
    socket.on('error', () => undefined);
    if (!this.admit(socket, false)) return;
    if (at.unidentified.size >= UNIDENTIFIED_MAX) closeOneOf(at.unidentified);
    const from = addressOf(socket);
    at.unidentified.set(from, socket);
    socket.once('close', () => {
      if (at.unidentified.get(from) === socket) at.unidentified.delete(from);
    });
    begin(socket);
  }

  private authenticate(socket: Socket, accepted: () => void): void {
    const { authenticator } = this;
    if (authenticator === null) return accepted();
    peekFirstBytes(socket, OFFER_MAGIC.length, UNIDENTIFIED_MS, (bytes) => {
      if (bytes === null) socket.destroy();
      else if (equalBytes(bytes, OFFER_MAGIC)) authenticator.check(socket, accepted);
      else authenticator.rejectUnproven(socket);
    });
  }

  private identify(at: OpenAddress, socket: Socket): void {
    peekFirstBytes(socket, HTTP2.length, UNIDENTIFIED_MS, (bytes) => {
      at.unidentified.delete(addressOf(socket));
      const protocol = bytes !== null && equalBytes(bytes, HTTP2) ? 'grpc' : 'links';
      const accept = bytes === null ? undefined : at.listeners[protocol];
      if (accept === undefined) socket.destroy();
      else accept(socket);
    });
  }

  private close(protocol: NodeProtocol, address: string, at: OpenAddress, closed: () => void): void {
    delete at.listeners[protocol];
    if (Object.keys(at.listeners).length > 0) {
      process.nextTick(closed);
      return;
    }
    if (this.open.get(address) === at) this.open.delete(address);
    for (const socket of at.unidentified.values()) socket.destroy();
    closeServer(at.server, closed);
  }
}

/**
 * Finds the host with the most unidentified connections, and closes its oldest one. A flood from one host therefore
 * can't lock out other nodes.
 */
function closeOneOf(unidentified: Map<string, Socket>): void {
  const counts = new Map<string | undefined, number>();
  for (const { remoteAddress } of unidentified.values())
    counts.set(remoteAddress, (counts.get(remoteAddress) ?? 0) + 1);
  const most = Math.max(...counts.values());
  for (const [from, socket] of unidentified) {
    if (counts.get(socket.remoteAddress) !== most) continue;
    unidentified.delete(from);
    socket.destroy();
    return;
  }
}

function addressOf(socket: Socket): string {
  return formatAddress(socket.remoteAddress, socket.remotePort);
}
