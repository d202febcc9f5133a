/**
 * One channel between this node and another one. It has two connections: this node opens the outgoing one and
 * sends its frames on it; the other node opens the incoming one. They are closed together, so that both sides
 * know when frames were lost:
 *
 *   up      the other node accepted the outgoing connection
 *   broken  one of the two was closed, or the other node opened a new one, because it had lost the old one. Both
 *           are closed, and each node opens its own again. Neither side keeps an old connection, so they can't
 *           break each other's again and again.
 *
 *   1. A and B are linked by A's connection a1 and B's b1. b1 breaks, and B does not notice.
 *   2. A notices: it closes a1 and b1, and opens a2.
 *   3. B accepts a2 while it still has a1: it closes a1 and b1, reports the link down, and opens b2.
 *   4. A accepts b2. It has no older one, so nothing breaks.
 *
 * If the outgoing connection can't be opened, the incoming one stays. While there is an incoming one, frames
 * are queued before the outgoing one is open: the answer to a first request is ready before that.
 */
import type { MonoMs, NodeId } from '../../base/index.js';
import { decodeWelcome, framedBytes, MalformedFrame, type HandshakeGuard } from '../../codec/index.js';
import type { CancelTimer, Clock, Entropy, PeerChannel, PeerHandlers, Timers } from '../../ports/index.js';
import { parseAddress } from './address.js';
import type { SocketAuthenticator } from '../node-auth/socket-authenticator.js';
import { PeerDialer, type PeerTls } from '../tls/peer-dialer.js';
import { PeerConnection, type ConnectionDeps } from './peer-connection.js';

const MIB = 1024 * 1024;
/** Bytes that may wait for one link. A single larger frame is accepted by an empty queue. */
const QUEUE_BYTES_MAX: Record<PeerChannel, number> = { raft: 32 * MIB, forward: 16 * MIB, bulk: 4 * MIB };
/** Frames with a body have a limit of their own, so that they never take the place of a heartbeat. */
const BODIES_BYTES_MAX = 64 * MIB;
const BACKOFF_MS_MIN = 50;
const BACKOFF_MS_MAX = 1000;
/**
 * The longer a node has been absent, the longer the pause between two attempts: this share of its absence, up
 * to a limit. So dead members cost little. A node that starts again connects by itself, and is then connected
 * to at once.
 */
const ABSENT_BACKOFF_RATIO = 1 / 10;
const ABSENT_BACKOFF_MS_MAX = 10_000;
/** After a link that was up for this long the backoff starts over. */
const STABLE_MS = 1000;

/** Collaborators that all links share. */
export interface LinkDeps {
  readonly connectionDeps: ConnectionDeps;
  readonly clock: Clock;
  readonly timers: Timers;
  readonly entropy: Entropy;
  readonly guard: HandshakeGuard;
  readonly handlers: PeerHandlers;
  /** Null: without TLS. */
  readonly tls: PeerTls | null;
  readonly authenticator: SocketAuthenticator | null;
  /** Flushes the connection at the end of this turn. */
  markDirty(connection: PeerConnection): void;
  track(connection: PeerConnection): void;
  untrack(connection: PeerConnection): void;
  refused(link: PeerLink, reason: string, text: string): void;
  /** A frame above the limit was dropped: the other side would close the connection. */
  tooLarge(link: PeerLink, bytes: number): void;
  malformed(from: string, text: string): void;
  /** There is no link, since one of the two nodes refuses the other's certificate. */
  untrusted(link: PeerLink, address: string, text: string): void;
  /** The node has restarted, so its other connections are void. */
  onRestart(node: NodeId, except: PeerLink): void;
}

export class PeerLink {
  private out: PeerConnection | null = null;
  private incoming: PeerConnection | null = null;
  /** `out` was accepted, and `onLinkUp` called. */
  private up = false;
  private upSinceMs = 0;
  /** There was something to send, or the other side connected: a broken connection is opened again. */
  private isKeptOpen = false;
  /** Frames were queued before the outgoing connection was accepted. */
  private hasEarlyFrames = false;
  /** A frame was refused because the queue was full, so `onDrain` has to follow. */
  private isDrainPending = false;
  private attempts = 0;
  /** `onEnded` was called, and there was no connection since. */
  private hasReportedEnd = false;
  /** The last attempt reached another node, which has the address now. */
  private foundOtherNode = false;
  /**
   * Since when every attempt to connect has found no process, or another node. Null when the last attempt found
   * the node.
   */
  private absentSinceMs: MonoMs | null = null;
  private cancelRetry: CancelTimer | null = null;
  private address = '';
  private readonly dialer: PeerDialer;

  constructor(
    private readonly deps: LinkDeps,
    readonly node: NodeId,
    readonly channel: PeerChannel,
  ) {
    this.dialer = new PeerDialer(deps.tls);
  }

  /** Bytes waiting to be sent. */
  get queuedBytes(): number {
    return this.out?.outbox.bytes ?? 0;
  }

  get largeFramesQueued(): number {
    return this.out?.outbox.largeFrames ?? 0;
  }

  /** When something was received last; 0 without a connection. */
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

