/**
 * A gRPC client (grpc-js) for control calls, used by nodes and the CLI.
 *
 * A call that fails without a response from the node is `UNAVAILABLE` if it never had a connection, and
 * `OUTCOME_UNKNOWN` otherwise.
 */
import {
  ChannelCredentials,
  credentials,
  logVerbosity,
  Metadata,
  setLogVerbosity,
  status,
  type Client,
  type experimental,
  type ServiceError,
} from '@grpc/grpc-js';
import { correlationIdOf, traceParentFor } from '../../foundation/base/index.js';
import type {
  ControlClient,
  ControlFailure,
  ControlMethod,
  ControlMethods,
} from '../../foundation/ports/index.js';
import { NameResolver } from '../dns/name-resolver.js';
import type { SocketAuthenticator } from '../node-auth/socket-authenticator.js';
import { asIs, plainBytes, toBuffer } from '../tcp/buffers.js';
import type { CallTls } from '../tls/client-tls.js';
import type { NodeTls } from '../tls/node-tls.js';
import { connectionFailureText, withAuthorization } from './channels.js';
import { CONTROL_MESSAGE_BYTES_MAX, rpcFor, TRACE_PARENT_KEY } from './control-services.js';
import { reasonIn } from './status-details.js';
import { hostOf, openChannel } from './open-channel.js';

/** Maximum number of open channels. Above this, the least recently used channel is closed. */
const CHANNELS_MAX = 64;

/** A node restarts within a second, but by default grpc-js backs off for up to two minutes. */
const CHANNEL_OPTIONS = {
  'grpc.initial_reconnect_backoff_ms': 100,
  'grpc.max_reconnect_backoff_ms': 1000,
  'grpc.enable_http_proxy': 0,
  // Nodes in the same process don't share connections, so that a node's connections close when it stops.
  'grpc.use_local_subchannel_pool': 1,
  'grpc.max_send_message_length': CONTROL_MESSAGE_BYTES_MAX,
  'grpc.max_receive_message_length': CONTROL_MESSAGE_BYTES_MAX,
} as const;

export interface ClosableControlClient extends ControlClient {
  /** Closes every channel and cancels the resolver's lookups, so that the process can exit. Calls in flight still get their responses. */
  close(): void;
}

/** `tlsOf` returns null for calls without TLS. `wrap` can add a step to each connection's setup. */
export function createGrpcControlClient(
  tlsOf: (method: ControlMethod) => CallTls | null = () => null,
  authorization = '',
  wrap: (inner: ChannelCredentials) => ChannelCredentials = (inner) => inner,
  names = new NameResolver(),
): ClosableControlClient {
  setLogVerbosity(logVerbosity.NONE);
  const plain = new Channels(wrap(credentials.createInsecure()), authorization, names);
  const encrypted = new Map<ChannelCredentials, Channels>();
  const channelsOf = (tls: CallTls): Channels => {
    const known = encrypted.get(tls.credentials) ?? new Channels(wrap(tls.credentials), authorization, names);
    encrypted.set(tls.credentials, known);
    return known;
  };
  return {
    call(address, method, request, deadlineMs, done) {
      const tls = tlsOf(method);
      const deadline = Date.now() + deadlineMs;
      if (tls === null) callOver(plain.to(address), address, method, request, deadline, done);
      else
        callOver(channelsOf(tls).to(address), address, method, request, deadline, (failure, response) => {
          if (tls.isOptional && failure?.code === 'UNAVAILABLE') {
            callOver(plain.to(address), address, method, request, deadline, done);
          } else done(failure, response);
        });
    },
    close() {
      plain.close();
      for (const channels of encrypted.values()) channels.close();
      names.cancel();
    },
  };
}

function callOver<M extends ControlMethod>(
  { channel, isEncrypted, names }: Channel,
  address: string,
  method: M,
  request: ControlMethods[M]['request'],
  deadline: number,
  done: (failure: ControlFailure | null, response: ControlMethods[M]['response'] | null) => void,
): void {
  const rpc = rpcFor(method, request);
  const metadata = new Metadata();
  const correlationId = correlationIdOf(request);
  if (correlationId !== undefined) metadata.set(TRACE_PARENT_KEY, traceParentFor(correlationId));
  channel.makeUnaryRequest<Uint8Array, Buffer>(
    rpc.path,
    toBuffer,
    asIs,
    rpc.request.encode(request),
    metadata,
    { deadline },
    (error, bytes = Buffer.alloc(0)) => {
      if (error) done(asFailure(error, address, isEncrypted, names), null);
      else handleDecoded(() => rpc.response.decode(plainBytes(bytes)), done);
    },
  );
}

interface Channel {
  readonly channel: Client;
  readonly isEncrypted: boolean;
  readonly names: NameResolver;
}

/** Open channels that share the same credentials. */
class Channels {
  /** Least recently used first. */
  private readonly open = new Map<string, Client>();

