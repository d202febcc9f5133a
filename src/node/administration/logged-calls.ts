/** With `request=debug`, each node writes a line for each control call that it answers for a client, directly or through another node. */
import { correlationIdOf } from '../../base/index.js';
import type { Clock, ControlHandler, Logger } from '../../ports/index.js';

export function withCallLog(
  control: ControlHandler,
  ports: { readonly logger: Logger; readonly clock: Clock },
): ControlHandler {
  const { clock } = ports;
  const logger = ports.logger.child({ component: 'request' });
  return (method, request, reply) => {
    const correlationId = correlationIdOf(request);
    if (correlationId === undefined) return control(method, request, reply);
    const beganMs = clock.monoMs();
    control(method, request, (failure, response) => {
      const durationMicros = Math.round(1000 * (clock.monoMs() - beganMs));
      logger.debug('control call', { correlationId, command: method, durationMicros, error: failure?.code });
      reply(failure, response);
    });
  };
}
