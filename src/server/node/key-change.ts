/**
 * After encryption was turned on or the master key was rotated, rewrites a node's old files in the background, and then
 * drops the old keys (docs/design/security.md#encryption-at-rest).
 */
import type { EncryptionStatus, MonoMs } from '../../foundation/base/index.js';
import type { NodeService } from '../../cluster/membership/index.js';
import type { Clock, Logger } from '../../foundation/ports/index.js';
import type { Keyring, OldFiles } from '../../replication/storage/index.js';

const CHECK_INTERVAL_MS = 2_000;
/**
 * A rewrite may leave files behind. The pause before each retry doubles without a limit, because a retry rewrites every
 * busy shard, and blocked work continues without it.
 */
const RETRY_MS_MIN = 5_000;

export interface KeyChangeDeps {
  readonly keyring: Keyring | null;
  readonly clock: Clock;
  readonly logger: Logger;
  /** Replaces the log's generations and the checkpoints. */
  readonly rewriteFiles: (done: () => void) => void;
}

export class KeyChange implements NodeService {
  private left: OldFiles | null = null;
  /** These are infinite while a check or a rewrite is running. */
  private checkAtMs: MonoMs = 0;
  private rewriteAtMs: MonoMs = 0;
  private retryMs = RETRY_MS_MIN;
  private isStopped = false;

  constructor(private readonly deps: KeyChangeDeps) {}

  status(): EncryptionStatus {
    const { keyring } = this.deps;
    if (keyring === null) return { state: 'off' };
    const keyId = keyring.keyWrapper.keyId;
    if (!keyring.isChanging) return { state: 'on', keyId };
    return { state: keyring.data.acceptsPlaintext ? 'encrypting' : 'rotating', keyId, left: this.left };
  }

  poll(nowMs: MonoMs): void {
    const { keyring, clock, logger } = this.deps;
    if (keyring?.isChanging !== true || nowMs < this.checkAtMs) return;
    this.checkAtMs = Infinity;
    keyring.finishChange((error, left) => {
      if (this.isStopped) return;
      this.checkAtMs = clock.monoMs() + CHECK_INTERVAL_MS;
      if (error) return logger.warn('failed to finish the key change; retrying', { error: error.message });
      this.left = left;
      if (!keyring.isChanging) logger.info('all files are encrypted', { keyId: keyring.keyWrapper.keyId });
      else if (nowMs >= this.rewriteAtMs) this.rewrite();
    });
  }

  stop(): void {
    this.isStopped = true;
  }

  private rewrite(): void {
    this.deps.logger.info('rewriting files with the new key', { ...this.left });
    this.rewriteAtMs = Infinity;
    this.deps.rewriteFiles(() => {
      this.rewriteAtMs = this.deps.clock.monoMs() + this.retryMs;
      this.retryMs *= 2;
    });
  }
}
