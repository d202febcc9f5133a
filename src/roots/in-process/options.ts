/** What an application says about a node in its process, and hears from it. These types are public, and need no other package. */
import type { ConnectOptions } from '../../client/index.js';

/** One line of a node's log. */
export interface LogEntry {
  readonly level: 'debug' | 'info' | 'warn' | 'error';
  /** A short phrase that stays the same, such as `node is a member`. */
  readonly event: string;
  readonly fields: Readonly<Record<string, unknown>>;
}

/**
 * Settings of a node as in `quorate.yaml` (docs/reference/settings.md), such as `{ memory: { max: '256mb' }, reads: 'lease' }`. A wrong name
 * or value is refused with INVALID_ARGUMENT.
 */
export type Settings = Readonly<Record<string, unknown>>;

/** The options of `connect`, without the addresses. */
export type ClientOptions = Omit<ConnectOptions, 'endpoints'>;

/** Where a node listens. */
export interface NodeUrls {
  /** HOST:PORT of gRPC, for the SDK and for `quorate --endpoints`. */
  readonly endpoint: string;
  /** `redis://HOST:PORT` of the first listener for Redis clients; `rediss://` with TLS. */
  readonly redisUrl: string;
  /** `http://HOST:PORT` of the pages for health and metrics; `https://` with TLS. */
  readonly httpUrl: string;
}
