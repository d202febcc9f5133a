/** Answers `joinToken` calls. Any member can, also without a quorum, since tokens are derived from the cluster secret. */
import { correlationIdOf } from '../../base/index.js';
import { TOKEN_VALID_MS_MAX } from '../../codec/index.js';
import type { ControlMethods } from '../../ports/index.js';
import type { ClusterNode } from '../cluster-node.js';
import type { Answered } from '../cluster/node-calls.js';

export function answerJoinToken(
  { options: { ports } }: Pick<ClusterNode, 'options'>,
  request: ControlMethods['joinToken']['request'],
  reply: Answered<'joinToken'>,
): void {
  const { validMs } = request;
  if (!(validMs >= 1 && validMs <= TOKEN_VALID_MS_MAX)) {
    reply({ code: 'INVALID_ARGUMENT', message: 'a join token is valid for 1 ms to 365 days' }, null);
    return;
  }
  const expiresMs = Math.floor(ports.clock.wallMs() + validMs);
  const token = ports.authenticator?.createToken(expiresMs) ?? null;
  if (token === null) {
    const message =
      'this node does not have the cluster secret yet: ask another one, or see `quorate doctor`';
    reply({ code: 'UNAVAILABLE', message }, null);
    return;
  }
  ports.logger.info('a join token was made', { correlationId: correlationIdOf(request), expiresMs });
  reply(null, { token, expiresMs });
}
