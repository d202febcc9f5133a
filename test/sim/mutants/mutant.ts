/**
 * A mutant: the shipped source with one rule broken in one place. It is text, found and replaced, so that what is
 * broken is what ships, not a copy of it; and an edit of the source that takes the place away is noticed at once
 * (`plant` throws, and `test/unit/sim/mutants.test.ts` plants all of them).
 *
 * Which runs should show it is the mutant's arena:
 *   node   whole nodes under faults (`run.ts`), judged by its checkers and by the history
 *   core   the consensus core alone under a random schedule (`test/support/raft/chaos.ts`): thousands of elections and
 *          crashes in the time of one run of nodes, for what takes a rare order of events
 *   group  one group on real hosts with clients (`test/support/loop/group-chaos.ts`): the pipeline of replies, reads and
 *          expiry, and who wakes whom, with the unlucky order of events brought about all the time
 *   upgrade whole nodes of two builds, from the one's cluster version to the other's (`upgrade-cluster.ts`)
 *   births replicas of one node that come and go, with restarts (`births-arena.ts`)
 *   disk   the log store alone on a lying disk (`disk-arena.ts`)
 *   witness whole nodes in directed scenarios, in which a read is forwarded to a deposed leader (`witness-arena.ts`)
 *   transaction whole nodes in directed scenarios, with a fault at one step of a transaction across shards (`transactions/scenarios.ts`)
 *   backup whole nodes under faults, whose backups are restored (`transactions/backup-run.ts`)
 */
import type { FaultKind } from '../faults/fault-plan.js';
import type { Swarm } from '../random-runs/swarm.js';
import type { GroupProfile } from '../../support/loop/group-chaos.js';
import type { ChaosProfile } from '../../support/raft/chaos-schedules.js';
import type { TRANSACTION_SCENARIOS } from '../transactions/scenarios.js';
import type { WitnessScenario } from './witness-arena.js';

export type ArenaOptions =
  | {
      readonly kind: 'node';
      /** The faults that trigger the bug. Null selects them at random. */
      readonly faults: readonly FaultKind[] | null;
      readonly swarm?: Partial<Swarm>;
    }
  | { readonly kind: 'core'; readonly profile: ChaosProfile }
  | { readonly kind: 'group'; readonly profile: GroupProfile }
  | { readonly kind: 'upgrade' }
  | { readonly kind: 'witness'; readonly scenario: WitnessScenario }
  | { readonly kind: 'transaction'; readonly scenario: keyof typeof TRANSACTION_SCENARIOS }
  | { readonly kind: 'backup' }
  | { readonly kind: 'births' }
  | { readonly kind: 'disk' };

export interface Edit {
  /** Below the repository's root. */
  readonly file: string;
  /** Exact text; occurs once in the file. */
  readonly find: string;
  readonly replace: string;
}

export interface Mutant extends Edit {
  readonly name: string;
  /** The rule that it breaks. */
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
