/**
 * Runs a node once, from start to stop, inside an application's process, for `quorate/embedded` and `quorate/testing`.
 * It is the same node as in a server, with the same disk and network adapters, but it leaves the process alone. It
 * installs no process-wide handlers and changes no V8 flags, and a fatal error stops only the node.
 */
import { existsSync, realpathSync } from 'node:fs';
import path from 'node:path';

import {
  createNodeTls,
  createPromRenderer,
  describeStartFailure,
  fatalReasonOf,
  loadNodeCertificates,
  registerProcessMetrics,
  systemClock,
  systemTimers,
} from '../../adapters/index.js';
import {
  MetricsRegistry,
  QuorateError,
  VERSION,
  type ErrorReason,
  type FatalReason,
} from '../../foundation/base/index.js';
import { reclaimFreedMemory } from '../../shard/store/index.js';
import { createNode, type CreateNodeOptions, type Node } from '../../server/node/index.js';
import { type NodeStatus } from '../../cluster/membership/index.js';
import type { Clock, LogFields, Logger, NodePorts } from '../../foundation/ports/index.js';
import {
  copySettings,
  isLocalNode,
  JOIN_TOKEN_VARIABLE,
  type LoadedSettings,
  type NodeSettings,
} from '../../foundation/settings/index.js';
import { createNodePorts, resolveMemory, stopMsMaxOf } from '../node-ports.js';
import { guardPorts, Lifetime } from './lifetime.js';
import type { LogEntry } from './options.js';
import { ownProcess } from './own-process.js';

/** How long to wait for the cluster at startup. */
export const READY_MS_DEFAULT = 30_000;

const LEVELS: readonly LogEntry['level'][] = ['debug', 'info', 'warn', 'error'];
const POLL_MS = 10;
const CODES: Readonly<Record<FatalReason, ErrorReason>> = {
  removed: 'NODE_REMOVED',
  usage: 'INVALID_ARGUMENT',
  port_in_use: 'UNAVAILABLE',
  internal: 'INTERNAL',
  disk: 'UNAVAILABLE',
  rejected: 'REJECTED',
};

export interface InProcessNodeDeps {
  readonly clock: Clock;
  readonly log: (entry: LogEntry) => void;
  readonly joinToken?: string | undefined;
  readonly privacy?: CreateNodeOptions['privacy'];
  /** Modifies the ports (the interfaces to the clock, disk and network) before they are passed to the node. */
  readonly changePorts?: (ports: NodePorts) => NodePorts;
  /**
   * Called when a cluster that keeps its data only in memory has permanently lost most of a group's replicas. The owner
   * should kill the node and start a new one.
   */
  readonly onClusterLost: () => void;
}

export class InProcessNode {
  /**
   * Resolves once the node has stopped and everything is closed. The value is the fatal error, or null after `stop` or
   * `kill`.
   */
  readonly ended: Promise<QuorateError | null>;
  /** The fatal error, set as soon as it happens. */
  failure: QuorateError | null = null;
  private readonly settings: NodeSettings;
  private readonly life = new Lifetime((thrown) =>
    this.fail('internal', `the node crashed because of a bug: ${String(thrown)}`, thrown),
  );
  private readonly logger: Logger;
  private readonly node: Node;
  private readonly authenticator: NodePorts['authenticator'];
  private onEnded: (failure: QuorateError | null) => void = () => undefined;

  /** Throws INVALID_ARGUMENT if the certificates can't be used, and REJECTED if the data directory is in use. */
  constructor(
    loaded: LoadedSettings,
    { clock, log, joinToken, privacy, changePorts, onClusterLost }: InProcessNodeDeps,
  ) {
    const { life } = this;
    const settings = (this.settings = copySettings(resolveMemory(loaded.settings, { isEmbedded: true })));
    const logger = (this.logger = loggerOver(log, settings.logLevel, {}));
    const certificates = loadNodeCertificates(settings, clock.wallMs);
    for (const warning of loaded.warnings) logger.warn('settings', { warning });
    const freeDirectory = settings.storage === 'disk' ? claimDataDirectory(settings.data) : undefined;
    const metrics = new MetricsRegistry();
    const tls = createNodeTls(settings, certificates, { metrics, logger, clock });
    const stopSampling = registerProcessMetrics(metrics, VERSION);
    life.hold<[]>((closed) => {
      tls.stop();
      stopSampling();
      closed();
    });
    const real = createNodePorts(settings, {
      clock,
      // `soon` must keep working after the node has stopped, because adapters use it to report that they have closed.
      timers: { after: life.timers.after, soon: systemTimers.soon },
      environment: { [JOIN_TOKEN_VARIABLE]: joinToken || sharedTokenFor(settings) },
      logger,
      fatal: (reason, message, cause) => this.fail(reason, message, cause),
      metrics,
      renderMetrics: createPromRenderer(metrics, { ownsProcess: false }),
      tls,
      admit: (socket) => life.admit(socket),
    });
    const ports = guardPorts(real, life);
    this.authenticator = real.authenticator;
    this.node = createNode(changePorts?.(ports) ?? ports, settings, { onClusterLost, privacy });
    this.ended = new Promise<QuorateError | null>((resolve) => (this.onEnded = resolve)).finally(
      freeDirectory,
    );
  }

