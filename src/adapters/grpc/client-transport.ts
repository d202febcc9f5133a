/**
 * The SDK's gRPC transport (grpc-js). Messages are raw bytes. Each client has one connection per address, which carries
 * its operation stream, its shard map stream and its watches.
 *
 * Invariant: `onOpen` is called when the server's headers arrive, which the server sends once it has accepted the
 * stream. A message written after `onOpen` is never sent twice, because grpc-js doesn't retry a call once it has
 * received the server's headers.
 *
 * Node's `http2` in place of grpc-js saves some of the client's CPU time, but doesn't make a warm client faster, and
 * needs connection handling of our own. The low-level call API of grpc-js saves nothing measurable.
 */
import {
  credentials,
  logVerbosity,
  setLogVerbosity,
  status,
  type Client,
  type ClientReadableStream,
  type ServiceError,
} from '@grpc/grpc-js';
import { BUFFERS, type ErrorReason } from '../../foundation/base/index.js';
import type { ClientStream, ClientStreamHandler, ClientTransport } from '../../foundation/ports/index.js';
import { NameResolver } from '../dns/name-resolver.js';
import { asIs, plainBytes, toBuffer } from '../tcp/buffers.js';
import { connectionFailureText, withAuthorization, type Authorization } from './channels.js';
import { ClientMessages } from './client-messages.js';
import { hostOf, openChannel } from './open-channel.js';
import type { ClientCredentials } from '../tls/client-tls.js';

const PIPELINE_PATH = '/quorate.v1.Cache/Pipeline';
const WATCH_PATH = '/quorate.v1.Cache/Watch';
const SHARD_MAP_PATH = '/quorate.v1.Cache/WatchShardMap';
/**
 * The message size limit is high, because one response holds the results of many operations. A server's own limit is 16
 * MiB by default.
 */
const MESSAGE_BYTES_MAX = 64 * 1024 * 1024;

const CHANNEL_OPTIONS = {
  // A node restarts within a second, but by default the library backs off for up to two minutes.
  'grpc.initial_reconnect_backoff_ms': 50,
  'grpc.max_reconnect_backoff_ms': 1000,
  // Detects connections whose peer has disappeared.
  'grpc.keepalive_time_ms': 10_000,
  'grpc.keepalive_timeout_ms': 5000,
  // With the default window of 64 KiB, the client would send a window update for every 32 KiB of responses. With a much
  // larger window than this one, the reply to a keepalive ping could wait too long behind responses on a slow link.
  'grpc-node.flow_control_window': 512 * 1024,
  'grpc.enable_http_proxy': 0,
  'grpc.enable_retries': 0,
  'grpc.enable_channelz': 0,
  // Clients don't share connections, so that closing one client doesn't affect the others.
  'grpc.use_local_subchannel_pool': 1,
  'grpc.max_send_message_length': MESSAGE_BYTES_MAX,
  // A write's result may be the only copy of its data, so no response is rejected. The server bounds their size.
  'grpc.max_receive_message_length': -1,
} as const;

/** An empty `GetShardMapRequest`, without a header. */
const NO_BYTES = new Uint8Array(0);

/** `tls` is null for unencrypted connections. */
export function createGrpcClientTransport(
  tls: ClientCredentials | null = null,
  authorization: Authorization = '',
  clientName = '',
  names = new NameResolver(),
): ClientTransport {
  setLogVerbosity(logVerbosity.NONE); // grpc-js would log to stderr, and callers get all failures anyway
  const channels = new Map<string, Client>();
  const open = new Set<{ close(): void }>();
  let stopWatch: (() => void) | null = null;
  const channelTo = (address: string): Client => {
    stopWatch ??= tls?.watch() ?? null;
    let channel = channels.get(address);
    if (channel === undefined) {
      channel = openChannel(
        address,
        tls?.credentials ?? credentials.createInsecure(),
        withAuthorization(CHANNEL_OPTIONS, authorization, clientName),
        names,
      );
      channels.set(address, channel);
    }
    return channel;
  };
  const dnsProblemOf = (address: string): string => names.problemOf(hostOf(address));
  const follow = (
    address: string,
    call: ClientReadableStream<Buffer>,
    handler: ClientStreamHandler,
    messages?: ClientMessages,
  ): { close(): void } => {
    let isOver = false;
    const stream = {
      close() {
        isOver = true;
        open.delete(stream);
        messages?.close();
        call.cancel();
      },
    };
    open.add(stream);
    call.on('metadata', () => {
      if (isOver) return;
      messages?.onOpen();
      handler.onOpen();
    });
    call.on('data', (bytes: Buffer) => {
      if (!isOver) handler.onMessage(plainBytes(bytes));
      messages?.onHandled();
    });
    call.on('drain', () => {
      if (!isOver) handler.onDrain();
    });
    call.on('error', () => undefined); // a status event follows
    call.on('status', ({ code, details }: Pick<ServiceError, 'code' | 'details'>) => {
      if (isOver) return;
      isOver = true;
      open.delete(stream);
      messages?.close();
      const problem = code === status.UNAVAILABLE ? (tls?.problem() ?? '') : '';
      const message =
        describe(code, details, tls !== null, dnsProblemOf(address)) + (problem && `; ${problem}`);
      handler.onEnd({ code: reasonOf(code), message });
    });
    return stream;
  };
  const openStream = (path: string, address: string, handler: ClientStreamHandler): ClientStream => {
    const call = channelTo(address).makeBidiStreamRequest(path, toBuffer, asIs);
    const isPooled = path === PIPELINE_PATH && handler.borrowsMessages === true;
    const messages = isPooled ? new ClientMessages(call, () => call.emit('drain')) : undefined;
    const { close } = follow(address, call, handler, messages);
    return { write: (bytes) => (messages ?? call).write(bytes), close };
  };
  return {
    pool: BUFFERS,
    openPipeline: (address, handler) => openStream(PIPELINE_PATH, address, handler),
    openWatch: (address, handler) => openStream(WATCH_PATH, address, handler),
    watchShardMap(address, handler) {
      const call = channelTo(address).makeServerStreamRequest(SHARD_MAP_PATH, toBuffer, asIs, NO_BYTES);
      return follow(address, call, handler);
    },
    lookUpAhead: (address) => void names.resolve(hostOf(address)).catch(() => undefined),
    dnsProblemOf,
    close() {
      stopWatch?.();
      for (const stream of [...open]) stream.close();
      for (const channel of channels.values()) channel.close();
      channels.clear();
      names.cancel();
      BUFFERS.clear();
    },
  };
}

function reasonOf(code: status): ErrorReason {
  if (code === status.UNAUTHENTICATED) return 'UNAUTHENTICATED';
  if (code === status.PERMISSION_DENIED) return 'PERMISSION_DENIED';
  if (code === status.RESOURCE_EXHAUSTED) return 'OVERLOADED';
  return code === status.INVALID_ARGUMENT ? 'INVALID_ARGUMENT' : 'UNAVAILABLE';
}

function describe(code: status, details: string, isEncrypted: boolean, dnsProblem: string): string {
  if (code === status.OK) return 'the node closed the stream';
  if (code === status.UNIMPLEMENTED) return 'not a Quorate node, or an incompatible version';
  if (/^(No connection established|Name resolution failed)/.test(details))
    return connectionFailureText(details, isEncrypted, dnsProblem);
  return details || status[code];
}