  /** With `body` as `PeerNetwork.sendLarge`. */
  send(frame: Uint8Array, body: Uint8Array | null = null): boolean {
    const { out } = this;
    if (out === null || !(this.up || this.incoming !== null)) {
      this.keepOpen();
      return false;
    }
    const { outbox } = out;
    const frameBytes = frame.length + (body?.length ?? 0);
    if (frameBytes > this.deps.connectionDeps.frameBytesMax) {
      this.deps.tooLarge(this, frameBytes);
      return false;
    }
    const queuedBytes = body === null ? outbox.bytes - outbox.bodyBytes : outbox.bodyBytes;
    const bytesMax = body === null ? QUEUE_BYTES_MAX[this.channel] : BODIES_BYTES_MAX;
    if (queuedBytes > 0 && queuedBytes + framedBytes(frameBytes) > bytesMax) {
      this.isDrainPending = true;
      return false;
    }
    if (body === null) outbox.add(frame);
    else outbox.addWithBody(frame, body);
    if (this.up) this.deps.markDirty(out);
    else this.hasEarlyFrames = true;
    return true;
  }

  /** Takes over the incoming connection, which was accepted. */
  adopt(connection: PeerConnection): void {
    if (this.incoming !== null) this.breakLink();
    this.incoming = connection;
    this.hasReportedEnd = false;
    this.absentSinceMs = null;
    if (this.out === null) {
      // The node is there, so connect at once: the answer to its first request needs the outgoing connection.
      this.clearRetry();
      this.attempts = 0;
    }
    this.keepOpen();
  }

  /** The node has restarted: closes the connections to its previous process. */
  onRestart(): void {
    if (this.up || this.incoming !== null) this.breakLink();
    else if (this.cancelRetry !== null) {
      // It was absent, and is there again.
      this.attempts = 0;
      this.absentSinceMs = null;
      this.scheduleDial(0);
    }
  }

  /** The other node answered the handshake of the outgoing connection. */
  onWelcome(connection: PeerConnection, payload: Uint8Array): void {
    if (connection !== this.out) return;
    const { guard, handlers } = this.deps;
    const welcome = decodeWelcome(payload);
    const verdict = guard.checkWelcome(this.node, welcome);
    if (verdict.kind === 'refused') {
      this.foundOtherNode = verdict.reason === 'WRONG_NODE';
      if (guard.isOtherNode(this.node, welcome)) handlers.onOtherNode?.(welcome.identity, this.address);
      this.deps.refused(this, verdict.reason, verdict.text);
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
    this.deps.handlers.onLinkUp(this.node, this.channel);
  }

  onProgress(connection: PeerConnection): void {
    if (!this.isDrainPending || connection !== this.out) return;
    if (connection.outbox.bytes > QUEUE_BYTES_MAX[this.channel] / 2) return;
    this.isDrainPending = false;
    this.deps.handlers.onDrain(this.node, this.channel);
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
    const { socket, isSecure } = this.dialer.dial(parseAddress(this.address));
    const connection = new PeerConnection(socket, true, this.channel === 'raft', deps.connectionDeps, {
      onHandshake: (c, payload) => this.onWelcome(c, payload),
      onPiece: () => deps.handlers.onHeard(this.node),
      onFrame: () => {
        throw new MalformedFrame('a frame from the node that accepted the connection');
      },
      onProgress: (c) => this.onProgress(c),
      onClosed: (c, malformed) => this.onClosed(c, malformed),
    });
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
    this.isDrainPending = false;
    const isAbsent = wasRefused || this.foundOtherNode;
    this.foundOtherNode = false;
    this.absentSinceMs = isAbsent ? (this.absentSinceMs ?? this.deps.clock.monoMs()) : null;
    this.scheduleDial(this.backoffMs());
    if (lostFrames) this.deps.handlers.onLinkDown(this.node, this.channel);
    // With an incoming connection the node is alive, whatever is wrong with its address.
    if (!wasRefused || this.incoming !== null || this.channel !== 'raft' || this.hasReportedEnd) return;
    this.hasReportedEnd = true;
    this.deps.handlers.onEnded?.(this.node);
  }

  /** Closes both connections, and opens the outgoing one again. If that is not accepted yet, it stays. */
  private breakLink(): void {
    const wasUp = this.up;
    this.up = false;
    this.dropIncoming();
    if (!wasUp) return;
    if (this.deps.clock.monoMs() - this.upSinceMs >= STABLE_MS) this.attempts = 0;
    this.isDrainPending = false;
    this.dropOut();
    this.scheduleDial(this.backoffMs());
    this.deps.handlers.onLinkDown(this.node, this.channel);
  }

  /** Closes an outgoing connection that was not accepted yet: it leads to an old address. */
  private dropDial(): void {
    if (this.out === null) return;
    this.dropOut();
    if (this.hasEarlyFrames) this.deps.handlers.onLinkDown(this.node, this.channel);
    this.hasEarlyFrames = false;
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
   * 50 ms, doubled with every failure up to 1 s, or more for a node that has been absent for long. Up to a half
   * is subtracted at random, so that nodes don't connect in step.
   */
  private backoffMs(): number {
    const absentMs = this.absentSinceMs === null ? 0 : this.deps.clock.monoMs() - this.absentSinceMs;
    const longest = Math.max(
      BACKOFF_MS_MAX,
      Math.min(ABSENT_BACKOFF_MS_MAX, absentMs * ABSENT_BACKOFF_RATIO),
    );
    const full = Math.min(longest, BACKOFF_MS_MIN * 2 ** Math.min(10, Math.max(0, this.attempts - 1)));
    return full / 2 + this.deps.entropy.below(Math.ceil(full / 2) + 1);
  }
}
