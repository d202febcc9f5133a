/** The RESP front end, for Redis clients. Sockets are in adapters/tcp; their streams come through `accept`. */
export type * from './dispatch/node-operations.js';
export { FAILURE_TEXTS } from './protocol/error-table.js';
export { CompiledScripts } from './scripts/compiled-scripts.js';
export { ScriptStore } from './scripts/script-store.js';
export { createScriptRunner, type ObservedScriptRunner } from './scripts/script-runner.js';
export {
  createRespServer,
  TOO_MANY_CLIENTS,
  type RespLimits,
  type RespServer,
  type RespServerDeps,
} from './server.js';
export { isRedisName } from './access/command-rights.js';
