/**
 * Composition root of a node's process: reads the settings, creates the adapters, and starts the node. It also
 * decides how the process ends: in order when it is asked to stop, at once with the exit code of the reason
 * after a fatal error (base/fatal.ts).
 */
import {
  crc32,
  createFatal,
  createNodeControlClient,
  createNodeTls,
  createPinoLogger,
  createPromRenderer,
  createSystemEntropy,
  describeStartFailure,
  endOnUncaught,
  fatalReasonOf,
  limitDeadBuffers,
  loadNodeCertificates,
  collectOldGenerationRarely,
  collectWhenIdle,
  keepYoungGenerationSmall,
  levelStores,
  lz4Compressor,
  nodeFiles,
  type NodeCertificates,
  onStopRequest,
  readSettings,
  registerProcessMetrics,
  storeSettings,
  systemClock,
  systemTimers,
} from '../adapters/index.js';
import { EXIT_CODES, MetricsRegistry, QuorateError, VERSION } from '../base/index.js';
import type { ServerRequest } from '../cli/index.js';
import { createNode, recoverMeta } from '../node/index.js';
import type { MetaRecovery } from '../node/index.js';
import { examineCluster } from '../cli/index.js';
import { STORE_BUFFER_BYTES } from '../ports/index.js';
import { describeRespListener, JOIN_TOKEN_VARIABLE, memoryPlan } from '../settings/index.js';
import type { LoadedSettings, NodeSettings } from '../settings/index.js';
import {
  createAuthenticator,
  createNodePorts,
  resolveMemory,
  stopMsMaxOf,
  type NodePortsDeps,
} from './node-ports.js';

/** Runs a node until it has ended; resolves with the exit code. */
export function runServer(request: ServerRequest): Promise<number> {
  const read = readSettings({ ...request, environment: process.env });
  if (!read.ok) {
    for (const problem of read.problems) process.stderr.write(`quorate: ${problem}\n`);
    process.stderr.write('  next: correct what is named above; `quorate server --help` lists the settings\n');
    return Promise.resolve(EXIT_CODES[read.reason]);
  }
  let certificates: NodeCertificates;
  try {
    certificates = loadNodeCertificates(read.loaded.settings, systemClock.wallMs);
  } catch (error) {
    if (!QuorateError.is(error)) throw error;
    process.stderr.write(`quorate: tls: ${error.message}\n`);
    return Promise.resolve(EXIT_CODES.usage);
  }
  return new Promise((resolve) => runNode(read.loaded, certificates, request.watchParent, resolve));
}

function runNode(
  loaded: LoadedSettings,
  certificates: NodeCertificates,
  watchParent: boolean,
  ended: (exitCode: number) => void,
): void {
  const settings = resolveMemory(loaded.settings, Number(process.env['QUORATE_NODES_HERE']) || 1);
  const plan = memoryPlan(settings.memory.max);
  if (plan.keepsYoungGenerationSmall) keepYoungGenerationSmall();
  else collectOldGenerationRarely();
  if (plan.deadBufferBytesMax < Infinity) limitDeadBuffers(plan.deadBufferBytesMax);
  collectWhenIdle(!plan.keepsYoungGenerationSmall);
  const logger = createPinoLogger({ level: settings.logLevel, fields: { pid: process.pid } });
  const fatal = createFatal(logger);
  endOnUncaught(fatal);
  for (const warning of loaded.warnings) logger.warn('settings', { warning });
  logger.info('starting', {
    version: VERSION,
    nodeVersion: process.version,
    settings,
    givenBy: Object.fromEntries([...loaded.origins].filter(([, origin]) => origin !== 'default')),
  });
  if (settings.storage === 'memory') {
    logger.warn(
      'storage is memory: nothing is written to disk, and this node is a new, empty one after a restart',
    );
  } else if (!settings.log.sync) {
    logger.warn('unsafe: log.sync is false, a power loss destroys acknowledged writes');
  }
  if (settings.insecure)
    logger.warn('insecure: this node may listen beyond its machine without users or TLS');

  // A node that begins anew needs the join token again, which is taken out of the environment.
  const environment = { [JOIN_TOKEN_VARIABLE]: process.env[JOIN_TOKEN_VARIABLE] };
  delete process.env[JOIN_TOKEN_VARIABLE];
  let isStopping = false;
  const start = (): StartedNode =>
    startNode(loaded, settings, {
      certificates,
      logger,
      fatal,
      environment: { ...environment },
      onClusterLost: () =>
        started.stop((isInTime) => {
          if (isStopping) return;
          if (isInTime) started = start();
          else fatal('internal', 'the node of a lost cluster did not stop');
        }),
    });
  let started = start();
  onStopRequest(watchParent, started.reload && (() => started.reload?.()), (why) => {
    isStopping = true;
    logger.info('stopping', { why });
    started.stop((isInTime) => {
      if (isInTime) logger.info('stopped');
      else logger.warn('the stop took too long', { stopMsMax: stopMsMaxOf(settings) });
      ended(0);
    });
  });
}

