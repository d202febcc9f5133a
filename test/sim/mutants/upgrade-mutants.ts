/** Mutants that break the rules for upgrading the cluster version while older builds are still running. */
import type { Mutant } from './mutant.js';

export const UPGRADE_MUTANTS: readonly Mutant[] = [
  {
    name: 'version-raised-by-build',
    rule: 'a shard gets to a version by an entry of its log, not by the build that applies it',
    arena: { kind: 'upgrade' },
    file: 'src/node/replicas/replica-loader.ts',
    find: 'const initialClusterVersion = shard?.initialClusterVersion ?? versions.min;',
    replace: 'const initialClusterVersion = versions.max;',
  },
];
