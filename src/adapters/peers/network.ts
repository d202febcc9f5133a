/**
 * The peer network over TCP (`node:net`). See replication/codec/peer/framing.ts for frames, and
 * replication/codec/peer/handshake.ts for the handshake. This file accepts connections from other nodes, maintains the
 * links, sends keep-alives, and closes connections that go silent or don't complete their handshake.
 *
 * The raft and forward channels share a link, and the bulk channel has its own (docs/design/raft.md#the-turn-loop).
 * Frames that are sent during one event loop callback (a turn) are collected. They go out in one write per connection, when
 * the callback returns or calls `flush`.
 */
import { isIP, type Socket } from 'node:net';
import {
  assert,
  Backoff,
  FENCED_HELP,
  KNOWN_VERSIONS,
  MetricsRegistry,
  must,
  type Counter,
  type MonoMs,
  type NodeId,
  type VersionRange,
} from '../../foundation/base/index.js';
import {
  bulkKindOf,
  decodeHello,
  decodeWelcome,
  forwardKindOf,
  FRAME_BYTES_MAX,
  framedBytes,
  HandshakeGuard,
  MalformedFrame,
  PIECE_BYTES_MAX,
} from '../../replication/codec/index.js';
import {
  NO_TRACE,
  type CancelTimer,
  type Clock,
  type CloseListener,
  type Crc32,
  type Entropy,
  type LogFields,
  type Logger,
  type PeerChannel,
  type PeerHandlers,
  type PeerIdentity,
  type PeerNetwork,
  type PeerStart,
  type Timers,
  type TraceLog,
} from '../../foundation/ports/index.js';
import { afterEvent } from '../system.js';
import { NameResolver } from '../dns/name-resolver.js';
import type { SocketAuthenticator } from '../node-auth/socket-authenticator.js';
import { parseAddress } from '../tcp/address.js';
import { PeerDialer, type PeerTls } from '../tls/peer-dialer.js';
import { PeerConnection, type ConnectionDeps, type Outbox } from './connection.js';
import { NodePort } from './node-port.js';

/** The interval of the periodic checks, which is a quarter of the keep-alive interval. */
const HOUSEKEEPING_MS = 250;
/** If more time than this passes between two periodic checks, this process was stalled. */
const STALL_MS = 1000;
/**
 * A keep-alive is sent after this much idle time. Keep-alives only detect dead connections. Node liveness is based on
 * Raft frames.
 */
const KEEP_ALIVE_MS = 1000;
/** A node that sent anything within this time is still running. This must be longer than the keep-alive interval. */
const RECENTLY_ACTIVE_MS = 1500;
/** A connection that has been silent for this long is dead. */
const IDLE_MS = 5000;
const HANDSHAKE_MS = 2000;
/** Maximum number of accepted connections that haven't sent a hello. Any more are closed immediately. */
const UNIDENTIFIED_MAX = 256;
/** Rejections and malformed data are logged at most once per interval for each peer and reason. */
const WARN_EVERY_MS = 60_000;
const WARNED_KEYS_MAX = 1000;

export interface TcpPeersOptions {
  readonly crc32: Crc32;
  readonly logger: Logger;
  readonly timers: Timers;
  readonly clock: Clock;
  readonly entropy: Entropy;
  readonly metrics?: MetricsRegistry;
  readonly frameBytesMax?: number;
  /** The port shared with control calls from other nodes. If omitted, the network opens its own. */
  readonly port?: NodePort;
  /** If omitted, links aren't encrypted. */
  readonly tls?: PeerTls | null;
  /** Must be the same authenticator that `port` uses. If omitted, peers aren't authenticated. */
  readonly authenticator?: SocketAuthenticator;
  readonly names?: NameResolver;
}

export function createTcpPeers(options: TcpPeersOptions): PeerNetwork {
  return new TcpPeers(options);
}

function frameFields(channel: PeerChannel, frame: Uint8Array): LogFields {
  const kind = channel === 'raft' ? undefined : (channel === 'bulk' ? bulkKindOf : forwardKindOf)(frame);
  return { channel, kind, bytes: frame.length };
}

