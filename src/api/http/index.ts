/** The HTTP front end: keys and administration as JSON, and the files of the console. Sockets are in adapters/http. */
export { LOAD_SAMPLE_MS, LOAD_SAMPLES_MAX } from './cluster-load.js';
export type { ApiExposure, ApiSession, ExamineCluster, HttpApiDeps } from './deps.js';
export type { DataJobs, JobContext, RestoreQuery } from './jobs/data-jobs.js';
export { isOwnHost, refusalOfHost } from './request-guard.js';
export { HttpApi } from './server.js';
