/** Runs the main function of `npm run NAME`, and exits with its result, or with 2 after a usage error. */
import { UsageError } from '../../../chaos/options.js';

export async function runMain(name: string, main: () => Promise<number>): Promise<never> {
  try {
    process.exit(await main());
  } catch (error) {
    const isUsage =
      error instanceof UsageError || String((error as { code?: string }).code).startsWith('ERR_PARSE_ARGS');
    if (!isUsage) throw error;
    console.error(`${name}: ${(error as Error).message}\n(npm run ${name} -- --help)`);
    process.exit(2);
  }
}
