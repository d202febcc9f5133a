/** Mutants that break the rules for upgrading the cluster version while older builds are still running. */
import type { Mutant } from './mutant.js';

export const UPGRADE_MUTANTS: readonly Mutant[] = [
  {
    name: 'version-raised-by-build',
    rule: "a shard's version changes through a log entry, not because of the build that applies the log",
    arena: { kind: 'upgrade' },
    file: 'src/cluster/replicas/replica-loader.ts',
    find: 'const initialClusterVersion = shard?.initialClusterVersion ?? versions.min;',
    replace: 'const initialClusterVersion = versions.max;',
  },
];
