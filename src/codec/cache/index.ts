/**
 * Level 2: encoding of the public protocol (proto/quorate/v1/cache.proto), written by hand. It is a second entry of
 * `codec` for the SDK, which must not load the server: so it imports only `base`, and `codec/index.ts` doesn't import
 * it.
 */
export { MalformedMessage, WireReader, WireType, WireWriter } from '../../base/protobuf/index.js';
export {
  decodeError,
  decodeMapMessage,
  encodeError,
  encodeMapMessage,
  NO_EXPIRY,
  NO_HEADER,
  UNARY_REQUESTS,
  UNARY_RESPONSES,
} from './messages.js';
export type * from './messages.js';
export * from './numbers.js';
export * from './position-text.js';
export * from './shard-messages.js';
export * from './watch-messages.js';
export { PipelineRequestReader } from './pipeline-request-reader.js';
export { PipelineRequestWriter } from './pipeline-request-writer.js';
export { PipelineResponseReader } from './pipeline-response-reader.js';
export { PipelineResponseWriter } from './pipeline-response-writer.js';
