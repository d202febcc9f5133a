/**
 * Lengthens a replica's timeouts while elections keep failing (docs/design/raft.md#elections). If messages take about as
 * long as a timeout, candidates give up before their votes arrive, and a new leader steps down before it hears from its
 * followers. Waiting longer is always safe.
 */

const FACTOR_MAX = 4;
/** A leader has settled once it has lasted for this many timeouts. */
const SETTLING_TIMEOUTS = 2;

export class Backoff {
  /** What the election timeout and a leader's period for CheckQuorum are multiplied by. */
  factor = 1;
  private isSettled = true;
  private ticksWithLeader = 0;

  constructor(private readonly electionTicks: number) {}

  /** A term that has committed nothing doubles the timeouts, unless the replica has only just started. */
  onTermEnded(hasCommitted: boolean): void {
    if (!this.isSettled && !hasCommitted) this.factor = Math.min(2 * this.factor, FACTOR_MAX);
    this.isSettled = false;
    this.ticksWithLeader = 0;
  }

  /** Call it on each tick on which the replica leads, or has recently heard from its leader. */
  onTickWithLeader(): void {
    if (this.isSettled) return;
    if (++this.ticksWithLeader >= SETTLING_TIMEOUTS * this.factor * this.electionTicks) this.settle();
  }

  settle(): void {
    this.isSettled = true;
    this.factor = 1;
  }
}
