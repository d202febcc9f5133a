/** `npm run bench -- profile`: runs rows of `compare` under the CPU profiler. */
import { print, UsageError, type BenchContext } from '../bench-context.js';
import { DEFAULT_PROFILE_ROWS, runProfile } from '../profile/run-profile.js';
import { withRows } from './compare.js';

export const HELP = `npm run bench -- profile [options]

Prints the CPU time of a SET and a GET in each stage, with 1, 64 and 256 clients, and with 64 clients that pipeline
16 commands.

  --only WORDS   select other cluster rows; for a single row, the top modules and functions are printed too

--seconds, --warm-seconds, --keys, --value-bytes and --program work as in the compare suite.

Exit codes: 0 success; 1 failure; 2 usage error.`;

export function run(defaults: BenchContext, args: string[]): Promise<number> {
  return withRows(defaults, ['--only', DEFAULT_PROFILE_ROWS.join(), ...args], async (context, rows) => {
    if (rows.length === 0 || rows.some((row) => row.turn !== 'cluster'))
      throw new UsageError('--only: expected rows of the cluster: map, spread, node, grpc, grpcjs or sdk');
    return (await runProfile(context, rows, print)) ? 0 : 1;
  });
}
