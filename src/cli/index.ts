/** Level 10: the command line. It parses flags, calls the cluster or an operation, and prints. `CliDeps` is what it needs from the outside. */
export { defaultEndpoints, runCommandLine } from './program.js';
export type {
  ChaosOutcome,
  ChaosRequest,
  CliDeps,
  RecoveredMeta,
  ServerRequest,
  Tty,
} from './runtime/cli-deps.js';
export { ttyOfProcess } from './runtime/tty.js';
