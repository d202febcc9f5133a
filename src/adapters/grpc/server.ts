/**
 * A grpc-js server for connections that a listener has accepted. Node.js handles HTTP/2, and grpc-js handles routing,
 * deadlines, responses, keepalive and graceful shutdown. This file adds the limits that neither of them has
 * (docs/design/clients.md#grpc-js). A client that exceeds a limit is disconnected.
 *
 * nghttp2 and Node.js enforce these limits themselves: a burst of 1,000 resets and then 33 per second, 1,000 refused
 * streams or invalid frames, 8 CONTINUATION frames per header block, and 1,000 unsent acknowledgments. After some
 * protocol errors, Node.js stops reading a connection without reporting it. The keepalive closes it within a minute.
 */
import {
  constants,
  type IncomingHttpHeaders,
  type ServerHttp2Session,
  type ServerHttp2Stream,
} from 'node:http2';
import type { Socket } from 'node:net';
import {
  logVerbosity,
  Server,
  ServerCredentials,
  ServerInterceptingCall,
  setLogVerbosity,
  type ConnectionInjector,
  type ServerInterceptor,
} from '@grpc/grpc-js';
import {
  GRPC_METADATA_BYTES_MAX,
  must,
  noteAllocation,
  WRITE_GRACE_MS,
  type ClientMemory,
  type InputBudget,
  type MemoryAccount,
  type MemoryConsumer,
} from '../../foundation/base/index.js';
import type { Caller, CallerOutput, ClientHolder } from '../../foundation/ports/index.js';
import { REVOKED } from '../node-auth/socket-authenticator.js';
import { asIs, toBuffer } from '../tcp/buffers.js';
import { addClientHolder, pauseNativeReads, resetConnection } from '../tcp/client-holders.js';
import { countHeaderGarbage, detachStreamHandler } from './internals.js';
import { ServerCall, type CallConnection, type Method } from './server-call.js';

const KIB = 1024;
/**
 * Request paths are truncated to this length, which is longer than any method's path. grpc-js echoes an unknown path in
 * its response, and no memory budget accounts for that response.
 */
const PATH_LENGTH_MAX = 128;
/** The per-field overhead that RFC 9113 adds to a header's size. */
const FIELD_BYTES = 32;
/** The connection's flow-control window. It can be large, because the per-stream windows provide the backpressure. */
const CONNECTION_WINDOW_BYTES = 4096 * KIB;
const STREAM_WINDOW_BYTES = 65_535;
/**
 * Until a connection logs in, its streams' flow-control windows add up to at most this size. A client with more to send
 * has to wait.
 */
const WINDOWS_BEFORE_LOGIN_BYTES = 256 * KIB;
/**
 * How much memory calls without a login may hold in headers, requests and unread responses. The first limit is per
 * connection, and the second is per server.
 */
export const ANONYMOUS_BYTES_MAX = 1024 * KIB;
export const ANONYMOUS_TOTAL_BYTES_MAX = 32 * 1024 * KIB;
/** The object overhead of an open call. For a call without a login, it counts toward the per-server limit. */
const CALL_BYTES = 4 * KIB;
/** The same for a call that is being served, with its request's state and Node.js' native stream. */
const SERVED_CALL_BYTES = 12 * KIB;
/** The SDK keeps this many calls open while it is idle. */
const IDLE_CALLS_MAX = 4;
/**
 * The size and refill rate of a connection's token bucket. Each SETTINGS frame and each abandoned call costs a token. A
 * connection that runs out is closed.
 */
const ALLOWANCE_MAX = 1000;
const ALLOWANCE_PER_SECOND = 100;
const DEAD_CHECK_MS = 5_000;
/** A connection above its output limit is closed after more than this many checks in a row without progress. */
const STALLED_CHECKS_MAX = 2;
/** Sending less than this between two checks doesn't count, because it may be only replies to pings. */
const PROGRESS_BYTES_MIN = 16 * KIB;
/** grpc-js computes timeouts in 32 bits, so a longer timeout would expire immediately. */
const TIMEOUT_MS_MAX = 2 ** 31 - 1;
const MS_OF_UNIT: Readonly<Record<string, number>> = { H: 3_600_000, M: 60_000, S: 1000 };

