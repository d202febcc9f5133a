/** Exit codes of the commands that connect to a cluster. `quorate server` and `dev` have their own (base/assert.ts). */
export const EXIT = { done: 0, failed: 1, usage: 2, rejected: 3, unknown: 4, unreachable: 5 } as const;

export const EXIT_HELP =
  'Exit codes: 0 success, 1 failed, 2 usage error, 3 rejected, 4 timed out or outcome unknown, 5 unreachable.';

/** Help text for exit codes 2 to 5, for commands that describe 0 and 1 themselves. */
export const OTHER_EXITS_HELP = '2 usage error; 3 rejected; 4 timed out or outcome unknown; 5 unreachable.';
