/**
 * The Node.js implementations of the ports, which do the server's I/O. Only the composition roots (roots/ and
 * quorate.ts) import it.
 */
export { ClientSockets, SocketAllowLists } from './tcp/admission.js';
export { parseAddress } from './tcp/address.js';
export { NameResolver } from './dns/name-resolver.js';
export { createSystemEntropy, systemClock, systemTimers } from './system.js';
export { crc32, createSha1, passwordHasher } from './hashes.js';
export {
  createGrpcControlClient,
  createNodeControlClient,
  type ClosableControlClient,
} from './grpc/control-client.js';
export { createGrpcNodeServer, createGrpcServer, type GrpcServerLimits } from './grpc/listeners.js';
export { createHttpListeners } from './http/http-listener.js';
export {
  collectOldGenerationRarely,
  collectWhenIdle,
  DroppedArenas,
  keepYoungGenerationSmall,
  scavengeOnMainThread,
  releaseNearBound,
} from './process/garbage-collection.js';
export { createProcessMemory, limitMemory } from './process/process-memory.js';
export { inlineSmallFunctions } from './process/compiler.js';
export { levelColdDisks } from './disk/level-cold-disk.js';
export { levelLog } from './disk/level-store.js';
export { encryptionOf } from './disk/key-source.js';
export { lz4Compressor, lz4CompressorWithThread } from './disk/lz4.js';
export { SocketAuthenticator } from './node-auth/socket-authenticator.js';
export { createImplicitToken, openTokenSource } from './node-auth/keyring.js';
export { nodeFiles } from './disk/node-files.js';
export {
  machineCores,
  machineMemoryBytes,
  recentMachineMemoryBytes,
  openFilesLimit,
  openFilesPlan,
  readProcessStats,
  type OpenFilesPlan,
} from './platform/resources.js';
export { REMOVE_RECURSIVELY } from './platform/index.js';
export { profileProcess } from './process/profiler.js';
export { createPinoLogger, RequestLog, type ServerLogger } from './telemetry/logging.js';
export {
  createFatal,
  describeStartFailure,
  endOnUncaught,
  fatalReasonOf,
  onStopRequest,
} from './process/process-end.js';
export { registerCpuMetrics } from './telemetry/cpu-metrics.js';
export { createPromRenderer, registerProcessMetrics } from './telemetry/prom-metrics.js';
export { readSettings, storeSettings } from './disk/settings-files.js';
export { NodePort } from './peers/node-port.js';
export { createTcpPeers } from './peers/network.js';
export { createTcpStreams } from './tcp/streams.js';
export { createChannelCredentials, loadClientCertificates } from './tls/client-tls.js';
export { watchCertificates, type Certificates } from './tls/certificates.js';
export { createStreamDialer } from './tls/stream-dialer.js';
export { listenOnUnixSocket } from './tcp/unix-socket.js';
export {
  certificateProblem,
  createNodeTls,
  loadNodeCertificates,
  type NodeCertificates,
  type NodeTls,
} from './tls/node-tls.js';
export { createAuditFiles } from './disk/audit-files.js';
export { authorizationOf } from './grpc/channels.js';
export { createLoggedAuditFiles, createMemoryStorage } from './disk/memory-storage.js';
export { SupervisorChannel, type ProcessOrder } from './supervisor/channel.js';
export { ForkedProcess, listenShared, Supervisor } from './supervisor/supervisor.js';
export { generateMachineId, ProcessDirectories } from './supervisor/process-directories.js';
export { createOtlpExporter } from './telemetry/otlp-exporter.js';
export { createTracer } from './telemetry/tracer.js';
export { withFreePorts } from './tcp/free-ports.js';
export { decompressNatively } from './native-lz4.js';
