/** Decides which of an operation's failed calls are repeated, and when (docs/design/clients.md#reaching-a-node). */
import { isTransient, QuorateError, RECONNECT_BACKOFF } from '../foundation/base/index.js';

/** Whether a call that is safe to repeat may succeed later. After `NODE_REMOVED`, the next call goes to another node. */
export function mayRetry({ code }: QuorateError): boolean {
  return isTransient(code) || code === 'NODE_REMOVED';
}

/** Repeats `work` with backoff until it succeeds, or `shouldRetry` declines its error. The first attempt is number 0. */
export async function retryWhile<T>(
  ports: { sleep(ms: number): Promise<void> },
  shouldRetry: (error: QuorateError) => boolean,
  work: (attempt: number) => Promise<T>,
): Promise<T> {
  for (let attempt = 0; ; await ports.sleep(RECONNECT_BACKOFF.delayMs(++attempt))) {
    try {
      return await work(attempt);
    } catch (error) {
      if (!QuorateError.is(error) || !shouldRetry(error)) throw error;
    }
  }
}
