/** The clients of the `append` workload (chaos/workloads/list-append.ts). Half of their keys are strings. */
import type { Prng } from '../../src/foundation/base/index.js';
import { LIST_KEYS, TEXT_KEYS, type AppendFindings } from '../verdict/check-appends.js';
import { ListAppendWorkload } from '../workloads/list-append.js';
import { RequestKinds } from '../workloads/workload.js';
import { retryUntilOk, runTransactionClients } from './transaction-client.js';
import type { ClientContext } from './workers.js';

const LAST_READS_AT_ONCE = 100;

export class AppendClients {
  private readonly kinds = new RequestKinds();
  private readonly workload: ListAppendWorkload;

  constructor(
    private readonly context: ClientContext,
    private readonly prng: Prng,
  ) {
    this.workload = new ListAppendWorkload({
      nowNs: context.nowNs,
      kinds: this.kinds,
      keyOf: (number, type) => `${type === 'list' ? LIST_KEYS : TEXT_KEYS}{${number}}`,
      // Few enough for frequent conflicts, but not so few that transactions run one at a time.
      activeKeys: { lists: 8, strings: 8 },
      appendsPerKey: 32,
      // Elements differ between keys, so a reply that has another key's elements is detected.
      elementOf: (keyNumber, n) => `${keyNumber}.${n}`,
    });
  }

  run(): Promise<void> {
    return runTransactionClients(this.context, this.prng, (prng) => this.workload.round(prng));
  }

  /** Reads every key once more, when the cluster is healthy. */
  async finish(): Promise<AppendFindings> {
    const { context, prng, workload } = this;
    const { history, keys } = workload;
    const acknowledged = new Map(this.kinds.acknowledged);
    for (let from = 0; from < keys.length; from += LAST_READS_AT_ONCE)
      await retryUntilOk(context, prng, 'the keys are read', () =>
        workload.audit(keys.slice(from, from + LAST_READS_AT_ONCE)),
      );
    return { history, keys, acknowledged };
  }
}
