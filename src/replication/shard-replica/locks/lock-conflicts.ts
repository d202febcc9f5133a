/** Counts the commands that meet a lock, so that operators can see which keys are contended. */
import { copyBytes } from '../../../foundation/base/index.js';
import { LOCKED_KEY_NAME_BYTES_MAX } from '../../../shard/kv/index.js';

const RECENT_KEYS_MAX = 64;

export class LockConflicts {
  private count = 0;
  /** The keys of the most recent conflicts, with long names truncated. */
  private readonly recentKeys: Uint8Array[] = [];

  add(key: Uint8Array): void {
    this.count++;
    const name = copyBytes(key, 0, Math.min(key.length, LOCKED_KEY_NAME_BYTES_MAX));
    if (this.recentKeys.push(name) > RECENT_KEYS_MAX) this.recentKeys.shift();
  }

  /** Returns the conflicts since the last call, or null if there were none. */
  take(): { readonly count: number; readonly keys: readonly Uint8Array[] } | null {
    const { count } = this;
    this.count = 0;
    return count === 0 ? null : { count, keys: this.recentKeys.splice(0) };
  }
}
