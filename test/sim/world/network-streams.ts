/**
 * Simulated client streams. Data arrives in order, but each write is split at random points and each piece is delayed.
 * A paused side holds back incoming data, so the writer's `bufferedBytes` grows as it would with a slow reader. A
 * stream closes on `end` (once all written data has arrived), `destroy`, a random reset, or the death of either
 * process. While a side is partitioned, everything in flight waits, including a close, because TCP would retransmit it.
 */
import '../../support/checked-buffers.js';
import type { Prng } from '../../../src/foundation/base/index.js';
import {
  COPIED_WRITE_BYTES,
  type ByteStream,
  type CloseListener,
  type StreamHandler,
  type StreamListeners,
} from '../../../src/foundation/ports/index.js';
import type { Owner } from './loop.js';
import { addressInUse, type SimListener, type SimWire } from './network-wire.js';

/** Above this, `write` returns false, as it does on a socket. */
const WRITE_MARK_BYTES = 64 * 1024;

/** The fraction of writes that are split. This is enough to find framing bugs, and each piece slows the run down. */
const CUT_CHANCE = 0.25;

class StreamListener implements SimListener {
  readonly kind = 'stream';
  constructor(
    readonly owner: Owner,
    readonly accept: (stream: ByteStream) => StreamHandler,
  ) {}
}

interface Arrival {
  readonly from: Owner;
  readonly to: Owner;
  readonly run: () => void;
}

export class SimStreamWorld {
  private nextId = 1;
  private readonly open = new Set<SimStream>();
  /** Data that arrived at a partitioned side, in order. */
  private stuck: Arrival[] = [];

  constructor(
    readonly wire: SimWire,
    readonly prng: Prng,
  ) {}

  listeners(owner: Owner): StreamListeners {
    return {
      listen: (address, accept, done) => {
        const bound = this.wire.bind(address, new StreamListener(owner, accept));
        this.wire.loop.schedule(owner, 0, () => {
          if (bound === null) done(addressInUse(address), '', closeNothing);
          else done(null, bound, this.closer(owner, bound));
        });
      },
    };
  }

  connect(owner: Owner, address: string, handler: StreamHandler): ByteStream {
    const client = new SimStream(this, owner, this.nextId++, address, `sim:${this.nextId}`);
    client.handler = handler;
    this.open.add(client);
    this.wire.loop.schedule(owner, this.delay(), () => {
      if (client.closed) return;
      const listener = this.wire.listenerAt(address);
      const there = listener instanceof StreamListener && !this.wire.loop.isDead(listener.owner);
      // A connection to an address without a listener fails immediately. An unreachable address gives no response.
      if (!this.wire.reaches(owner, there ? listener.owner : owner)) return;
      if (there) this.accept(client, listener);
      else client.close();
    });
    return client;
  }

  ownerDown(owner: Owner): void {
    for (const stream of [...this.open]) if (stream.owner === owner) stream.vanish();
  }

  /** Runs `run` at the destination after the delay, or once the destination is no longer partitioned. */
  carry(from: Owner, to: Owner, delayMs: number, run: () => void): void {
    this.wire.loop.schedule(to, delayMs, () => {
      if (this.wire.reaches(from, to)) run();
      else this.stuck.push({ from, to, run });
    });
  }

  /** Ends a client's partition. Some of its streams break, and the others deliver their queued data. */
  onShow(client: Owner, breakChance: number): void {
    for (const stream of [...this.open]) {
      if (stream.owner === client && this.prng.chance(breakChance)) stream.breakBoth();
    }
    const { stuck } = this;
    const { loop } = this.wire;
    this.stuck = [];
    /** Data that arrived before a process was paused goes ahead of data queued since. */
    const held = new Map<Owner, (() => void)[]>();
    for (const arrival of stuck) {
      const { from, to, run } = arrival;
      if (loop.isDead(to)) continue;
      if (loop.isPaused(to)) held.set(to, [...(held.get(to) ?? []), run]);
      else if (this.wire.reaches(from, to)) run();
      else this.stuck.push(arrival);
    }
    for (const [to, runs] of held) loop.holdFirst(to, runs);
  }

  delay(): number {
    return this.wire.drawDelay(this.prng);
  }

  forget(stream: SimStream): void {
    this.open.delete(stream);
  }

  private accept(client: SimStream, listener: StreamListener): void {
    const id = this.nextId++;
    const server = new SimStream(this, listener.owner, id, `sim:${10_000 + id}`, client.remoteAddress);
    this.open.add(server);
    client.peer = server;
    server.peer = client;
    this.wire.counters.streamsOpened++;
    this.wire.loop.note(`stream ${client.owner}>${listener.owner}`);
    this.wire.loop.schedule(listener.owner, 0, () => {
      if (server.closed) return;
      server.handler = listener.accept(server);
      client.flush();
    });
  }

  private closer(owner: Owner, bound: string): CloseListener {
    return (done) => {
      this.wire.release(bound);
      this.wire.loop.schedule(owner, 0, done);
    };
  }
}