class TcpPeers implements PeerNetwork, LinkDeps {
  readonly clock: Clock;
  readonly timers: Timers;
  readonly entropy: Entropy;
  readonly connectionDeps: ConnectionDeps;
  readonly tls: PeerTls | null;
  readonly authenticator: SocketAuthenticator | null;
  readonly names: NameResolver;
  readonly trace: TraceLog;
  private readonly logger: Logger;
  private readonly port: NodePort;
  private closePort: CloseListener | null = null;
  private started: { guard: HandshakeGuard; handlers: PeerHandlers } | null = null;
  private stopped = false;
  private versions = { known: KNOWN_VERSIONS, inForce: KNOWN_VERSIONS.min };
  private readonly links = new Map<NodeId, readonly [shared: PeerLink, bulk: PeerLink]>();
  private readonly addresses = new Map<NodeId, string>();
  /** Every connection, for the periodic checks. */
  private readonly connections = new Set<PeerConnection>();
  /** Accepted connections that haven't sent a hello. */
  private readonly unidentified = new Set<PeerConnection>();
  private dirty: PeerConnection[] = [];
  private readonly flushDirty = (): void => this.flush();
  private cancelHousekeeping: CancelTimer | null = null;
  private lastHousekeepingMs: MonoMs = 0;
  private readonly warnedAtMs = new Map<string, MonoMs>();
  readonly counts: PeerCounters;

  constructor(options: TcpPeersOptions) {
    this.clock = options.clock;
    this.timers = options.timers;
    this.entropy = options.entropy;
    this.logger = options.logger;
    this.trace = options.logger.trace ?? NO_TRACE;
    this.port = options.port ?? new NodePort();
    this.tls = options.tls ?? null;
    this.authenticator = options.authenticator ?? null;
    this.names = options.names ?? new NameResolver();
    this.counts = new PeerCounters(options.metrics, () => this.queuedBytes());
    this.connectionDeps = {
      crc32: options.crc32,
      clock: options.clock,
      frameBytesMax: options.frameBytesMax ?? FRAME_BYTES_MAX,
      bytesIn: this.counts.bytesIn,
      bytesOut: this.counts.bytesOut,
      writes: this.counts.writes,
    };
  }

  get guard(): HandshakeGuard {
    return must(this.started, 'the identity, which start() sets').guard;
  }

  get handlers(): PeerHandlers {
    return must(this.started, 'the handlers, which start() sets').handlers;
  }

  setVersions(known: VersionRange, inForce: number): void {
    this.versions = { known, inForce };
    this.started?.guard.raise(inForce);
  }

  start(
    listen: string,
    identity: PeerIdentity,
    handlers: PeerHandlers,
    done: (error: Error | null, bound: string) => void,
  ): void {
    assert(this.started === null, 'started twice');
    const { known, inForce } = this.versions;
    const guard = new HandshakeGuard(identity, known, inForce, (node) => this.isRecentlyActive(node));
    this.started = { guard, handlers };
    const accept = (socket: Socket): void => this.onAccept(socket);
    this.port.listen('links', listen, accept, (error, bound, close) => {
      if (error !== null) {
        done(error, '');
        return;
      }
      if (this.stopped) {
        close(() => done(null, bound));
        return;
      }
      this.closePort = close;
      this.lastHousekeepingMs = this.clock.monoMs();
      this.scheduleHousekeeping();
      done(null, bound);
    });
  }

  setLastStart(node: NodeId, start: PeerStart | 'removed'): void {
    if (this.guard.setRegisteredStart(node, start)) this.onRestart(node, null);
  }

  setAddress(node: NodeId, address: string): void {
    if (address !== '') parseAddress(address); // fail here on a malformed address, rather than when it is used
    this.addresses.set(node, address);
    for (const link of this.links.get(node) ?? []) link.setAddress(address);
  }

  send(to: NodeId, channel: PeerChannel, frame: Uint8Array): boolean {
    if (this.stopped || this.started === null) return false;
    const sent = this.link(to, channel).send(channel, frame);
    if (sent) this.counts.sent[channel].inc();
    else this.counts.dropped[channel].inc();
    if (this.trace.isOn)
      this.trace.write(sent ? 'frame sent' : 'frame dropped', { to, ...frameFields(channel, frame) });
    return sent;
  }

  sendLarge(to: NodeId, head: Uint8Array, body: Uint8Array): boolean {
    if (this.stopped || this.started === null) return false;
    const sent = this.link(to, 'raft').send('raft', head, body);
    (sent ? this.counts.sent : this.counts.dropped).raft.inc();
    if (this.trace.isOn)
      this.trace.write(sent ? 'frame sent' : 'frame dropped', {
        to,
        channel: 'raft',
        bytes: head.length + body.length,
      });
    return sent;
  }

  largeFramesQueued(to: NodeId): number {
    return this.links.get(to)?.[0].largeFramesQueued ?? 0;
  }

  stop(done: () => void): void {
    this.stopped = true;
    this.cancelHousekeeping?.();
    for (const links of this.links.values()) for (const link of links) link.close();
    for (const connection of this.connections) connection.close();
    this.connections.clear();
    this.unidentified.clear();
    if (this.closePort === null) this.timers.soon(done);
    else this.closePort(done);
    this.closePort = null;
  }

