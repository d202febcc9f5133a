/** What every part of a run needs: where things are, who was started, and which limits hold. */
import type { Children } from './processes/children.js';
import type { Options } from './options.js';

export interface BenchContext {
  readonly options: Options;
  readonly children: Children;
  /** Temporary folder of this run, removed at its end. */
  readonly scratch: string;
  /** The checkout. */
  readonly root: string;
  /** quorate.js that is measured. */
  readonly program: string;
  /** etcd's load generator, which also makes unary gRPC calls to Quorate; null: these can't be measured. */
  readonly etcdload: string | null;
  /** Whether the program has listeners that redirect as Redis Cluster does. */
  readonly hasMoved: boolean;
  /** Arguments of node before the program; for profiles. */
  readonly nodeWords: readonly string[];
}

/** A system that runs: its processes, and the figures that prove what it did. */
export interface RunningSystem {
  readonly pids: readonly number[];
  stop(): Promise<void>;
}
