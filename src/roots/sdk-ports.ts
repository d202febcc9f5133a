/** The real ports of a client. A client of a test cluster has the same, with another clock and its timers. */
import {
  authorizationOf,
  createClientCredentials,
  createGrpcClientTransport,
  createSystemEntropy,
  systemClock,
  systemTimers,
} from '../adapters/sdk/index.js';
import { readLoginOptions, readTlsOptions } from '../client/index.js';
import type { ConnectOptions, RequestDispatcherPorts } from '../client/index.js';

/** Throws INVALID_ARGUMENT. */
export function createSdkPorts(options: ConnectOptions): RequestDispatcherPorts {
  const tls = readTlsOptions(options?.tls);
  return {
    clock: systemClock,
    timers: systemTimers,
    entropy: createSystemEntropy(),
    transport: createGrpcClientTransport(
      tls && createClientCredentials(tls),
      authorizationOf(readLoginOptions(options)),
    ),
  };
}
