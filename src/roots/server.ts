/**
 * The composition root of a node's process. It reads the settings, creates the adapters and starts the node. It also
 * decides how the process exits: gracefully when it is asked to stop, or immediately after a fatal error, with that
 * error's exit code (foundation/base/assert.ts).
 */
import {
  crc32,
  createFatal,
  createNodeControlClient,
  createNodeTls,
  createPinoLogger,
  createProcessMemory,
  createPromRenderer,
  createSystemEntropy,
  describeStartFailure,
  encryptionOf,
  endOnUncaught,
  fatalReasonOf,
  releaseNearBound,
  limitMemory,
  loadNodeCertificates,
  collectOldGenerationRarely,
  collectWhenIdle,
  DroppedArenas,
  keepYoungGenerationSmall,
  levelLog,
  lz4Compressor,
  machineMemoryBytes,
  recentMachineMemoryBytes,
  NameResolver,
  nodeFiles,
  type NodeCertificates,
  onStopRequest,
  profileProcess,
  readSettings,
  registerCpuMetrics,
  registerProcessMetrics,
  RequestLog,
  inlineSmallFunctions,
  scavengeOnMainThread,
  type ServerLogger,
  storeSettings,
  SupervisorChannel,
  type ProcessOrder,
  systemClock,
  systemTimers,
  withFreePorts,
} from '../adapters/index.js';
import {
  BUFFERS,
  EXIT_CODES,
  MetricsRegistry,
  QuorateError,
  VERSION,
  type Fatal,
} from '../foundation/base/index.js';
import type { ServerRequest } from '../cli/index.js';
import { createNode, OTHER_PROCESSES_START } from '../server/node/index.js';
import { recoverMeta, type MetaRecovery } from '../cluster/replicas/index.js';
import type { CancelTimer, Diagnostics } from '../foundation/ports/index.js';
import {
  checkMemory,
  connectionRoom,
  copySettings,
  describeRespListener,
  isHiddenInContainer,
  JOIN_TOKEN_VARIABLE,
  memoryPlan,
  residentBytesBound,
  withoutSecrets,
  type LoadedSettings,
  type NodeSettings,
} from '../foundation/settings/index.js';
import { PLAIN_BLOCKS, SHARED_ARENAS } from '../shard/store/index.js';
import {
  createAuthenticator,
  createNodePorts,
  nodesHere,
  processCountHere,
  resolveMemory,
  stopMsMaxOf,
  type NodePortsDeps,
} from './node-ports.js';
import { processesOf, runSupervisor } from './supervisor.js';

/**
 * How often a supervised node reports its readiness to the supervisor. It reports more often while it is starting.
 */
const REPORT_READY_MS = 1_000;
const REPORT_STARTING_MS = 100;

const HIDDEN_IN_CONTAINER =
  "this server listens only on its container's loopback address, so clients can't reach it through a published port; " +
  'add --grpc 0.0.0.0:7600 --advertise-host HOST, and either TLS or --insecure (docs/operations/deployment.md#run-in-docker)';

/** Runs a server until it stops, and resolves with the exit code. */
export async function runServer(request: ServerRequest): Promise<number> {
  const channel = SupervisorChannel.open();
  if (channel !== null) {
    const order = await channel.receiveOrder();
    if (order === null) return 0;
    const loaded = { settings: order.settings, origins: new Map(), toStore: '', warnings: [] };
    return runLoaded(loaded, { channel, order });
  }
  const read = readSettings({ ...request, environment: process.env });
  if (!read.ok) {
    for (const problem of read.problems) process.stderr.write(`quorate: ${problem}\n`);
    process.stderr.write('  next: fix the problems above; `quorate server --help` lists the settings\n');
    return EXIT_CODES[read.reason];
  }
  return runLoaded(read.loaded, request.watchParent);
}

/**
 * For a supervised process, the channel to its supervisor and the supervisor's instructions (`order`). For any other
 * process, whether to watch the parent process.
 */
type Parent = { readonly channel: SupervisorChannel; readonly order: ProcessOrder } | boolean;

async function runLoaded(loaded: LoadedSettings, parent: Parent): Promise<number> {
  let certificates: NodeCertificates;
  try {
    certificates = loadNodeCertificates(loaded.settings, systemClock.wallMs);
    await certificates.testHandshakes();
  } catch (error) {
    if (!QuorateError.is(error)) throw error;
    process.stderr.write(`quorate: tls: ${error.message}\n`);
    return EXIT_CODES.usage;
  }
  let own = loaded;
  if (typeof parent === 'boolean') {
    const processes = processesOf(loaded.settings);
    const availableBytes = machineMemoryBytes() / nodesHere() / processes.count;
    const { problem, warnings } = checkMemory(loaded.settings, processes.count, availableBytes);
    if (problem !== null) {
      process.stderr.write(`quorate: ${problem}\n`);
      return EXIT_CODES.usage;
    }
    const { grpc, resp } = loaded.settings;
    const isHidden = isHiddenInContainer([grpc, ...resp.map(({ address }) => address)], process.env);
    own = {
      ...loaded,
      warnings: [...loaded.warnings, ...warnings, ...(isHidden ? [HIDDEN_IN_CONTAINER] : [])],
    };
    if (processes.numbers.length > 1) return runSupervisor(own, processes, parent);
    own = { ...own, settings: await withFreePorts({ ...loaded.settings, processes: 1 }) };
  }
  return new Promise((resolve) => runNode(own, certificates, parent, resolve));
}