export interface ConnectionLimits {
  /** Maximum concurrent calls per connection. */
  readonly grpcStreamsMax: number;
  /** Maximum size of a message in either direction, after decompression. The results of writes are exempt. */
  readonly grpcMessageBytesMax: number;
  /**
   * Maximum bytes of unread responses per connection. The results of writes may exceed it, as long as the client keeps
   * reading. It can change while connections are open.
   */
  readonly outputBytesMax: number;
}

export interface ServerOptions {
  readonly limits: ConnectionLimits;
  /** The budget for partially received messages. */
  readonly input: InputBudget;
  /** The budget for unread responses. Without it, only `outputBytesMax` limits them. */
  readonly clientMemory?: ClientMemory | undefined;
  /** Called when a request's message is too large. */
  readonly onTooLarge?: () => void;
  /** Called when the server closes a connection because of its client's behavior. */
  readonly onCutOff: (reason: 'protocol' | 'no_login' | 'output_limit' | 'client_memory') => void;
}

export class GrpcServer {
  private readonly server: Server;
  private readonly injector: ConnectionInjector;
  private readonly connections = new Map<ServerHttp2Session, Connection>();
  private readonly anonymous = new AnonymousBudget();
  /** The session that `serve` is creating, and the stream that grpc-js is dispatching. */
  private newSession: ServerHttp2Session | undefined;
  private newStream: [Connection, ServerHttp2Stream, IncomingHttpHeaders, headerBytes: number] | undefined;
  private isClosing = false;
  private checks: NodeJS.Timeout | undefined;

  /** `methods` is keyed by path. */
  constructor(
    methods: ReadonlyMap<string, Method>,
    private readonly options: ServerOptions,
  ) {
    setLogVerbosity(logVerbosity.NONE); // it would write to stderr
    // Calls are served from an interceptor rather than from a registered handler. For a handler, grpc-js would read the
    // request before the login is checked, and would read messages before they are needed.
    const serveCall: ServerInterceptor = ({ path }, call) => {
      must(methods.get(path), path)(new ServerCall(call, ...must(this.newStream, 'the stream of a call')));
      return new ServerInterceptingCall(call, { start: ignore });
    };
    this.server = new Server({
      'grpc.keepalive_time_ms': 30_000,
      'grpc.keepalive_timeout_ms': 20_000,
      'grpc.enable_channelz': 0,
      interceptors: [serveCall],
    });
    for (const path of methods.keys()) this.server.register(path, ignore, toBuffer, asIs, 'bidi');
    this.injector = this.server.createConnectionInjector(ServerCredentials.createInsecure());

    const { http2, handleStream } = detachStreamHandler(this.server);
    http2.updateSettings({
      maxHeaderListSize: GRPC_METADATA_BYTES_MAX,
      maxConcurrentStreams: options.limits.grpcStreamsMax,
    });
    http2.on('session', (session) => (this.newSession = session));
    http2.on('stream', (stream: ServerHttp2Stream, headers) => {
      stream.on('error', ignore); // 'close' follows
      stream.on('trailers', countTrailers);
      const headerBytes = sizeOf(headers);
      countHeaderGarbage(headerBytes);
      noteAllocation(SERVED_CALL_BYTES + headerBytes);
      const connection = this.connections.get(stream.session as ServerHttp2Session);
      if (connection === undefined || connection.isCutOff) return void stream.resume();
      // If the method is unknown, grpc-js responds even though the stream was reset. That throws an uncatchable error.
      if (stream.closed || stream.destroyed) return void stream.destroy();
      // Node.js enforces `maxHeaderListSize` only after the client has acknowledged that setting.
      if (headerBytes > GRPC_METADATA_BYTES_MAX) return connection.cutOff('protocol');
      // grpc-js ignores the HTTP method, and a HEAD request could never get a response body.
      if (headers[':method'] !== 'POST')
        return stream.respond({ ':status': 405, allow: 'POST' }, { endStream: true });
      this.newStream = [connection, stream, headers, headerBytes];
      handleStream(stream, headersForLibrary(headers));
      this.newStream = undefined;
    });
  }

  /** Serves a socket that starts with the HTTP/2 preface. A connection has small limits until its first login. */
  serve(socket: Socket, caller: Caller, hasLogin: boolean): void {
    if (this.isClosing) return void socket.destroy();
    // Mark the socket as HTTP/2. Otherwise, Node.js would reject a TLS client that doesn't use ALPN.
    this.injector.injectConnection(Object.assign(socket, { alpnProtocol: 'h2' }));
    const session = must(this.newSession, 'the session of a connection');
    this.newSession = undefined;
    const connection = new Connection(socket, session, caller, hasLogin, this.options, this.anonymous);
    this.connections.set(session, connection);
    // Calls in flight still get their responses. One of them may be the change that revoked the connection.
    socket.once(REVOKED, () => session.close());
    this.checks ??= setInterval(() => this.checkConnections(), DEAD_CHECK_MS).unref();
    socket.once('close', () => {
      this.connections.delete(session);
      if (this.connections.size > 0) return;
      clearInterval(this.checks);
      this.checks = undefined;
    });
  }

