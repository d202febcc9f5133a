/** A control call as a promise; it rejects with a `QuorateError`. */
import { QuorateError } from '../base/errors/index.js';
import type { ControlClient, ControlMethod, ControlMethods } from '../ports/index.js';

export function callControl<M extends ControlMethod>(
  control: ControlClient,
  address: string,
  method: M,
  request: ControlMethods[M]['request'],
  deadlineMs: number,
): Promise<ControlMethods[M]['response']> {
  return new Promise((resolve, reject) => {
    control.call(address, method, request, deadlineMs, (failure, response) => {
      if (response) resolve(response);
      else if (failure?.isTimeout === true) reject(new QuorateError('DEADLINE_EXCEEDED', failure.message));
      else reject(new QuorateError(failure?.code ?? 'INTERNAL', failure?.message ?? 'no answer'));
    });
  });
}
