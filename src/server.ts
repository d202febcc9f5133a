/**
 * Composition root of a node's process: reads the settings, creates the adapters, and starts the node. It also
 * decides how the process ends: in order when it is asked to stop, at once with the exit code of the reason
 * after a fatal error (base/fatal.ts).
 */
import {
  ClientSockets,
  crc32,
  createAuditFiles,
  createFatal,
  createGrpcNodeServer,
  createGrpcServer,
  createHttpListeners,
  createNodeControlClient,
  createNodeTls,
  createLuaEngine,
  createPinoLogger,
  createPromRenderer,
  createSystemEntropy,
  createTcpPeers,
  createTcpStreams,
  describeStartFailure,
  endOnUncaught,
  fatalReasonOf,
  limitDeadBuffers,
  loadNodeCertificates,
  collectOldGenerationRarely,
  keepYoungGenerationSmall,
  levelStores,
  lz4Compressor,
  machineMemoryBytes,
  nodeFiles,
  NodePort,
  type NodeCertificates,
  type NodeTls,
  onStopRequest,
  openFilesLimit,
  openFilesPlan,
  openTokenSource,
  passwordHasher,
  readProcessFigures,
  readSettings,
  registerProcessMetrics,
  SocketAllowLists,
  SocketAuthenticator,
  storeSettings,
  systemClock,
  systemTimers,
} from './adapters/index.js';
import { TOO_MANY_CLIENTS } from './api/index.js';
import { EXIT_CODES, InputBudget, MetricsRegistry, QuorateError, VERSION } from './base/index.js';
import type { Fatal } from './base/index.js';
import type { ServerRequest } from './cli/index.js';
import { createNode, recoverMeta } from './node/index.js';
import type { MetaRecovery, NodePorts } from './node/index.js';
import { STORE_BUFFER_BYTES, type Logger } from './ports/index.js';
import { describeRespListener, isLocalNode, memoryPlan } from './settings/index.js';
import type { LoadedSettings, MemoryPlan, NodeSettings } from './settings/index.js';

/** Added to `shutdown.timeoutMs`, for closing files and connections. Acknowledged writes are safe without it. */
const CLOSE_MS_MAX = 5_000;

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
  const settings = resolveMemory(loaded.settings);
  const plan = memoryPlan(settings.memory.max);
  if (plan.keepsYoungGenerationSmall) keepYoungGenerationSmall();
  else collectOldGenerationRarely();
  if (plan.deadBufferBytesMax < Infinity) limitDeadBuffers(plan.deadBufferBytesMax);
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
  if (!settings.log.sync) {
    logger.warn('unsafe: log.sync is false, a power loss destroys acknowledged writes');
  }
  if (settings.insecure)
    logger.warn('insecure: this node may listen beyond its machine without users or TLS');

  const metrics = new MetricsRegistry();
  const tls = createNodeTls(settings, certificates, { metrics, logger, clock: systemClock });
  const node = createNode(createPorts(settings, plan, logger, fatal, metrics, tls), settings);
  onStopRequest(watchParent, tls.reload, (why) => {
    logger.info('stopping', { why });
    const stopMsMax = settings.shutdown.timeoutMs + CLOSE_MS_MAX;
    const timer = setTimeout(() => {
      logger.warn('the stop took too long', { stopMsMax });
      ended(0);
    }, stopMsMax);
    node.stop(() => {
      clearTimeout(timer);
      logger.info('stopped');
      ended(0);
    });
  });
  node.start((error) => {
    if (error) {
      fatal(fatalReasonOf(error), describeStartFailure(error, settings.data), error);
      return;
    }
    storeSettings(settings.data, loaded.toStore);
    logger.info('listening', {
      grpc: settings.grpc,
      peer: settings.peer,
      resp: settings.resp.map(describeRespListener),
      http: settings.http,
    });
  });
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
  const authenticator = createAuthenticator(settings, tls, logger, metrics);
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

/**
 * Replaces `auto`: half of the machine's memory, divided by the number of nodes that `quorate dev` runs on it.
 */
function resolveMemory(settings: NodeSettings): NodeSettings {
  if (settings.memory.max !== 'auto') return settings;
  const nodesHere = Math.max(1, Number(process.env['QUORATE_NODES_HERE']) || 1);
  return {
    ...settings,
    memory: { ...settings.memory, max: Math.floor(machineMemoryBytes() / 2 / nodesHere) },
  };
}

function createAuthenticator(
  settings: NodeSettings,
  tls: NodeTls,
  logger: Logger,
  metrics: MetricsRegistry,
): SocketAuthenticator {
  const token = openTokenSource(settings.joinTokenFile, process.env, systemClock);
  const deps = { clock: systemClock, entropy: createSystemEntropy(), logger, metrics };
  return new SocketAuthenticator({ ...deps, token, isLocal: isLocalNode(settings) }, tls.links);
}

function createPorts(
  settings: NodeSettings,
  plan: MemoryPlan,
  logger: Logger,
  fatal: Fatal,
  metrics: MetricsRegistry,
  tls: NodeTls,
): NodePorts {
  registerProcessMetrics(metrics, VERSION);
  const entropy = createSystemEntropy();
  const openFiles = openFilesPlan(openFilesLimit());
  const clients = new ClientSockets({
    clientsMax: openFiles.clientsMax,
    openFilesMax: openFiles.limit,
    metrics,
    logger,
    clock: systemClock,
  });
  const input = new InputBudget(plan.inputBytesMax, (ms, run) => void systemTimers.after(ms, run));
  const authenticator = createAuthenticator(settings, tls, logger, metrics);
  const allowLists = new SocketAllowLists({ metrics, logger });
  const port = new NodePort(tls.peer, (socket) => allowLists.admit('peer', socket), authenticator);
  return {
    clock: systemClock,
    timers: systemTimers,
    entropy,
    logger,
    metrics,
    input,
    openStore: levelStores(plan.storeBufferBytes, openFiles.storeFilesMax),
    files: nodeFiles,
    crc32,
    compressor: lz4Compressor,
    scriptEngine: createLuaEngine(),
    peers: createTcpPeers({
      crc32,
      logger,
      metrics,
      timers: systemTimers,
      clock: systemClock,
      entropy,
      port,
      tls: tls.links,
      authenticator,
    }),
    authenticator,
    streams: createTcpStreams(
      (socket, isPlain) =>
        allowLists.admit('resp', socket) && clients.admit('resp', socket, isPlain ? TOO_MANY_CLIENTS : null),
      tls.respAt,
    ),
    http: createHttpListeners(openFiles.httpConnectionsMax, tls.http, (socket) =>
      allowLists.admit('http', socket),
    ),
    rpcServer: createGrpcServer({
      limits: settings.limits,
      metrics,
      admit: (socket) => allowLists.admit('grpc', socket) && clients.admit('grpc', socket, null),
      input,
      protect: tls.grpc,
    }),
    nodeCallServer: createGrpcNodeServer(port),
    controlClient: createNodeControlClient(authenticator, tls),
    renderMetrics: createPromRenderer(metrics),
    allowLists,
    passwords: passwordHasher,
    auditFiles: createAuditFiles({
      ...settings.audit,
      folder: settings.audit.folder || `${settings.data}/audit`,
    }),
    readProcess: readProcessFigures,
    fatal,
    observer: null,
  };
}
