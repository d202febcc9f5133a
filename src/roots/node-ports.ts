/**
 * Creates the real implementations of a node's ports, which are its interfaces to sockets, the disk and random numbers.
 * Servers and in-process nodes use the same ones.
 */
import type { Socket } from 'node:net';

import {
  ClientSockets,
  crc32,
  createAuditFiles,
  createGrpcNodeServer,
  createGrpcServer,
  createHttpListeners,
  createLoggedAuditFiles,
  createMemoryStorage,
  createNodeControlClient,
  createOtlpExporter,
  createSha1,
  createSystemEntropy,
  createTcpPeers,
  createTcpStreams,
  createTracer,
  decompressNatively,
  encryptionOf,
  levelColdDisks,
  levelLog,
  lz4Compressor,
  lz4CompressorWithThread,
  machineCores,
  machineMemoryBytes,
  NameResolver,
  nodeFiles,
  NodePort,
  openFilesLimit,
  openFilesPlan,
  openTokenSource,
  passwordHasher,
  readProcessStats,
  SocketAllowLists,
  SocketAuthenticator,
  type RequestLog,
} from '../adapters/index.js';
import { setFasterDecoder } from '../foundation/base/compression/index.js';
import type { ClosableControlClient, NodeTls } from '../adapters/index.js';
import { TOO_MANY_CLIENTS } from '../server/api/index.js';
import { ClientMemory, countLimitHit, InputBudget } from '../foundation/base/index.js';
import type { ListenerKind, NodePorts } from '../foundation/ports/index.js';
import {
  defaultMemoryMax,
  isLocalNode,
  memoryPlan,
  processCount,
  type ConnectionRoom,
  type NodeSettings,
} from '../foundation/settings/index.js';

const AUDIT_FILE_BYTES_MAX = 16 * 1024 * 1024;

/**
 * Extra time on top of `shutdown.timeoutMs` for closing files and connections. Acknowledged writes are safe even
 * without it.
 */
const CLOSE_MS_MAX = 5_000;
/**
 * The minimum budget for unsent HTTP responses. Without it, a low `limits.outputBytesMax` could make concurrent metrics
 * responses abort each other.
 */
const HTTP_UNSENT_BYTES_MIN = 32 * 1024 * 1024;

/** The dependencies that differ between a server and an in-process node. */
export interface NodePortsDeps extends Pick<
  NodePorts,
  'clock' | 'timers' | 'logger' | 'fatal' | 'metrics' | 'renderMetrics'
> {
  readonly tls: NodeTls;
  /** Absent in an embedded node. */
  readonly requestLog?: RequestLog;
  /**
   * The environment with the OpenTelemetry variables and possibly the join token. The token is deleted once it is read.
   */
  readonly environment: Record<string, string | undefined>;
  /** Absent in an embedded node, whose memory belongs to the application. */
  readonly connectionRoom?: () => ConnectionRoom;
  /** Called for each connection that a listener accepts. Returns false if it has closed the connection. */
  readonly admit?: (socket: Socket) => boolean;
}

export interface RealNodePorts extends NodePorts {
  readonly controlClient: ClosableControlClient;
}

/**
 * Replaces `memory.max: auto` with a number. `servers` is the number of servers that share the machine. `processes` is
 * the number of processes that this server runs. The resulting `memory.max` is the total for those processes.
 */
export function resolveMemory(
  settings: NodeSettings,
  {
    servers = 1,
    processes = 1,
    isEmbedded = false,
  }: { servers?: number; processes?: number; isEmbedded?: boolean },
): NodeSettings {
  if (settings.memory.max !== 'auto') return settings;
  const max =
    processes * defaultMemoryMax(settings.storage, machineMemoryBytes() / servers / processes, isEmbedded);
  return { ...settings, memory: { ...settings.memory, max } };
}

/** How many servers share this machine, as set by `quorate dev`. */
export function nodesHere(): number {
  return Math.max(1, Number(process.env['QUORATE_NODES_HERE']) || 1);
}

/** Resolves `processes` for this server's part of the machine. */
export function processCountHere(settings: NodeSettings): number {
  return processCount(settings, machineCores() / nodesHere(), machineMemoryBytes() / nodesHere());
}

/** How long to wait for a graceful shutdown. */
export function stopMsMaxOf(settings: NodeSettings): number {
  return settings.shutdown.timeoutMs + CLOSE_MS_MAX;
}

