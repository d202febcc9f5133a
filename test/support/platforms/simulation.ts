/** Runs child processes as if on macOS or Windows. See preload.cjs for what is imitated. */
import path from 'node:path';

export const SIMULATED_PLATFORMS = ['darwin', 'win32'] as const;
export type SimulatedPlatform = (typeof SIMULATED_PLATFORMS)[number];

/** The environment variables that turn the simulation on. It works only on Linux. */
export function simulate(platform: SimulatedPlatform): Record<string, string> {
  const preload = path.resolve('test/support/platforms/preload.cjs');
  return { QUORATE_SIMULATED_PLATFORM: platform, NODE_OPTIONS: `--require ${JSON.stringify(preload)}` };
}
