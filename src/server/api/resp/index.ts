/** The RESP front end for Redis clients. Networking is in adapters/tcp, which passes streams to `accept`. */
export { Parsed, RespParser } from './connection/parser.js';
export type * from './node-operations.js';
export {
  createRespServer,
  TOO_MANY_CLIENTS,
  type RespLimits,
  type RespServer,
  type RespServerDeps,
} from './server.js';
