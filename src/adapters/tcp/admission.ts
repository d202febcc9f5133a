/** Decides whether to accept a new client connection, based on its network and the number of open connections. */
import { BlockList, type Socket } from 'node:net';
import { noteAllocation, type MetricsRegistry } from '../../foundation/base/index.js';
import type { AllowLists, Clock, ListenerKind, Logger, Network } from '../../foundation/ports/index.js';
import type { ConnectionRoom } from '../../foundation/settings/index.js';

const WARN_EVERY_MS = 60_000;
const ANY_PORT = 0;
const KIB = 1024;

/** Closes connections from networks that a listener doesn't allow, before reading any data. */
export class SocketAllowLists implements AllowLists {
  /** Keyed by listener and local port. A listener without an entry allows everyone. */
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

  /** Returns whether a new connection is allowed, and closes it if not. */
  admit(listener: ListenerKind, socket: Socket): boolean {
    if (!this.check(listener, socket)) return false;
    // Peer connections aren't tracked, so a new allow list doesn't close them. If the list is wrong, the cluster needs
    // those connections to replicate the correction.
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
      .counter('connections_rejected_total', 'Connections rejected', { reason: 'allow_list' })
      .inc();
    if (performance.now() - this.warnedMs >= WARN_EVERY_MS) {
      this.warnedMs = performance.now();
      const why = `its address isn't in the allow.${listener} setting`;
      this.deps.logger.warn('a connection was rejected', { listener, from, why });
    }
    return false;
  }
}

function familyOf(address: string): 'ipv4' | 'ipv6' {
  return address.includes(':') ? 'ipv6' : 'ipv4';
}

/** The share of the sockets that each kind of client may have. */
const SHARES = { resp: 7 / 8, grpc: 7 / 8, sentinel: 1 / 4 } as const;

export type ClientProtocol = keyof typeof SHARES;
type Usage = Record<ClientProtocol, number>;

/** What an idle connection takes, in this process and in the kernel. */
const CONNECTION_BYTES = { resp: 10 * KIB, sentinel: 10 * KIB, grpc: 96 * KIB } as const;
const TLS_BYTES = 64 * KIB;

const REJECTIONS = {
  open_files: {
    message: 'rejecting client connections because the open file limit is reached',
    next: 'raise the open file limit (`ulimit -n`, LimitNOFILE in systemd, or nofile for a container)',
  },
  memory: {
    message: 'rejecting client connections because the memory limit has no room for more',
    next: "raise the container's memory limit, or use fewer connections",
  },
} as const;

export interface ClientSocketsOptions {
  readonly clientsMax: number;
  /** Without it, memory doesn't limit the connections. */
  readonly room?: (() => ConnectionRoom) | undefined;
  /** The OS limit for the process, used in log messages. */
  readonly openFilesMax: number;
  readonly metrics: MetricsRegistry;
  readonly logger: Logger;
  readonly clock: Clock;
}

/**
 * Limits the total number of connections across all client listeners. Each needs a file descriptor, and some
 * descriptors are reserved for the log and for peers (platform/resources.ts). Each also needs memory.
 *
 * Invariants: at most `clientsMax` admitted sockets are open, and they fit into `room`. One protocol can
 * use at most seven eighths of either, so that a flood of Redis clients leaves some for administrators, who use gRPC.
 * Sentinel clients, which may have no user, get at most a quarter, and count as Redis clients. A rejected socket is
 * closed before `admit` returns.
 */
export class ClientSockets {
  private readonly open: Usage = { resp: 0, grpc: 0, sentinel: 0 };
  private readonly bytes: Usage = { resp: 0, grpc: 0, sentinel: 0 };
  private warnedAtMs = -Infinity;

  constructor(private readonly options: ClientSocketsOptions) {}

  /** Returns whether the socket is admitted. If not, it is closed after a best-effort write of `rejection`. */
  admit(protocol: ClientProtocol, socket: Socket, rejection: Uint8Array | null, hasTls = false): boolean {
    const { clientsMax, room } = this.options;
    const { bytesMax = Infinity, countMax = Infinity, closedCount = 0 } = room?.() ?? {};
    const kinds = protocol === 'sentinel' ? ([protocol, 'resp'] as const) : [protocol];
    const isUsedUp = (used: Usage, max: number): boolean =>
      used.resp + used.grpc >= max || kinds.some((kind) => used[kind] >= max * SHARES[kind]);
    const lacksFiles = isUsedUp(this.open, clientsMax);
    const inKernel = {
      ...this.open,
      resp: Math.max(this.open.resp, Math.min(this.open.resp + closedCount, countMax * SHARES.resp)),
    };
    if (lacksFiles || isUsedUp(inKernel, countMax) || isUsedUp(this.bytes, bytesMax)) {
      if (rejection !== null) socket.write(rejection);
      socket.destroy();
      this.reportRejection(lacksFiles ? 'open_files' : 'memory');
      return false;
    }
    const bytes = CONNECTION_BYTES[protocol] + (hasTls ? TLS_BYTES : 0);
    const count = (sign: number): void => {
      for (const kind of kinds) {
        this.open[kind] += sign;
        this.bytes[kind] += sign * bytes;
      }
    };
    count(1);
    socket.once('close', () => count(-1));
    noteAllocation(bytes);
    return true;
  }

  private reportRejection(reason: keyof typeof REJECTIONS): void {
    const { metrics, clock, logger, openFilesMax } = this.options;
    metrics.counter('connections_rejected_total', 'Connections rejected', { reason }).inc();
    const nowMs = clock.monoMs();
    if (nowMs - this.warnedAtMs < WARN_EVERY_MS) return;
    this.warnedAtMs = nowMs;
    const { message, next } = REJECTIONS[reason];
    logger.warn(message, { connections: { ...this.open }, openFilesMax, next });
  }
}
