/** Says in words why two servers don't accept each other, and what the operator can do. */
import { expiresMsOf, type KeyOffer, type KeyRefusal } from '../../codec/index.js';

export interface Refusal {
  readonly kind: 'refused';
  readonly reason: KeyRefusal | 'wrong_proof' | 'no_proof';
  readonly text: string;
  /** The other side says that it is a member of no cluster, or of another one. */
  readonly isStranger?: boolean;
}

export const GIVE_TOKEN =
  'make one with `quorate join-token` (before `quorate init`: with --new-cluster, the same for all servers), ' +
  'and give it by --join-token-file or QUORATE_JOIN_TOKEN';

export const NO_PROOF: Refusal = {
  kind: 'refused',
  reason: 'no_proof',
  text: 'the other side offers no proof: it is not a node, or it runs a build with an incompatible format',
};

export const WRONG_PROOF: Refusal = {
  kind: 'refused',
  reason: 'wrong_proof',
  text: 'a proof is wrong: a join token was not copied correctly, or the other side is no node of this cluster',
};

export function refusalOf(reason: KeyRefusal, own: KeyOffer, other: KeyOffer): Refusal {
  const isStranger = other.nodeId === 0 || reason === 'other_cluster';
  return { kind: 'refused', reason, text: describe(reason, own, other), isStranger };
}

function describe(reason: KeyRefusal, own: KeyOffer, other: KeyOffer): string {
  const isOwnFault = own.stage !== 'agreed' && (reason !== 'no_token' || own.tokenId === null);
  const who = isOwnFault ? 'this server' : 'the other server';
  switch (reason) {
    case 'no_token':
      return `${who} has neither the cluster secret nor a join token; ${GIVE_TOKEN}`;
    case 'unknown_token':
      return `the join token of ${who} is not one of this cluster; ${GIVE_TOKEN}`;
    case 'expired_token': {
      const { tokenId } = isOwnFault ? own : other;
      const when = tokenId === null ? '' : ` at ${new Date(expiresMsOf(tokenId)).toISOString()}`;
      return `the join token of ${who} expired${when}; ${GIVE_TOKEN}`;
    }
    case 'other_secret':
      return (
        'the two nodes have different cluster secrets; stop the one that differs from the rest, ' +
        'remove the file cluster-secret from its data directory, and start it with a join token'
      );
    case 'other_address':
      return 'the node that answers advertises another address than the one that was dialled; check --advertise-host and --join';
    case 'other_cluster':
      return 'the two servers are not members of the same cluster; check their addresses';
  }
}
