/**
 * Simulated peer links. A link is one duplex connection per node pair and channel. The first sender opens it, with the
 * same handshake as in production.
 *
 * - `raft`: each frame can independently be delayed, lost, duplicated or reordered.
 * - `forward` and `bulk`: frames arrive in order and exactly once until the link breaks, which drops those in flight.
 *
 * A partition, a crash, `stop`, a random reset or a peer's restart breaks a link. Each side detects this at a different
 * time. Until then its sends are accepted and dropped, as on a dead TCP connection. Frames are poisoned after delivery,
 * to expose code that keeps a view of them.
 */
import {
  assert,
  ByteWriter,
  KNOWN_VERSIONS,
  must,
  Slab,
  type NodeId,
  type Prng,
  type VersionRange,
} from '../../../src/foundation/base/index.js';
import {
  decodeHello,
  decodeWelcome,
  encodeHello,
  encodeWelcome,
  framedBytes,
  HandshakeGuard,
  type Welcome,
} from '../../../src/replication/codec/index.js';
import {
  COPIED_FRAME_BYTES_MAX,
  PEER_CHANNELS,
  type PeerChannel,
  type PeerHandlers,
  type PeerIdentity,
  type PeerNetwork,
  type PeerStart,
} from '../../../src/foundation/ports/index.js';
import { WORLD, type Owner } from './loop.js';
import { addressInUse, type SimListener, type SimWire } from './network-wire.js';
import { joinBytes } from '../../support/pieces.js';

/** The limit for bytes in flight per link and direction, as in production. */
const QUEUE_BYTES_MAX: Record<PeerChannel, number> = {
  raft: 32 * 1024 * 1024,
  forward: 16 * 1024 * 1024,
  bulk: 4 * 1024 * 1024,
};
const BACKOFF_MS_MIN = 50;
const BACKOFF_MS_MAX = 1000;
/** As in production, a node's process counts as alive if it sent something within this time. */
const RECENTLY_ACTIVE_MS = 1500;
const POISON = 0xee;

/** One direction of a link. */
class Direction {
  /** When the last ordered frame arrives. The next frame can't arrive earlier. */
  lastAtMs = 0;
  queuedBytes = 0;
  /** A send was rejected, so the sender is notified when there is capacity. */
  rejected = false;
  lastReceivedAtMs = 0;
  /** How long the sender has been paused. */
  silentMs = 0;

  constructor(
    readonly from: End,
    readonly to: End,
  ) {}
}

class Connection {
  broken = false;
  readonly forth: Direction;
  readonly back: Direction;

  constructor(
    readonly dialer: End,
    readonly listener: End,
    /** The boot numbers of the dialer and the listener. */
    readonly boots: ReadonlyMap<End, number>,
  ) {
    this.forth = new Direction(dialer, listener);
    this.back = new Direction(listener, dialer);
  }

  from(end: End): Direction {
    return end === this.dialer ? this.forth : this.back;
  }

  other(end: End): End {
    return end === this.dialer ? this.listener : this.dialer;
  }
}

/** One node's side of a link, whether connected or not. */
class End {
  connection: Connection | null = null;
  /** `onLinkUp` was called, and `onLinkDown` hasn't been yet. */
  up = false;
  dialing = false;
  wanted = false;
  attempts = 0;
  /** `onEnded` was called, and the link hasn't been up since. */
  hasReportedEnd = false;
  cancelRetry: (() => void) | null = null;
  /** Set while the link is broken and this side hasn't detected it. */
  cancelDown: (() => void) | null = null;

  constructor(
    readonly peers: SimPeers,
    readonly node: NodeId,
    readonly channel: PeerChannel,
  ) {}
}

/** All peer links of a run. */
export class SimPeerWorld {
  readonly all: SimPeers[] = [];
  /** Called with every frame that a node sends. Set by tests that send modified frames. */
  onSent: ((channel: PeerChannel, frame: Uint8Array, from: NodeId, to: NodeId) => void) | null = null;

  constructor(
    readonly wire: SimWire,
    readonly prng: Prng,
  ) {}

