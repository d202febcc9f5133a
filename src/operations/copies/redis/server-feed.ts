/**
 * The interface shared by the two ways of receiving a Redis server's changes: replication and keyspace notifications.
 * Both report changed keys to the mirror (../mirror.ts), which copies them to the target.
 */
import type { Mirror } from '../mirror.js';
import type { RedisServers } from './redis-servers.js';

export interface ServerFeedDeps {
  readonly address: string;
  readonly servers: RedisServers;
  readonly mirror: Mirror;
  readonly signal: AbortSignal;
  note(line: string): void;
  /**
   * Deletes the target's keys that the source no longer has. Called when the feed can't tell which keys were deleted.
   */
  prune(): void;
  /** Copies this server's keys of these types, by default of all. */
  copyAll(types?: readonly string[]): void;
  /** Copies those of this server's keys that the target lacks, or has with another expiry. */
  copyExpiries(): void;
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
}