interface StartNodeDeps extends Pick<NodePortsDeps, 'logger' | 'fatal' | 'environment'> {
  readonly certificates: NodeCertificates;
  readonly onClusterLost: () => void;
}

interface StartedNode {
  /** Reads the certificates again; null without TLS. */
  readonly reload: (() => void) | null;
  stop(done: (isInTime: boolean) => void): void;
}

function startNode(loaded: LoadedSettings, settings: NodeSettings, deps: StartNodeDeps): StartedNode {
  const { certificates, logger, fatal, environment, onClusterLost } = deps;
  const metrics = new MetricsRegistry();
  const tls = createNodeTls(settings, certificates, { metrics, logger, clock: systemClock });
  const stopSampling = registerProcessMetrics(metrics, VERSION);
  const ports = createNodePorts(settings, {
    clock: systemClock,
    timers: systemTimers,
    environment,
    logger,
    fatal,
    metrics,
    renderMetrics: createPromRenderer(metrics),
    tls,
  });
  const node = createNode({ ...ports, examineCluster }, settings, { onClusterLost });
  node.start((error) => {
    if (error) {
      fatal(fatalReasonOf(error), describeStartFailure(error, settings.data), error);
      return;
    }
    if (settings.storage === 'disk') storeSettings(settings.data, loaded.toStore);
    logger.info('listening', {
      grpc: settings.grpc,
      peer: settings.peer,
      resp: settings.resp.map(describeRespListener),
      http: settings.http,
      storage: settings.storage,
    });
  });
  return {
    reload: tls.reload,
    stop(done) {
      const timer = setTimeout(() => done(false), stopMsMaxOf(settings));
      node.stop(() => {
        clearTimeout(timer);
        tls.stop();
        stopSampling();
        ports.controlClient.close();
        done(true);
      });
    },
  };
}

/** `quorate recover-meta`, on the data directory of a node that does not run. */
export async function recoverMetaIn(folder: string, isDry: boolean): Promise<MetaRecovery> {
  const logger = createPinoLogger({ level: 'error', fields: { pid: process.pid } });
  // The other nodes are asked with this node's certificate and secret.
  const read = readSettings({
    flags: new Map([['data', folder]]),
    configPath: null,
    environment: process.env,
  });
  if (!read.ok) {
    const next = 'run this with the environment of the node; QUORATE_CONFIG names its settings file';
    throw new QuorateError('REFUSED', read.problems.join('; '), { next });
  }
  const { settings } = read.loaded;
  const metrics = new MetricsRegistry();
  const certificates = loadNodeCertificates(settings, systemClock.wallMs);
  const tls = createNodeTls(settings, certificates, { metrics, logger, clock: systemClock });
  const authenticator = createAuthenticator(settings, {
    clock: systemClock,
    environment: process.env,
    tls,
    logger,
    metrics,
  });
  const ports = {
    clock: systemClock,
    timers: systemTimers,
    entropy: createSystemEntropy(),
    logger,
    metrics,
    openStore: levelStores(STORE_BUFFER_BYTES),
    files: nodeFiles,
    crc32,
    compressor: lz4Compressor,
    authenticator,
    controlClient: createNodeControlClient(authenticator, tls),
  };
  return new Promise((resolve, reject) => {
    recoverMeta(ports, folder, isDry, (error, recovery) => {
      if (recovery !== null && error === null) resolve(recovery);
      else if (QuorateError.is(error)) reject(error);
      else {
        const message = error === null ? 'no result' : describeStartFailure(error, folder);
        reject(new QuorateError('REFUSED', message, { next: 'stop the node first, if it runs' }));
      }
    });
  });
}
