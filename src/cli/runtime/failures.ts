/** How a failed command ends: its exit code, and what it prints, as text or JSON. */
import { CommanderError } from 'commander';

import { QuorateError, type ErrorReason } from '../../base/errors/index.js';
import type { CliDeps } from './cli-deps.js';
import { EXIT } from './exit-codes.js';

const EXIT_BY_CODE: Partial<Record<ErrorReason, number>> = {
  INVALID_ARGUMENT: EXIT.usage,
  REFUSED: EXIT.refused,
  READ_ONLY: EXIT.refused,
  ALREADY_INITIALISED: EXIT.refused,
  UNAUTHENTICATED: EXIT.refused,
  PERMISSION_DENIED: EXIT.refused,
  WRONG_CLUSTER: EXIT.refused,
  NODE_REMOVED: EXIT.refused,
  OLD_DATA_DIRECTORY: EXIT.refused,
  UNSUPPORTED_VERSION: EXIT.refused,
  DEADLINE_EXCEEDED: EXIT.unknown,
  OUTCOME_UNKNOWN: EXIT.unknown,
  UNAVAILABLE: EXIT.unreachable,
};

const MAY_BE_DONE = 'it may have been done all the same: look with `quorate status`, then repeat it';

const NEXT_BY_CODE: Partial<Record<ErrorReason, string>> = {
  INVALID_ARGUMENT: '`quorate status` shows what there is, --help what a command accepts',
  REFUSED: 'nothing was changed; `quorate status` shows the state of the cluster',
  ALREADY_INITIALISED: '`quorate status` shows the cluster',
  NOT_INITIALISED: '`quorate init` makes a cluster of the nodes that wait for one',
  UNSUPPORTED_VERSION: '`quorate upgrade status` shows which versions the nodes know',
  UNAUTHENTICATED:
    'log in with --user NAME or --token-file FILE; docs/operations/security.md says what to do about a lost password',
  PERMISSION_DENIED: 'log in as another user, or ask an administrator for a role that has this right',
  QUOTA_EXCEEDED: 'repeat it in a moment',
  DEADLINE_EXCEEDED: MAY_BE_DONE,
  OUTCOME_UNKNOWN: MAY_BE_DONE,
  UNAVAILABLE: 'check that a node runs there, or name others: --endpoint A,B',
  SHARD_LEADER_UNKNOWN:
    'repeat it in a moment; if it fails again, `quorate node show` tells what the node waits for',
};

/** What the user can do about it: the error's own advice, or else that for its code. */
export function nextStepOf({ code, details }: QuorateError): string {
  const { next } = details;
  return typeof next === 'string'
    ? next
    : (NEXT_BY_CODE[code] ?? '`quorate status` shows the state of the cluster');
}

/**
 * Prints the failure and returns the exit code. An error of unknown kind is a bug: it is thrown on, with its
 * stack.
 */
export function reportFailure(thrown: unknown, isJson: boolean, deps: CliDeps): number {
  if (thrown instanceof CommanderError) {
    // Commander has printed it already, but not as JSON.
    if (isJson)
      print(new QuorateError('INVALID_ARGUMENT', thrown.message.replace(/^error: /, '')), true, deps);
    return EXIT.usage;
  }
  if (!QuorateError.is(thrown)) throw thrown;
  print(thrown, isJson, deps);
  return EXIT_BY_CODE[thrown.code] ?? EXIT.failed;
}

function print(error: QuorateError, isJson: boolean, deps: CliDeps): void {
  const { code, message } = error;
  const next = nextStepOf(error);
  if (isJson) deps.print(JSON.stringify({ error: { code, message, next } }, null, 2));
  else {
    deps.printError(`quorate: ${message} (${code})`);
    deps.printError(`  next: ${next}`);
  }
}
