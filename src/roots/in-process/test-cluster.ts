/** The public types of `quorate/testing`. See docs/guides/embedding.md for examples. */
/// <reference lib="esnext.disposable" preserve="true" />
import type { CacheClient, Duration, Key } from '../../client/index.js';
import type { ClientOptions, LogEntry, NodeUrls, Settings } from './options.js';

export interface TestClusterOptions {
  /** From 1 to 9. Default: 3. */
  readonly nodes?: number;
  /** From 1 to 256. Default: 1. */
  readonly shards?: number;
  /** Replicas per shard. Default: 3, or the number of nodes if that is lower. */
  readonly replicas?: number;
  /**
   * With `memory`, no files are written, and a restarted node is a new, empty node with a different id. Default:
   * `disk`, which uses a temporary directory.
   */
  readonly storage?: 'disk' | 'memory';
  /**
   * Settings for every node. Some defaults differ from a server's: `log.sync` is false, `memory.max` is 256mb,
   * `raft.diskStallMs` is one minute, no disk space is reserved, and a node that stops doesn't wait for a quorum.
   */
  readonly settings?: Settings;
  /** Receives the log entries of all nodes, each with a `node` field. By default, they are discarded. */
  readonly log?: (entry: LogEntry) => void;
  /** How long startup, `ready` and `leaderOf` wait before they reject with UNAVAILABLE. Default: 30 s. */
  readonly deadline?: Duration;
}

/** A restarted node keeps its addresses. It also keeps its id, unless its storage is `memory`. */
export interface TestNode extends NodeUrls {
  /** The node's id as shown by `quorate status`, starting at 1. */
  readonly id: number;
  readonly isRunning: boolean;
}

/**
 * The clock of the cluster and of the clients created by its `connect`. It advances in real time, and doesn't affect
 * `Date.now()`.
 */
export interface TestClock {
  /** Milliseconds since the Unix epoch. */
  now(): number;
  /**
   * Skips ahead in time. TTLs expire, but leaders don't change. Clients behave as if their process had been suspended,
   * so an in-flight call may reach its deadline. Rejects with INVALID_ARGUMENT for an invalid duration.
   */
  advance(duration: Duration): Promise<void>;
}

/** Methods that take a node also accept the node's id. Any other value is rejected with INVALID_ARGUMENT. */
export interface TestCluster {
  /** Sorted by id. */
  readonly nodes: readonly TestNode[];
  /** The gRPC addresses of all nodes. */
  readonly endpoints: string[];
  /** The Redis URL of the first running node. Any node can serve all keys. */
  readonly redisUrl: string;
  readonly clock: TestClock;
  /**
   * Connects a client that follows `clock` and is closed with the cluster. Rejects with the same errors as the SDK's
   * `connect`.
   */
  connect(options?: ClientOptions): Promise<CacheClient>;
  /** Stops a node immediately, like `kill -9`. Its connections are dropped, and its data is kept. */
  kill(node: TestNode | number): Promise<void>;
  /** Shuts a node down gracefully, like SIGTERM. It transfers its leaderships first. */
  stop(node: TestNode | number): Promise<void>;
  /**
   * Restarts a node with its data, killing it first if it is running. Resolves once it is listening. Use `ready` to
   * wait until it can serve.
   */
  restart(node: TestNode | number): Promise<void>;
  /**
   * Partitions the network between nodes, replacing any earlier partition. Each argument is one side: a node or an
   * array of nodes. The remaining nodes form one more side, so `partition(node)` isolates that node. Clients can still
   * reach all nodes.
   */
  partition(...sides: readonly (TestNode | number | readonly (TestNode | number)[])[]): void;
  /** Removes the partition. */
  heal(): void;
  /** The id of the shard that owns the key. */
  shardOf(key: Key): number;
  /** Waits until the key's shard has a leader that a majority follows, and resolves with the leader's node. */
  leaderOf(key: Key): Promise<TestNode>;
  /** Waits until every shard has such a leader and every running node is ready for clients. */
  ready(): Promise<void>;
  /**
   * Closes the clients and nodes and deletes the data. If a node had a fatal error, it then rejects with that error.
   */
  close(): Promise<void>;
  /** The same as `close`, for `await using`. */
  [Symbol.asyncDispose](): Promise<void>;
}
