/** Level 8: the command line. Parses, calls, prints; `CliDeps` is what it needs of the outside. */
export { examineCluster, loadDataJobs } from './command-list.js';
export { defaultEndpoints } from './default-endpoints.js';
export { runCommandLine } from './program.js';
export type { BackupStore, CliDeps, RecoveredMeta, ServerRequest, Tty } from './runtime/cli-deps.js';
export { ttyOfProcess } from './runtime/tty.js';
export type { ChaosOutcome, ChaosRequest } from './runtime/cli-deps.js';
