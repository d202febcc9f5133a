/** A second entry point of `adapters`, for the SDK. It exports only adapters that don't import server code. */
export { createSystemEntropy, systemClock, systemTimers } from '../system.js';
export { createGrpcClientTransport } from '../grpc/client-transport.js';
export { createClientCredentials } from '../tls/client-tls.js';
export { authorizationOf } from '../grpc/channels.js';
export { loadTracer } from './open-telemetry.js';
export { valueFormats } from './value-formats.js';
