/**
 * The HTTP front end, which serves keys and administration as JSON, and the console's files. Networking is in
 * adapters/http.
 */
export { LOAD_HISTORY_MS, LOAD_SAMPLE_MS } from './cluster-load.js';
export type { ApiExposure, ApiSession, HttpApiDeps } from './deps.js';

export { isOwnHost, hostRejection } from './request-guard.js';
export { HttpApi } from './server.js';
