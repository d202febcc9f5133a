/** What a failure means for an operation: whether the SDK may send it again by itself, and which error its caller gets. */
import { ERROR_REASONS, QuorateError, reasonFromNumber } from '../../base/index.js';
import type { ErrorReason } from '../../base/index.js';
import type { ErrorMessage } from '../../codec/cache/index.js';
import { isRead } from '../connections/operation.js';
import type { ClientOperation } from '../connections/operation.js';

const STATE_MACHINE_ERRORS: ReadonlySet<ErrorReason> = new Set([
  'NOT_A_NUMBER',
  'OVERFLOW',
  'WRONG_TYPE',
  'PREFIX_FULL',
]);

/**
 * Whether the operation may be sent again after this error. A read may always; a write may after a definite refusal (the
 * command was in no log), and in a session also when its outcome is unknown. Neither may when no repetition helps.
 */
export function mayRepeat(operation: ClientOperation, reason: ErrorReason, inSession: boolean): boolean {
  const { retry, definite } = ERROR_REASONS[reason];
  if (retry === 'never') return false;
  // The session would give the same answer again, and operations on other prefixes would wait behind this one.
  if (reason === 'PREFIX_FULL') return false;
  if (operation.isOptional === true && (reason === 'OUT_OF_MEMORY' || reason === 'DISK_FULL')) return false;
  return isRead(operation) || definite || (inSession && reason === 'OUTCOME_UNKNOWN');
}

/**
 * The error for the caller. A write that may have taken effect is `OUTCOME_UNKNOWN`, whatever the server's reason is. A read
 * never has this error: the server may give it to a read that went through the log, but such a read has changed nothing and may
 * be sent again.
 */
export function errorOf(operation: ClientOperation, message: ErrorMessage): QuorateError {
  const given = reasonFromNumber(message.reason);
  const reason = isRead(operation) && given === 'OUTCOME_UNKNOWN' ? 'UNAVAILABLE' : given;
  const isUnknown = !ERROR_REASONS[reason].definite && !isRead(operation);
  const details: Record<string, string | number> = {};
  if (message.shard !== 0) details['shard'] = message.shard;
  if (message.leaderNode !== 0) details['leaderNode'] = message.leaderNode;
  if (message.leaderAddress !== '') details['leaderAddress'] = message.leaderAddress;
  if (message.mapVersion !== 0) details['mapVersion'] = message.mapVersion;
  if (message.retryAfterMs !== 0) details['retryAfterMs'] = message.retryAfterMs;
  if (isUnknown && reason !== 'OUTCOME_UNKNOWN') details['reason'] = reason;
  return new QuorateError(isUnknown ? 'OUTCOME_UNKNOWN' : reason, message.message || reason, details);
}

/**
 * The error for a write in doubt whose later attempt was refused for good. An error of the state machine holds for the first
 * attempt, too; any other refusal says nothing of the first attempt.
 */
export function errorInDoubt(error: QuorateError, doubt: QuorateError): QuorateError {
  return STATE_MACHINE_ERRORS.has(error.code) ? error : doubt;
}

/**
 * The error for a refused write that was superseded (key-index.ts). Callers know nothing of sessions, so the refusal of a
 * session is not given as the reason.
 */
export function supersededError(refusal: QuorateError): QuorateError {
  if (refusal.code !== 'SESSION_EXPIRED' && refusal.code !== 'SESSIONS_FULL') return refusal;
  return new QuorateError(
    'UNAVAILABLE',
    'the write was not run: it was refused at first, and a later operation on its key was answered meanwhile',
    refusal.details,
    { cause: refusal },
  );
}

/**
 * The deadline passed while the operation was on no stream. `refusal`: why the last attempt failed. `unreachable`: as for
 * `deadlinePassed`.
 */
export function notSentInTime(refusal: QuorateError | null, unreachable = ''): QuorateError {
  if (refusal === null) {
    return deadlinePassed('before the operation could be sent', unreachable);
  }
  if (refusal.code === 'OUTCOME_UNKNOWN' || refusal.code === 'UNAUTHENTICATED') return refusal;
  return new QuorateError(
    'DEADLINE_EXCEEDED',
    `the deadline passed while the operation was refused with ${refusal.code}: ${refusal.message}`,
    { ...refusal.details, lastReason: refusal.code },
    { cause: refusal },
  );
}

/** `unreachable`: why no node can be reached; empty if one can. */
export function deadlinePassed(when: string, unreachable: string): QuorateError {
  const message = `the deadline passed ${when}`;
  if (unreachable === '') return new QuorateError('DEADLINE_EXCEEDED', message);
  const cause = new QuorateError('UNAVAILABLE', unreachable);
  return new QuorateError('DEADLINE_EXCEEDED', `${message} (${unreachable})`, {}, { cause });
}

/** The deadline passed after the operation was sent. */
export function notAnsweredInTime(operation: ClientOperation, address: string): QuorateError {
  if (isRead(operation)) {
    return new QuorateError('DEADLINE_EXCEEDED', `${address} did not answer before the deadline`, {
      address,
    });
  }
  return new QuorateError(
    'OUTCOME_UNKNOWN',
    `${address} did not answer before the deadline: the write may have taken effect, or may yet`,
    { address },
  );
}

/** The stream broke after a write was sent on it. */
export function lostWithStream(address: string, why: string): QuorateError {
  return new QuorateError(
    'OUTCOME_UNKNOWN',
    `the connection to ${address} was lost before the answer: the write may have taken effect (${why})`,
    { address },
  );
}

export function clusterWasReplaced(): QuorateError {
  return new QuorateError('UNAVAILABLE', 'the cluster was replaced by another one during the call');
}

export function clientIsClosed(what: 'client' | 'namespace' = 'client'): QuorateError {
  return new QuorateError('UNAVAILABLE', `the ${what} is closed`);
}
