/**
 * The composition root of `quorate/embedded`, which runs a node inside the application's process
 * (docs/guides/embedding.md).
 */
/// <reference lib="esnext.disposable" preserve="true" />
import path from 'node:path';

import { loadNodeCertificates, systemClock } from '../adapters/index.js';
import { QuorateError, type NodeId } from '../foundation/base/index.js';
import { connectWith, parseDuration, type ConnectOptions, type Duration } from '../client/index.js';
import type { CacheClient } from './sdk.js';
import { createSdkPorts } from './sdk-ports.js';
import type { LoadedSettings } from '../foundation/settings/index.js';
import { reserveAddresses } from './in-process/free-ports.js';
import {
  InProcessNode,
  READY_MS_DEFAULT,
  waitUntil,
  type InProcessNodeDeps,
} from './in-process/in-process-node.js';
import {
  checkOptionNames,
  invalidOption,
  namesGiven,
  readNodeSettings,
  urlsOf,
} from './in-process/node-settings.js';
import type { ClientOptions, LogEntry, NodeUrls, Settings } from './in-process/options.js';
import { ownProcess } from './in-process/own-process.js';

export type { ClientOptions, LogEntry, Settings } from './in-process/options.js';

export interface StartNodeOptions {
  /**
   * The data directory, which is created if it doesn't exist. If a node has used it before, that node rejoins its
   * cluster.
   */
  readonly dataDir?: string;
  /**
   * To write no files, set this to `memory` and omit `dataDir`. Each start is then a new, empty node. Default: `disk`.
   */
  readonly storage?: 'disk' | 'memory';
  /** The gRPC addresses of nodes in the cluster to join. If there are none, a new node creates its own cluster. */
  readonly join?: readonly string[];
  /** A token from `quorate join-token`, if the cluster requires one. Embedded nodes in other processes do. */
  readonly joinToken?: string;
  /**
   * Node settings. Without `grpc`, the node listens on free ports on 127.0.0.1. `logLevel` defaults to `warn`. All
   * other defaults are the same as for a server.
   */
  readonly settings?: Settings;
  /** Options for `node.client`, such as its credentials. */
  readonly client?: ClientOptions;
  /** Receives the node's log entries. By default, they are written to standard error as JSON lines. */
  readonly log?: (entry: LogEntry) => void;
  /** How long to wait for the cluster at startup. Default: 30 s. */
  readonly deadline?: Duration;
}

export interface EmbeddedNode extends NodeUrls {
  /** The node's id, as shown by `quorate status`. It changes if an in-memory cluster is lost and starts over. */
  readonly id: number;
  /**
   * The password of the user `default`, without which this node serves no one. It is the same on all of the cluster's
   * embedded nodes, and survives restarts with a data directory. It is undefined with the setting `insecure`, and once
   * `default` is disabled or has its own password.
   */
  readonly password: string | undefined;
  /**
   * A connected client. `stop` closes it. If this node has a fatal error, the client stays open, because it may still
   * be able to use other nodes.
   */
  readonly client: CacheClient;
  /**
   * Resolves once the node has stopped and its files and ports are closed. The value is null after `stop`, and
   * otherwise the fatal error, whose `details.reason` is `disk`, `port_in_use`, `rejected`, `removed` or `internal`. It
   * never rejects.
   */
  readonly ended: Promise<QuorateError | null>;
  /**
   * Shuts down gracefully: transfers leaderships, finishes in-flight calls and closes `client`. Safe to call more than
   * once.
   */
  stop(): Promise<void>;
  /** The same as `stop`, for `await using`. */
  [Symbol.asyncDispose](): Promise<void>;
}

/**
 * Starts a node, and resolves when it is ready for clients. On failure, nothing is left running, and it rejects with a
 * `QuorateError`:
 *
 * - INVALID_ARGUMENT: invalid options or settings
 * - REJECTED: the data directory is in use or unusable
 * - UNAVAILABLE: an address is in use, the disk is failing, or the cluster isn't ready by the deadline
 * - any error of the SDK's `connect`
 */