  create(owner: Owner): PeerNetwork {
    const peers = new SimPeers(this, owner);
    this.all.push(peers);
    return peers;
  }

  ownerDown(owner: Owner): void {
    for (const peers of [...this.all]) {
      if (peers.owner !== owner) continue;
      peers.shut();
      this.all.splice(this.all.indexOf(peers), 1);
    }
  }

  onCut(): void {
    for (const peers of this.all) peers.breakCut();
  }

  /** A side that waits on a dead connection detects it soon after traffic resumes. */
  onHeal(): void {
    for (const peers of this.all) peers.detectBrokenLinksSoon();
  }
}

export class SimPeers implements PeerNetwork, SimListener {
  readonly kind = 'peer';
  /** What the TCP adapter would count in its metrics, except for handshakes and keepalives. */
  readonly traffic = { nonRaftFramesSent: 0, bytesSent: 0, bytesReceived: 0, socketWrites: 0 };
  /** Added to the delay of everything that this node sends. Later frames wait behind a delayed one, as with TCP. `to` is 0 except for frames. */
  extraDelayMs: ((to: NodeId) => number) | null = null;
  private flushes = 0;
  /** The moment of the last write to each connection. */
  private readonly writtenAt = new Map<number, number>();
  private readonly wire: SimWire;
  private readonly ends = new Map<number, End>();
  /** Holds the frames in flight. */
  private readonly slab = new Slab();
  private readonly addresses = new Map<NodeId, string>();
  private guard: HandshakeGuard | null = null;
  private handlers: PeerHandlers | null = null;
  private versions = { known: KNOWN_VERSIONS, inForce: KNOWN_VERSIONS.min };
  private bound = '';

  constructor(
    private readonly world: SimPeerWorld,
    readonly owner: Owner,
  ) {
    this.wire = world.wire;
  }

  setVersions(known: VersionRange, inForce: number): void {
    this.versions = { known, inForce };
    this.guard?.raise(inForce);
  }

  start(
    listen: string,
    identity: PeerIdentity,
    handlers: PeerHandlers,
    done: (error: Error | null, bound: string) => void,
  ): void {
    assert(this.guard === null, 'started twice');
    const bound = this.wire.bind(listen, this);
    if (bound === null) {
      this.wire.loop.schedule(this.owner, 0, () => done(addressInUse(listen), ''));
      return;
    }
    this.bound = bound;
    const { known, inForce } = this.versions;
    this.guard = new HandshakeGuard(identity, known, inForce, (node) => this.isRecentlyActive(node));
    this.handlers = handlers;
    this.wire.setNode(this.owner, identity.nodeId);
    this.wire.loop.schedule(this.owner, 0, () => done(null, bound));
  }

  setLastStart(node: NodeId, start: PeerStart | 'removed'): void {
    if (this.guard?.setRegisteredStart(node, start) === true)
      for (const end of this.endsOf(node)) this.downNow(end);
  }

  setAddress(node: NodeId, address: string): void {
    const known = this.addresses.get(node);
    if (known === address) return;
    this.addresses.set(node, address);
    if (address === '') for (const end of this.endsOf(node)) end.wanted = false;
    for (const end of this.endsOf(node)) {
      if (end.connection !== null && known !== undefined) this.breakLink(end.connection, 0);
      else if (end.wanted) this.retry(end, 0);
    }
  }

  send(to: NodeId, channel: PeerChannel, frame: Uint8Array): boolean {
    // As in the real network. A node that is loading its data already tries to forward gRPC calls.
    if (this.guard === null) return false;
    assert(to !== this.guard.self.nodeId, 'a node sent to itself');
    const end = this.end(to, channel);
    const connection = end.connection;
    if (connection === null || !end.up) {
      end.wanted = true;
      if (!end.dialing && end.cancelRetry === null) this.dial(end);
      return false;
    }
    const direction = connection.from(end);
    const limit = QUEUE_BYTES_MAX[channel];
    if (direction.queuedBytes > 0 && direction.queuedBytes + frame.length > limit) {
      direction.rejected = true;
      return false;
    }
    this.wire.counters.framesSent++;
    this.countSent(to, channel, frame);
    this.world.onSent?.(channel, frame, this.guard.self.nodeId, to);
    if (connection.broken) this.wire.counters.framesDropped++;
    else if (channel === 'raft') this.sendLoose(connection, direction, frame);
    else this.sendInOrder(connection, direction, frame);
    return true;
  }

