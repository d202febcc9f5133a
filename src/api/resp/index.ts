/** The RESP front end, for Redis clients. Sockets are in adapters/tcp; their streams come through `accept`. */
export type * from './node-operations.js';
export { ScriptStore } from './script-store.js';
export {
  createRespServer,
  TOO_MANY_CLIENTS,
  type RespLimits,
  type RespServer,
  type RespServerDeps,
} from './server.js';
