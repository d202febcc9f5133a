/** Configures the servers of a chaos run: their build, their memory limit, and how they serve linearizable reads. */
import type { Sandbox } from '../processes/process-cluster.js';
import { makeEditedBuild } from '../processes/edited-build.js';
import { PLANTED_BUGS } from '../bugs/planted-bugs.js';
import type { ClusterAccess } from './access.js';
import type { ServerKind } from './cluster.js';
import { RECORD_EVICTIONS } from './evictions.js';
import { makeFeedBuild } from '../feeds/feed-build.js';
import type { ChaosOptions, ReadsMode } from '../evidence.js';

type Chosen = Pick<ChaosOptions, 'workloads' | 'bug' | 'evicts' | 'seed' | 'reads'>;

/** Per-node memory limits. Runs without eviction get far more memory than the clients fill. */
const MEMORY_MAX_BYTES = 256 * 1024 * 1024;
const LITTLE_MEMORY_BYTES = 96 * 1024 * 1024;
/**
 * The item limit for runs with eviction. Clients create more keys than this in a few seconds, even on a busy machine.
 */
const FEW_ITEMS = 500;

/** Returns each node's `memory.max`. chaos/verdict/check-resources.ts derives the process's memory bound from it. */
export function memoryMaxBytes({ evicts }: Pick<Chosen, 'evicts'>): number {
  return evicts ? LITTLE_MEMORY_BYTES : MEMORY_MAX_BYTES;
}

export function serversFor(sandbox: Sandbox, chosen: Chosen, access: ClusterAccess): ServerKind {
  const settings = ['--memory-max', String(memoryMaxBytes(chosen)), '--reads', readsOf(chosen)];
  // With the default, a short run would rarely truncate a log or send a snapshot.
  settings.push('--internal-checkpoint-entries', '10000');
  if (chosen.evicts) settings.push('--memory-max-items', String(FEW_ITEMS));
  return { program: programFor(sandbox, chosen), settings: [...settings, ...access.serverFlags], access };
}

/**
 * Unless the run chooses a mode, a planted bug gets the one whose rule it breaks, and otherwise odd seeds use leases. No
 * fault breaks the assumption of leases, because monotonic clocks aren't changed, and keep running during a pause.
 */
export function readsOf({ reads, seed, bug }: Pick<Chosen, 'reads' | 'seed' | 'bug'>): ReadsMode {
  if (reads !== undefined) return reads;
  const usesLeases = bug === null ? seed % 2 === 1 : PLANTED_BUGS[bug].needsLeases === true;
  return usesLeases ? 'lease' : 'quorum';
}

/** Uses the normal build, unless the run needs instrumentation or a planted bug. */
function programFor(sandbox: Sandbox, { workloads, bug, evicts }: Chosen): string {
  const edits = [...(bug === null ? [] : PLANTED_BUGS[bug].edits), ...(evicts ? [RECORD_EVICTIONS] : [])];
  const directory = sandbox.path('edited-build');
  if (workloads.includes('feed')) return makeFeedBuild(directory, ...edits);
  return edits.length === 0 ? sandbox.program : makeEditedBuild(directory, ...edits);
}