  private checkConnections(): void {
    for (const connection of this.connections.values()) connection.checkProgress();
  }

  /** Sends GOAWAY to all clients, and gives open calls `graceMs` to finish. The caller closes the remaining sockets. */
  shutDown(graceMs: number, done: () => void): void {
    this.isClosing = true;
    let isDone = false;
    const finish = (): void => {
      if (isDone) return;
      isDone = true;
      clearTimeout(timer);
      this.server.forceShutdown();
      done();
    };
    const timer = setTimeout(finish, graceMs);
    this.server.tryShutdown(finish);
  }
}

class Connection implements CallConnection, CallerOutput, MemoryConsumer, ClientHolder {
  isCutOff = false;
  hasReportedWrites = false;
  readonly calls = new Set<ServerCall>();
  readonly caller: Caller;
  keptBytes = 0;
  private queuedBytes = 0;
  private account: MemoryAccount | undefined;
  /**
   * The highest `outputBytesMax` so far. Responses may have been admitted under it, so a lower limit closes the
   * connection only if the client stops reading.
   */
  private cutOffBytes: number;
  private stalledChecks = 0;
  private writtenBytesAtCheck = 0;
  private anonymousBytes = 0;
  private allowance = ALLOWANCE_MAX;
  private allowanceAtMs = performance.now();

  constructor(
    private readonly socket: Socket,
    private readonly session: ServerHttp2Session,
    caller: Caller,
    public hasLogin: boolean,
    readonly options: ServerOptions,
    private readonly anonymous: AnonymousBudget,
  ) {
    this.caller = Object.assign(caller, { output: this });
    this.cutOffBytes = options.limits.outputBytesMax;
    this.account = options.clientMemory?.account(this);
    if (options.clientMemory !== undefined) addClientHolder(socket, this);
    if (!hasLogin) {
      const windowBytes = Math.floor(WINDOWS_BEFORE_LOGIN_BYTES / options.limits.grpcStreamsMax);
      session.settings({ initialWindowSize: Math.min(STREAM_WINDOW_BYTES, windowBytes) });
    } else session.setLocalWindowSize(CONNECTION_WINDOW_BYTES);
    session.on('remoteSettings', () => this.spend());
    session.on('error', ({ code }: NodeJS.ErrnoException) => {
      if (code?.startsWith('ERR_HTTP2') === true && code !== 'ERR_HTTP2_SESSION_ERROR')
        options.onCutOff('protocol');
    });
    socket.once('close', () => {
      anonymous.remove(this);
      this.account?.close();
      this.account = undefined;
    });
  }

  onLogin(): void {
    if (this.hasLogin || this.session.destroyed) return;
    this.hasLogin = true;
    this.session.settings({ initialWindowSize: STREAM_WINDOW_BYTES });
    this.session.setLocalWindowSize(CONNECTION_WINDOW_BYTES);
  }

  get fillRatio(): number {
    return this.queuedBytes / this.options.limits.outputBytesMax;
  }

  keep(bytes: number): void {
    this.keptBytes += bytes;
  }

  countOutput(bytes: number): void {
    this.queuedBytes += bytes;
    this.cutOffBytes = Math.max(this.cutOffBytes, this.options.limits.outputBytesMax);
    if (bytes < 0) this.keptBytes = Math.min(this.keptBytes, this.queuedBytes);
    else if (this.queuedBytes - this.keptBytes > this.cutOffBytes) this.cutOff('output_limit');
    this.account?.set(this.isCutOff ? 0 : this.queuedBytes);
  }

  get readProgress(): number {
    return Math.floor(this.socket.bytesWritten / PROGRESS_BYTES_MIN);
  }

  get graceMs(): number {
    // Any of the connection's calls may have a write in flight.
    return WRITE_GRACE_MS;
  }

  get heldBytes(): number {
    let bytes = Math.max(0, this.calls.size - IDLE_CALLS_MAX) * SERVED_CALL_BYTES;
    for (const call of this.calls) bytes += call.heldBytes;
    return bytes;
  }