  get isRunning(): boolean {
    return !this.life.isOver;
  }

  status(): NodeStatus {
    return this.node.status();
  }

  /** Null until the node has the cluster secret. */
  password(): string | null {
    return this.authenticator?.nodePassword() ?? null;
  }

  hasOpenDefaultUser(): boolean {
    return this.node.hasOpenDefaultUser();
  }

  /** Resolves once the node is listening. If it can't listen, this rejects after everything is closed. */
  start(): Promise<void> {
    return new Promise((resolve, reject) => {
      void this.ended.then((failure) =>
        reject(failure ?? new QuorateError('UNAVAILABLE', 'the node was stopped during startup')),
      );
      const onStarted = (error: Error | null): void => {
        if (error === null) resolve();
        else this.fail(fatalReasonOf(error), describeStartFailure(error, this.settings.data), error);
      };
      this.life.run(() => this.node.start(onStarted), undefined);
    });
  }

  /** Shuts down gracefully, like a server after SIGTERM. */
  async stop(): Promise<void> {
    const stopMsMax = stopMsMaxOf(this.settings);
    this.life.timers.after(stopMsMax, () => {
      this.logger.warn('graceful shutdown timed out', { stopMsMax });
      void this.kill();
    });
    this.life.run(() => this.node.stop(() => void this.kill()), undefined);
    await this.ended;
  }

  /**
   * Stops the node immediately, like SIGKILL. Writes that were already handed to the operating system still complete.
   */
  async kill(): Promise<void> {
    await this.life.end();
    await this.freeMemory();
    this.onEnded(this.failure);
    await this.ended;
  }

  /** Also zeroes the memory, because the process may have no other node that would do so. */
  private async freeMemory(): Promise<void> {
    try {
      this.node.freeTables();
      while (reclaimFreedMemory()) await new Promise<void>((resolve) => systemTimers.soon(resolve));
    } catch (error) {
      // A bug that has stopped the node may have left a table inconsistent.
      this.logger.warn('could not free the memory of a stopped node', { error: String(error) });
    }
  }

  private fail(reason: FatalReason, message: string, cause?: unknown): void {
    if (this.life.isOver) return;
    this.failure = new QuorateError(CODES[reason], message, { reason }, { cause });
    void this.kill();
    this.logger.error('fatal', { reason, message });
  }
}

/** A node offers only one token. Those from a file and from the admin password also work with other processes. */
function sharedTokenFor(settings: NodeSettings): string | undefined {
  const hasOwn = settings.joinTokenFile !== '' || settings.auth.adminPasswordFile !== '';
  return hasOwn || !isLocalNode(settings) ? undefined : ownProcess().joinToken;
}

/**
 * Polls `missing`, which returns one sentence per unmet condition and may throw. Resolves once the list is empty.
 * Rejects with UNAVAILABLE after `deadlineMs`.
 */
export async function waitUntil(
  what: string,
  deadlineMs: number,
  missing: () => readonly string[],
): Promise<void> {
  const endMs = systemClock.monoMs() + deadlineMs;
  for (let left = missing(); left.length > 0; left = missing()) {
    if (systemClock.monoMs() >= endMs) {
      throw new QuorateError('UNAVAILABLE', `${what} after ${deadlineMs} ms: ${left.join('; ')}`);
    }
    await new Promise<void>((resolve) => systemTimers.after(POLL_MS, resolve));
  }
}

function loggerOver(log: (entry: LogEntry) => void, lowest: LogEntry['level'], shared: LogFields): Logger {
  const at = (level: LogEntry['level']): Logger['info'] =>
    LEVELS.indexOf(level) < LEVELS.indexOf(lowest)
      ? () => undefined
      : (event, fields) => log({ level, event, fields: { ...shared, ...fields } });
  return {
    debug: at('debug'),
    info: at('info'),
    warn: at('warn'),
    error: at('error'),
    child: (fields) => loggerOver(log, lowest, { ...shared, ...fields }),
  };
}

// Keeps two nodes in one process from opening the same data directory. LevelDB's file lock can't do that, because it
// belongs to the whole process, and a second attempt to acquire it even releases it.

/** All copies of this module share the set. */
const IN_USE = Symbol.for('quorate.dataDirectoriesInUse');
const inUse = ((globalThis as { [IN_USE]?: Set<string> })[IN_USE] ??= new Set<string>());

/** Returns the function that frees the directory. Throws REJECTED if it is in use. */
function claimDataDirectory(directory: string): () => void {
  const real = withoutLinks(path.resolve(directory));
  if (inUse.has(real)) {
    const message = `the data directory ${directory} is in use by another node in this process; stop that node first`;
    throw new QuorateError('REJECTED', message, { reason: 'rejected' });
  }
  inUse.add(real);
  return () => void inUse.delete(real);
}

/** Resolves symbolic links in a path whose last components may not exist yet. */
function withoutLinks(directory: string): string {
  if (existsSync(directory)) return realpathSync(directory);
  return path.join(withoutLinks(path.dirname(directory)), path.basename(directory));
}
