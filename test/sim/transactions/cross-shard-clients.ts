/** A run's cross-shard transaction clients, and their final checks. */
import type { Prng } from '../../../src/foundation/base/index.js';
import { checkListAppend } from '../../../chaos/history/check-list-append.js';
import { BankWorkload } from '../../../chaos/workloads/bank.js';
import { ListAppendWorkload } from '../../../chaos/workloads/list-append.js';
import { TokenWorkload } from '../../../chaos/workloads/tokens.js';
import { RequestKinds, TransactionViolation } from '../../../chaos/workloads/workload.js';
import type { SafetyCheckers } from '../checks/checkers.js';
import { nowNs, type ClientWorld } from '../clients/clients.js';
import { SimWorkloadClient, type SimWorkload } from './client.js';
import { SharedKeysWorkload } from './shared-keys-workload.js';
import { TripletWorkload } from './triplet-workload.js';

/** The simulated client has no SDK. Allowing RENAMENX would change the runs of the recorded seeds. */
const OMITTED_KINDS = ['SDK transaction', 'bank audit by SDK MGET', 'SDK LMOVE', 'RENAMENX'];
const CROWD_CLIENTS = 18;
const BRANCHES = ['tx:{bank0}', 'tx:{bank1}', 'tx:{bank2}', 'tx:{bank3}'];
const ACCOUNTS = BRANCHES.flatMap((branch) => [`${branch}a`, `${branch}b`]);

export function createBank(kinds = new RequestKinds(OMITTED_KINDS)): BankWorkload {
  return new BankWorkload(
    { accounts: ACCOUNTS, branches: BRANCHES, scratchKey: 'tx:spare', openingBalance: 0 },
    kinds,
  );
}

export class CrossShardClients {
  readonly clients: readonly SimWorkloadClient[];
  readonly lists: ListAppendWorkload;
  readonly conserving: readonly SimWorkload[];

  /** If `evicts` is true, any key may be evicted, which only the shared keys workload tolerates. */
  constructor(world: ClientWorld, prng: Prng, evicts = false, hasCrowd = false) {
    const kinds = new RequestKinds(OMITTED_KINDS);
    // Clients start during the faults, so these workloads begin with no keys.
    this.conserving = [
      createBank(kinds),
      new TokenWorkload({ keyPrefix: 'tx:', scratchKey: 'tx:union', isOpenedFirst: false }, kinds),
      new TripletWorkload(),
    ];
    this.lists = new ListAppendWorkload({
      nowNs: () => nowNs(world.loop),
      kinds,
      keyOf: (number) => `tx:{log${number}}`,
      activeKeys: { lists: 5, strings: 0 },
      appendsPerKey: 20,
      elementOf: (_, n) => String(n),
    });
    const shared = new SharedKeysWorkload(world);
    // A few workloads with several clients each produce more conflicts than all workloads with one client each.
    const conserving = prng.pick(this.conserving.concat(this.conserving[0]!));
    const workloads = evicts
      ? [shared, shared, shared]
      : [shared, this.lists, this.lists, conserving, conserving, conserving];
    const crowd = Array.from({ length: hasCrowd ? CROWD_CLIENTS : 0 }, (_, i) =>
      i % 3 === 0 ? conserving : this.lists,
    );
    const oneNode = { ...world, addresses: world.addresses.slice(0, 1) };
    this.clients = [...workloads, ...crowd].map(
      (workload, i) =>
        new SimWorkloadClient(i < workloads.length ? world : oneNode, prng.stream(`${i}`), workload),
    );
  }

  get acknowledged(): number {
    return this.clients.reduce((sum, client) => sum + client.acknowledged, 0);
  }

  checkLists(): void {
    const anomaly = checkListAppend(this.lists.history);
    if (anomaly !== null) throw new TransactionViolation(anomaly.explanation);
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
