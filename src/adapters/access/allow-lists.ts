/** Closes connections from networks that a listener doesn't allow, before a byte of them is read. */
import { BlockList, type Socket } from 'node:net';
import type { MetricsRegistry } from '../../base/index.js';
import type { AllowLists, ListenerKind, Logger, Network } from '../../ports/index.js';

const WARN_EVERY_MS = 60_000;
const ANY_PORT = 0;

export class SocketAllowLists implements AllowLists {
  /** By listener and local port. A listener without an entry allows everybody. */
  private readonly lists = new Map<ListenerKind, Map<number, BlockList>>();
  private readonly open = new Map<Socket, ListenerKind>();
  private warnedMs = -Infinity;

  constructor(private readonly deps: { readonly metrics: MetricsRegistry; readonly logger: Logger }) {}

  set(listener: ListenerKind, networks: readonly Network[] | null): void {
    if (networks === null) return void this.lists.delete(listener);
    const byPort = new Map<number, BlockList>();
    for (const { address, bits, port } of networks) {
      const list = byPort.get(port) ?? new BlockList();
      list.addSubnet(address, bits, familyOf(address));
      byPort.set(port, list);
    }
    this.lists.set(listener, byPort);
    for (const [socket, kind] of this.open) if (kind === listener) this.check(kind, socket);
  }

  /** Returns whether a new connection may stay; closes it if not. */
  admit(listener: ListenerKind, socket: Socket): boolean {
    if (!this.check(listener, socket)) return false;
    // Links between nodes outlive a new list: without them a mistake in it could not be corrected.
    if (listener === 'peer') return true;
    this.open.set(socket, listener);
    socket.once('close', () => this.open.delete(socket));
    return true;
  }

  private check(listener: ListenerKind, socket: Socket): boolean {
    const byPort = this.lists.get(listener);
    if (byPort === undefined) return true;
    const { remoteAddress: from = '', localPort = ANY_PORT } = socket;
    if ([ANY_PORT, localPort].some((port) => byPort.get(port)?.check(from, familyOf(from)))) return true;
    socket.destroy();
    this.deps.metrics
      .counter('connections_rejected_total', 'Connections refused', { reason: 'allow_list' })
      .inc();
    if (performance.now() - this.warnedMs >= WARN_EVERY_MS) {
      this.warnedMs = performance.now();
      const why = `its address is not in the setting allow.${listener}`;
      this.deps.logger.warn('a connection was refused', { listener, from, why });
    }
    return false;
  }
}

function familyOf(address: string): 'ipv4' | 'ipv6' {
  return address.includes(':') ? 'ipv6' : 'ipv4';
}
