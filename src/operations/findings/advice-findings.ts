/** The cluster's advice (node/monitor/advice/), as notices. The console shows the same. */
import type { Facts } from './facts.js';
import { FINDING_KINDS, notice, type Finding } from './finding.js';

/** Advice of a kind that only a newer build knows is left out. */
export function findAdvice({ advice }: Facts): Finding[] {
  return advice.flatMap(({ kind, subject, what, next, commands }) => {
    const known = FINDING_KINDS.find((each) => each === kind);
    return known === undefined ? [] : notice(known, `${subject}: ${what}`, next, ...commands);
  });
}