  disconnect(): void {
    this.pauseFor(0);
    this.evict();
  }

  pauseFor(ms: number): void {
    pauseNativeReads(this.socket, ms);
  }

  evict(): void {
    this.cutOff('client_memory');
    this.account?.set(0);
  }

  /** Called every `DEAD_CHECK_MS`. */
  checkProgress(): void {
    // Node.js keeps a destroyed session's socket open until the client has read everything, which it may never do.
    if (this.session.destroyed) return void this.socket.destroy();
    const { bytesWritten } = this.socket;
    const isStalled = this.fillRatio > 1 && bytesWritten - this.writtenBytesAtCheck < PROGRESS_BYTES_MIN;
    this.writtenBytesAtCheck = bytesWritten;
    this.stalledChecks = isStalled ? this.stalledChecks + 1 : 0;
    if (this.stalledChecks > STALLED_CHECKS_MAX) this.cutOff('output_limit');
  }

  countAnonymous(bytes: number, calls: number): void {
    if (this.isCutOff || this.socket.destroyed) return;
    this.anonymousBytes += bytes;
    if (this.anonymousBytes > ANONYMOUS_BYTES_MAX) this.cutOff('no_login');
    else this.anonymous.add(this, bytes + calls * CALL_BYTES);
  }

  spend(): void {
    const nowMs = performance.now();
    const regained = ((nowMs - this.allowanceAtMs) / 1000) * ALLOWANCE_PER_SECOND;
    this.allowance = Math.min(ALLOWANCE_MAX, this.allowance + regained) - 1;
    this.allowanceAtMs = nowMs;
    if (this.allowance < 0) this.cutOff('protocol');
  }

  cutOff(reason: Parameters<ServerOptions['onCutOff']>[0]): void {
    if (this.isCutOff) return;
    this.isCutOff = true;
    this.anonymous.remove(this);
    if (!this.session.destroyed) this.options.onCutOff(reason);
    // Session events run inside nghttp2. Destroying the session from there frees a stream twice, which aborts the
    // process.
    setImmediate(() => {
      const isUnread = reason === 'client_memory' || reason === 'output_limit';
      if (isUnread && !this.hasReportedWrites) resetConnection(this.socket);
      this.session.destroy(undefined, constants.NGHTTP2_ENHANCE_YOUR_CALM);
      this.socket.destroy();
    });
  }
}

/**
 * Tracks the memory of all calls without a login. When the total exceeds the limit, the connection that uses the most
 * is closed. Rejecting new calls instead would also reject health checks.
 */
class AnonymousBudget {
  private readonly held = new Map<Connection, number>();
  private totalBytes = 0;

  add(connection: Connection, bytes: number): void {
    this.held.set(connection, (this.held.get(connection) ?? 0) + bytes);
    this.totalBytes += bytes;
    while (this.totalBytes > ANONYMOUS_TOTAL_BYTES_MAX) {
      const [largest] = [...this.held].reduce((most, next) => (next[1] > most[1] ? next : most));
      largest.cutOff('no_login');
    }
  }

  remove(connection: Connection): void {
    this.totalBytes -= this.held.get(connection) ?? 0;
    this.held.delete(connection);
  }
}

function sizeOf(headers: IncomingHttpHeaders): number {
  let bytes = 0;
  for (const name in headers) bytes += name.length + String(headers[name]).length + FIELD_BYTES;
  return bytes;
}

function countTrailers(trailers: IncomingHttpHeaders): void {
  countHeaderGarbage(sizeOf(trailers));
}

/**
 * Returns only the headers that grpc-js uses. Given a binary header, grpc-js would allocate a buffer for every comma in
 * it.
 */
function headersForLibrary(headers: IncomingHttpHeaders): IncomingHttpHeaders {
  const { ':path': path, 'content-type': type, 'grpc-timeout': timeout } = headers;
  const needed = { ':path': path?.slice(0, PATH_LENGTH_MAX), 'content-type': type };
  if (typeof timeout !== 'string') return needed;
  const isTooLong = parseInt(timeout, 10) * (MS_OF_UNIT[timeout.slice(-1)] ?? 0) > TIMEOUT_MS_MAX;
  return isTooLong ? needed : { ...needed, 'grpc-timeout': timeout };
}

function ignore(): void {
  // Nothing to do.
}