function runNode(
  loaded: LoadedSettings,
  certificates: NodeCertificates,
  parent: Parent,
  ended: (exitCode: number) => void,
): void {
  const settings = resolveMemory(loaded.settings, { servers: nodesHere() });
  const supervised = typeof parent === 'boolean' ? null : parent;
  const plan = memoryPlan(settings.memory.max);
  BUFFERS.keptBytesMax = plan.poolBytesMax;
  PLAIN_BLOCKS.bytesMax = plan.plainBlocksBytesMax;
  if (plan.keepsYoungGenerationSmall) keepYoungGenerationSmall();
  if (plan.collectsOldGenerationRarely) collectOldGenerationRarely();
  if (plan.keepsYoungGenerationSmall && settings.memory.max !== 'auto')
    releaseNearBound(residentBytesBound(settings.storage, settings.memory.max, 1, false));
  scavengeOnMainThread();
  inlineSmallFunctions();
  collectWhenIdle(!plan.keepsYoungGenerationSmall);
  SHARED_ARENAS.recycler = new DroppedArenas();
  const logger = createPinoLogger({
    level: settings.logLevel,
    format: settings.logFormat,
    keys: settings.logKeys,
    isEncrypted: settings.encryption.keyFile !== '' || settings.encryption.keyCommand !== '',
    fields: { pid: process.pid, process: supervised?.order.number },
  });
  const end = createFatal(logger);
  const fatal: Fatal = (reason, message, cause) => {
    if (reason === 'removed' || (QuorateError.is(cause) && cause.code === 'NODE_REMOVED'))
      supervised?.channel.reportRemoved();
    end(reason, message, cause);
  };
  endOnUncaught(fatal);
  for (const warning of loaded.warnings) logger.warn('settings', { warning });
  logger.info('starting', {
    version: VERSION,
    nodeVersion: process.version,
    settings: withoutSecrets(settings),
    givenBy: Object.fromEntries([...loaded.origins].filter(([, origin]) => origin !== 'default')),
  });
  if (settings.storage === 'memory') {
    logger.warn(
      'storage is memory: nothing is written to disk, and after a restart, this server starts as a new, empty node',
    );
  } else if (!settings.log.sync) {
    logger.warn('unsafe: log.sync is false, so a power failure can lose acknowledged writes');
  }
  if (settings.insecure)
    logger.warn('insecure: this node may accept connections from other machines without users or TLS');

  // Copy the environment before deleting the join token from it. If an in-memory cluster is lost, this process starts a
  // new node, which needs the token again.
  const environment = { ...process.env };
  delete process.env[JOIN_TOKEN_VARIABLE];
  let isStopping = false;
  const start = (): StartedNode =>
    startNode(loaded, copySettings(settings), {
      certificates,
      supervised,
      logger,
      fatal,
      environment: { ...environment },
      onClusterLost: () =>
        started.stop((isInTime) => {
          if (isStopping) return;
          if (isInTime) started = start();
          else
            fatal(
              'internal',
              "the in-memory cluster was lost, and the node didn't shut down in time to start over",
            );
        }),
    });
  let started = start();
  onStopRequest(
    typeof parent === 'boolean' ? parent : 'channel',
    started.reload && (() => started.reload?.()),
    (why) => {
      isStopping = true;
      logger.info('stopping', { why });
      started.stop((isInTime) => {
        if (isInTime) logger.info('stopped');
        else logger.warn('graceful shutdown timed out', { stopMsMax: stopMsMaxOf(settings) });
        ended(0);
      });
    },
  );
}

interface StartNodeDeps extends Pick<NodePortsDeps, 'fatal' | 'environment'> {
  readonly logger: ServerLogger;
  readonly certificates: NodeCertificates;
  readonly onClusterLost: () => void;
  readonly supervised: Exclude<Parent, boolean> | null;
}

interface StartedNode {
  /** Reloads the certificates. Null without TLS. */
  readonly reload: (() => void) | null;
  stop(done: (isInTime: boolean) => void): void;
}

