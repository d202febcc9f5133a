/** What the two ways of hearing a Redis server's changes have in common. */
import type { Mirror } from '../mirror.js';
import type { RedisServers } from './redis-servers.js';

export interface ServerFeedDeps {
  readonly address: string;
  readonly servers: RedisServers;
  readonly mirror: Mirror;
  readonly signal: AbortSignal;
  note(line: string): void;
  /** Keys were deleted, and it isn't known which. */
  prune(): void;
  /** Copies all keys of this server. */
  copyAll(): void;
}

export interface ServerFeed {
  /** What a later run needs to go on from here; null if that isn't possible. */
  readonly position: unknown;
  /** The mirror was told of all writes before this time, in milliseconds since the epoch; 0 at first. */
  readonly completeAtMs: number;
  /** Tells the mirror of changes, until the connection ends. */
  run(): Promise<never>;
  /** To be called a few times each second: brings `completeAtMs` forward. */
  poll(): Promise<void>;
  /** See `Source.recheck`. */
  recheck?(): void;
}
