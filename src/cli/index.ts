/** Level 8: the command line. Parses, calls, prints; `CliDeps` is what it needs of the outside. */
export { examineCluster, loadDataJobs } from './command-list.js';
export { defaultEndpoints, runCommandLine } from './program.js';
export type {
  BackupStore,
  ChaosOutcome,
  ChaosRequest,
  CliDeps,
  RecoveredMeta,
  ServerRequest,
  Tty,
} from './runtime/cli-deps.js';
export { ttyOfProcess } from './runtime/tty.js';
