/**
 * Answers `hello` at the port for clients, where callers prove nothing. It changes nothing, and only shows the way to the port for
 * nodes (docs/decisions/0046-cluster-secret.md).
 */
import { DEFAULT_WEIGHT, NODE_PORT_SINCE } from '../../base/index.js';
import { joinRefusal, type MetaState } from '../../meta/index.js';
import type { Instance } from '../../ports/index.js';
import { STILL_STARTING } from '../cluster/advertised-address.js';
import type { Answered } from '../cluster/node-calls.js';

export function answerPublicHello(
  self: Instance | null,
  state: MetaState | null,
  from: Instance,
  reply: Answered<'hello'>,
): void {
  // Such a build would go on to the port for nodes, which closes its connection without a word.
  const tooOld =
    state !== null && from.versions.max === NODE_PORT_SINCE
      ? joinRefusal(state, null, 'this address', from.versions)
      : null;
  if (self === null) reply({ code: 'UNAVAILABLE', message: STILL_STARTING }, null);
  else if (tooOld !== null) reply({ code: 'UNSUPPORTED_VERSION', message: tooOld }, null);
  else reply(null, { self: publicPartOf(self), clusterId: state?.clusterId ?? '', waiting: [] });
}

/** By the nonce a node recognises itself. The instance id is left out: the seeds of hash tables are made from it. */
function publicPartOf({ addresses: { grpc, peer }, versions, profile: { nonce } }: Instance): Instance {
  return {
    instanceId: '',
    addresses: { grpc, peer, resp: '', respMoved: '', http: '' },
    versions,
    profile: { nonce, bootNumber: 0, labels: [], weight: DEFAULT_WEIGHT },
  };
}