  constructor(
    private readonly channelCredentials: ChannelCredentials,
    private readonly authorization: string,
    private readonly names: NameResolver,
  ) {}

  to(address: string): Channel {
    let client = this.open.get(address);
    this.open.delete(address);
    if (!client) {
      client = openChannel(
        address,
        this.channelCredentials,
        withAuthorization(CHANNEL_OPTIONS, this.authorization),
        this.names,
      );
      closeOldest(this.open);
    }
    this.open.set(address, client);
    return { channel: client, isEncrypted: this.channelCredentials._isSecure(), names: this.names };
  }

  close(): void {
    for (const client of this.open.values()) client.close();
    this.open.clear();
  }
}

function closeOldest(channels: Map<string, Client>): void {
  if (channels.size < CHANNELS_MAX) return;
  for (const [address, client] of channels) {
    client.close();
    channels.delete(address);
    return;
  }
}

function handleDecoded<T>(
  decode: () => T,
  done: (failure: ControlFailure | null, response: T | null) => void,
): void {
  let response: T;
  try {
    response = decode();
  } catch (error) {
    done({ code: 'INTERNAL', message: error instanceof Error ? error.message : String(error) }, null);
    return;
  }
  done(null, response);
}

/**
 * The grpc-js messages for a call that failed while waiting for a connection. There is no other way to distinguish such
 * a call from one that was sent. A call that fails with any other message counts as sent.
 */
const NEVER_SENT =
  /^No connection established|^Name resolution failed|waiting for name resolution|Waiting for LB pick/;

function asFailure(
  error: ServiceError,
  address: string,
  isEncrypted: boolean,
  names: NameResolver,
): ControlFailure {
  const reason = reasonIn(error.metadata);
  if (reason !== null) return { code: reason, message: error.details };
  if (error.code === status.UNIMPLEMENTED) {
    return {
      code: 'UNAVAILABLE',
      message: `${address} isn't a Quorate node, or runs an incompatible version`,
    };
  }
  if (NEVER_SENT.test(error.details)) {
    const dnsProblem = names.problemOf(hostOf(address));
    const isResolving = error.details.includes('waiting for name resolution');
    return {
      code: 'UNAVAILABLE',
      message: `${address} can't be reached: ${connectionFailureText(error.details, isEncrypted, dnsProblem)}`,
      ...(isResolving && { isResolving }),
    };
  }
  if (error.code === status.DEADLINE_EXCEEDED) {
    return { code: 'OUTCOME_UNKNOWN', message: `${address} didn't respond in time`, isTimeout: true };
  }
  if (error.code === status.UNAVAILABLE || error.code === status.CANCELLED) {
    const message = `the connection to ${address} was lost before the response arrived: ${error.details}`;
    return { code: 'OUTCOME_UNKNOWN', message };
  }
  return { code: 'INTERNAL', message: `${address}: ${error.details}` };
}

/**
 * A node's client for control calls. Its connections to peer ports start with the handshake (node-auth/handshake.ts).
 */
export function createNodeControlClient(
  authenticator: SocketAuthenticator,
  tls: Pick<NodeTls, 'callTls' | 'atNodesPort'>,
  names: NameResolver,
): ClosableControlClient {
  const authenticated = createGrpcControlClient(
    () => tls.atNodesPort,
    '',
    (inner) => new ProvingCredentials(inner, authenticator),
    names,
  );
  const plain = createGrpcControlClient(tls.callTls, '', undefined, names);
  const close = (): void => {
    plain.close();
    authenticated.close();
  };
  return { ...plain, authenticated, close };
}

/** Runs the handshake on each connection that the inner credentials have set up, with or without TLS. */
class ProvingCredentials extends ChannelCredentials {
  constructor(
    private readonly inner: ChannelCredentials,
    private readonly authenticator: SocketAuthenticator,
  ) {
    super();
  }

  _isSecure(): boolean {
    return this.inner._isSecure();
  }

  _equals(other: ChannelCredentials): boolean {
    return other === this;
  }

  _createSecureConnector(
    ...given: Parameters<ChannelCredentials['_createSecureConnector']>
  ): experimental.SecureConnector {
    const [{ path: address }] = given;
    const connector = this.inner._createSecureConnector(...given);
    return {
      waitForReady: () => connector.waitForReady(),
      getCallCredentials: () => connector.getCallCredentials(),
      destroy: () => connector.destroy(),
      connect: async (socket) => {
        const connected = await connector.connect(socket.on('error', ignore));
        const problem = await new Promise<string | null>((resolve) =>
          this.authenticator.prove(connected.socket.on('error', ignore), address, resolve),
        );
        if (problem !== null) throw new Error(problem);
        return connected;
      },
    };
  }
}

/** Every socket error is followed by 'close', which ends the handshake. */
function ignore(): void {}
