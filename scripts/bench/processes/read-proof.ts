/**
 * Uses the nodes' counters from before and after a run to check that its reads were linearizable. A server that served
 * reads from memory without contacting its peers would be fast, but incorrect.
 *
 * Two kinds of reads need no ReadIndex round. A read that follows pending writes on its connection goes through the
 * log, and is served when it is applied. A read forwarded by a follower in the leader's term is confirmed by that
 * follower. Given R reads, of which L are of these two kinds, and at most W in flight at a time, two conditions must
 * hold:
 * 1. At least R - L reads were confirmed by a round.
 * 2. There were at least (R - L) / W rounds, because a round covers only the reads that were already waiting.
 */
import { sumOfMetric } from '../../../chaos/processes/parse-metrics.js';

const READS_CONFIRMED = 'quorate_raft_read_index_total';
const IN_LOG = 'quorate_raft_reads_in_log_total';
const WITNESSED = 'quorate_raft_witnessed_reads_total';
const ROUNDS = 'quorate_raft_read_index_latency_seconds_count';

export interface ReadCounters {
  readonly confirmed: number;
  readonly rounds: number;
  /** Reads that were served through the log. */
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

/** Returns null if the reads were covered, or else why the row is invalid. `inFlightMax` is Infinity if unknown. */
export function findReadProblem(
  before: ReadCounters,
  after: ReadCounters,
  reads: number,
  inFlightMax: number,
): string | null {
  const confirmed = after.confirmed - before.confirmed;
  const rounds = after.rounds - before.rounds;
  const needRound = Math.max(0, reads - (after.inLog - before.inLog) - (after.witnessed - before.witnessed));
  const roundsMin = needRound === 0 ? 0 : Math.max(1, Math.ceil(needRound / inFlightMax));
  if (confirmed < needRound) {
    return `not linearizable: ${confirmed} of ${needRound} reads were confirmed by a ReadIndex round`;
  }
  if (rounds < roundsMin) {
    return (
      `not linearizable: ${rounds} ReadIndex rounds for ${needRound} reads, of which at most ${inFlightMax} were in flight ` +
      `at once; at least ${roundsMin} are needed`
    );
  }
  return null;
}
