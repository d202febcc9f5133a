/**
 * The public protocol (proto/quorate/v1/cache.proto). The server shares it with the SDK, which must not load
 * server code, so it imports only `base`.
 */
export { Consistency, ENVELOPE_BYTES_MAX } from '../base/index.js';
export { MalformedMessage } from '../base/protobuf/index.js';
export { CacheExpiryKind, NO_EXPIRY, type Expiry } from './expiry.js';
export * from './generated/cache.js';
export * from './messages.js';
export * from './pipeline-requests.js';
export * from './pipeline-responses.js';
export * from './range-scan.js';
export * from './reply.js';
export * from './stored-shapes.js';
export * from './stored-value.js';