export function createAuthenticator(
  settings: NodeSettings,
  {
    clock,
    environment,
    tls,
    logger,
    metrics,
  }: Pick<NodePortsDeps, 'clock' | 'environment' | 'tls' | 'logger' | 'metrics'>,
  names: NameResolver,
): SocketAuthenticator {
  const token = openTokenSource(settings.joinTokenFile, environment, clock);
  const deps = { clock, entropy: createSystemEntropy(), logger, metrics };
  return new SocketAuthenticator({ ...deps, token, isLocal: isLocalNode(settings) }, tls.links, names);
}

export function createNodePorts(settings: NodeSettings, deps: NodePortsDeps): RealNodePorts {
  const { clock, timers, logger, fatal, metrics, renderMetrics, tls } = deps;
  setFasterDecoder(decompressNatively);
  const plan = memoryPlan(settings.memory.max);
  const isInMemory = settings.storage === 'memory';
  const { tracing } = settings;
  const entropy = createSystemEntropy();
  const openFiles = openFilesPlan(openFilesLimit());
  const clients = new ClientSockets({
    clientsMax: openFiles.clientsMax,
    room: deps.connectionRoom,
    openFilesMax: openFiles.limit,
    metrics,
    logger,
    clock,
  });
  const after = (ms: number, run: () => void): void => void timers.after(ms, run);
  const input = new InputBudget(plan.inputBytesMax, after);
  const clientMemory = new ClientMemory(plan.clientBytesMax, input, after);
  const names = new NameResolver(logger.child({ component: 'links' }));
  const authenticator = createAuthenticator(settings, deps, names);
  const allowLists = new SocketAllowLists({ metrics, logger });
  const admit = (listener: ListenerKind, socket: Socket): boolean =>
    (deps.admit?.(socket) ?? true) && allowLists.admit(listener, socket);
  const port = new NodePort(tls.peer, (socket) => admit('peer', socket), authenticator);
  return {
    clock,
    timers,
    entropy,
    logger,
    metrics,
    input,
    clientMemory,
    ...(isInMemory
      ? createMemoryStorage()
      : {
          ...levelLog(plan.journalBytes, openFiles.storeFilesMax),
          openColdDisk: levelColdDisks(openFiles.storeFilesMax / 2),
          files: nodeFiles,
          encryption: encryptionOf(settings),
        }),
    readMachineFile: (path, done) => nodeFiles.readAll(path, done),
    crc32,
    createSha1,
    compressor: plan.compressesInBackground ? lz4CompressorWithThread() : lz4Compressor,
    peers: createTcpPeers({
      crc32,
      logger: logger.child({ component: 'links' }),
      metrics,
      timers,
      clock,
      entropy,
      port,
      tls: tls.links,
      authenticator,
      names,
    }),
    dnsProblems: () => names.problems(),
    authenticator,
    streams: createTcpStreams((socket, isPlain, address) => {
      const isSentinel = settings.resp.some(
        (each) => each.address === address && each.routing === 'sentinel',
      );
      const rejection = isPlain ? TOO_MANY_CLIENTS : null;
      return (
        admit('resp', socket) && clients.admit(isSentinel ? 'sentinel' : 'resp', socket, rejection, !isPlain)
      );
    }, tls.respAt),
    http: createHttpListeners({
      connectionsMax: openFiles.httpConnectionsMax,
      get unsentBytesMax() {
        return Math.max(HTTP_UNSENT_BYTES_MIN, 4 * settings.limits.outputBytesMax);
      },
      input,
      clientMemory,
      protect: tls.http,
      admit: (socket) => admit('http', socket),
      onLimit: (limit) => countLimitHit(metrics, limit),
    }),
    rpcServer: createGrpcServer({
      limits: settings.limits,
      metrics,
      admit: (socket) => admit('grpc', socket) && clients.admit('grpc', socket, null, tls.grpc !== null),
      input,
      clientMemory,
      protect: tls.grpc,
    }),
    nodeCallServer: createGrpcNodeServer(port),
    controlClient: createNodeControlClient(authenticator, tls, names),
    renderMetrics,
    allowLists,
    passwords: passwordHasher,
    auditFiles:
      isInMemory && settings.audit.directory === ''
        ? createLoggedAuditFiles(logger)
        : createAuditFiles({
            fileBytesMax: AUDIT_FILE_BYTES_MAX,
            filesKept: settings.audit.filesKept,
            directory: settings.audit.directory || `${settings.data}/audit`,
          }),
    readProcess: readProcessStats,
    ...(tracing.endpoint === '' && deps.requestLog === undefined
      ? {}
      : {
          tracer: createTracer(tracing, {
            ...deps,
            entropy,
            exportSpans:
              tracing.endpoint === '' ? null : createOtlpExporter(tracing, { ...deps, entropy, names }),
            watcher: deps.requestLog,
          }),
        }),
    fatal,
    observer: null,
  };
}
