/**
 * A generic gRPC client built from the protos, with no server or SDK code. 64-bit integers are plain numbers, bytes are
 * Buffers, and enums are names.
 */
import path from 'node:path';
import { Client, credentials, loadPackageDefinition, Metadata, status } from '@grpc/grpc-js';
import type { ClientDuplexStream, ClientReadableStream, ServiceError } from '@grpc/grpc-js';
import { loadSync } from '@grpc/proto-loader';
import type { MethodDefinition } from '@grpc/proto-loader';
import protobuf from 'protobufjs';

/** A message as JSON-like fields in camelCase. Unset fields have their zero values. */
export type Fields = Record<string, unknown>;

export interface CallOutcome {
  /** The name of the gRPC status, such as OK. */
  readonly code: string;
  readonly message: string;
  readonly response: Fields;
  readonly error: StatusDetails | null;
}

const OPTIONS = { longs: Number, enums: String, defaults: true, bytes: Buffer } as const;
const CACHE = loadSync('quorate/v1/cache.proto', { includeDirs: [path.resolve('proto')], ...OPTIONS });

type Methods = Record<string, MethodDefinition<object, object>>;
const METHODS = CACHE['quorate.v1.Cache'] as unknown as Methods;
const ADMIN = loadSync('quorate/v1/admin.proto', { includeDirs: [path.resolve('proto')], ...OPTIONS })[
  'quorate.v1.Admin'
] as unknown as Methods;
const HEALTH = loadSync('health/v1/health.proto', {
  includeDirs: [path.resolve('node_modules/grpc-health-check/proto')],
  ...OPTIONS,
})['grpc.health.v1.Health'] as unknown as Methods;

/** A `google.rpc.Status`, merged with its `ErrorInfo` and `RetryInfo`. */
export interface StatusDetails {
  readonly code: number;
  readonly message: string;
  readonly reason: string;
  readonly domain: string;
  readonly metadata: Readonly<Record<string, string>>;
  readonly retryDelayMs: number | undefined;
}

const { root: DETAILS } = protobuf.parse(`syntax = "proto3";
  message Status { int32 code = 1; string message = 2; map<string, bytes> details = 3; }
  message ErrorInfo { string reason = 1; string domain = 2; map<string, string> metadata = 3; }
  message RetryInfo { Delay delay = 1; }
  message Delay { int32 seconds = 1; int32 nanos = 2; }`);

function decode(name: string, bytes: Uint8Array): Fields {
  const type = DETAILS.lookupType(name);
  return type.toObject(type.decode(bytes), { defaults: true });
}

/** Returns null if the status has no details. On the wire, a list of `Any` is the same as a map from type URLs. */
export function detailsOf(error: ServiceError): StatusDetails | null {
  const [trailer] = error.metadata.get('grpc-status-details-bin');
  if (!(trailer instanceof Buffer)) return null;
  const { details, ...rest } = decode('Status', trailer);
  const detail = (name: string): Fields => {
    const bytes = (details as Record<string, Uint8Array>)[`type.googleapis.com/google.rpc.${name}`];
    return bytes === undefined ? {} : decode(name, bytes);
  };
  const { delay } = detail('RetryInfo') as { delay?: { seconds: number; nanos: number } };
  const retryDelayMs = delay && delay.seconds * 1000 + delay.nanos / 1e6;
  return { ...rest, ...detail('ErrorInfo'), retryDelayMs } as StatusDetails;
}

export class GrpcClient {
  private readonly client: Client;

  /** `authorization` is sent with unary calls. */
  constructor(
    address: string,
    private readonly authorization = '',
  ) {
    this.client = new Client(address, credentials.createInsecure(), {
      'grpc.max_receive_message_length': 64 * 1024 * 1024,
      'grpc.max_send_message_length': 64 * 1024 * 1024,
      'grpc.use_local_subchannel_pool': 1,
      'grpc.enable_retries': 0,
    });
  }

