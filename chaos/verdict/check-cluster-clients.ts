/**
 * Checks that Redis Cluster clients found their way through the run. `linearizable` checks the replies that they got
 * (chaos/clients/cluster-clients.ts).
 */
import { firstFew, type Check } from './check.js';

export interface LibraryFindings {
  readonly name: string;
  readonly successes: number;
  readonly redirects: number;
  /** The number of times that a write was sent, and neither acknowledged nor rejected. */
  readonly doubts: number;
  /** The hash tags of the slot ranges to which the library couldn't write after the faults had ended. */
  readonly unreached: readonly string[];
}

export function checkClusterClients(libraries: readonly LibraryFindings[]): Check {
  const problems = libraries.flatMap(({ name, unreached }) =>
    unreached.map((tag) => `${name} can't write to the slot of ${tag}, although all faults have ended`),
  );
  const counts = libraries.map(
    ({ name, successes, redirects, doubts }) =>
      `${name}: ${successes} successful calls, ${redirects} redirects, ${doubts} writes with an unknown outcome`,
  );
  return {
    name: 'cluster-clients',
    holds: `in the end, each library could write to every slot range (${counts.join('; ')})`,
    problems: firstFew(problems),
  };
}
