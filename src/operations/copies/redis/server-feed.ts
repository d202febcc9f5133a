/**
 * The interface shared by the two ways of receiving a Redis server's changes: replication and keyspace notifications.
 */
import type { Mirror } from '../mirror.js';
import type { RedisServers } from './redis-servers.js';

export interface ServerFeedDeps {
  readonly address: string;
  readonly servers: RedisServers;
  readonly mirror: Mirror;
  readonly signal: AbortSignal;
  note(line: string): void;
  /** Called when an unknown set of keys was deleted. */
  prune(): void;
  /** Copies all keys of this server. */
  copyAll(): void;
}

export interface ServerFeed {
  /** What a later run needs to resume from here. Null if resuming isn't possible. */
  readonly position: unknown;
  /** All writes before this time have been reported to the mirror. In milliseconds since the epoch, and initially 0. */
  readonly completeAtMs: number;
  /** Reports changes to the mirror until the connection closes. */
  run(): Promise<never>;
  /** Advances `completeAtMs`. Must be called a few times per second. */
  poll(): Promise<void>;
  /** See `Source.recheck`. */
  recheck?(): void;
}