/** One side of a stream. */
class SimStream implements ByteStream {
  peer: SimStream | null = null;
  handler: StreamHandler | null = null;
  closed = false;
  private paused = false;
  private ending = false;
  private wantsDrain = false;
  private buffered = 0;
  /** When the last piece in flight arrives. */
  private lastAtMs = 0;
  /** Data written before the other side accepted the connection. */
  private early: Uint8Array[] = [];
  /** Data that arrived while this side was paused. */
  private held: Uint8Array[] = [];

  constructor(
    private readonly world: SimStreamWorld,
    readonly owner: Owner,
    readonly id: number,
    readonly remoteAddress: string,
    readonly localAddress: string,
  ) {}

  write(written: Uint8Array): boolean {
    if (this.closed || this.ending) return false;
    const bytes = written.length < COPIED_WRITE_BYTES ? new Uint8Array(written) : written;
    this.buffered += bytes.length;
    if (this.peer?.handler) this.cutAndSend(bytes);
    else this.early.push(bytes);
    if (this.buffered <= WRITE_MARK_BYTES) return true;
    this.wantsDrain = true;
    return false;
  }

  bufferedBytes(): number {
    return this.buffered;
  }

  pause(): void {
    this.paused = true;
  }

  resume(): void {
    if (!this.paused) return;
    this.paused = false;
    this.world.wire.loop.schedule(this.owner, 0, () => this.deliverHeld());
  }

  end(): void {
    if (this.closed || this.ending) return;
    this.ending = true;
    this.maybeFinish();
  }

  destroy(): void {
    if (this.closed) return;
    const { peer } = this;
    this.close();
    if (peer) this.world.carry(this.owner, peer.owner, this.world.delay(), () => peer.close());
  }

  /** The connection is lost for both sides. */
  breakBoth(): void {
    this.close();
    this.peer?.close();
  }

  /** The process is gone. This side gets no callback, and the other side sees the stream close. */
  vanish(): void {
    this.closed = true;
    this.world.forget(this);
    const { peer } = this;
    if (peer) this.world.carry(this.owner, peer.owner, this.world.delay(), () => peer.close());
  }

  /** Calls `onClose` soon, but never synchronously. */
  close(): void {
    if (this.closed) return;
    this.closed = true;
    this.held = [];
    this.early = [];
    this.buffered = 0;
    this.world.forget(this);
    this.world.wire.loop.note(`close ${this.owner} ${this.id}`);
    this.world.wire.loop.schedule(this.owner, 0, () => this.handler?.onClose());
  }

  /** Sends the data that was written before the other side accepted the connection. */
  flush(): void {
    const { early } = this;
    this.early = [];
    for (const bytes of early) this.cutAndSend(bytes);
    this.maybeFinish();
  }

  private cutAndSend(bytes: Uint8Array): void {
    const { prng, wire } = this.world;
    let at = 0;
    const pieces = prng.chance(CUT_CHANCE) ? 1 + prng.below(wire.options.piecesMax) : 1;
    for (let left = pieces; at < bytes.length; left--) {
      const end = left <= 1 ? bytes.length : at + 1 + prng.below(bytes.length - at);
      // `write` has already copied a short write.
      const isOwnCopy = end - at === bytes.length && bytes.length < COPIED_WRITE_BYTES;
      this.sendPiece(isOwnCopy ? bytes : bytes.slice(at, end));
      at = end;
    }
  }

  private sendPiece(piece: Uint8Array): void {
    const { loop, options, counters } = this.world.wire;
    this.lastAtMs = Math.max(this.lastAtMs, loop.now() + this.world.delay());
    const reset = this.world.prng.chance(options.streamResetChance);
    const peer = this.peer as SimStream;
    this.world.carry(this.owner, peer.owner, this.lastAtMs - loop.now(), () => {
      if (reset && !peer.closed) {
        counters.streamsReset++;
        peer.close();
        loop.schedule(this.owner, this.world.delay(), () => this.close());
        return;
      }
      // Data that a process sent before it closed or died may be lost. Here it always is.
      if (this.closed || peer.closed) return;
      if (peer.paused || peer.held.length > 0) peer.held.push(piece);
      else this.arrive(peer, piece);
    });
  }

  private arrive(peer: SimStream, piece: Uint8Array): void {
    const { loop } = this.world.wire;
    loop.note('bytes');
    loop.noteNumbers(this.owner, peer.owner, piece.length);
    this.buffered -= piece.length;
    peer.handler?.onData(piece);
    if (this.closed) return;
    if (this.buffered === 0 && this.wantsDrain) {
      this.wantsDrain = false;
      loop.schedule(this.owner, 0, () => {
        if (!this.closed) this.handler?.onDrain();
      });
    }
    this.maybeFinish();
  }

  private deliverHeld(): void {
    while (!this.paused && !this.closed) {
      const piece = this.held.shift();
      if (piece === undefined) return;
      this.peer?.arrive(this, piece);
    }
  }

  /** After `end`, closes both sides once all data has arrived. */
  private maybeFinish(): void {
    if (!this.ending || this.closed || this.buffered > 0) return;
    this.destroy();
  }
}

function closeNothing(done: () => void): void {
  done();
}
