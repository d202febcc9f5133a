/**
 * Counts the linearizable reads that followers answer during a run. A node's counters restart with its process, so they are
 * sampled. The reads between a process's last sample and its end are missed.
 */
import { setTimeout as sleep } from 'node:timers/promises';

import { valuesOf } from './processes/parse-metrics.js';

const EVERY_MS = 2_000;

/** The reads that one node's followers answered. */
export interface FollowerReadCounts {
  readonly byReadIndex: number;
  readonly byLease: number;
}

export interface SampledNodes {
  /** In position order, or 0 for a node that isn't running. */
  readonly pids: () => readonly number[];
  /** Null if the node at this 1-based position doesn't respond. */
  readonly pageOf: (place: number) => Promise<string | null>;
}

export class FollowerReads {
  /** For each position, the last sample of each process. */
  private readonly samples: Map<number, FollowerReadCounts>[] = [];

  constructor(private readonly nodes: SampledNodes) {}

  /** In position order. */
  get counts(): FollowerReadCounts[] {
    return this.samples.map((byPid) => totalOf([...byPid.values()]));
  }

  async run(isOver: () => boolean): Promise<void> {
    while (!isOver()) {
      await sleep(EVERY_MS);
      await this.sample();
    }
  }

  async sample(): Promise<void> {
    const { pids, pageOf } = this.nodes;
    const sampleOne = async (pid: number, i: number): Promise<void> => {
      const byPid = (this.samples[i] ??= new Map<number, FollowerReadCounts>());
      const page = pid === 0 ? null : await pageOf(i + 1);
      if (page === null || pids()[i] !== pid) return;
      const count = (kind: string): number =>
        valuesOf([page], `follower_reads_total{kind="${kind}"}`)[0] ?? 0;
      byPid.set(pid, { byReadIndex: count('read_index'), byLease: count('lease') });
    };
    await Promise.all(pids().map(sampleOne));
  }
}

export function totalOf(counts: readonly FollowerReadCounts[]): FollowerReadCounts {
  return {
    byReadIndex: counts.reduce((sum, { byReadIndex }) => sum + byReadIndex, 0),
    byLease: counts.reduce((sum, { byLease }) => sum + byLease, 0),
  };
}
