/**
 * Uses the nodes' counters from before and after a run to check that its reads were linearizable. A server that served
 * reads from memory without contacting its peers would be fast, but incorrect.
 *
 * A ReadIndex round is a leader's round trip to a quorum, or a follower's to its leader. A read that follows pending
 * writes on its connection needs none, because it goes through the log. Given R reads, of which L went through the log,
 * and at most W in flight at a time, two conditions must hold:
 * 1. At least R - L reads were confirmed by a round.
 * 2. There were at least (R - L) / W rounds, because a round covers only the reads that were already waiting.
 */
import { sumOfMetric, valuesOf } from '../../../chaos/processes/parse-metrics.js';

const CONFIRMED_KINDS = ['quorum', 'follower'];
const IN_LOG = 'quorate_raft_reads_in_log_total';
const ROUNDS = 'quorate_raft_read_index_latency_seconds_count';

export interface ReadCounters {
  readonly confirmed: number;
  readonly rounds: number;
  /** Reads that were served through the log. */
  readonly inLog: number;
}

/** Parses every node's /metrics page. Throws if a page lacks the counters, because the proof needs them. */
export function readCountersOf(pages: readonly string[]): ReadCounters {
  const sum = (name: string): number =>
    pages.reduce((total, page) => {
      const value = sumOfMetric(page, name);
      if (value === null) throw new Error(`not linearizable: a node shows no ${name}`);
      return total + value;
    }, 0);
  const confirmed = CONFIRMED_KINDS.flatMap((kind) => valuesOf(pages, `raft_reads_total{kind="${kind}"}`));
  return { confirmed: confirmed.reduce((a, b) => a + b, 0), rounds: sum(ROUNDS), inLog: sum(IN_LOG) };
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
  const needRound = Math.max(0, reads - (after.inLog - before.inLog));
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
