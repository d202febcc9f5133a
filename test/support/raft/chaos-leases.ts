/**
 * The clocks, settings and readers of a random schedule with leases. Each replica's clock has its own rate, as far from
 * the others as leases allow. A replica draws a new promise duration whenever it starts.
 */
import type { Prng } from '../../../src/foundation/base/index.js';
import type { LeaseOptions } from '../../../src/replication/raft/index.js';
import type { ChaosChecks } from './chaos-checks.js';
import type { RaftCluster } from './cluster.js';

const DRIFT_RATIO = 0.1;
const RATES = [1 - DRIFT_RATIO, 1 - DRIFT_RATIO, 0.95, 1, 1];
const PROMISE_FACTORS = [0.25, 0.5, 1, 1, 1];

interface Node {
  readonly rate: number;
  readonly offsetMs: number;
  allowsLeases: boolean;
  hasReaders: boolean;
}

export class ChaosLeases {
  /** Real time. */
  private nowMs = 0;
  private readonly nodes = new Map<number, Node>();

  constructor(
    private readonly prng: Prng,
    private readonly promiseMsMax: number,
  ) {}

  optionsOf(id: number): LeaseOptions {
    const { prng, promiseMsMax } = this;
    const node = {
      rate: prng.pick(RATES),
      offsetMs: prng.below(100_000),
      allowsLeases: prng.chance(0.9),
      hasReaders: prng.chance(0.8),
    };
    this.nodes.set(id, node);
    const clockMs = (): number => this.clockMs(node);
    return {
      driftRatio: DRIFT_RATIO,
      get promiseMs() {
        return promiseMsMax * prng.pick(PROMISE_FACTORS);
      },
      get startedAtMs() {
        return clockMs();
      },
    };
  }

  /** Tells every replica its time and its setting, as a host does before each input. */
  advanceTo(nowMs: number, cluster: RaftCluster): void {
    this.nowMs = nowMs;
    for (const [id, node] of this.nodes) {
      const raft = cluster.replicas.get(id)?.raft;
      raft?.noteTime(this.clockMs(node));
      raft?.allowLeases(node.allowsLeases);
    }
  }

  /** Every replica that has readers serves one. */
  read(cluster: RaftCluster, checks: ChaosChecks): void {
    for (const [id, { raft }] of cluster.replicas)
      if (raft !== null && this.nodes.get(id)?.hasReaders === true) checks.checkLease(raft);
  }

  redraw(id: number): void {
    const node = this.nodes.get(id);
    if (node === undefined) return;
    node.allowsLeases = this.prng.chance(0.85);
    node.hasReaders = this.prng.chance(0.8);
  }

  private clockMs({ rate, offsetMs }: Node): number {
    return offsetMs + Math.floor(this.nowMs * rate);
  }
}