  // --- for the links ---

  markDirty(connection: PeerConnection): void {
    // Runs when the current event loop callback returns, so that everything it sends goes out in one write.
    if (this.dirty.length === 0) afterEvent(this.flushDirty);
    if (this.dirty.at(-1) !== connection) this.dirty.push(connection);
  }

  track(connection: PeerConnection): void {
    this.connections.add(connection);
  }

  untrack(connection: PeerConnection): void {
    this.connections.delete(connection);
  }

  rejected(link: PeerLink, reason: string, text: string): void {
    this.counts.rejected(reason);
    this.warnLimited(`${link.node} ${reason}`, 'peer rejected the handshake', {
      peer: link.node,
      channel: link.channel,
      reason,
      text,
    });
    this.handlers.onRejected?.(link.node, reason);
  }

  tooLarge(link: PeerLink, bytes: number): void {
    this.warnLimited(`large ${link.node}`, 'peer frame too large to send', {
      peer: link.node,
      channel: link.channel,
      bytes,
    });
  }

  malformed(from: string, text: string): void {
    this.counts.malformed.inc();
    this.warnLimited(`malformed ${from}`, 'peer connection closed because of malformed data', { from, text });
  }

  untrusted({ node, channel }: PeerLink, address: string, text: string): void {
    this.warnLimited(`tls ${node}`, "can't connect to a peer because the TLS handshake failed", {
      peer: node,
      channel,
      address,
      text,
    });
  }

  onRestart(node: NodeId, except: PeerLink | null): void {
    for (const link of this.links.get(node) ?? []) if (link !== except) link.onRestart();
  }

  // --- incoming connections ---

  private onAccept(socket: Socket): void {
    if (this.stopped || this.unidentified.size >= UNIDENTIFIED_MAX) {
      socket.destroy();
      return;
    }
    // Set by the hello. The peer is unknown until then.
    let link: PeerLink | null = null;
    const accepted = new PeerConnection(socket, false, true, this.connectionDeps, {
      onHandshake: (connection, payload) => {
        link = this.onHello(connection, payload);
      },
      onPiece: () => {
        if (link) this.handlers.onHeard(link.node);
      },
      onFrame: (connection, frame, isForward) => link?.onFrame(connection, frame, isForward),
      onMove: (connection) => link?.onMove(connection),
      onProgress: (connection) => link?.onProgress(connection),
      onClosed: (connection, malformed) => {
        this.unidentified.delete(connection);
        if (link) link.onClosed(connection, malformed);
        else this.onUnidentifiedClosed(connection, malformed);
      },
    });
    this.unidentified.add(accepted);
    this.track(accepted);
    accepted.release();
  }

  /** Returns the link to the node that sent the hello, or null if that node was rejected. */
  private onHello(connection: PeerConnection, payload: Uint8Array): PeerLink | null {
    if (connection.open) throw new MalformedFrame('a second hello');
    const hello = decodeHello(payload);
    if (hello.channel === 'forward') throw new MalformedFrame('the forward channel has no link of its own');
    const verdict = this.guard.checkHello(hello);
    connection.sendWelcome(this.guard.welcome(verdict));
    const { nodeId } = hello.identity;
    if (verdict.kind === 'rejected') {
      this.counts.rejected(verdict.reason);
      this.warnLimited(`in ${nodeId} ${verdict.reason}`, 'rejected a peer', {
        peer: nodeId,
        from: connection.remoteAddress,
        reason: verdict.reason,
        text: verdict.text,
      });
      connection.endAfterFlush();
      return null;
    }
    if (verdict.isNewStart) this.onRestart(nodeId, null);
    connection.accept();
    this.unidentified.delete(connection);
    const link = this.link(nodeId, hello.channel);
    link.adopt(connection);
    return link;
  }

  private onUnidentifiedClosed(connection: PeerConnection, malformed: string | null): void {
    this.untrack(connection);
    if (malformed !== null) this.malformed(connection.remoteAddress, malformed);
  }

  // --- periodic checks ---

  private scheduleHousekeeping(): void {
    const run = (): void => {
      this.housekeeping();
      if (!this.stopped) this.scheduleHousekeeping();
    };
    this.cancelHousekeeping = this.timers.after(HOUSEKEEPING_MS, run, 'periodic');
  }

