/** The HTTP front end: keys and administration as JSON, and the files of the console. Sockets are in adapters/http. */
export { LOAD_HISTORY_MS, LOAD_SAMPLE_MS } from './cluster-load.js';
export type { ApiExposure, ApiSession, HttpApiDeps, JobAdapters } from './deps.js';

export { isOwnHost, refusalOfHost } from './request-guard.js';
export { HttpApi } from './server.js';
