/** The public types of `cache.watch`. */
import type { AbortSource } from '../calls/abort-signals.js';
import type { CallOptions } from '../client-options.js';
import type { Key } from '../keys/keys-and-values.js';

export interface WatchOptions {
  /** Keys with this prefix, or with any of these. Without `prefix` and `key`: all keys. At most 64 of both together. */
  readonly prefix?: Key | readonly Key[];
  readonly key?: Key | readonly Key[];
  /** The `position` of an event or of a watch, `'oldest'` for the oldest changes that are kept, or `'now'` (default). */
  readonly from?: string | undefined;
  /** Events of written keys have their `value` in this form. Without it they have none. */
  readonly as?: 'bytes' | 'string' | 'json';
  /** Ends the loop with the signal's reason. */
  readonly signal?: AbortSource;
}

interface EventOfShard {
  readonly shard: number;
  /** Grows with each change of the shard. After `set` and `touched` it is the key's version. */
  readonly version: number;
  /** A watch with this as its `from` goes on behind this event. It is computed when it is read. */
  readonly position: string;
}

export interface KeyEvent<T> extends EventOfShard {
  /** Why the key changed. `touched`: only its time to live did. */
  readonly type: 'set' | 'touched' | 'deleted' | 'expired' | 'evicted';
  readonly key: string;
  readonly keyBytes: Uint8Array;
  /**
   * With the option `as`. It is undefined if the key has changed again, which a later event tells; if the value has more than
   * 64 KiB; and if it is not JSON although that was asked for.
   */
  readonly value: T | undefined;
}

export interface ShardEvent extends EventOfShard {
  /**
   * `cleared`: all keys of the shard were deleted. `resync`: changes of the shard are missing, so read what you need again.
   * The watch goes on by itself, from `position`.
   */
  readonly type: 'cleared' | 'resync';
}

export type WatchEvent<T = undefined> = KeyEvent<T> | ShardEvent;

/** The changes of keys, for one `for await` loop. Leaving the loop ends the watch. */
export interface Watch<T = undefined> extends AsyncIterable<WatchEvent<T>> {
  /**
   * Resolves once the watch has every change that was acknowledged before this call. The first time that means that it has
   * begun in all shards: later changes will be told. Rejects with UNAVAILABLE at the deadline, while the watch goes on trying.
   */
  ready(options?: CallOptions): Promise<void>;
  /** Events that have come, and that the loop has not taken yet. */
  readonly pendingCount: number;
  /** Where to go on behind the events that the loop has taken. Unlike theirs, it also moves while no event comes. */
  readonly position: string;
  /** Ends the loop, without the events that it has not taken. Closing the client does so, too. */
  close(): void;
}
