/** Level 7: the SDK. `connectWith` makes a client from ports; src/sdk.ts gives it the real ones. No server code. */
export type { AbortSource } from './abort-signals.js';
export { BatchError, type ItemResult } from './batch-error.js';
export type {
  Applied,
  AsBytes,
  AsJson,
  AsString,
  CacheClient,
  ValueForm,
  ValueWithMeta,
  Written,
} from './cache-client.js';
export type {
  CallOptions,
  ClientTlsOptions,
  ConnectOptions,
  Consistency,
  ExpiryOptions,
  ReadOptions,
  WriteOptions,
} from './client-options.js';
export { readLoginOptions, readTlsOptions } from './client-options.js';
export { connectWith } from './connect.js';
export { parseDuration, type Duration } from './durations.js';
export {
  RequestDispatcher,
  type RequestDispatcherOptions,
  type RequestDispatcherPorts,
} from './dispatch/request-dispatcher.js';
export type { Key, Value } from './keys-and-values.js';
export type { ClientOperation, OperationAnswer } from './connections/operation.js';
