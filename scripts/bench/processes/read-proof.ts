/**
 * Reads count only if ReadIndex rounds, or the log, covered them: the nodes' own counters, taken before and after a run, must show
 * it. A server that answered reads from memory without asking its peers would be fast, and wrong.
 *
 * A read behind unanswered writes of its own connection rides in the log and is answered where it is applied, after a
 * quorum has it: it needs no round. Nor does a read that a follower in the leader's term has forwarded. For R reads of clients
 * that together never have more than W open, of which L were of these two kinds, two things must hold:
 *   1. at least R - L reads were confirmed by a round;
 *   2. there were at least (R - L) / W rounds: a round covers only reads that were waiting for it, which are at most W.
 */
import { sumOfMetric } from '../../../chaos/processes/parse-metrics.js';

const READS_CONFIRMED = 'quorate_raft_read_index_total';
const IN_LOG = 'quorate_raft_reads_in_log_total';
const WITNESSED = 'quorate_raft_witnessed_reads_total';
const ROUNDS = 'quorate_raft_read_index_latency_seconds_count';

export interface ReadCounters {
  readonly confirmed: number;
  readonly rounds: number;
  /** Reads answered from their place in the log. */
  readonly inLog: number;
  /** Reads confirmed by the follower that forwarded them. */
  readonly witnessed: number;
}

/** Parses every node's /metrics page. Throws if a page lacks the counters, because the proof needs them. */
export function readCountersOf(pages: readonly string[]): ReadCounters {
  const sum = (name: string): number =>
    pages.reduce((total, page) => {
      const value = sumOfMetric(page, name);
      if (value === null) throw new Error(`not linearizable: a node shows no ${name}`);
      return total + value;
    }, 0);
  // An older build, such as the base of a comparison, has no such reads.
  const witnessed = pages.reduce((total, page) => total + (sumOfMetric(page, WITNESSED) ?? 0), 0);
  return { confirmed: sum(READS_CONFIRMED), rounds: sum(ROUNDS), inLog: sum(IN_LOG), witnessed };
}

/** Returns null if the reads were covered, or else why the row is invalid. `openMax` is Infinity if unknown. */
export function whyReadsDontCount(
  before: ReadCounters,
  after: ReadCounters,
  reads: number,
  openMax: number,
): string | null {
  const confirmed = after.confirmed - before.confirmed;
  const rounds = after.rounds - before.rounds;
  const needRound = Math.max(0, reads - (after.inLog - before.inLog) - (after.witnessed - before.witnessed));
  const roundsMin = needRound === 0 ? 0 : Math.max(1, Math.ceil(needRound / openMax));
  if (confirmed < needRound) {
    return `not linearizable: ${confirmed} of ${needRound} reads were confirmed by a ReadIndex round`;
  }
  if (rounds < roundsMin) {
    return (
      `not linearizable: ${rounds} ReadIndex rounds for ${needRound} reads, of which at most ${openMax} were open ` +
      `at once; at least ${roundsMin} are needed`
    );
  }
  return null;
}
