/**
 * The gRPC services `Control`, `Admin` and `Monitor` (proto/quorate/v1): which control call each of their methods is, and
 * how a server answers them. `Admin` has names of its own for what administrators ask, and some calls of
 * `Control` besides.
 *
 * A failure crosses as the metadata entry `quorate-reason`; the gRPC status beside it is the nearest one, for
 * tools that know only those.
 */
import { Metadata, status, type sendUnaryData, type Server, type ServerUnaryCall } from '@grpc/grpc-js';
import type { ServiceError } from '@grpc/grpc-js';
import { ERROR_REASONS, parseTraceParent, withCorrelationId } from '../../base/index.js';
import { MalformedMessage, type MessageType } from '../../base/protobuf/index.js';
import {
  ADMIN_SERVICE,
  CONTROL_CALLS,
  MANAGE_CALLS,
  type AdminRequest,
  type ControlFailure,
  type ControlHandler,
  type ControlMethod,
  type ControlMethods,
} from '../../ports/index.js';
import { asIs, plainBytes, toBuffer } from '../tcp/buffers.js';

export const REASON_KEY = 'quorate-reason';
export const TRACE_PARENT_KEY = 'traceparent';
export const CONTROL_MESSAGE_BYTES_MAX = 16 * 1024 * 1024;

/** One method of a gRPC service. */
interface ControlRpc<M extends ControlMethod = ControlMethod> {
  readonly path: string;
  readonly method: M;
  /** The action of a `manage` request. The name of the gRPC method says it, and no field does. */
  readonly action?: AdminRequest['action'];
  readonly request: MessageType<object>;
  readonly response: MessageType<ControlMethods[M]['response']>;
}

export const CONTROL_RPCS = [
  ...Object.entries(CONTROL_CALLS).map(([method, rpc]) => ({ ...rpc, method })),
  ...Object.entries(MANAGE_CALLS).map(([action, rpc]) => ({ ...rpc, method: 'manage', action })),
  // Methods of `Control` that `Admin` has too.
  ...Object.entries(ADMIN_SERVICE).flatMap(([method, rpc]) =>
    method in CONTROL_CALLS ? { ...rpc, method } : [],
  ),
] as readonly ControlRpc[];

/** The gRPC method by which a client makes a call. */
export function rpcFor<M extends ControlMethod>(
  method: M,
  request: ControlMethods[M]['request'],
): ControlRpc<M> {
  const action = method === 'manage' && 'action' in request ? request.action : undefined;
  return CONTROL_RPCS.find(
    (rpc) => rpc.method === method && rpc.action === action,
  ) as unknown as ControlRpc<M>;
}

/** Serves the methods of these services with grpc-js. */
export function addControlServices(server: Server, handler: ControlHandler): void {
  for (const rpc of CONTROL_RPCS) {
    const serve = (call: ServerUnaryCall<Buffer, Uint8Array>, answer: sendUnaryData<Uint8Array>): void =>
      answerControlCall(
        rpc,
        handler,
        plainBytes(call.request),
        String(call.metadata.get(TRACE_PARENT_KEY)[0] ?? ''),
        (outcome) => ('code' in outcome ? answer(asServiceError(outcome)) : answer(null, outcome)),
      );
    server.register(rpc.path, serve, toBuffer, asIs, 'unary');
  }
}

/** Decodes a request, and gives it to the handler. `done` gets the encoded response, or the failure. */
export function answerControlCall(
  { method, action, request, response }: ControlRpc,
  handler: ControlHandler,
  bytes: Uint8Array,
  traceParent: string,
  done: (outcome: Uint8Array | ControlFailure) => void,
): void {
  let decoded;
  try {
    decoded = request.decode(bytes);
  } catch (error) {
    if (!(error instanceof MalformedMessage)) throw error;
    return done({ code: 'INVALID_ARGUMENT', message: `malformed control message: ${error.message}` });
  }
  const whole = withCorrelationId(
    action === undefined ? decoded : { action, ...decoded },
    parseTraceParent(traceParent)?.traceId,
  );
  handler(method, whole as ControlMethods[typeof method]['request'], (failure, result) =>
    done(
      failure ?? (result ? response.encode(result) : { code: 'INTERNAL', message: `${method}: no answer` }),
    ),
  );
}

function asServiceError(failure: ControlFailure): Partial<ServiceError> {
  const metadata = new Metadata();
  metadata.set(REASON_KEY, failure.code);
  return { code: status[ERROR_REASONS[failure.code].grpc], details: failure.message, metadata };
}
