/**
 * The standard health service (grpc.health.v1). The grpc-health-check package keeps an entry for every name that a
 * client has ever watched, so this implementation is used instead. It tracks only this server's names.
 */
import { status } from '@grpc/grpc-js';
import { must, SMALL_INPUT_BYTES } from '../../foundation/base/index.js';
import { MalformedMessage } from '../../foundation/base/protobuf/index.js';
import type { RpcHandlers } from '../../foundation/ports/index.js';
import {
  HEALTH_CHECK_REQUEST as REQUEST,
  HEALTH_CHECK_RESPONSE as RESPONSE,
  HEALTH_LIST_RESPONSE as LIST_RESPONSE,
  type HealthCheckResponse,
} from './generated/health.js';
import { readRequest, type Method, type ServerCall } from './server-call.js';

const LIVENESS = 'liveness';
/**
 * The service names that can be checked. `liveness` reports whether the node is alive, and the other names report
 * whether it is ready. The Kubernetes documentation suggests `readiness` and `liveness` for its probes.
 */
const NAMES = ['', 'quorate.v1.Cache', 'readiness', LIVENESS];
/** How often the status is polled while there are `Watch` calls. */
const POLL_MS = 100;

export interface HealthService {
  readonly methods: readonly [string, Method][];
  /** Stops the service and finishes all watch calls. */
  end(): void;
}

export function createHealthService({ ready, alive }: Pick<RpcHandlers, 'ready' | 'alive'>): HealthService {
  const probes = [ready, alive].map((isServing) => {
    const current = (): HealthCheckResponse => ({ status: isServing() ? 'serving' : 'notServing' });
    return { current, lastSent: current().status, watchers: new Set<ServerCall>() };
  });
  const probeOf = (name: string) => must(probes[name === LIVENESS ? 1 : 0], 'a probe');

  let timer: NodeJS.Timeout | undefined;
  const poll = (): void => {
    for (const probe of probes) {
      const { status: now } = probe.current();
      if (now === probe.lastSent) continue;
      probe.lastSent = now;
      for (const call of probe.watchers) call.write(RESPONSE.encode({ status: now }));
    }
    const isWatched = probes.some(({ watchers }) => watchers.size > 0);
    timer = isWatched ? setTimeout(poll, POLL_MS).unref() : undefined;
  };

  const check = methodOf('Check', (call, name) => {
    if (NAMES.includes(name)) call.reply(RESPONSE.encode(probeOf(name).current()));
    else call.fail({ code: 'INVALID_ARGUMENT', message: 'unknown service' }, status.NOT_FOUND);
  });
  const watch = methodOf('Watch', (call, name) => {
    const isKnown = NAMES.includes(name);
    if (timer === undefined) poll();
    timer ??= setTimeout(poll, POLL_MS).unref();
    const { lastSent, watchers } = probeOf(name);
    call.write(RESPONSE.encode({ status: isKnown ? lastSent : 'serviceUnknown' }));
    if (isKnown) watchers.add(call);
    return () => void watchers.delete(call);
  });
  const list = methodOf('List', (call) =>
    call.reply(
      LIST_RESPONSE.encode({
        statuses: NAMES.map((name) => ({ key: name, value: probeOf(name).current() })),
      }),
    ),
  );

  return {
    methods: [check, watch, list],
    end() {
      clearTimeout(timer);
      for (const { watchers } of probes) for (const call of watchers) call.finish();
    },
  };
}

/** Returns the path and handler of a health method. The handler calls `serve` with the service name in the request. */
function methodOf(
  method: string,
  serve: (call: ServerCall, name: string) => (() => void) | void,
): [string, Method] {
  const decodeAndServe = (call: ServerCall, request: Uint8Array): (() => void) | void => {
    try {
      return serve(call, REQUEST.decode(request).service);
    } catch (error) {
      if (!(error instanceof MalformedMessage)) throw error;
      return call.fail({ code: 'INVALID_ARGUMENT', message: `malformed request: ${error.message}` });
    }
  };
  return [
    `/grpc.health.v1.Health/${method}`,
    (call) => readRequest(call, SMALL_INPUT_BYTES, (request) => decodeAndServe(call, request)),
  ];
}
