/**
 * Injects network faults between real nodes without needing root. Every node advertises 127.0.0.2, where a proxy
 * forwards connections to the node. Each node connects from its own source address (chaos/preload/own-address.ts), so
 * the proxy can identify both ends of a connection and block either direction. Blocked data isn't lost. It arrives
 * late, as it would with TCP. The other direction keeps working, as it does behind a service mesh. Dropping packets
 * would stop that one too, by dropping its acknowledgments, and the nodes would notice the fault sooner.
 */
import net from 'node:net';

import { ProxyPipe, type NetworkConditions } from './proxy-pipe.js';

/** The address that the nodes advertise. */
export const PROXY_HOST = '127.0.0.2';
const NODE_HOST = '127.0.0.1';
/** The source address of the node at a position. */
export const callerAddress = (place: number): string => `${CALLERS}${place}`;
const CALLERS = '127.0.1.';
const FAST: NetworkConditions = { delayMs: 0, bytesPerSecond: Infinity };

/** The positions of the sending and the receiving node of a `ProxyPipe`. */
interface Ends {
  readonly from: number;
  readonly to: number;
}

export class Links {
  private readonly servers = new Map<number, net.Server>();
  private readonly pipes = new Map<ProxyPipe, Ends | null>();
  /** The number of faults that block each `from>to` direction. */
  private readonly cuts = new Map<string, number>();
  private readonly slow = new Set<NetworkConditions>();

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
  slowDown(conditions: NetworkConditions): () => void {
    this.slow.add(conditions);
    return () => void this.slow.delete(conditions);
  }

  close(): void {
    for (const port of [...this.servers.keys()]) this.remove(port);
    for (const pipe of this.pipes.keys()) pipe.close();
  }

  private change(from: number, to: number, by: number): void {
    const key = `${from}>${to}`;
    this.cuts.set(key, (this.cuts.get(key) ?? 0) + by);
    for (const [pipe, ends] of this.pipes) pipe.cut(this.isCut(ends));
  }

  private isCut(ends: Ends | null): boolean {
    return ends !== null && (this.cuts.get(`${ends.from}>${ends.to}`) ?? 0) > 0;
  }

  /** Returns the longest delay and the lowest rate among the active faults. */
  private conditions(): NetworkConditions {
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
    const conditions = ends === null ? () => FAST : () => this.conditions();
    const pipe = new ProxyPipe(source, target, conditions, () => this.pipes.delete(pipe));
    this.pipes.set(pipe, ends);
    pipe.cut(this.isCut(ends));
  }
}