  private housekeeping(): void {
    const now = this.clock.monoMs();
    // After this process stalls, the peers' data is still waiting in the sockets, so don't check for silence until the
    // next run.
    const stalled = now - this.lastHousekeepingMs > STALL_MS;
    this.lastHousekeepingMs = now;
    for (const connection of this.connections) {
      if (connection.open) {
        if (!stalled && now - connection.lastReceivedMs >= IDLE_MS) connection.fail(null);
        else if (now - connection.lastSentMs >= KEEP_ALIVE_MS && connection.outbox.bytes === 0) {
          connection.keepAlive();
        }
      } else if (!stalled && !connection.isResolving && now - connection.sinceMs >= HANDSHAKE_MS)
        connection.fail(null);
    }
    for (const [shared] of this.links.values()) shared.moveIfDue(now);
  }

  flush(): void {
    const { dirty } = this;
    if (dirty.length === 0) return;
    this.dirty = [];
    for (const connection of dirty) connection.flush();
  }

  private link(node: NodeId, channel: PeerChannel): PeerLink {
    let links = this.links.get(node);
    if (links === undefined) {
      assert(node !== this.guard.self.nodeId, "a node doesn't need a link to itself");
      links = [new PeerLink(this, node, 'raft'), new PeerLink(this, node, 'bulk')];
      this.links.set(node, links);
      const address = this.addresses.get(node) ?? '';
      for (const link of links) link.setAddress(address);
    }
    return links[channel === 'bulk' ? 1 : 0];
  }

  private isRecentlyActive(node: NodeId): boolean {
    const links = this.links.get(node);
    if (links === undefined) return false;
    const sinceMs = this.clock.monoMs() - RECENTLY_ACTIVE_MS;
    return links.some((link) => link.heardAtMs > sinceMs);
  }

  private queuedBytes(): number {
    let bytes = 0;
    for (const links of this.links.values()) {
      for (const link of links) bytes += link.queuedBytes;
    }
    return bytes;
  }

  private warnLimited(key: string, event: string, fields: Record<string, unknown>): void {
    const now = this.clock.monoMs();
    const last = this.warnedAtMs.get(key);
    if (last !== undefined && now - last < WARN_EVERY_MS) return;
    if (this.warnedAtMs.size >= WARNED_KEYS_MAX) this.warnedAtMs.clear();
    this.warnedAtMs.set(key, now);
    this.logger.warn(event, fields);
  }
}

/**
 * The `fenced_total` label for each rejection that keeps a node out of the cluster. Other rejections, such as a version
 * mismatch, aren't counted in that metric.
 */
const FENCED_KINDS: ReadonlyMap<string, string> = new Map([
  ['WRONG_CLUSTER', 'wrong_cluster'],
  ['OLD_DATA_DIRECTORY', 'old_data_directory'],
  ['NODE_REMOVED', 'node_removed'],
]);

/** Counters per channel. */
class PeerCounters {
  readonly sent: Record<PeerChannel, Counter>;
  readonly received: Record<PeerChannel, Counter>;
  readonly dropped: Record<PeerChannel, Counter>;
  readonly malformed: Counter;
  readonly bytesIn: Counter;
  readonly bytesOut: Counter;
  readonly writes: Counter;
  private readonly registry: MetricsRegistry;

  constructor(registry: MetricsRegistry | undefined, queuedBytes: () => number) {
    this.registry = registry ?? new MetricsRegistry();
    const perChannel = (name: string, help: string): Record<PeerChannel, Counter> => ({
      raft: this.registry.counter(name, help, { channel: 'raft' }),
      forward: this.registry.counter(name, help, { channel: 'forward' }),
      bulk: this.registry.counter(name, help, { channel: 'bulk' }),
    });
    this.sent = perChannel('peer_frames_sent_total', 'Frames queued for sending to peers.');
    this.received = perChannel('peer_frames_received_total', 'Complete frames received from peers.');
    this.dropped = perChannel(
      'peer_frames_dropped_total',
      'Frames dropped because the link was down or its queue was full.',
    );
    this.malformed = this.registry.counter(
      'peer_malformed_total',
      'Peer connections closed because of malformed data.',
    );
    this.bytesIn = this.registry.counter('peer_bytes_in_total', 'Bytes received on peer connections.');
    this.bytesOut = this.registry.counter('peer_bytes_out_total', 'Bytes sent on peer connections.');
    this.writes = this.registry.counter('peer_writes_total', 'Socket writes on peer connections.');
    this.registry.gaugeValue('peer_queue_bytes', 'Bytes waiting to be sent to peers.', queuedBytes);
  }

  rejected(reason: string): void {
    this.registry
      .counter('peer_handshakes_rejected_total', 'Peer handshakes rejected by either side.', { reason })
      .inc();
    const kind = FENCED_KINDS.get(reason);
    if (kind === undefined) return;
    this.registry.counter('fenced_total', FENCED_HELP, { kind }).inc();
  }
}