  close(): void {
    this.client.close();
  }

  /** Makes a unary call. Failures are returned, not thrown. */
  call(
    method: string,
    request: Fields,
    options: { deadlineMs?: number; compress?: 'gzip'; cancelled?: (cancel: () => void) => void } = {},
  ): Promise<CallOutcome> {
    return this.unary(METHODS, method, request, options);
  }

  /** Makes an admin call. */
  admin(method: string, request: Fields): Promise<CallOutcome> {
    return this.unary(ADMIN, method, request, {});
  }

  async health(service: string): Promise<string> {
    const { code, response } = await this.unary(HEALTH, 'Check', { service }, {});
    return code === 'OK' ? String(response['status']) : code;
  }

  watchHealth(service: string): ClientReadableStream<object> {
    return this.serverStream(HEALTH, 'Watch', { service });
  }

  watchMap(): ClientReadableStream<object> {
    return this.serverStream(METHODS, 'WatchShardMap', {});
  }

  pipeline(): ClientDuplexStream<object, object> {
    const { path: at, requestSerialize, responseDeserialize } = definition(METHODS, 'Pipeline');
    return this.client.makeBidiStreamRequest(at, requestSerialize, responseDeserialize);
  }

  private serverStream(methods: Methods, method: string, request: Fields): ClientReadableStream<object> {
    const { path: at, requestSerialize, responseDeserialize } = definition(methods, method);
    return this.client.makeServerStreamRequest(at, requestSerialize, responseDeserialize, request);
  }

  private unary(
    methods: Methods,
    method: string,
    request: Fields,
    options: { deadlineMs?: number; compress?: 'gzip'; cancelled?: (cancel: () => void) => void },
  ): Promise<CallOutcome> {
    const { path: at, requestSerialize, responseDeserialize } = definition(methods, method);
    const metadata = new Metadata();
    if (this.authorization !== '') metadata.set('authorization', this.authorization);
    const deadline = options.deadlineMs === undefined ? {} : { deadline: Date.now() + options.deadlineMs };
    return new Promise((resolve) => {
      const call = this.client.makeUnaryRequest(
        at,
        requestSerialize,
        responseDeserialize,
        request,
        metadata,
        deadline,
        (error, response) => resolve(outcomeOf(error, response as Fields | undefined)),
      );
      options.cancelled?.(() => call.cancel());
    });
  }
}

function definition(methods: Methods, method: string): MethodDefinition<object, object> {
  const found = methods[method];
  if (found === undefined) throw new Error(`the protos have no method ${method}`);
  return found;
}

function outcomeOf(error: ServiceError | null, response: Fields | undefined): CallOutcome {
  if (error === null) return { code: 'OK', message: '', response: response ?? {}, error: null };
  return {
    code: status[error.code],
    message: error.details,
    response: {},
    error: detailsOf(error),
  };
}

/** Lists a server's services through gRPC reflection. */
export async function reflectedServices(address: string): Promise<string[]> {
  const tree = loadPackageDefinition(
    loadSync('reflection/v1/reflection.proto', {
      includeDirs: [path.resolve('node_modules/@grpc/reflection/build/proto/grpc')],
    }),
  ) as unknown as {
    grpc: { reflection: { v1: { ServerReflection: new (...args: unknown[]) => Client } } };
  };
  const client = new tree.grpc.reflection.v1.ServerReflection(address, credentials.createInsecure());
  const call = (
    client as unknown as { serverReflectionInfo(): ClientDuplexStream<object, object> }
  ).serverReflectionInfo();
  const reply = new Promise<Fields>((resolve, reject) => {
    call.once('data', resolve);
    call.once('error', reject);
  });
  call.write({ listServices: '' });
  const { listServicesResponse } = (await reply) as {
    listServicesResponse: { service: { name: string }[] };
  };
  call.end();
  client.close();
  return listServicesResponse.service.map((service) => service.name);
}
