/** A run's cross-shard transaction clients, and their final checks. */
import type { Prng } from '../../../src/base/index.js';
import type { SafetyCheckers } from '../checks/checkers.js';
import type { ClientWorld } from '../clients/clients.js';
import { SimWorkloadClient, type Workload } from './client.js';
import { BankWorkload, TokenWorkload, TripletWorkload } from './conserving-workloads.js';
import { ListAppendWorkload, SharedKeysWorkload } from './recorded-workloads.js';

export class CrossShardClients {
  readonly clients: readonly SimWorkloadClient[];
  readonly lists: ListAppendWorkload;
  readonly conserving: readonly Workload[] = [new BankWorkload(), new TokenWorkload(), new TripletWorkload()];

  /** If `evicts` is true, any key may be evicted, which only the shared keys workload tolerates. */
  constructor(world: ClientWorld, prng: Prng, evicts = false) {
    this.lists = new ListAppendWorkload(world);
    const shared = new SharedKeysWorkload(world);
    // A few workloads with several clients each produce more conflicts than all workloads with one client each.
    const conserving = prng.pick(this.conserving.concat(this.conserving[0]!));
    const workloads = evicts
      ? [shared, shared, shared]
      : [shared, this.lists, this.lists, conserving, conserving, conserving];
    this.clients = workloads.map(
      (workload, i) => new SimWorkloadClient(world, prng.stream(`${i}`), workload),
    );
  }

  get acknowledged(): number {
    return this.clients.reduce((sum, client) => sum + client.acknowledged, 0);
  }
}

/** Describes a lock or a commit record that some shard still has. Returns null if there is none. */
export function whatIsUnfinished({ truth, owners }: SafetyCheckers): string | null {
  for (const { id } of owners.isLost ? [] : (truth.state?.shards ?? [])) {
    const { preparedParts = 0, commitRecords = 0 } = owners.of(id) ?? {};
    if (preparedParts + commitRecords > 0)
      return `shard ${id} has ${preparedParts} prepared parts and ${commitRecords} commit records`;
  }
  return null;
}