const MIB = 1024 * 1024;
/** Maximum bytes queued per link. An empty queue also accepts a single larger frame. */
const QUEUE_BYTES_MAX: Record<PeerChannel, number> = { raft: 32 * MIB, forward: 16 * MIB, bulk: 4 * MIB };
/** The queue limit for frames from `sendLarge`. It is separate, so that they never crowd out a heartbeat. */
const BODIES_BYTES_MAX = 64 * MIB;
const BACKOFF_MS_MIN = 50;
const BACKOFF_MS_MAX = 1000;
/**
 * The reconnect backoff can grow to this fraction of the time that a node has been absent, up to
 * `ABSENT_BACKOFF_MS_MAX`, so that dead members cost little. A long backoff doesn't delay a restarted node. The
 * restarted node opens its own connection, and the local node then connects back immediately.
 */
const ABSENT_BACKOFF_RATIO = 1 / 10;
const ABSENT_BACKOFF_MS_MAX = 10_000;
/** After a link has been up for this long, its backoff resets, and its frames move to one connection. */
const STABLE_MS = 1000;

/**
 * Returns the bytes in the outbox that count toward a channel's queue limit. Frames from `sendLarge` don't count. The
 * outbox keeps large or delayed frames in a second queue, `Outbox.large`. For the forward channel, only its frames in
 * that queue count. If there are any, `PIECE_BYTES_MAX` is added to allow for the small frames that are queued ahead of
 * them.
 */
function queuedBytesOf({ bytes, bodyBytes, forwardBytes }: Outbox, channel: PeerChannel): number {
  if (channel !== 'forward') return bytes - bodyBytes - forwardBytes;
  return forwardBytes === 0 ? 0 : forwardBytes + PIECE_BYTES_MAX;
}

/** Dependencies that all links share. */
export interface LinkDeps {
  readonly connectionDeps: ConnectionDeps;
  readonly clock: Clock;
  readonly timers: Timers;
  readonly entropy: Entropy;
  readonly guard: HandshakeGuard;
  readonly handlers: PeerHandlers;
  readonly counts: Pick<PeerCounters, 'received'>;
  readonly trace: TraceLog;
  /** Null for plaintext. */
  readonly tls: PeerTls | null;
  readonly authenticator: SocketAuthenticator | null;
  readonly names: NameResolver;
  /** Flushes the connection at the end of this turn. */
  markDirty(connection: PeerConnection): void;
  track(connection: PeerConnection): void;
  untrack(connection: PeerConnection): void;
  rejected(link: PeerLink, reason: string, text: string): void;
  /** Called when an oversized frame is dropped. Sending it would make the other side close the connection. */
  tooLarge(link: PeerLink, bytes: number): void;
  malformed(from: string, text: string): void;
  /** Called when the link fails because one node rejects the other's certificate. */
  untrusted(link: PeerLink, address: string, text: string): void;
  /**
   * Called when the other node has restarted. Its connections are then stale, apart from those of the link `except`.
   */
  onRestart(node: NodeId, except: PeerLink): void;
}

/**
 * One link between this node and another. It has two connections: this node opens the outgoing connection and sends its
 * frames on it, and the other node opens the incoming one. They are closed together, so that both sides know when
 * frames were lost.
 *
 *   - The link is up once the other node has accepted the outgoing connection.
 *   - The link breaks when either connection closes, or when the other node opens a new one because it lost the old
 *     one. Both connections are then closed, and each node reopens its own. Neither side keeps an old connection, so
 *     the two nodes can't get into a loop in which each reconnect causes another.
 *
 * For example:
 *   1. A and B are linked by A's connection a1 and B's connection b1. b1 breaks, and B doesn't notice.
 *   2. A notices, closes a1 and b1, and opens a2.
 *   3. B accepts a2 while it still has a1. It closes a1 and b1, reports the link down, and opens b2.
 *   4. A accepts b2. It has no older incoming connection, so nothing breaks.
 *
 * If the outgoing connection can't be opened, the incoming one stays. While there is an incoming connection, frames are
 * queued even before the outgoing one is open. Otherwise, the response to the other node's first request would be
 * dropped.
 *
 * On a stable `raft` link, the node with the higher id moves its frames to its incoming connection, so that TCP's
 * acknowledgments travel with the responses (docs/design/requests.md#short-paths).
 */
