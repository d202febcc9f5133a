/**
 * One start of a node inside an application's process, for `quorate/embedded` and `quorate/testing`. It is the node of a server,
 * with the same ports. But it leaves the process alone: it installs no handlers, changes no priorities or flags of V8, and a fatal
 * error ends only the node.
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
} from '../../base/index.js';
import { createNode, type Node, type NodePorts, type NodeStatus } from '../../node/index.js';
import type { Clock, LogFields, Logger } from '../../ports/index.js';
import { JOIN_TOKEN_VARIABLE, type LoadedSettings, type NodeSettings } from '../../settings/index.js';
import { createNodePorts, resolveMemory, stopMsMaxOf } from '../node-ports.js';
import { guardPorts, Lifetime } from './lifetime.js';
import type { LogEntry } from './options.js';

/** How long a start waits for the cluster. */
export const READY_MS_DEFAULT = 30_000;

const LEVELS: readonly LogEntry['level'][] = ['debug', 'info', 'warn', 'error'];
const POLL_MS = 10;
const CODES: Readonly<Record<FatalReason, ErrorReason>> = {
  removed: 'NODE_REMOVED',
  usage: 'INVALID_ARGUMENT',
  port_in_use: 'UNAVAILABLE',
  internal: 'INTERNAL',
  disk: 'UNAVAILABLE',
  refused: 'REFUSED',
};

export interface InProcessNodeDeps {
  readonly clock: Clock;
  readonly log: (entry: LogEntry) => void;
  readonly joinToken?: string | undefined;
  /** Changes the ports before the node gets them. */
  readonly changePorts?: (ports: NodePorts) => NodePorts;
  /** The node's cluster was in memory, and is lost. The owner is to kill the node, and start another one. */
  readonly onClusterLost: () => void;
}

export class InProcessNode {
  /** Resolves once the node has ended and everything is closed: with the fatal error, or with null after `stop` or `kill`. */
  readonly ended: Promise<QuorateError | null>;
  /** The fatal error, from the moment when it happens. */
  failure: QuorateError | null = null;
  private readonly settings: NodeSettings;
  private readonly life = new Lifetime((thrown) =>
    this.fail('internal', `a bug ended the node: ${String(thrown)}`, thrown),
  );
  private readonly logger: Logger;
  private readonly node: Node;
  private onEnded: (failure: QuorateError | null) => void = () => undefined;

  /** Throws INVALID_ARGUMENT if the certificates can't be used, and REFUSED if the data directory is in use. */
  constructor(
    loaded: LoadedSettings,
    { clock, log, joinToken, changePorts, onClusterLost }: InProcessNodeDeps,
  ) {
    const { life } = this;
    const settings = (this.settings = resolveMemory(loaded.settings, 1));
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
      // Adapters use `soon` to report that they have closed, which is after the node's end.
      timers: { after: life.timers.after, soon: systemTimers.soon },
      environment: { [JOIN_TOKEN_VARIABLE]: joinToken },
      logger,
      fatal: (reason, message, cause) => this.fail(reason, message, cause),
      metrics,
      renderMetrics: createPromRenderer(metrics, { ownsProcess: false }),
      tls,
      admit: (socket) => life.admit(socket),
    });
    const ports = guardPorts(real, life);
    this.node = createNode(changePorts?.(ports) ?? ports, settings, { onClusterLost });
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

  /** Resolves when the node listens. If it can't, this rejects once everything is closed. */
  start(): Promise<void> {
    return new Promise((resolve, reject) => {
      void this.ended.then((failure) =>
        reject(failure ?? new QuorateError('UNAVAILABLE', 'the node was stopped while it started')),
      );
      const onStarted = (error: Error | null): void => {
        if (error === null) resolve();
        else this.fail(fatalReasonOf(error), describeStartFailure(error, this.settings.data), error);
      };
      this.life.run(() => this.node.start(onStarted), undefined);
    });
  }

  /** Stops in order, as a server does after SIGTERM. */
  async stop(): Promise<void> {
    const stopMsMax = stopMsMaxOf(this.settings);
    this.life.timers.after(stopMsMax, () => {
      this.logger.warn('the stop took too long', { stopMsMax });
      void this.kill();
    });
    this.life.run(() => this.node.stop(() => void this.kill()), undefined);
    await this.ended;
  }

  /** Ends the node at once, as SIGKILL ends a server. Writes that the operating system has got are finished. */
  async kill(): Promise<void> {
    await this.life.end();
    this.onEnded(this.failure);
    await this.ended;
  }

  private fail(reason: FatalReason, message: string, cause?: unknown): void {
    if (this.life.isOver) return;
    this.failure = new QuorateError(CODES[reason], message, { reason }, { cause });
    void this.kill();
    this.logger.error('fatal', { reason, message });
  }
}

/**
 * Resolves when nothing is missing any more. `missing` returns one sentence for each thing that is, and may throw. Rejects with
 * UNAVAILABLE after `deadlineMs`.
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

// Keeps two nodes of one process from opening the same data directory. The store's lock can't do that: it belongs to the whole
// process, and a second attempt to take it even releases it.

/** All copies of this module share the set. */
const IN_USE = Symbol.for('quorate.dataDirectoriesInUse');
const inUse = ((globalThis as { [IN_USE]?: Set<string> })[IN_USE] ??= new Set<string>());

/** Returns the function that frees the directory. Throws REFUSED if it is in use. */
function claimDataDirectory(folder: string): () => void {
  const real = withoutLinks(path.resolve(folder));
  if (inUse.has(real)) {
    const message = `the data directory ${folder} is in use by another node of this process: stop that node first`;
    throw new QuorateError('REFUSED', message, { reason: 'refused' });
  }
  inUse.add(real);
  return () => void inUse.delete(real);
}

/** The end of the path need not exist yet. */
function withoutLinks(folder: string): string {
  if (existsSync(folder)) return realpathSync(folder);
  return path.join(withoutLinks(path.dirname(folder)), path.basename(folder));
}