  /** Sent like any other raft frame, so a later large frame may overtake it. */
  sendLarge(to: NodeId, head: Uint8Array, body: Uint8Array): boolean {
    return this.send(to, 'raft', joinBytes([head, body]));
  }

  largeFramesQueued(): number {
    return 0;
  }

  flush(): void {
    this.flushes++;
  }

  /** A connection's frames share a write until the event ends or `flush` is called. Only `bulk` has its own connection. */
  private countSent(to: NodeId, channel: PeerChannel, frame: Uint8Array): void {
    const connection = 2 * to + Number(channel === 'bulk');
    const moment = this.wire.loop.eventsRun + this.flushes;
    if (this.writtenAt.get(connection) !== moment) this.traffic.socketWrites++;
    this.writtenAt.set(connection, moment);
    if (channel !== 'raft') this.traffic.nonRaftFramesSent++;
    this.traffic.bytesSent += framedBytes(frame.length);
  }

  stop(done: () => void): void {
    this.shut();
    this.wire.loop.schedule(this.owner, 0, done);
  }

  /** Ends this life. No more handlers are called, and every link breaks. */
  shut(): void {
    if (this.bound !== '') this.wire.release(this.bound);
    this.bound = '';
    this.handlers = null;
    for (const end of this.ends.values()) {
      end.cancelRetry?.();
      end.cancelDown?.();
      end.wanted = false;
      if (end.connection) this.breakLink(end.connection, this.delay());
    }
  }

  breakCut(): void {
    for (const end of this.ends.values()) {
      const connection = end.connection;
      if (connection === null || connection.broken) continue;
      const other = connection.other(end).peers.owner;
      if (this.wire.reaches(this.owner, other) && this.wire.reaches(other, this.owner)) continue;
      // Some partitions cause a reset. Others are silent until each side times out.
      const silent = this.world.prng.chance(0.5);
      this.breakLink(connection, silent ? this.wire.options.idleMs : this.delay());
    }
  }

  detectBrokenLinksSoon(): void {
    for (const end of this.ends.values()) {
      if (end.cancelDown !== null) this.scheduleDown(end, this.delay());
    }
  }

  // --- frames ---

  /** Delivers a frame from an attacker who passed the handshake as this peer. */
  deliverForged(from: NodeId, channel: PeerChannel, frame: Uint8Array): void {
    this.wire.loop.schedule(this.owner, 0, () => this.living()?.onFrame(from, channel, frame));
  }

  private sendLoose(connection: Connection, direction: Direction, frame: Uint8Array): void {
    const { options, counters } = this.wire;
    const { prng } = this.world;
    if (prng.chance(options.loss)) {
      counters.framesDropped++;
      return;
    }
    this.wire.repeats?.push(this.repeatOf(connection, direction, this.slab.copy(frame)));
    let copies = 1;
    if (prng.chance(options.duplicate)) {
      copies = 2;
      counters.framesDuplicated++;
    }
    for (let i = 0; i < copies; i++) {
      let atMs = this.wire.loop.now() + this.delay(direction.from.node);
      if (prng.chance(options.reorder)) {
        atMs += prng.unit() * options.reorderMs;
      } else {
        atMs = Math.max(atMs, direction.lastAtMs);
        direction.lastAtMs = atMs;
      }
      this.putInFlight(connection, direction, this.slab.copy(frame), atMs);
    }
  }

  private repeatOf(connection: Connection, direction: Direction, frame: Uint8Array): () => void {
    const { loop } = this.wire;
    return () => this.putInFlight(connection, direction, frame.slice(), loop.now() + this.delay());
  }

