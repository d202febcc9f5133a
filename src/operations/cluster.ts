/** x */
import { QuorateError } from '../base/errors/index.js';
import type { QuorateError } from '../base/index.js';
import type { Tty } from '../cli/runtime/cli-deps.js';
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

/**
 * Ctrl-C in a command that waits for the cluster: the command ends, and what it asked for goes on in the
 * cluster.
 */
export class Interrupt {
  readonly came: Promise<void>;
  /** From here on Ctrl-C ends the process again. */
  readonly forget: () => void;
  hasCome = false;

  constructor(tty: Tty) {
    let resolveCame = (): void => undefined;
    this.came = new Promise((resolve) => (resolveCame = resolve));
    this.forget = tty.onInterrupt(() => {
      this.hasCome = true;
      resolveCame();
    });
  }
}

/** The answer. If Ctrl-C comes first, rejects with `interrupted()`, which says what goes on in the cluster. */
export async function unlessInterrupted<T>(
  tty: Tty,
  answer: Promise<T>,
  interrupted: () => QuorateError,
): Promise<T> {
  const interrupt = new Interrupt(tty);
  const rejection = interrupt.came.then(() => {
    throw interrupted();
  });
  try {
    return await Promise.race([answer, rejection]);
  } finally {
    interrupt.forget();
  }
}
