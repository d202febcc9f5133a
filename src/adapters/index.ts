/** Level 3: the only code that touches Node.js and the outside. Imported by the composition roots alone. */
export { ClientSockets } from './tcp/client-sockets.js';
export { systemClock } from './clock.js';
export { crc32 } from './disk/crc32.js';
export { createSha1 } from './sha1.js';
export { createSystemEntropy } from './entropy.js';
export { createGrpcControlClient } from './grpc/control-client.js';
export type { ClosableControlClient } from './grpc/control-client.js';
export { createGrpcNodeServer, createGrpcServer, type GrpcServerLimits } from './grpc/listeners.js';
export { createHttpListeners } from './http/http-listener.js';
export { collectOldGenerationRarely, keepYoungGenerationSmall } from './process/engine-memory.js';
export { collectWhenIdle } from './process/idle-collection.js';
export { limitDeadBuffers } from './process/buffer-garbage.js';
export { levelColdDisks } from './disk/level-cold-disk.js';
export { levelStores, openLevelStore } from './disk/level-store.js';
export { loadFastCompressor, lz4Compressor } from './disk/lz4.js';
export { createNodeControlClient } from './node-auth/node-client.js';
export { SocketAuthenticator } from './node-auth/socket-authenticator.js';
export { openTokenSource } from './node-auth/token-source.js';
export { nodeFiles } from './disk/node-files.js';
export { openFilesLimit, openFilesPlan, type OpenFilesPlan } from './process/open-files.js';
export { profileProcess } from './process/profiler.js';
export { RequestLog } from './telemetry/request-log.js';
export { createPinoLogger, type ServerLogger } from './telemetry/pino-logger.js';
export {
  createFatal,
  describeStartFailure,
  endOnUncaught,
  fatalReasonOf,
  onStopRequest,
} from './process/process-end.js';
export { readProcessFigures } from './process/process-figures.js';
export { createPromRenderer, registerProcessMetrics } from './telemetry/prom-metrics.js';
export { readSettings, storeSettings } from './disk/settings-files.js';
export { NodePort } from './tcp/node-port.js';
export { createTcpPeers } from './tcp/peers.js';
export { createTcpStreams } from './tcp/streams.js';
export { systemTimers } from './timers.js';
export { loadClientCertificates, readEncryptedPage } from './tls/client-tls.js';
export type { Certificates } from './tls/certificates.js';
export { createChannelCredentials } from './tls/channel-credentials.js';
export {
  certificateProblem,
  createNodeTls,
  loadNodeCertificates,
  type NodeCertificates,
  type NodeTls,
} from './tls/node-tls.js';
export { machineCores, machineMemoryBytes } from './process/machine-limits.js';
export { SocketAllowLists } from './access/allow-lists.js';
export { createAuditFiles } from './access/audit-files.js';
export { authorizationOf } from './grpc/authorization.js';
export { passwordHasher } from './access/password-hasher.js';
export { createLoggedAuditFiles, createMemoryStorage } from './memory/memory-storage.js';
export { SupervisorChannel, type ProcessOrder } from './supervisor/channel.js';
export { ForkedProcess } from './supervisor/child-process.js';
export { drawMachineId, ProcessFolders } from './supervisor/process-folders.js';
export { listenShared } from './supervisor/shared-listeners.js';
export { Supervisor } from './supervisor/supervisor.js';
export { createOtlpExporter } from './telemetry/otlp-exporter.js';
export { createTracer } from './telemetry/tracer.js';
