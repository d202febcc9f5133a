/** Decides which secret a member holds next, from those of the other members (docs/decisions/0046-cluster-secret.md). Pure. */
import { toHex, equalBytes } from '../../base/index.js';
import type { ClusterSecret } from '../../ports/index.js';

/** `others` has an entry for every other member: null if it gave no answer. Returns `own` when nothing changes. */
export function nextSecret(own: ClusterSecret, others: readonly (ClusterSecret | null)[]): ClusterSecret {
  const known = others.filter((other) => other !== null);
  const agreed = known.find(({ stage }) => stage === 'agreed');
  if (agreed !== undefined) return agreed;
  const lowest = known.reduce((best, other) => (precedes(other, best) ? other : best), own);
  if (others.every((other) => other !== null && equalBytes(other.key, lowest.key)))
    return { ...lowest, stage: 'agreed' };
  return lowest === own ? own : { ...lowest, stage: own.stage };
}

/** A node that lost its file draws again, so two proposals may be of the same node. */
function precedes(a: ClusterSecret, b: ClusterSecret): boolean {
  return a.drawnBy === b.drawnBy ? toHex(a.key) < toHex(b.key) : a.drawnBy < b.drawnBy;
}