  private sendInOrder(connection: Connection, direction: Direction, frame: Uint8Array): void {
    if (this.world.prng.chance(this.wire.options.resetChance)) {
      this.wire.counters.framesDropped++;
      this.breakLink(connection, this.delay());
      return;
    }
    direction.lastAtMs = Math.max(direction.lastAtMs, this.wire.loop.now() + this.delay(direction.from.node));
    this.putInFlight(connection, direction, this.slab.copy(frame), direction.lastAtMs);
  }

  private putInFlight(connection: Connection, direction: Direction, frame: Uint8Array, atMs: number): void {
    direction.queuedBytes += frame.length;
    this.wire.loop.schedule(WORLD, atMs - this.wire.loop.now(), () => {
      direction.queuedBytes -= frame.length;
      this.maybeDrain(connection, direction);
      direction.to.peers.arrive(connection, direction, frame);
    });
  }

  private maybeDrain(connection: Connection, direction: Direction): void {
    const { peers, node, channel } = direction.from;
    if (!direction.rejected || connection.broken) return;
    const { loop } = this.wire;
    if (loop.isPaused(peers.owner)) {
      loop.hold(peers.owner, () => this.maybeDrain(connection, direction));
      return;
    }
    if (direction.queuedBytes > QUEUE_BYTES_MAX[channel] / 2) return;
    direction.rejected = false;
    peers.living()?.onDrain(node, channel);
  }

  /** Runs at the receiver. Raft frames still arrive after their link breaks, unless their sender has restarted. */
  private arrive(connection: Connection, direction: Direction, frame: Uint8Array): void {
    const { counters, loop } = this.wire;
    if (loop.isPaused(this.owner)) {
      loop.hold(this.owner, () => this.arrive(connection, direction, frame));
      return;
    }
    const end = direction.to;
    const from = direction.from.peers;
    const lost =
      !this.wire.reaches(from.owner, this.owner) || (connection.broken && end.channel !== 'raft') || !end.up;
    const handlers = this.living();
    if (lost || handlers === null) {
      counters.framesDropped++;
      return;
    }
    if (!must(this.guard, 'guard').isCurrent(end.node, connection.boots.get(direction.from) ?? 0)) {
      counters.framesStale++;
      return;
    }
    counters.framesDelivered++;
    counters.bytesDelivered += frame.length;
    this.traffic.bytesReceived += framedBytes(frame.length);
    loop.note(end.channel);
    loop.noteNumbers(end.node, this.myGuard.self.nodeId, frame.length);
    direction.lastReceivedAtMs = loop.now();
    handlers.onHeard(end.node);
    this.living()?.onFrame(end.node, end.channel, frame);
    if (frame.length <= COPIED_FRAME_BYTES_MAX) frame.fill(POISON);
  }

  // --- links ---

  private dial(end: End): void {
    const address = this.addresses.get(end.node);
    if (address === undefined || address === '' || this.handlers === null) return;
    end.dialing = true;
    end.attempts++;
    const target = this.wire.listenerAt(address);
    const there = target instanceof SimPeers ? target : null;
    if (
      there &&
      !(this.wire.reaches(this.owner, there.owner) && this.wire.reaches(there.owner, this.owner))
    ) {
      // A firewall may refuse the connection although the node is alive.
      if (this.world.prng.chance(0.2)) this.later(() => this.dialFailed(end, true));
      else this.wire.loop.schedule(this.owner, this.wire.options.dialTimeoutMs, () => this.dialFailed(end));
      return;
    }
    const hello = encodeHello(new ByteWriter(), this.myGuard.hello(end.channel, end.node)).slice();
    this.wire.loop.schedule(WORLD, this.delay(), () => this.receiveHello(end, address, hello));
  }

  private receiveHello(end: End, address: string, hello: Uint8Array): void {
    const { loop } = this.wire;
    const listener = this.wire.listenerAt(address);
    // The OS accepts connections for a paused process, which responds when it resumes.
    if (listener && loop.isPaused(listener.owner)) {
      loop.hold(listener.owner, () => this.receiveHello(end, address, hello));
      // The process may never resume. If it is killed while paused, its queued events are dropped.
      const { attempts } = end;
      loop.schedule(this.owner, this.wire.options.dialTimeoutMs, () => {
        if (end.dialing && end.attempts === attempts && end.connection === null) this.dialFailed(end);
      });
    } else if (listener instanceof SimPeers && listener.living()) listener.reply(end, hello);
    else this.later(() => this.dialFailed(end, true));
  }

