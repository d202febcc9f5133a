/** Composition root of the package's entry `quorate/embedded`: a node inside the application's process (docs/guides/embedding.md). */
/// <reference lib="esnext.disposable" preserve="true" />
import path from 'node:path';

import { loadNodeCertificates, systemClock } from '../adapters/index.js';
import { QuorateError, type NodeId } from '../base/index.js';
import { parseDuration, type Duration } from '../client/index.js';
import { connect, type CacheClient } from '../sdk.js';
import type { LoadedSettings } from '../settings/index.js';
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

export type { ClientOptions, LogEntry, Settings } from './in-process/options.js';

export interface StartNodeOptions {
  /** The data directory. It is made if there is none. A node that has run in it before goes on as a member of its cluster. */
  readonly dataDir?: string;
  /** `memory`, in place of `dataDir`: no files are written, and each start is a new, empty node. Default: `disk`. */
  readonly storage?: 'disk' | 'memory';
  /** gRPC addresses of nodes of the cluster to join. Without any, a new node founds a cluster of its own. */
  readonly join?: readonly string[];
  /** From `quorate join-token`, where the cluster demands one. */
  readonly joinToken?: string;
  /** Without `grpc`, the node listens on free ports of 127.0.0.1. `logLevel` is `warn`. All other defaults are a server's. */
  readonly settings?: Settings;
  /** For `node.client`, such as its login. */
  readonly client?: ClientOptions;
  /** Gets the node's log. Default: lines of JSON on standard error. */
  readonly log?: (entry: LogEntry) => void;
  /** How long the start waits for the cluster. Default: 30 s. */
  readonly deadline?: Duration;
}

export interface EmbeddedNode extends NodeUrls {
  /** As in `quorate status`. It changes when a cluster in memory is lost, and begins anew. */
  readonly id: number;
  /** A connected client. It is closed by `stop`, and not by a fatal error: other nodes may still serve it. */
  readonly client: CacheClient;
  /**
   * Resolves when the node has ended and its files and ports are closed: with null after `stop`, else with the fatal error. Its
   * `details.reason` is `disk`, `port_in_use`, `refused`, `removed` or `internal`. It never rejects.
   */
  readonly ended: Promise<QuorateError | null>;
  /** Stops in order: transfers leaderships, answers the calls under way, and closes `client`. May be called several times. */
  stop(): Promise<void>;
  /** The same as `stop`, for `await using`. */
  [Symbol.asyncDispose](): Promise<void>;
}

/**
 * Starts a node, and resolves when it is ready for clients. Rejects with a `QuorateError`, and leaves nothing running:
 * INVALID_ARGUMENT for wrong options or settings; REFUSED for a data directory that is in use or can't be used; UNAVAILABLE for an
 * address in use, a failing disk, or a cluster that is not ready by the deadline; and as `connect` of the SDK does.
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
    throw invalidOption('dataDir', 'a node in memory has no data directory: leave it out');
  if (storage === 'disk' && (typeof dataDir !== 'string' || dataDir === ''))
    throw invalidOption('dataDir', 'expected the path of a directory');
  const deadlineMs = parseDuration('deadline', options.deadline ?? READY_MS_DEFAULT);
  const given = namesGiven(settings);
  const own = ['data', 'storage', 'join', 'single'].find((name) => given.has(name));
  if (own !== undefined)
    throw invalidOption(
      'settings',
      `${own} follows from the options dataDir, storage and join: leave it out`,
    );

  const reserved = given.has('grpc') ? null : await reserveAddresses();
  let node: RenewedNode | null = null;
  try {
    const membership = { data: dataDir && path.resolve(dataDir), storage, join, single: join.length === 0 };
    const loaded = readNodeSettings({ logLevel: 'warn', ...reserved?.addresses }, settings, membership);
    await loadNodeCertificates(loaded.settings, systemClock.wallMs).testHandshakes();
    node = new RenewedNode(loaded, { clock: systemClock, log, joinToken });
    const urls = urlsOf(loaded.settings);
    await startAndWait(node.current, deadlineMs);
    const started = node;
    const client = await connect({ endpoints: [urls.endpoint], ...options.client });
    const ended = node.ended.finally(() => reserved?.release());
    const stop = async (): Promise<void> => {
      await started.stop();
      await Promise.all([client.close(), ended]);
    };
    return {
      get id() {
        return started.id;
      },
      ...urls,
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

async function startAndWait(node: InProcessNode, deadlineMs: number): Promise<void> {
  await node.start();
  await waitUntil('the node is not ready', deadlineMs, () => {
    if (node.failure !== null) throw node.failure;
    return node.status().missing;
  });
}

function writeToStandardError({ level, event, fields }: LogEntry): void {
  process.stderr.write(
    `${JSON.stringify({ level, time: new Date().toISOString(), name: 'quorate', ...fields, event })}\n`,
  );
}

/** An embedded node through all its starts: when its cluster in memory is lost, a new node takes its place. */
class RenewedNode {
  /** The present start. The caller starts the first one. */
  current: InProcessNode;
  /** Resolves once the last start has ended: with the fatal error, or with null after `stop`. */
  readonly ended: Promise<QuorateError | null>;
  private isLost = false;
  private isStopped = false;

  /** Throws as `InProcessNode` does. */
  constructor(
    private readonly loaded: LoadedSettings,
    private readonly deps: Omit<InProcessNodeDeps, 'onClusterLost'>,
  ) {
    this.current = this.create();
    this.ended = this.renewUntilEnd();
  }

  get id(): NodeId {
    return this.current.status().nodeId;
  }

  async stop(): Promise<void> {
    this.isStopped = true;
    await this.current.stop();
  }

  private create(): InProcessNode {
    const onClusterLost = (): void => {
      this.isLost = true;
      void this.current.kill();
    };
    return new InProcessNode(this.loaded, { ...this.deps, onClusterLost });
  }

  private async renewUntilEnd(): Promise<QuorateError | null> {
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
      this.current.start().catch(() => undefined); // `ended` tells of a failure
    }
  }
}
