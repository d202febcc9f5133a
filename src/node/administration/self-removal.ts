/** Has this node removed from its cluster, as `quorate node remove` would: its server was restarted with fewer processes. */
import type { MonoMs, NodeId } from '../../base/index.js';
import type { Logger } from '../../ports/index.js';
import type { Administration } from './administration.js';

/** A repeated request finds the plan that is running, or begins another one if that was aborted. */
const RETRY_MS = 3_000;

export interface SelfRemovalDeps {
  readonly nodeId: NodeId;
  readonly isLeaving: boolean;
  readonly logger: Logger;
  readonly administration: Pick<Administration, 'manage'>;
}

export class SelfRemoval {
  private notBeforeMs: MonoMs = 0;
  private lastRefusal = '';

  constructor(private readonly deps: SelfRemovalDeps) {}

  poll(nowMs: MonoMs): void {
    const { nodeId, isLeaving, logger, administration } = this.deps;
    if (!isLeaving || nowMs < this.notBeforeMs) return;
    this.notBeforeMs = nowMs + RETRY_MS;
    administration.manage({ action: 'remove', node: nodeId, dryRun: false, forwarded: false }, (failure) => {
      const reason = failure?.message ?? '';
      if (reason !== '' && reason !== this.lastRefusal)
        logger.info('this surplus process does not leave yet', { reason });
      this.lastRefusal = reason;
    });
  }
}