  /** Validates the hello on the listening side, and opens the link. */
  private reply(dialer: End, bytes: Uint8Array): void {
    if (dialer.connection !== null || dialer.peers.living() === null) {
      dialer.dialing = false; // its other dial, or ours, was faster
      return;
    }
    const hello = decodeHello(bytes);
    const verdict = this.myGuard.checkHello(hello);
    const welcome = encodeWelcome(new ByteWriter(), this.myGuard.welcome(verdict)).slice();
    if (verdict.kind === 'rejected') {
      this.wire.counters.handshakesRejected++;
      this.wire.loop.note(`rejected ${hello.identity.nodeId} ${verdict.reason}`);
      const address = dialer.peers.addresses.get(dialer.node) ?? '';
      dialer.peers.later(() => {
        dialer.peers.dialFailed(dialer);
        if (dialer.peers.myGuard.isOtherNode(dialer.node, decodeWelcome(welcome)))
          dialer.peers.living()?.onOtherNode?.(this.myGuard.self, address);
        dialer.peers.living()?.onRejected?.(dialer.node, verdict.reason);
      });
      return;
    }
    const node = hello.identity.nodeId;
    if (verdict.isNewStart) for (const old of this.endsOf(node)) this.downNow(old);
    const end = this.end(node, hello.channel);
    this.downNow(end); // the other side had already dropped this link
    const connection = new Connection(
      dialer,
      end,
      new Map([
        [dialer, hello.identity.bootNumber],
        [end, this.myGuard.self.bootNumber],
      ]),
    );
    dialer.connection = connection;
    end.connection = connection;
    const delay = this.delay();
    connection.back.lastAtMs = this.wire.loop.now() + delay;
    for (const direction of [connection.forth, connection.back])
      direction.lastReceivedAtMs = this.wire.loop.now();
    this.wire.loop.schedule(dialer.peers.owner, delay, () => {
      dialer.peers.welcomed(dialer, connection, decodeWelcome(welcome));
    });
    this.wentUp(end);
    this.keepAlive(connection);
  }

  /** Handles the welcome on the dialing side. */
  private welcomed(end: End, connection: Connection, welcome: Welcome): void {
    if (end.connection !== connection || connection.broken || this.handlers === null) return;
    end.dialing = false;
    const verdict = this.myGuard.checkWelcome(end.node, welcome);
    if (verdict.kind === 'rejected') {
      this.wire.counters.handshakesRejected++;
      this.breakLink(connection, this.delay());
      return;
    }
    if (verdict.isNewStart) {
      for (const old of this.endsOf(end.node)) if (old.connection !== connection) this.downNow(old);
    }
    this.wentUp(end);
  }

  private wentUp(end: End): void {
    end.up = true;
    end.wanted = true;
    end.hasReportedEnd = false;
    end.attempts = 0;
    end.cancelRetry?.();
    end.cancelRetry = null;
    this.wire.counters.linksUp++;
    this.wire.loop.note(`link up ${this.myGuard.self.nodeId} ${end.node} ${end.channel}`);
    this.living()?.onLinkUp(end.node, end.channel);
  }

  private dialFailed(end: End, foundNobody = false): void {
    end.dialing = false;
    if (end.connection !== null) return;
    this.retry(end, this.backoffMs(end));
    if (!foundNobody || end.channel !== 'raft' || end.hasReportedEnd) return;
    end.hasReportedEnd = true;
    this.living()?.onEnded?.(end.node);
  }

  private retry(end: End, delayMs: number): void {
    if (this.handlers === null || end.dialing) return;
    end.cancelRetry?.();
    end.cancelRetry = this.wire.loop.schedule(this.owner, delayMs, () => {
      end.cancelRetry = null;
      if (end.connection === null && end.wanted && !end.dialing) this.dial(end);
    });
  }

