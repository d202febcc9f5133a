/** The second entry of `adapters`: what the SDK's root uses, and nothing that brings the server with it. */
export { systemClock } from '../clock.js';
export { createSystemEntropy } from '../entropy.js';
export { createGrpcClientTransport } from '../grpc/client-transport.js';
export { systemTimers } from '../timers.js';
export { createClientCredentials } from '../tls/client-tls.js';
export { authorizationOf } from '../grpc/authorization.js';
export { loadTracer } from './open-telemetry.js';
export { valueFormats } from './value-formats.js';
