/**
 * A mutant is the production source with one rule broken in one place. It is defined as a text replacement, so that the
 * bug is planted in the real code rather than in a copy. If a change to the source removes that text, `plant` throws,
 * and `test/unit/sim/mutants.test.ts` fails because it plants every mutant.
 *
 * A mutant's arena is the kind of run that should catch it:
 *
 * - `node`: Complete nodes under faults (`run.ts`), verified by the run's checkers and the history check.
 * - `core`: Only the consensus core, under a random schedule (`test/support/raft/chaos.ts`). It runs thousands of
 *   elections and crashes in the time of one `node` run, so it suits bugs that need a rare order of events.
 * - `lease`: Only the consensus core, in scripted scenarios around leases and witnesses (`lease-arena.ts`).
 * - `group`: One group on real hosts, with clients (`test/support/loop/group-chaos.ts`). It covers reply pipelining,
 *   reads, expiry and waking quiesced replicas, and constantly forces unfavorable orders of events.
 * - `upgrade`: Complete nodes of two builds that upgrade to the newer cluster version (`upgrade-cluster.ts`).
 * - `drains`: Complete nodes with tiny limits and no faults, whose clients read slowly (`drains/run.ts`).
 * - `lifecycle`: One node whose replicas are created and removed, with restarts (`lifecycle-arena.ts`).
 * - `disk`: Only the log store, on a disk that silently loses or corrupts data (`disk-arena.ts`).
 * - `witness`: Complete nodes in scripted scenarios that ask a deposed leader for a read index (`witness-arena.ts`).
 * - `localReads`: Complete nodes that read at followers, in a scenario (`local-reads/scenarios.ts`).
 * - `features`: Complete nodes whose followers serve one feature, in a scenario (`local-reads/feature-scenarios.ts`).
 * - `transaction`: Complete nodes in scripted scenarios with a fault at one step of a cross-shard transaction
 *   (`transactions/scenarios.ts`).
 * - `resumable`: Complete nodes with resumable connections, in a scripted scenario (`resumable/scenarios.ts`).
 * - `comparison`: Complete nodes under random faults, with the same clients directly and behind the proxy (`comparison/run.ts`).
 * - `proxy`: Complete nodes behind the proxy, in a scripted scenario (`proxy/scenarios.ts`).
 * - `subscribers`: Complete nodes with publishers and subscribers, in a scripted scenario (`subscribers/scenarios.ts`).
 * - `watch`: Complete nodes whose clients watch keys under random faults (`resumable/watch-run.ts`).
 * - `scripts`: Complete nodes that run concurrent scripts with time and randomness (`script-arena.ts`).
 * - `order`: Complete nodes whose clients check the order of blocking pops and of invalidations (`order-arena.ts`).
 * - `sdk`: Complete nodes and an SDK client, in a scripted scenario (`sdk/failover-scenarios.ts`).
 * - `placement`: Complete nodes whose placement change is interrupted under writes (`slot-migrations/placement-run.ts`).
 * - `backup`: Complete nodes under faults, whose backups are then restored (`transactions/backup-run.ts`).
 */
import type { FaultKind } from '../faults/fault-plan.js';
import type { Swarm } from '../random-runs/swarm.js';
import type { GroupProfile } from '../../support/loop/group-chaos.js';
import type { ChaosProfile } from '../../support/raft/chaos-schedules.js';
import type { TRANSACTION_SCENARIOS } from '../transactions/scenarios.js';
import type { RESUMABLE_SCENARIOS } from '../resumable/scenarios.js';
import type { FEATURE_SCENARIOS } from '../local-reads/feature-scenarios.js';
import type { LOCAL_READ_SCENARIOS } from '../local-reads/scenarios.js';
import type { PROXY_SCENARIOS } from '../proxy/scenarios.js';
import type { SDK_SCENARIOS } from '../sdk/failover-scenarios.js';
import type { SUBSCRIBER_SCENARIOS } from '../subscribers/scenarios.js';
import type { LEASE_SCENARIOS } from './lease-arena.js';
import type { ORDER_RUNS } from './order-arena.js';
import type { WitnessScenario } from './witness-arena.js';

export type ArenaOptions =
  | {
      readonly kind: 'node';
      /** The faults that trigger the bug. Null selects them at random. */
      readonly faults: readonly FaultKind[] | null;
      readonly swarm?: Partial<Swarm>;
    }
  | { readonly kind: 'core'; readonly profile: ChaosProfile }
  | { readonly kind: 'lease'; readonly scenario: keyof typeof LEASE_SCENARIOS }
  | { readonly kind: 'group'; readonly profile: GroupProfile }
  | { readonly kind: 'upgrade' }
  | { readonly kind: 'witness'; readonly scenario: WitnessScenario }
  | { readonly kind: 'transaction'; readonly scenario: keyof typeof TRANSACTION_SCENARIOS }
  | { readonly kind: 'resumable'; readonly scenario: keyof typeof RESUMABLE_SCENARIOS }
  | { readonly kind: 'localReads'; readonly scenario: keyof typeof LOCAL_READ_SCENARIOS }
  | { readonly kind: 'features'; readonly scenario: keyof typeof FEATURE_SCENARIOS }
  | { readonly kind: 'comparison' }
  | { readonly kind: 'subscribers'; readonly scenario: keyof typeof SUBSCRIBER_SCENARIOS }
  | { readonly kind: 'proxy'; readonly scenario: keyof typeof PROXY_SCENARIOS }
  | { readonly kind: 'watch' }
  | { readonly kind: 'scripts' }
  | { readonly kind: 'order'; readonly run: keyof typeof ORDER_RUNS }
  | { readonly kind: 'sdk'; readonly scenario: keyof typeof SDK_SCENARIOS }
  | { readonly kind: 'backup' }
  | { readonly kind: 'placement' }
  | { readonly kind: 'lifecycle' }
  | { readonly kind: 'drains' }
  | { readonly kind: 'disk' };

export interface Edit {
  /** The path, relative to the repository root. */
  readonly file: string;
  /** The exact text to replace. It must occur exactly once in the file. */
  readonly find: string;
  readonly replace: string;
}

export interface Mutant extends Edit {
  readonly name: string;
  /** The rule that the mutant breaks. */
  readonly rule: string;
  readonly arena: ArenaOptions;
  /**
   * Edits that remove product assertions, or duplicate checks of the same rule, which would end the run before a
   * checker detects the bug. A failed assertion doesn't prove that the checkers work.
   */
  readonly without?: readonly Edit[];
}

export function editsOf(mutant: Mutant): readonly Edit[] {
  return [mutant, ...(mutant.without ?? [])];
}

/** Returns the edited source. Throws unless the text to replace occurs exactly once. */
export function plant(source: string, edit: Edit): string {
  const at = source.indexOf(edit.find);
  if (at < 0) throw new Error(`${edit.file}: the place to edit is gone: ${edit.find}`);
  if (source.indexOf(edit.find, at + 1) >= 0) {
    throw new Error(`${edit.file}: there is more than one place to edit: ${edit.find}`);
  }
  return source.slice(0, at) + edit.replace + source.slice(at + edit.find.length);
}
