/** The clients of the `bank` workload, which move money and tokens (chaos/workloads/bank.ts and tokens.ts). */
import type { Prng } from '../../src/foundation/base/index.js';
import { createLedgers, type BankFindings } from '../verdict/check-bank.js';
import { RequestKinds, TransactionViolation, type Round } from '../workloads/workload.js';
import { retryUntilOk, runTransactionClients } from './transaction-client.js';
import type { ClientContext } from './workers.js';

const TOKENS_CHANCE = 1 / 3;

export class Bank {
  private readonly kinds = new RequestKinds();
  private readonly ledgers = createLedgers(this.kinds);
  private readonly problems: string[] = [];

  constructor(
    private readonly context: ClientContext,
    private readonly prng: Prng,
  ) {}

  /** The number of requests that have succeeded so far. */
  get acknowledged(): number {
    return [...this.kinds.acknowledged.values()].reduce((sum, count) => sum + count, 0);
  }

  /** Creates the accounts and the tokens. */
  async open(): Promise<void> {
    for (const workload of this.ledgers.flat())
      await retryUntilOk(this.context, this.prng, 'the bank is open', () => workload.open());
    // Only the clients' requests count toward the `enough` check.
    this.kinds.acknowledged.clear();
  }

  run(clients?: number): Promise<void> {
    return runTransactionClients(
      this.context,
      this.prng,
      (prng) => {
        const [accounts, tokens] = prng.pick(this.ledgers);
        return this.recordViolation((prng.chance(TOKENS_CHANCE) ? tokens : accounts).round(prng));
      },
      clients,
    );
  }

  /** Audits once more, when the cluster is healthy. */
  async finish(): Promise<BankFindings> {
    const acknowledged = new Map(this.kinds.acknowledged);
    for (const workload of this.ledgers.flat())
      await retryUntilOk(this.context, this.prng, 'the bank is audited', () =>
        this.recordViolation(workload.audit()),
      );
    return { problems: this.problems, acknowledged };
  }

  /** A violation ends the round, but not the client. The round then returns true. */
  private *recordViolation<T>(round: Round<T>): Round<T | true> {
    try {
      return yield* round;
    } catch (error) {
      if (!(error instanceof TransactionViolation)) throw error;
      this.problems.push(error.message);
      return true;
    }
  }
}
