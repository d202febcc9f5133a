/** What a proxy needs from its environment, and its settings. */
import type { MetricsRegistry } from '../foundation/base/index.js';
import type {
  Clock,
  ConnectStream,
  Crc32,
  CreateSha1,
  Entropy,
  Logger,
  Timers,
} from '../foundation/ports/index.js';

export interface ProxyPorts {
  readonly clock: Clock;
  readonly timers: Timers;
  readonly entropy: Entropy;
  readonly logger: Logger;
  readonly metrics: MetricsRegistry;
  readonly crc32: Crc32;
  readonly createSha1: CreateSha1;
  readonly connect: ConnectStream;
  /** What is wrong with the recent DNS lookups for HOST:PORT, or an empty string. */
  readonly dnsProblemOf?: (address: string) => string;
}

export interface ProxyOptions {
  /** Redis addresses of nodes or load balancers. They are never forgotten. */
  readonly seeds: readonly string[];
  /** Whether to also use the addresses that the nodes advertise. */
  readonly discovers: boolean;
  /** Connections go to the nodes with this `zone` label while one is healthy. Empty for no preference. */
  readonly zone: string;
  /** How long faults may hold up a command before its connection is closed. */
  readonly timeoutMs: number;
  /** The limit on all connections' buffers. The limits of one connection are fractions of it. */
  readonly bufferBytesMax: number;
  /** A reply up to this size is passed on only when it is complete. */
  readonly heldReplyBytesMax: number;
  /** A larger command is rejected without being buffered. No node accepts more than the default. */
  readonly commandBytesMax: number;
  readonly clientsMax: number;
}

const MIB = 1024 * 1024;

export const PROXY_DEFAULTS: Omit<ProxyOptions, 'seeds'> = {
  discovers: true,
  zone: '',
  timeoutMs: 30_000,
  bufferBytesMax: 512 * MIB,
  heldReplyBytesMax: MIB,
  commandBytesMax: 64 * MIB,
  clientsMax: 10_000,
};

/** The limit on each of a connection's buffers while memory is low. */
export const LOW_MEMORY_BYTES = 16 * 1024;

/** Timeouts add up ticks instead of reading the clock, so that a stall of the proxy isn't blamed on a node. */
export const TICK_MS = 100;
