/** The findings of `quorate doctor` without a command line, for a node's HTTP API. Their code is loaded at the first call. */
import type { FactSources } from './facts.js';
import type { Finding } from './finding.js';

export async function examineCluster(sources: FactSources): Promise<Finding[]> {
  const [{ collectFactsFrom }, { diagnose }] = await Promise.all([
    import('./facts.js'),
    import('./doctor-command.js'),
  ]);
  return diagnose(await collectFactsFrom(sources));
}
