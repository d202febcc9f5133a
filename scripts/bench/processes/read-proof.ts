/**
 * Uses the nodes' counters from before and after a run to check that its reads were linearizable. A server that served
 * reads from memory without contacting its peers would be fast, but incorrect.
 *
 * A ReadIndex round is a leader's round trip to a quorum, or a follower's to its leader. A read that follows pending
 * writes on its connection needs none, because it goes through the log. A pipeline that spans shards runs as one
 * transaction, which sends each shard one request for all of its reads. Given at most W reads in flight at a time:
 * 1. If X reads ran in transactions, there were at least X / W transactions.
 * 2. Each other read, and at least two requests of each read-only transaction, went through the log or were confirmed.
 * 3. If C of those had to be confirmed, there were at least C / W rounds, because a round covers only waiting reads.
 */
import { sumOfMetric, valuesOf } from '../../../chaos/processes/parse-metrics.js';

const CONFIRMED_KINDS = ['quorum', 'follower'];
/** A transaction spans at least two shards. */
const REQUESTS_PER_TRANSACTION_MIN = 2;
const IN_LOG = 'quorate_raft_reads_in_log_total';
const ROUNDS = 'quorate_raft_read_index_latency_seconds_count';

export interface ReadCounters {
  readonly confirmed: number;
  readonly rounds: number;
  /** Reads that were served through the log. */
  readonly inLog: number;
  /** Clients' reads that ran in cross-shard transactions. */
  readonly inTransactions: number;
  readonly readTransactions: number;
  readonly writeTransactions: number;
}

/** Parses every node's /metrics page. Throws if a page lacks the counters, because the proof needs them. */
export function readCountersOf(pages: readonly string[]): ReadCounters {
  const sum = (name: string): number =>
    pages.reduce((total, page) => {
      const value = sumOfMetric(page, name);
      if (value === null) throw new Error(`not linearizable: a node shows no ${name}`);
      return total + value;
    }, 0);
  const sumOf = (...series: string[]): number =>
    series.flatMap((each) => valuesOf(pages, each)).reduce((a, b) => a + b, 0);
  return {
    confirmed: sumOf(...CONFIRMED_KINDS.map((kind) => `raft_reads_total{kind="${kind}"}`)),
    rounds: sum(ROUNDS),
    inLog: sum(IN_LOG),
    inTransactions: sumOf('client_reads_total{path="cross_shard"}'),
    readTransactions: sumOf('cross_shard_attempts_total{outcome="read"}'),
    writeTransactions: sumOf('cross_shard_attempts_total{outcome="committed"}'),
  };
}

/** Returns null if the reads were covered, or else why the row is invalid. `inFlightMax` is Infinity if unknown. */
export function findReadProblem(
  before: ReadCounters,
  after: ReadCounters,
  reads: number,
  inFlightMax: number,
): string | null {
  const added = (counter: keyof ReadCounters): number => after[counter] - before[counter];
  const neededFor = (count: number): number =>
    count === 0 ? 0 : Math.max(1, Math.ceil(count / inFlightMax));
  const [confirmed, rounds, inTransactions] = [added('confirmed'), added('rounds'), added('inTransactions')];
  const transactions = added('readTransactions') + added('writeTransactions');
  if (transactions < neededFor(inTransactions))
    return `not linearizable: ${transactions} transactions for ${inTransactions} reads across shards`;
  const requests =
    Math.max(0, reads - inTransactions) + REQUESTS_PER_TRANSACTION_MIN * added('readTransactions');
  const needRound = Math.max(0, requests - added('inLog'));
  const roundsMin = neededFor(needRound);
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
