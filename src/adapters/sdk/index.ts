/** The second entry of `adapters`: what the SDK's root uses, and nothing that brings the server with it. */
export { createSystemEntropy, systemClock, systemTimers } from '../system.js';
export { createGrpcClientTransport } from '../grpc/client-transport.js';
export { createClientCredentials } from '../tls/client-tls.js';
export { authorizationOf } from '../grpc/channels.js';
export { loadTracer } from './open-telemetry.js';
export { valueFormats } from './value-formats.js';
