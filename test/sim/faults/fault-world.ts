/** What faults have of a simulated run, and how far clocks may be off. */
import type { SafetyCheckers } from '../checks/checkers.js';
import type { Marks } from '../checks/marks.js';
import type { Swarm } from '../random-runs/swarm.js';
import type { SimCluster } from '../world/cluster.js';
import type { Owner, SimLoop } from '../world/loop.js';
import type { SimNetwork } from '../world/network.js';

export interface FaultWorld {
  readonly loop: SimLoop;
  readonly cluster: SimCluster;
  readonly network: SimNetwork;
  readonly checkers: SafetyCheckers;
  readonly marks: Marks;
  readonly swarm: Swarm;
  /** The clients, each a process of its own. */
  readonly clients: readonly Owner[];
}

/** A wall clock is off by at most this: the bounds on expiry that the history check grants follow from it. */
export const CLOCK_OFFSET_MS_MAX = 200;
