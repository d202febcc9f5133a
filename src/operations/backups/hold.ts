/**
 * Keeps keys in their shards while a restore runs: later hand-overs wait for it, and it waits for one that was requested
 * before it (docs/decisions/0115-changing-shards.md).
 */
import { META_GROUP, QuorateError } from '../../base/index.js';
import type { ControlMethods } from '../../ports/index.js';
import type { OnProgress } from '../progress.js';
import type { ClusterCalls } from './cluster-calls.js';

/** A quarter of the time for which the cluster keeps a hold. */
const RENEW_MS = 15_000;
const POLL_MS = 250;
const WAIT_MS_MAX = 600_000;

type Call = ControlMethods['holdHandOvers'];

export class HandOverHold {
  private readonly id: string;
  private renewedAtMs = Infinity;
  private refusal: QuorateError | null = null;

  private constructor(
    private readonly calls: ClusterCalls,
    private readonly report: OnProgress,
  ) {
    this.id = calls.randomId();
  }

  /** `calls.shards` is right for all of `work`, if `confirm` succeeds at its end. */
  static async during<T>(
    calls: ClusterCalls,
    onProgress: OnProgress,
    work: (hold: HandOverHold) => Promise<T>,
  ): Promise<T> {
    const hold = new HandOverHold(calls, onProgress);
    try {
      await hold.take();
      calls.onCall = () => hold.renewIfDue();
      return await work(hold);
    } finally {
      await hold.release();
    }
  }

  /** Reports progress. The hold is renewed only by progress and by calls, so a command that hangs doesn't block the cluster. */
  readonly onProgress: OnProgress = (progress) => {
    if (progress.kind === 'transfer' && this.refusal !== null) throw this.refusal;
    this.renewIfDue();
    this.report(progress);
  };

  /** Rejects unless the hold has lasted until now. */
  async confirm(): Promise<void> {
    await this.ask('renew').catch((error: unknown) => {
      if (!QuorateError.is(error) || error.code !== 'REFUSED') throw error;
      throw (this.refusal = new QuorateError('REFUSED', error.message, { next: 'repeat the command' }));
    });
  }

  /** Tries once. After a failure the hold expires. */
  async release(): Promise<void> {
    const { calls, id } = this;
    if (this.renewedAtMs === Infinity) return;
    this.renewedAtMs = Infinity;
    const leader = calls.cluster.nodes.find((node) => node.id === calls.cluster.coordinator);
    await calls
      .ask(leader?.addresses.grpc ?? '', 'holdHandOvers', { action: 'release', id })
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
      const doing = plan?.handOver?.phase === 'waiting' ? 'waiting to move' : 'moving';
      const what = `plan ${runningPlan} is ${doing} keys between shards`;
      const isPaused = plan?.state === 'paused';
      if (isPaused || ports.monoMs() >= endMs) {
        const end = isPaused ? `\`quorate plan resume ${runningPlan}\`` : 'wait for it';
        throw new QuorateError(
          'REFUSED',
          `the restore can't begin: ${what}${isPaused ? ', and is paused' : ''}`,
          {
            next: `${end}, or \`quorate plan abort ${runningPlan}\`; then repeat the command`,
          },
        );
      }
      if (isFirst) this.report({ kind: 'note', text: `${what}: the restore begins when it ends` });
      await ports.sleep(POLL_MS);
    }
  }

  private renewIfDue(): void {
    const nowMs = this.calls.admin.ports.monoMs();
    if (nowMs - this.renewedAtMs < RENEW_MS) return;
    this.renewedAtMs = nowMs;
    // Whatever fails here, the last `confirm` decides.
    this.confirm().catch(() => undefined);
  }

  private ask(action: Call['request']['action']): Promise<Call['response']> {
    return this.calls.askLeader(META_GROUP, 'holdHandOvers', { action, id: this.id });
  }
}
