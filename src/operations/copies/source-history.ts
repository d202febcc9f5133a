/**
 * A source's *history* is a line of text that identifies the writes that it has had. A copy continues only from a source
 * that still has them, because it would otherwise repeat the source's loss (docs/design/copies.md#lost-data).
 */
import { QuorateError } from '../../foundation/base/errors/index.js';

/** Replaces the stored history once a follower has stopped. */
export const LOST_HISTORY = 'lost';

/** The source can't show that it continues the history that was copied. Nothing that was read from it since is written. */
export class HistoryLost extends QuorateError {
  constructor(source: string, next = 'check the source; a new import copies it as it is now') {
    super('REJECTED', `${source} has restarted, failed over or been replaced, and may have lost data`, {
      next,
    });
  }
}

/** The error for a cluster that has stored the history, and so rejects the source until the operator decides. */
export function historyLostWithChoices(source: string): HistoryLost {
  return new HistoryLost(source, lostHistoryChoices('this command'));
}

/** `follower` names the command that has stopped. */
export function lostHistoryChoices(follower: string): string {
  return `the cluster keeps its keys and stays read-only. To use them, run \`quorate promote --force\`. To replace them with what the source has now, run \`quorate config reset readOnly.history\`, and then ${follower} again`;
}