function startNode(loaded: LoadedSettings, settings: NodeSettings, deps: StartNodeDeps): StartedNode {
  const { certificates, logger, fatal, environment, onClusterLost, supervised } = deps;
  const metrics = new MetricsRegistry();
  const tls = createNodeTls(settings, certificates, { metrics, logger, clock: systemClock });
  const stopSampling = registerProcessMetrics(metrics, VERSION);
  const stopCpuSampling = registerCpuMetrics(metrics, processCountHere({ ...settings, processes: 'auto' }));
  const requestLog = new RequestLog(logger, systemClock);
  const diagnostics: Diagnostics = {
    logs: logger,
    traceClient: (address) => requestLog.traceClient(address),
    profile: profileProcess,
    packArchive: (files, done) =>
      void import('../adapters/tar/index.js').then((tar) => tar.packArchive(files)).then(done, done),
  };
  const processMemory = createProcessMemory(
    () => settings.internal.memoryLimitBytes || recentMachineMemoryBytes() / nodesHere(),
    (ownBytes) => supervised?.channel.shareResidentBytes(ownBytes) ?? ownBytes,
  );
  const processes = processCountHere(settings);
  const ownsGroup = settings.internal.memoryLimitBytes === 0 && nodesHere() === 1;
  const limiter = limitMemory(processMemory, { processes, ownsGroup, logger });
  const ports = createNodePorts(settings, {
    connectionRoom: () => ({
      ...connectionRoom(settings, processMemory.limitBytes() / processes, limiter.countsSockets),
      closedCount: limiter.closedCount() / processes,
    }),
    requestLog,
    clock: systemClock,
    timers: systemTimers,
    environment,
    logger,
    fatal,
    metrics,
    renderMetrics: createPromRenderer(metrics),
    tls,
  });
  const isServerStarting = (): boolean => supervised?.channel.isServerStarting ?? false;
  const serverProblem = (): string => supervised?.channel.serverProblem ?? '';
  const node = createNode(
    { ...ports, diagnostics, isServerStarting, serverProblem, processMemory },
    settings,
    {
      onClusterLost,
      isLeaving: supervised?.order.isLeaving ?? false,
    },
  );
  let cancelReport: CancelTimer | undefined;
  const report = (channel: SupervisorChannel): void => {
    const { missing, whyDead } = node.status();
    channel.isAlive = whyDead === '';
    const ready = missing.every((reason) => reason === OTHER_PROCESSES_START);
    channel.report(ready ? 'ready' : 'listening');
    cancelReport = systemTimers.after(ready ? REPORT_READY_MS : REPORT_STARTING_MS, () => report(channel));
  };
  node.start((error) => {
    if (error) {
      fatal(fatalReasonOf(error), describeStartFailure(error, settings.data), error);
      return;
    }
    if (supervised !== null) report(supervised.channel);
    else if (settings.storage === 'disk') {
      try {
        storeSettings(settings.data, loaded.toStore);
      } catch (thrown) {
        return fatal(fatalReasonOf(thrown), 'failed to store the settings', thrown);
      }
    }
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
      cancelReport?.();
      supervised?.channel.report('listening');
      const timer = setTimeout(() => done(false), stopMsMaxOf(settings));
      node.stop(() => {
        clearTimeout(timer);
        tls.stop();
        stopSampling();
        stopCpuSampling();
        limiter.stop();
        ports.controlClient.close();
        if (ports.tracer === undefined) done(true);
        else ports.tracer.flush(() => done(true));
      });
    },
  };
}

/** Runs `quorate recover-meta` on a stopped node's data directory. */
export async function recoverMetaIn(directory: string, isDry: boolean): Promise<MetaRecovery> {
  const logger = createPinoLogger({ level: 'error', fields: { pid: process.pid } });
  // The other nodes are queried with this node's certificate and secret.
  const read = readSettings({
    flags: new Map([['data', directory]]),
    configPath: null,
    environment: process.env,
    isOffline: true,
  });
  if (!read.ok) {
    const next = "run this with the node's environment; QUORATE_CONFIG selects its settings file";
    throw new QuorateError('REJECTED', read.problems.join('; '), { next });
  }
  const { settings } = read.loaded;
  const metrics = new MetricsRegistry();
  const certificates = loadNodeCertificates(settings, systemClock.wallMs);
  const tls = createNodeTls(settings, certificates, { metrics, logger, clock: systemClock });
  const names = new NameResolver();
  const deps = { clock: systemClock, environment: process.env, tls, logger, metrics };
  const authenticator = createAuthenticator(settings, deps, names);
  const ports = {
    clock: systemClock,
    timers: systemTimers,
    entropy: createSystemEntropy(),
    logger,
    metrics,
    ...levelLog(memoryPlan(0).journalBytes),
    files: nodeFiles,
    encryption: encryptionOf(settings),
    crc32,
    compressor: lz4Compressor,
    authenticator,
    controlClient: createNodeControlClient(authenticator, tls, names),
  };
  return new Promise((resolve, reject) => {
    recoverMeta(ports, directory, isDry, (error, recovery) => {
      if (recovery !== null && error === null) resolve(recovery);
      else if (QuorateError.is(error)) reject(error);
      else {
        const message = error === null ? 'no result' : describeStartFailure(error, directory);
        const next =
          "if the node is running, stop it first; run this with the node's environment and settings file";
        reject(new QuorateError('REJECTED', message, { next }));
      }
    });
  });
}

// The proxy is part of the server's bundle, whose form V8 optimizes better (scripts/build.mjs).
export { runProxy } from './proxy.js';
