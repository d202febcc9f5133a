/** Puts a client together, and waits until it knows the cluster's shard map. */
import { QuorateError } from '../base/index.js';
import { ConnectedClient, type CacheClient } from './cache-client.js';
import { AbortSignals } from './calls/abort-signals.js';
import { CallRunner } from './calls/call-runner.js';
import { ShardBreakers } from './calls/shard-breakers.js';
import { Waits } from './calls/waits.js';
import type { ClientDeps, ClientPorts } from './client-deps.js';
import { ClientEvents } from './client-events.js';
import { readConnectOptions, type ClientSettings, type ConnectOptions } from './client-options.js';
import { RequestDispatcher } from './dispatch/request-dispatcher.js';

/**
 * Rejects with INVALID_ARGUMENT, UNAUTHENTICATED, or with UNAVAILABLE when no endpoint has sent the map by the deadline. No connection
 * is left open then.
 */
export function connectWith(ports: ClientPorts, options: ConnectOptions): Promise<CacheClient> {
  return new Promise((resolve, reject) => {
    const settings = readConnectOptions(options);
    const deps = createDeps(ports, settings);
    const { dispatcher } = deps;
    const client = new ConnectedClient(deps);
    if (settings.isLazy) {
      dispatcher.start(() => undefined);
      return resolve(client);
    }
    const fail = (error: QuorateError): void => {
      void client.close();
      reject(error);
    };
    const cancelTimer = ports.timers.after(settings.deadlineMs, () =>
      fail(noCluster(settings, dispatcher.lastFailure)),
    );
    dispatcher.start((refusal) => {
      cancelTimer();
      if (refusal === null) resolve(client);
      else fail(refusal);
    });
  });
}

function createDeps(ports: ClientPorts, settings: ClientSettings): ClientDeps {
  const { deadlineMs } = settings;
  const dispatcher = new RequestDispatcher(ports, settings);
  const events = new ClientEvents(settings.logger, () => ports.clock.monoMs());
  const signals = new AbortSignals();
  const waits = new Waits(ports.timers, signals);
  const shared = { ...ports, dispatcher, events, deadlineMs };
  const breakers = settings.hasBreakers ? new ShardBreakers(shared) : null;
  waits.onClose(() => breakers?.close());
  const mapIsKnown = new Promise<void>((resolve) => {
    dispatcher.onConnection = (isConnected, detail) => {
      if (!isConnected) return events.emit('disconnected', { reason: detail });
      resolve();
      events.emit('connected', { address: detail });
    };
  });
  dispatcher.onClusterReplaced = (previousClusterId) =>
    events.emit('resync', { clusterId: dispatcher.routes.clusterId, previousClusterId });
  const runner = new CallRunner({ ...shared, breakers, signals });
  waits.onClose(() => runner.close());
  return { ...shared, mapIsKnown, waits, runner };
}

function noCluster({ endpoints, deadlineMs }: ClientSettings, lastFailure: string): QuorateError {
  return new QuorateError(
    'UNAVAILABLE',
    `no cluster at ${endpoints.join(', ')} within ${deadlineMs} ms (${lastFailure})`,
    { endpoints: endpoints.join(',') },
    { cause: new QuorateError('UNAVAILABLE', lastFailure) },
  );
}