class PeerLink {
  private out: PeerConnection | null = null;
  private incoming: PeerConnection | null = null;
  /** `out` was accepted, and `onLinkUp` was called. */
  private up = false;
  private upSinceMs = 0;
  /** Whose frames have moved to the connection that the other one opened. Only set while the link is up. */
  private moved: 'none' | 'own' | 'peer' = 'none';
  /** Whether to reopen a broken connection. Set once there is something to send or the other side connects. */
  private isKeptOpen = false;
  /** Frames were queued before the outgoing connection was accepted. */
  private hasEarlyFrames = false;
  /** The channels that rejected a frame because their queue was full, and must therefore get `onDrain`. */
  private readonly fullChannels = new Set<PeerChannel>();
  private attempts = 0;
  /** `onEnded` was called, and there has been no connection since. */
  private hasReportedEnd = false;
  /** The last connection attempt reached a different node, which has taken over the peer's address. */
  private foundOtherNode = false;
  /**
   * Since when the node has been absent, which means that every connection attempt was refused or reached a different
   * node. Null if the node isn't absent.
   */
  private absentSinceMs: MonoMs | null = null;
  private cancelRetry: CancelTimer | null = null;
  private address = '';
  private readonly dialer: PeerDialer;

  constructor(
    private readonly deps: LinkDeps,
    readonly node: NodeId,
    /** The `raft` link also carries the forward channel. */
    readonly channel: 'raft' | 'bulk',
  ) {
    this.dialer = new PeerDialer(deps.tls, deps.names);
  }

  /** The connection that carries this node's frames. */
  private get sender(): PeerConnection | null {
    return this.moved === 'own' ? this.incoming : this.out;
  }

  /** Bytes waiting to be sent. */
  get queuedBytes(): number {
    return this.sender?.outbox.bytes ?? 0;
  }

  get largeFramesQueued(): number {
    return this.sender?.outbox.bodyFrames ?? 0;
  }

  /** When data was last received, or 0 if there is no connection. */
  get heardAtMs(): MonoMs {
    const { out, incoming, up } = this;
    return Math.max(up && out !== null ? out.lastReceivedMs : 0, incoming?.lastReceivedMs ?? 0);
  }

  setAddress(address: string): void {
    if (address === this.address) return;
    this.address = address;
    this.attempts = 0;
    this.absentSinceMs = null;
    if (address === '') this.isKeptOpen = false;
    this.clearRetry();
    if (this.up) this.breakLink();
    else this.dropDial();
    if (this.isKeptOpen && this.out === null) this.scheduleDial(0);
  }

  /** With `body`, this behaves like `PeerNetwork.sendLarge`. */
  send(channel: PeerChannel, frame: Uint8Array, body: Uint8Array | null = null): boolean {
    const { sender } = this;
    if (sender === null || !(this.up || this.incoming !== null)) {
      this.keepOpen();
      return false;
    }
    const { outbox } = sender;
    const frameBytes = frame.length + (body?.length ?? 0);
    if (frameBytes > this.deps.connectionDeps.frameBytesMax) {
      this.deps.tooLarge(this, frameBytes);
      return false;
    }
    const queuedBytes = body === null ? queuedBytesOf(outbox, channel) : outbox.bodyBytes;
    const bytesMax = body === null ? QUEUE_BYTES_MAX[channel] : BODIES_BYTES_MAX;
    if (queuedBytes > 0 && queuedBytes + framedBytes(frameBytes) > bytesMax) {
      this.fullChannels.add(channel);
      return false;
    }
    if (body !== null) outbox.addWithBody(frame, body);
    else if (channel === 'forward') outbox.addForward(frame);
    else outbox.add(frame);
    if (this.up) this.deps.markDirty(sender);
    else this.hasEarlyFrames = true;
    return true;
  }

  onFrame(connection: PeerConnection, frame: Uint8Array, isForward: boolean): void {
    if (connection.outgoing !== (this.moved === 'peer'))
      throw new MalformedFrame('a frame on the wrong connection');
    if (isForward && this.channel === 'bulk') throw new MalformedFrame('a forward frame on the bulk link');
    const channel = isForward ? 'forward' : this.channel;
    this.deps.counts.received[channel].inc();
    const { trace } = this.deps;
    if (trace.isOn) trace.write('frame received', { from: this.node, ...frameFields(channel, frame) });
    this.deps.handlers.onFrame(this.node, channel, frame);
  }

  /**
   * Moves this node's frames to the incoming connection. They wait there until the peer confirms the move, which shows
   * that it has received all earlier frames. That delays them by one round trip, once per link.
   */
  moveIfDue(nowMs: MonoMs): void {
    const { out, incoming } = this;
    if (this.moved !== 'none' || !this.up || out === null || incoming === null) return;
    if (this.deps.guard.self.nodeId < this.node) return;
    // Only the outgoing connection's certificate was checked against the peer's host, and only one side may use TLS.
    if (out.certificate !== incoming.certificate) return;
    if (nowMs - Math.max(this.upSinceMs, incoming.sinceMs) < STABLE_MS) return;
    // The move must not overtake a large frame, and a write that completes would send the waiting frames.
    if (out.outbox.bytes > 0 || incoming.outbox.bytes > 0) return;
    this.moved = 'own';
    incoming.isHeld = true;
    out.sendMove();
  }

