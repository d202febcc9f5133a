/**
 * A restore's hold on the cluster, which keeps keys in their shards while the restore runs. A slot migration that is
 * requested during the restore waits for the restore to end. If one was requested earlier, the restore waits for it
 * (docs/design/moving-keys.md#restores).
 */
import { META_GROUP, QuorateError } from '../../foundation/base/index.js';
import type { ControlMethods } from '../../foundation/ports/index.js';
import type { OnProgress } from '../progress.js';
import type { ClusterCalls } from './cluster-calls.js';

/** How often the hold is renewed. This is a quarter of the time after which the cluster lets a hold expire. */
const RENEW_MS = 15_000;
const POLL_MS = 250;
const WAIT_MS_MAX = 600_000;

type Call = ControlMethods['holdSlotMigrations'];

export class SlotMigrationHold {
  private readonly id: string;
  private renewedAtMs = Infinity;
  private rejection: QuorateError | null = null;

  private constructor(
    private readonly calls: ClusterCalls,
    private readonly report: OnProgress,
  ) {
    this.id = calls.randomId();
  }

  /**
   * Runs `work` under a hold. If `confirm` succeeds at the end of `work`, then no keys moved between shards while
   * `work` ran.
   */
  static async during<T>(
    calls: ClusterCalls,
    onProgress: OnProgress,
    work: (hold: SlotMigrationHold) => Promise<T>,
  ): Promise<T> {
    const hold = new SlotMigrationHold(calls, onProgress);
    try {
      await hold.take();
      calls.onCall = () => hold.renewIfDue();
      return await work(hold);
    } finally {
      await hold.release();
    }
  }

  /**
   * Reports progress. The hold is renewed only when the restore reports progress or calls a node, so a hung restore
   * doesn't block slot migrations forever.
   */
  readonly onProgress: OnProgress = (progress) => {
    if (progress.kind === 'transfer' && this.rejection !== null) throw this.rejection;
    this.renewIfDue();
    this.report(progress);
  };

  /** Rejects if the hold has lapsed at any point. */
  async confirm(): Promise<void> {
    await this.ask('renew').catch((error: unknown) => {
      if (!QuorateError.is(error) || error.code !== 'REJECTED') throw error;
      throw (this.rejection = new QuorateError('REJECTED', error.message, { next: 'run the command again' }));
    });
  }

  /** Tries only once. If that fails, the hold expires on its own. */
  async release(): Promise<void> {
    const { calls, id } = this;
    if (this.renewedAtMs === Infinity) return;
    this.renewedAtMs = Infinity;
    const leader = calls.cluster.nodes.find((node) => node.id === calls.cluster.coordinator);
    await calls
      .ask(leader?.addresses.grpc ?? '', 'holdSlotMigrations', { action: 'release', id })
      .catch((error: unknown) => {
        if (!QuorateError.is(error)) throw error;
      });
  }

  private async take(): Promise<void> {
    const { calls } = this;
    const { ports } = calls.admin;
    const endMs = ports.monoMs() + WAIT_MS_MAX;
    for (let isFirst = true; ; isFirst = false) {
      const { runningPlan, mapVersion } = await this.ask('take');
      this.renewedAtMs = ports.monoMs();
      await calls.reload(mapVersion);
      if (runningPlan === 0) return;
      const plan = calls.cluster.plans.find(({ id }) => id === runningPlan);
      const doing = plan?.slotMigration?.phase === 'waiting' ? 'waiting to move' : 'moving';
      const what = `plan ${runningPlan} is ${doing} keys between shards`;
      const isPaused = plan?.state === 'paused';
      if (isPaused || ports.monoMs() >= endMs) {
        const end = isPaused ? `run \`quorate plan resume ${runningPlan}\`` : 'wait for the plan to finish';
        throw new QuorateError(
          'REJECTED',
          `the restore can't start: ${what}${isPaused ? ', and is paused' : ''}`,
          {
            next: `${end}, or run \`quorate plan abort ${runningPlan}\`; then run the restore again`,
          },
        );
      }
      if (isFirst) this.report({ kind: 'note', text: `${what}; the restore starts when the plan finishes` });
      await ports.sleep(POLL_MS);
    }
  }

  private renewIfDue(): void {
    const nowMs = this.calls.admin.ports.monoMs();
    if (nowMs - this.renewedAtMs < RENEW_MS) return;
    this.renewedAtMs = nowMs;
    // Failures can be ignored here, because the final `confirm` detects a lost hold.
    this.confirm().catch(() => undefined);
  }

  private ask(action: Call['request']['action']): Promise<Call['response']> {
    return this.calls.askLeader(META_GROUP, 'holdSlotMigrations', { action, id: this.id });
  }
}