export async function startNode(options: StartNodeOptions): Promise<EmbeddedNode> {
  checkOptionNames(options, [
    'dataDir',
    'storage',
    'join',
    'joinToken',
    'settings',
    'client',
    'log',
    'deadline',
  ]);
  const {
    dataDir,
    storage = 'disk',
    join = [],
    joinToken,
    settings = {},
    log = writeToStandardError,
  } = options;
  if (storage === 'memory' && dataDir !== undefined)
    throw invalidOption('dataDir', 'an in-memory node has no data directory, so omit this option');
  if (storage === 'disk' && (typeof dataDir !== 'string' || dataDir === ''))
    throw invalidOption('dataDir', 'expected the path of a directory');
  const deadlineMs = parseDuration('deadline', options.deadline ?? READY_MS_DEFAULT);
  const given = namesGiven(settings);
  const own = ['data', 'storage', 'join', 'single'].find((name) => given.has(name));
  if (own !== undefined)
    throw invalidOption(
      'settings',
      `${own} is determined by the options dataDir, storage and join, so omit it`,
    );

  const reserved = given.has('grpc') ? null : await reserveAddresses();
  let node: RestartingNode | null = null;
  try {
    const membership = { data: dataDir && path.resolve(dataDir), storage, join, single: join.length === 0 };
    const loaded = readNodeSettings({ logLevel: 'warn', ...reserved?.addresses }, settings, membership);
    await loadNodeCertificates(loaded.settings, systemClock.wallMs).testHandshakes();
    const started = (node = new RestartingNode(loaded, { clock: systemClock, log, joinToken }));
    const urls = (): NodeUrls => urlsOf(loaded.settings, started.password);
    const { endpoint, httpUrl } = urls();
    await started.start(deadlineMs);
    const client = await connectTo(started, { endpoints: [endpoint], ...options.client });
    const { endpoints } = ownProcess();
    endpoints.add(endpoint);
    const ended = node.ended.finally(() => {
      endpoints.delete(endpoint);
      return reserved?.release();
    });
    const stop = async (): Promise<void> => {
      await started.stop();
      await Promise.all([client.close(), ended]);
    };
    return {
      get id() {
        return started.id;
      },
      get password() {
        return started.password;
      },
      get url() {
        return urls().url;
      },
      get redisUrl() {
        return urls().redisUrl;
      },
      get redisClusterUrl() {
        return urls().redisClusterUrl;
      },
      get sentinelUrl() {
        return urls().sentinelUrl;
      },
      endpoint,
      httpUrl,
      client,
      ended,
      stop,
      [Symbol.asyncDispose]: stop,
    };
  } catch (error) {
    await node?.stop();
    await reserved?.release();
    throw error;
  }
}

/** The client uses the node's password, unless it logs in as another user or has a certificate. */
async function connectTo(node: RestartingNode, options: ConnectOptions): Promise<CacheClient> {
  const { user = 'default', token, tls } = options;
  const isOther =
    user !== 'default' || token !== undefined || (typeof tls === 'object' && tls?.cert !== undefined);
  return connectWith(await createSdkPorts(options, isOther ? undefined : () => node.password), options);
}

function writeToStandardError({ level, event, fields }: LogEntry): void {
  process.stderr.write(
    `${JSON.stringify({ level, time: new Date().toISOString(), name: 'quorate', ...fields, event })}\n`,
  );
}

/** An embedded node across restarts. If its in-memory cluster is lost, a new node replaces it. */
class RestartingNode {
  private current: InProcessNode;
  /** Resolves once the last instance has stopped, with the fatal error or with null after `stop`. */
  readonly ended: Promise<QuorateError | null>;
  private isLost = false;
  private isStopped = false;
  /** A new in-memory cluster has a new password. The first one stays valid, because Redis clients reconnect with it. */
  #firstPassword: string | null = null;

  /** Throws the same errors as `InProcessNode`. */
  constructor(
    private readonly loaded: LoadedSettings,
    private readonly deps: Omit<InProcessNodeDeps, 'onClusterLost' | 'privacy'>,
  ) {
    this.current = this.create();
    this.ended = this.restartUntilStopped();
  }

  get id(): NodeId {
    return this.current.status().nodeId;
  }

  get password(): string | undefined {
    if (this.loaded.settings.insecure || !this.current.hasOpenDefaultUser()) return undefined;
    return this.passwords()[0];
  }

  /** Resolves once the node is ready for clients. */
  async start(deadlineMs: number): Promise<void> {
    await this.current.start();
    await waitUntil('the node is not ready', deadlineMs, () => {
      if (this.current.failure !== null) throw this.current.failure;
      const { missing, secretProblems } = this.current.status();
      const lacksSecret = this.current.password() === null;
      return lacksSecret
        ? [...missing, ...secretProblems, "it doesn't have the cluster secret yet"]
        : missing;
    });
    this.#firstPassword = this.current.password();
  }

  async stop(): Promise<void> {
    this.isStopped = true;
    await this.current.stop();
  }

  private passwords(): string[] {
    return [this.current.password(), this.#firstPassword].filter((password) => password !== null);
  }

  private create(): InProcessNode {
    const { insecure, join } = this.loaded.settings;
    const joinsServers = join.some((address) => !ownProcess().endpoints.has(address));
    const privacy = insecure ? undefined : { passwords: () => this.passwords(), joinsServers };
    const onClusterLost = (): void => {
      this.isLost = true;
      void this.current.kill();
    };
    return new InProcessNode(this.loaded, { ...this.deps, privacy, onClusterLost });
  }

  private async restartUntilStopped(): Promise<QuorateError | null> {
    for (;;) {
      const failure = await this.current.ended;
      if (failure !== null || !this.isLost || this.isStopped) return failure;
      this.isLost = false;
      try {
        this.current = this.create();
      } catch (error) {
        if (QuorateError.is(error)) return error;
        throw error;
      }
      this.current.start().catch(() => undefined); // `ended` reports any failure
    }
  }
}