  /** Handles the peer's move, or its confirmation of this node's move. */
  onMove(connection: PeerConnection): void {
    const { incoming } = this;
    const mayPeerMove = this.channel === 'raft' && this.node > this.deps.guard.self.nodeId;
    if (connection === this.out && this.moved === 'own' && incoming !== null) {
      incoming.isHeld = false;
      incoming.flush();
    } else if (connection !== incoming || this.moved !== 'none' || !mayPeerMove) {
      throw new MalformedFrame('an unexpected move');
    } else if (this.up) {
      this.moved = 'peer';
      connection.sendMove();
    } else connection.fail(null); // the connection that the peer has chosen may be lost
  }

  /** Takes ownership of an accepted incoming connection. */
  adopt(connection: PeerConnection): void {
    if (this.incoming !== null) this.breakLink();
    this.incoming = connection;
    if (this.address !== '')
      this.deps.names.suggest(parseAddress(this.address).host, connection.remoteAddress);
    this.hasReportedEnd = false;
    this.absentSinceMs = null;
    if (this.out === null) {
      // The other node is up, so connect immediately. The response to its first request needs the outgoing connection.
      this.clearRetry();
      this.attempts = 0;
    }
    this.keepOpen();
  }

  /** Called when the other node has restarted. Closes the connections to its previous process. */
  onRestart(): void {
    if (this.up || this.incoming !== null) this.breakLink();
    else if (this.cancelRetry !== null) {
      // The node was absent and is back.
      this.attempts = 0;
      this.absentSinceMs = null;
      this.scheduleDial(0);
    }
  }

  /** Called when the other node responds to the outgoing connection's handshake. */
  onWelcome(connection: PeerConnection, payload: Uint8Array): void {
    if (connection !== this.out) return;
    const { guard, handlers } = this.deps;
    const welcome = decodeWelcome(payload);
    const verdict = guard.checkWelcome(this.node, welcome);
    if (verdict.kind === 'rejected') {
      this.foundOtherNode = verdict.reason === 'WRONG_NODE';
      // An old IP address may belong to another node by now, which doesn't make the host name that node's.
      const isCurrent = this.deps.names.isCurrent(
        parseAddress(this.address).host,
        connection.connectedAddress,
      );
      if (isCurrent && guard.isOtherNode(this.node, welcome))
        handlers.onOtherNode?.(welcome.identity, this.address);
      this.deps.rejected(this, verdict.reason, verdict.text);
      connection.fail(null);
      return;
    }
    if (verdict.isNewStart) {
      this.dropIncoming();
      this.deps.onRestart(this.node, this);
    }
    connection.accept();
    this.up = true;
    this.hasReportedEnd = false;
    this.absentSinceMs = null;
    this.hasEarlyFrames = false;
    this.upSinceMs = this.deps.clock.monoMs();
    this.deps.markDirty(connection);
    handlers.onLinkUp(this.node, this.channel);
    if (this.channel === 'raft' && this.up) handlers.onLinkUp(this.node, 'forward');
  }

  onProgress(connection: PeerConnection): void {
    if (this.fullChannels.size === 0 || connection !== this.sender) return;
    for (const channel of [...this.fullChannels]) {
      const { outbox } = connection;
      const bytes = queuedBytesOf(outbox, channel) + (channel === 'raft' ? outbox.bodyBytes : 0);
      if (bytes <= QUEUE_BYTES_MAX[channel] / 2 && this.fullChannels.delete(channel))
        this.deps.handlers.onDrain(this.node, channel);
    }
  }

  onClosed(connection: PeerConnection, malformed: string | null): void {
    if (malformed !== null) this.deps.malformed(`node ${this.node}`, malformed);
    this.deps.untrack(connection);
    if (connection === this.incoming) {
      this.incoming = null;
      if (this.up) this.breakLink();
    } else if (connection === this.out) {
      if (connection.tlsProblem !== '') this.deps.untrusted(this, this.address, connection.tlsProblem);
      if (this.up) this.breakLink();
      else this.dialFailed(connection.wasRefused);
    }
  }

  /** Closes both connections, without calling a handler. */
  close(): void {
    this.isKeptOpen = false;
    this.clearRetry();
    this.dropOut();
    this.dropIncoming();
    this.up = false;
  }

