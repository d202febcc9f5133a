/** The public types of `quorate/testing`. docs/guides/embedding.md shows them in use. */
/// <reference lib="esnext.disposable" preserve="true" />
import type { CacheClient, Duration, Key } from '../../client/index.js';
import type { ClientOptions, LogEntry, NodeUrls, Settings } from './options.js';

export interface TestClusterOptions {
  /** From 1 to 9. Default: 3. */
  readonly nodes?: number;
  /** From 1 to 256. Default: 1. */
  readonly shards?: number;
  /** Replicas of each shard. Default: 3, or all nodes if there are fewer. */
  readonly replicas?: number;
  /** `memory`: no files are written, and a node that restarts is a new, empty one with another id. Default: `disk`, a temporary folder. */
  readonly storage?: 'disk' | 'memory';
  /** For every node. Unlike in a server, `log.sync` is false, `memory.max` is 256mb, `raft.diskStallMs` is a minute, and no disk space is reserved. */
  readonly settings?: Settings;
  /** Gets the logs of all nodes, each entry with the field `node`. Default: they are dropped. */
  readonly log?: (entry: LogEntry) => void;
  /** How long the start, `ready` and `leaderOf` wait before they reject with UNAVAILABLE. Default: 30 s. */
  readonly deadline?: Duration;
}

/** A node keeps its addresses when it is restarted, and its id unless its storage is `memory`. */
export interface TestNode extends NodeUrls {
  /** From 1, as in `quorate status`. */
  readonly id: number;
  readonly isRunning: boolean;
}

/** The time of the cluster, and of the clients from its `connect`. It runs as real time does. `Date.now()` is not changed. */
export interface TestClock {
  /** Milliseconds since the Unix epoch. */
  now(): number;
  /**
   * Skips ahead: times to live end, while leaders stay. For clients it is as if their process had slept, so a call that is under
   * way may reach its deadline. Rejects with INVALID_ARGUMENT.
   */
  advance(duration: Duration): Promise<void>;
}

/** Where a method takes a node, it also takes the node's id. Anything else is refused with INVALID_ARGUMENT. */
export interface TestCluster {
  /** In the order of their ids. */
  readonly nodes: readonly TestNode[];
  /** The gRPC addresses of all nodes. */
  readonly endpoints: string[];
  /** That of the first node that runs. Any node serves all keys. */
  readonly redisUrl: string;
  readonly clock: TestClock;
  /** Connects a client that follows `clock`, and is closed with the cluster. Rejects as `connect` of the SDK does. */
  connect(options?: ClientOptions): Promise<CacheClient>;
  /** Ends a node at once, as `kill -9` would: its connections break, and its data stays. */
  kill(node: TestNode | number): Promise<void>;
  /** Stops a node in order, as SIGTERM would: it first transfers its leaderships. */
  stop(node: TestNode | number): Promise<void>;
  /** Starts a node again with its data, after killing it if it runs. Resolves when it listens; `ready` waits for more. */
  restart(node: TestNode | number): Promise<void>;
  /**
   * Cuts the network between nodes, in place of an earlier partition. Each argument is a side: a node, or an array of nodes. The
   * nodes that are not named are one more side, so `partition(node)` isolates a node. Clients still reach all nodes.
   */
  partition(...sides: readonly (TestNode | number | readonly (TestNode | number)[])[]): void;
  /** Ends the partition. */
  heal(): void;
  /** The id of the shard that has the key. */
  shardOf(key: Key): number;
  /** Waits until the key's shard has a leader that a majority follows, and resolves with its node. */
  leaderOf(key: Key): Promise<TestNode>;
  /** Waits until every shard has such a leader, and every node that runs is ready for clients. */
  ready(): Promise<void>;
  /** Closes clients and nodes, and deletes the data. Then it rejects with the fatal error of a node, if there was one. */
  close(): Promise<void>;
  /** The same as `close`, for `await using`. */
  [Symbol.asyncDispose](): Promise<void>;
}