  private backoffMs(end: End): number {
    const full = Math.min(BACKOFF_MS_MAX, BACKOFF_MS_MIN * 2 ** Math.min(10, end.attempts));
    return full * (0.5 + 0.5 * this.world.prng.unit());
  }

  /** Drops everything in flight. Each side detects the break within `withinMs`. */
  private breakLink(connection: Connection, withinMs: number): void {
    if (connection.broken) return;
    connection.broken = true;
    this.wire.counters.linksBroken++;
    for (const end of [connection.dialer, connection.listener]) {
      if (end.peers.handlers === null) end.connection = null;
      else end.peers.scheduleDown(end, withinMs * this.world.prng.unit());
    }
  }

  private scheduleDown(end: End, delayMs: number): void {
    end.cancelDown?.();
    end.cancelDown = this.wire.loop.schedule(this.owner, delayMs, () => {
      end.cancelDown = null;
      this.downNow(end);
    });
  }

  /** Drops this side's connection, if it has one. */
  private downNow(end: End): void {
    const connection = end.connection;
    if (connection === null) return;
    this.breakLink(connection, this.delay());
    end.cancelDown?.();
    end.cancelDown = null;
    end.connection = null;
    end.dialing = false;
    const wasUp = end.up;
    end.up = false;
    if (wasUp) {
      this.wire.loop.note(`link down ${this.myGuard.self.nodeId} ${end.node} ${end.channel}`);
      this.living()?.onLinkDown(end.node, end.channel);
    }
    if (end.wanted) this.retry(end, this.backoffMs(end));
  }

  /** Both sides exchange keepalives while the link is up. */
  private keepAlive(connection: Connection): void {
    const { keepAliveMs } = this.wire.options;
    this.wire.loop.schedule(WORLD, keepAliveMs, () => {
      if (connection.broken) return;
      for (const direction of [connection.forth, connection.back]) {
        this.keepAliveOneWay(direction);
        if (direction.silentMs >= this.wire.options.idleMs) this.breakLink(connection, this.delay());
      }
      this.keepAlive(connection);
    });
  }

  private keepAliveOneWay(direction: Direction): void {
    const { loop, options } = this.wire;
    const { peers, node, up } = direction.to;
    // A paused process sends no keepalives and receives nothing.
    const isStill = loop.isPaused(direction.from.peers.owner);
    direction.silentMs = isStill ? direction.silentMs + options.keepAliveMs : 0;
    if (isStill || loop.isPaused(peers.owner) || !up) return;
    if (loop.now() - direction.lastReceivedAtMs < options.keepAliveMs) return;
    direction.lastReceivedAtMs = loop.now();
    peers.living()?.onHeard(node);
  }

  // --- helpers ---

  private isRecentlyActive(node: NodeId): boolean {
    const sinceMs = this.wire.loop.now() - RECENTLY_ACTIVE_MS;
    return this.endsOf(node).some((end) => {
      const { connection, up } = end;
      return up && connection !== null && connection.from(connection.other(end)).lastReceivedAtMs > sinceMs;
    });
  }

  /** Returns the handlers, or null once this life has ended. */
  private living(): PeerHandlers | null {
    return this.wire.loop.isDead(this.owner) ? null : this.handlers;
  }

  private get myGuard(): HandshakeGuard {
    return must(this.guard, 'identity: start comes first');
  }

  private later(run: () => void): void {
    this.wire.loop.schedule(this.owner, this.delay(), run);
  }

  private delay(to: NodeId = 0): number {
    return this.wire.drawDelay(this.world.prng) + (this.extraDelayMs?.(to) ?? 0);
  }

  private end(node: NodeId, channel: PeerChannel): End {
    const key = node * PEER_CHANNELS.length + PEER_CHANNELS.indexOf(channel);
    let end = this.ends.get(key);
    if (end === undefined) {
      end = new End(this, node, channel);
      this.ends.set(key, end);
    }
    return end;
  }

  private endsOf(node: NodeId): End[] {
    return [...this.ends.values()].filter((end) => end.node === node);
  }
}