  private keepOpen(): void {
    this.isKeptOpen = true;
    if (this.out === null && this.cancelRetry === null) this.dial();
  }

  private dial(): void {
    if (this.address === '') return;
    this.attempts++;
    const { deps } = this;
    const to = parseAddress(this.address);
    const { socket, isSecure } = this.dialer.dial(to);
    const connection = new PeerConnection(socket, true, this.channel === 'raft', deps.connectionDeps, {
      onHandshake: (c, payload) => this.onWelcome(c, payload),
      onPiece: () => deps.handlers.onHeard(this.node),
      onFrame: (c, frame, isForward) => this.onFrame(c, frame, isForward),
      onMove: (c) => this.onMove(c),
      onProgress: (c) => this.onProgress(c),
      onClosed: (c, malformed) => this.onClosed(c, malformed),
    });
    if (isIP(to.host) === 0) connection.awaitLookup();
    this.out = connection;
    deps.track(connection);
    socket.once(isSecure ? 'secureConnect' : 'connect', () => {
      if (deps.authenticator === null) connection.release();
      else
        deps.authenticator.prove(socket, this.address, (problem) => {
          if (problem === null) connection.release();
        });
    });
    connection.sendHello(deps.guard.hello(this.channel, this.node));
  }

  private dialFailed(wasRefused: boolean): void {
    const lostFrames = this.hasEarlyFrames;
    this.out = null;
    this.hasEarlyFrames = false;
    this.fullChannels.clear();
    const isAbsent = wasRefused || this.foundOtherNode;
    this.foundOtherNode = false;
    this.absentSinceMs = isAbsent ? (this.absentSinceMs ?? this.deps.clock.monoMs()) : null;
    this.scheduleDial(this.backoffMs());
    if (lostFrames) this.reportDown();
    // If there is an incoming connection, the node is alive, whatever is wrong with its address.
    if (!wasRefused || this.incoming !== null || this.channel !== 'raft' || this.hasReportedEnd) return;
    this.hasReportedEnd = true;
    this.deps.handlers.onEnded?.(this.node);
  }

  /**
   * Closes both connections and reopens the outgoing one. An outgoing connection that hasn't been accepted yet is kept.
   */
  private breakLink(): void {
    const wasUp = this.up;
    this.up = false;
    this.moved = 'none';
    this.dropIncoming();
    if (!wasUp) return;
    if (this.deps.clock.monoMs() - this.upSinceMs >= STABLE_MS) this.attempts = 0;
    this.fullChannels.clear();
    this.dropOut();
    this.scheduleDial(this.backoffMs());
    this.reportDown();
  }

  /** Closes an outgoing connection that hasn't been accepted yet, because it goes to an old address. */
  private dropDial(): void {
    if (this.out === null) return;
    this.dropOut();
    if (this.hasEarlyFrames) this.reportDown();
    this.hasEarlyFrames = false;
  }

  private reportDown(): void {
    this.deps.handlers.onLinkDown(this.node, this.channel);
    if (this.channel === 'raft') this.deps.handlers.onLinkDown(this.node, 'forward');
  }

  private dropOut(): void {
    const { out } = this;
    this.out = null;
    if (out === null) return;
    this.deps.untrack(out);
    out.close();
  }

  private dropIncoming(): void {
    const { incoming } = this;
    this.incoming = null;
    if (incoming === null) return;
    this.deps.untrack(incoming);
    incoming.close();
  }

  private scheduleDial(delayMs: number): void {
    if (!this.isKeptOpen) return;
    this.clearRetry();
    this.cancelRetry = this.deps.timers.after(delayMs, () => {
      this.cancelRetry = null;
      if (this.isKeptOpen && this.out === null) this.dial();
    });
  }

  private clearRetry(): void {
    this.cancelRetry?.();
    this.cancelRetry = null;
  }

  /**
   * Returns the delay before the next connection attempt. It starts at 50 ms and doubles with every failure. The limit
   * is 1 s, or up to 10 s for a node that has been absent for a long time. Up to half of the delay is subtracted as
   * jitter, so that nodes don't connect in lockstep.
   */
  private backoffMs(): number {
    const absentMs = this.absentSinceMs === null ? 0 : this.deps.clock.monoMs() - this.absentSinceMs;
    const longest = Math.max(
      BACKOFF_MS_MAX,
      Math.min(ABSENT_BACKOFF_MS_MAX, absentMs * ABSENT_BACKOFF_RATIO),
    );
    return new Backoff(BACKOFF_MS_MIN, longest).jitteredMs(this.attempts, this.deps.entropy);
  }
}
