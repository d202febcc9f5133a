/**
 * The command line. It parses flags, calls the cluster or an operation, and prints the result. `CliDeps` lists its
 * external dependencies.
 */
export { defaultEndpoints, runCommandLine } from './program.js';
export type {
  ChaosOutcome,
  ChaosRequest,
  CliDeps,
  ProxyRequest,
  RecoveredMeta,
  ServerRequest,
  Tty,
} from './runtime/cli-deps.js';
export { ttyOfProcess } from './runtime/tty.js';
