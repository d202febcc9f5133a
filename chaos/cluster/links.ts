/**
 * Injects network faults between real nodes without needing root. Every node advertises 127.0.0.2, where a proxy
 * forwards connections to the node. Each node connects from its own source address (chaos/preload/own-address.ts), so
 * the proxy can identify both ends of a connection and block either direction. Blocked data isn't lost. It arrives
 * late, as it would with TCP.
 */
import net from 'node:net';

import { Passage, type Slowness } from './passage.js';

/** The address that the nodes advertise. */
export const PROXY_HOST = '127.0.0.2';
const NODE_HOST = '127.0.0.1';
/** The source address of the node at a position. */
export const callerAddress = (place: number): string => `${CALLERS}${place}`;
const CALLERS = '127.0.1.';
const FAST: Slowness = { delayMs: 0, bytesPerSecond: Infinity };

/** The positions of the sending and the receiving node of a `Passage`. */
interface Ends {
  readonly from: number;
  readonly to: number;
}

export class Links {
  private readonly servers = new Map<number, net.Server>();
  private readonly passages = new Map<Passage, Ends | null>();
  /** The number of faults that block each `from>to` direction. */
  private readonly cuts = new Map<string, number>();
  private readonly slow = new Set<Slowness>();

  /**
   * `place` is the position of the node that listens on the port. Client and admin traffic is forwarded without faults.
   */
  add(port: number, place: number): Promise<void> {
    return this.listen(port, (near) => {
      const far = this.dial(port);
      const address = near.remoteAddress ?? '';
      const caller = address.startsWith(CALLERS) ? Number(address.slice(CALLERS.length)) : 0;
      this.pass(near, far, caller === 0 ? null : { from: caller, to: place });
      this.pass(far, near, caller === 0 ? null : { from: place, to: caller });
    });
  }

  /** Removes the proxy of a node that is permanently gone. */
  remove(port: number): void {
    this.servers.get(port)?.close();
    this.servers.delete(port);
  }

  cut(from: number, to: number): void {
    this.change(from, to, 1);
  }

  heal(from: number, to: number): void {
    this.change(from, to, -1);
  }

  /** Slows down all links between nodes until the returned function is called. */
  slowDown(slowness: Slowness): () => void {
    this.slow.add(slowness);
    return () => void this.slow.delete(slowness);
  }

  close(): void {
    for (const port of [...this.servers.keys()]) this.remove(port);
    for (const passage of this.passages.keys()) passage.close();
  }

  private change(from: number, to: number, by: number): void {
    const key = `${from}>${to}`;
    this.cuts.set(key, (this.cuts.get(key) ?? 0) + by);
    for (const [passage, ends] of this.passages) passage.cut(this.isCut(ends));
  }

  private isCut(ends: Ends | null): boolean {
    return ends !== null && (this.cuts.get(`${ends.from}>${ends.to}`) ?? 0) > 0;
  }

  /** Returns the longest delay and the lowest rate among the active faults. */
  private slowness(): Slowness {
    let [delayMs, bytesPerSecond] = [0, Infinity];
    for (const one of this.slow) {
      delayMs = Math.max(delayMs, one.delayMs);
      bytesPerSecond = Math.min(bytesPerSecond, one.bytesPerSecond);
    }
    return { delayMs, bytesPerSecond };
  }

  private listen(port: number, onConnection: (near: net.Socket) => void): Promise<void> {
    const server = net.createServer((near) => {
      near.setNoDelay(true);
      near.on('error', () => undefined); // `close` follows
      onConnection(near);
    });
    this.servers.set(port, server);
    return new Promise((resolve, reject) => {
      server.once('error', reject);
      server.listen(port, PROXY_HOST, resolve);
    });
  }

  private dial(port: number): net.Socket {
    const far = net.connect({ host: NODE_HOST, port, noDelay: true });
    far.on('error', () => undefined);
    return far;
  }

  private pass(source: net.Socket, target: net.Socket, ends: Ends | null): void {
    const slowness = ends === null ? () => FAST : () => this.slowness();
    const passage = new Passage(source, target, slowness, () => this.passages.delete(passage));
    this.passages.set(passage, ends);
    passage.cut(this.isCut(ends));
  }
}
