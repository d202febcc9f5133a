/**
 * Creates the real implementations of an SDK client's ports, such as its clock and network. A test cluster's clients
 * use the same ones, but with a different clock and timers.
 */
import {
  authorizationOf,
  createClientCredentials,
  createGrpcClientTransport,
  createSystemEntropy,
  loadTracer,
  systemClock,
  systemTimers,
  valueFormats,
} from '../adapters/sdk/index.js';
import { readClientName, readLoginOptions, readTlsOptions } from '../client/index.js';
import type { ClientPorts, ConnectOptions } from '../client/index.js';

/**
 * Creates the ports. Rejects with INVALID_ARGUMENT if an option is invalid. Whenever `currentPassword` returns a password,
 * calls use it instead of the login in `options`.
 */
export async function createSdkPorts(
  options: ConnectOptions,
  currentPassword?: () => string | undefined,
): Promise<ClientPorts> {
  const tls = readTlsOptions(options?.tls);
  const given = authorizationOf(readLoginOptions(options));
  return {
    tracer: options?.tracing === true ? await loadTracer() : null,
    formats: valueFormats,
    clock: systemClock,
    timers: systemTimers,
    entropy: createSystemEntropy(),
    transport: createGrpcClientTransport(
      tls && createClientCredentials(tls),
      currentPassword === undefined ? given : () => authorizationOf({ password: currentPassword() }) || given,
      readClientName(options?.name),
    ),
  };
}
