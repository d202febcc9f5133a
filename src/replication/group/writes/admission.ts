/** A leader's last decision on its writes before they enter the log. A shard's leader checks their memory here. */
import { NO_ITEMS, type LogIndex } from '../../../foundation/base/index.js';
import type { WriteBatch } from './write-batch.js';

export interface Admission {
  /** Whether `admit` should be called again, even without new batches. */
  readonly isDue: boolean;
  /** Takes the new batches, and returns those that can be proposed now. `stampMs` is the timestamp for their entries. */
  admit(batches: readonly WriteBatch[], stampMs: number): readonly WriteBatch[];
  /** Called for each admitted batch, once it has been applied or has failed to be appended. */
  release(batch: WriteBatch): void;
  /** Called after every entry. */
  onApplied(index: LogIndex): void;
  /** Removes and returns the commands that are waiting, because the replica has lost leadership or is stopping. */
  takeWaiting(): readonly WriteBatch[];
}

export const ADMIT_ALL: Admission = {
  isDue: false,
  admit: (batches) => batches,
  release: () => undefined,
  onApplied: () => undefined,
  takeWaiting: () => NO_ITEMS,
};
