/**
 * A child process of the mutation check, which is bundled with a mutant's edits. It runs seeds in one arena and prints
 * a JSON line for each. It exits after the first seed that a checker catches, or after the last seed if `all` is set.
 */
import type { ArenaOptions } from './mutant.js';
import { checkNodeRun, checkThrown, type Catch } from './verdict.js';

export interface Attempt {
  readonly arena: ArenaOptions;
  readonly seeds: readonly number[];
  /** Run all seeds, even after a catch. */
  readonly all: boolean;
}

export interface Played {
  readonly seed: number;
  readonly caught: Catch | null;
  /** Why the run failed, or null if it passed. */
  readonly failure: string | null;
}

const NODE_STEPS = 600;
const UPGRADE_STEPS = 300;
const CORE_STEPS = 20_000;
const FAILURE_SHOWN_MAX = 200;

type Play = (seed: number) => Played | Promise<Played>;

/** Loads only what the arena needs, because most arenas need little and loading takes longer than a run. */
async function open(arena: ArenaOptions): Promise<Play> {
  switch (arena.kind) {
    case 'node': {
      const { runSimulation } = await import('../random-runs/run.js');
      const { nodeUnderTest } = await import('../worlds/node-under-test.js');
      const { faults, swarm = {} } = arena;
      return (seed) => {
        const options = { seed, steps: NODE_STEPS, createNode: nodeUnderTest(null), faults, swarm };
        const { failure } = runSimulation(options);
        return { seed, caught: failure === null ? null : checkNodeRun(failure), failure };
      };
    }
    case 'upgrade': {
      const { Upgrade } = await import('../worlds/upgrade-cluster.js');
      return (seed) => {
        const failure = new Upgrade().run({ seed, steps: UPGRADE_STEPS });
        return { seed, caught: failure === null ? null : checkNodeRun(failure), failure };
      };
    }
    case 'core': {
      const { RaftChaos } = await import('../../support/raft/chaos.js');
      return throwing((seed) => {
        const chaos = new RaftChaos(seed, arena.profile);
        chaos.run(CORE_STEPS);
        chaos.heal();
      });
    }
    case 'lease': {
      const { LEASE_SCENARIOS } = await import('./lease-arena.js');
      return throwing(LEASE_SCENARIOS[arena.scenario]);
    }
    case 'group': {
      const { GroupChaos } = await import('../../support/loop/group-chaos.js');
      return throwing((seed) => new GroupChaos(seed, arena.profile).run());
    }
    case 'witness': {
      const { WITNESS_SCENARIOS } = await import('./witness-arena.js');
      return throwing(WITNESS_SCENARIOS[arena.scenario]);
    }
    case 'transaction': {
      const { TRANSACTION_SCENARIOS } = await import('../transactions/scenarios.js');
      return throwing(TRANSACTION_SCENARIOS[arena.scenario]);
    }
    case 'resumable': {
      const { RESUMABLE_SCENARIOS } = await import('../resumable/scenarios.js');
      return throwing(RESUMABLE_SCENARIOS[arena.scenario]);
    }
    case 'localReads': {
      const { LOCAL_READ_SCENARIOS } = await import('../local-reads/scenarios.js');
      return throwing(LOCAL_READ_SCENARIOS[arena.scenario]);
    }
    case 'features': {
      const { FEATURE_SCENARIOS } = await import('../local-reads/feature-scenarios.js');
      return throwing((seed) => FEATURE_SCENARIOS[arena.scenario](seed % 2 === 0 ? 'lease' : 'quorum'));
    }
    case 'comparison': {
      const { runComparison } = await import('../comparison/run.js');
      return throwing(runComparison);
    }
    case 'subscribers': {
      const { SUBSCRIBER_SCENARIOS } = await import('../subscribers/scenarios.js');
      return throwing(SUBSCRIBER_SCENARIOS[arena.scenario]);
    }
    case 'proxy': {
      const { PROXY_SCENARIOS } = await import('../proxy/scenarios.js');
      return throwing(PROXY_SCENARIOS[arena.scenario]);
    }
    case 'watch': {
      const { runWatches } = await import('../resumable/watch-run.js');
      return throwing(runWatches);
    }
    case 'scripts': {
      const { runScriptArena } = await import('./script-arena.js');
      return throwing(runScriptArena);
    }
    case 'order': {
      const { ORDER_RUNS } = await import('./order-arena.js');
      return throwing(ORDER_RUNS[arena.run]);
    }
    case 'sdk': {
      const { SDK_SCENARIOS } = await import('../sdk/failover-scenarios.js');
      return throwing(SDK_SCENARIOS[arena.scenario]);
    }
    case 'backup': {
      const { runBackups } = await import('../transactions/backup-run.js');
      return throwing(runBackups);
    }
    case 'placement': {
      const { runPlacement } = await import('../slot-migrations/placement-run.js');
      return throwing(runPlacement);
    }
    case 'drains': {
      const { runDrains } = await import('../drains/run.js');
      return throwing(runDrains);
    }
    case 'lifecycle': {
      const { runLifecycleArena } = await import('./lifecycle-arena.js');
      return throwing(runLifecycleArena);
    }
    case 'disk': {
      const { runDiskArena } = await import('./disk-arena.js');
      return throwing(runDiskArena);
    }
  }
}

function throwing(run: (seed: number) => unknown): Play {
  return async (seed) => {
    try {
      await run(seed);
      return { seed, caught: null, failure: null };
    } catch (error) {
      return { seed, caught: checkThrown(error), failure: String(error) };
    }
  };
}

async function main(): Promise<void> {
  const attempt = JSON.parse(process.argv[2] ?? '') as Attempt;
  const play = await open(attempt.arena);
  for (const seed of attempt.seeds) {
    const played = await play(seed);
    const failure = played.failure?.slice(0, FAILURE_SHOWN_MAX) ?? null;
    process.stdout.write(`${JSON.stringify({ ...played, failure })}\n`);
    if (played.caught !== null && !attempt.all) return;
  }
}

await main();
