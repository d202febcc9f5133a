/** Makes a client from endpoints, once the cluster's shard map is known. */
import { QuorateError } from '../base/index.js';
import { PromiseCacheClient } from './cache-client.js';
import type { CacheClient } from './cache-client.js';
import { readConnectOptions } from './client-options.js';
import type { ConnectOptions } from './client-options.js';
import { RequestDispatcher } from './dispatch/request-dispatcher.js';
import type { RequestDispatcherPorts } from './dispatch/request-dispatcher.js';

/**
 * Rejects with INVALID_ARGUMENT, UNAUTHENTICATED, or with UNAVAILABLE when no endpoint has sent the map by the deadline. No connection is left
 * open then.
 */
export function connectWith(ports: RequestDispatcherPorts, options: ConnectOptions): Promise<CacheClient> {
  return new Promise((resolve, reject) => {
    const settings = readConnectOptions(options);
    const dispatcher = new RequestDispatcher(ports, settings);
    const close = (): Promise<void> => {
      dispatcher.close();
      // Calls without an answer are rejected in the next turn, and before this.
      return new Promise((closed) => ports.timers.soon(closed));
    };
    const cancelTimer = ports.timers.after(settings.deadlineMs, () => {
      dispatcher.close();
      reject(
        new QuorateError(
          'UNAVAILABLE',
          `no cluster at ${settings.endpoints.join(', ')} within ${settings.deadlineMs} ms (${dispatcher.lastFailure})`,
          { endpoints: settings.endpoints.join(',') },
          { cause: new QuorateError('UNAVAILABLE', dispatcher.lastFailure) },
        ),
      );
    });
    dispatcher.start((refusal) => {
      cancelTimer();
      if (refusal !== null) {
        dispatcher.close();
        return reject(refusal);
      }
      resolve(new PromiseCacheClient(dispatcher, settings.deadlineMs, close));
    });
  });
}
