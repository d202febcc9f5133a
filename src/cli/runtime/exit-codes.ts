/**
 * Exit codes of the commands that connect to a cluster. `quorate server` and `dev` have their own
 * (foundation/base/assert.ts).
 */
import type { Verdict } from '../../operations/verdict.js';

export const EXIT = { done: 0, failed: 1, usage: 2, rejected: 3, unknown: 4, unreachable: 5 } as const;

export const EXIT_HELP =
  'Exit codes: 0 success, 1 failed, 2 usage error, 3 rejected, 4 timed out or outcome unknown, 5 unreachable.';

/** Help text for exit codes 2 to 5, for commands that describe 0 and 1 themselves. */
export const OTHER_EXITS_HELP = '2 usage error; 3 rejected; 4 timed out or outcome unknown; 5 unreachable.';

/** The exit codes of `quorate status` and `quorate doctor`. */
export const EXIT_BY_HEALTH: Readonly<Record<Verdict['health'], number>> = {
  healthy: EXIT.done,
  degraded: EXIT.failed,
  failing: EXIT.failed,
  unknown: EXIT.unknown,
};

export const HEALTH_EXITS_HELP = `Exit codes: 0 healthy, though there may be notices; 1 problems found; 2 usage error;
3 rejected; 4 timed out, or some checks couldn't be made; 5 unreachable.`;
