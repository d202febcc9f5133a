/**
 * Polls a node's services a few times a second. Their code runs too rarely to be optimized or in the CPU's caches, so a
 * round can take longer than a write does. It is therefore divided into slices (docs/design/requests.md#short-paths).
 */
import type { MonoMs } from '../../foundation/base/index.js';
import type { NodeService } from '../../cluster/membership/index.js';
import type { NodePorts } from '../../foundation/ports/index.js';

/** The time between two rounds. */
const POLL_MS = 250;
const SLICE_MS = 0.1;
/** A pause lets the requests in flight finish, which takes several event loop iterations. */
const PAUSE_MS = 2;
/** After this long, a round finishes without pausing, so that a busy event loop can't stretch it. */
const ROUND_MS_MAX = 25;

/**
 * Polls the services in order until `isStopped`. The first round has finished when this returns. While the node `isIdle`,
 * a round doesn't pause, because waking up costs more than a slice. Otherwise it may, so a service must not assume that the
 * previous one was polled in the same event loop iteration.
 */
export function pollServices(
  services: readonly NodeService[],
  { clock, timers }: Pick<NodePorts, 'clock' | 'timers'>,
  isStopped: () => boolean,
  isIdle: () => boolean,
): void {
  const pollFrom = (first: number, mayPauseUntilMs: MonoMs): void => {
    if (isStopped()) return;
    const nowMs = clock.monoMs();
    for (let i = first; i < services.length; i++) {
      if (i > first && nowMs < mayPauseUntilMs && clock.monoMs() - nowMs >= SLICE_MS)
        return void timers.after(PAUSE_MS, () => pollFrom(i, mayPauseUntilMs));
      services[i]?.poll?.(nowMs);
    }
    timers.after(POLL_MS, beginRound, 'periodic');
  };
  const beginRound = (): void => pollFrom(0, isIdle() ? -Infinity : clock.monoMs() + ROUND_MS_MAX);
  pollFrom(0, -Infinity);
}
