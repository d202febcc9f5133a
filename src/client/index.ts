/** Level 7: the SDK. `connectWith` makes a client from ports; src/sdk.ts gives it the real ones. No server code. */
export {
  BulkClient,
  clockOffsetOf,
  COPIED_VALUE_BYTES_MAX,
  type KeyState,
  type RejectedKey,
  type ShardSlots,
} from './bulk-client.js';
export { BatchError } from './calls/batch-call.js';
export type { ClientPorts } from './client-deps.js';
export { readLoginOptions, readTlsOptions } from './client-options.js';
export { connectWith } from './cache-client.js';
export type { ClientOperation, OperationAnswer } from './connections/operation.js';
export {
  RequestDispatcher,
  type RequestDispatcherOptions,
  type RequestDispatcherPorts,
} from './dispatch/request-dispatcher.js';
export { parseDuration } from './arguments.js';
export { inspectKey, type InspectedEntry, type InspectedKey, type Removal } from './inspect-key.js';
export type * from './public-types.js';
