/** The parts of a simulated run that faults can access, and the maximum clock offset. */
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
  /** The clients. Each is a separate simulated process. */
  readonly clients: readonly Owner[];
}

/** The maximum wall clock offset. The history check derives its expiry bounds from it. */
export const CLOCK_OFFSET_MS_MAX = 200;
