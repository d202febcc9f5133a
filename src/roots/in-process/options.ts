/** The options and log entries of an in-process node. These types are public, and depend on no other package. */
import type { ConnectOptions } from '../../client/index.js';

/** One line of a node's log. */
export interface LogEntry {
  readonly level: 'debug' | 'info' | 'warn' | 'error';
  /** A short, constant phrase that identifies the kind of event. */
  readonly event: string;
  readonly fields: Readonly<Record<string, unknown>>;
}

/**
 * Node settings in the same form as in `quorate.yaml` (docs/reference/settings.md), such as
 * `{ memory: { max: '256mb' }, reads: 'lease' }`. An invalid name or value is rejected with INVALID_ARGUMENT.
 */
export type Settings = Readonly<Record<string, unknown>>;

/** The options of `connect`, without the addresses. */
export type ClientOptions = Omit<ConnectOptions, 'endpoints'>;

/** Where a node listens. If an embedded node has a `password`, the URLs for the SDK and for Redis clients contain it. */
export interface NodeUrls {
  /** The gRPC address as HOST:PORT, for the SDK and for the CLI's `--endpoint`. */
  readonly endpoint: string;
  /** The URL for the SDK's `connect`, as `quorate://HOST:PORT`, or `quorates://` with TLS. */
  readonly url: string;
  /** The first standalone Redis listener as `redis://HOST:PORT`, or `rediss://` with TLS. Empty if there is none. */
  readonly redisUrl: string;
  /** The same for the listener with `routing=moved`. */
  readonly redisClusterUrl: string;
  /** The same for the listener with `routing=sentinel`. */
  readonly sentinelUrl: string;
  /** The address of the health and metrics endpoints as `http://HOST:PORT`, or `https://` with TLS. */
  readonly httpUrl: string;
}
