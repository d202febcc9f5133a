/**
 * The HTTP listener, built on `node:http`.
 *
 * A new connection is always accepted, because it may be a health check, and a process supervisor kills the node if
 * `/healthz` doesn't respond. At the connection limit, another connection is closed instead (see `Connections`).
 *
 * A connection's requests are served one at a time, so pipelined writes stay in order, and the connection limit also
 * bounds the work in progress.
 */
import { existsSync, readFile } from 'node:fs';
import { createServer, type Server } from 'node:http';
import { createServer as createTcpServer, type Server as TcpServer, type Socket } from 'node:net';
import path from 'node:path';
import { fileURLToPath } from 'node:url';
import {
  HTTP_PIPELINED_MAX,
  must,
  type ClientMemory,
  type InputBudget,
} from '../../foundation/base/index.js';
import type {
  Caller,
  CloseListener,
  HttpListeners,
  HttpRequest,
  HttpResponse,
} from '../../foundation/ports/index.js';
import { boundAddress, formatAddress, parseAddress } from '../tcp/address.js';
import { addClientHolder, serveAfterPause } from '../tcp/client-holders.js';
import { callerOf, closeServer, listenOn, type Admit, type Protect } from '../tcp/listen.js';
import { TLS_ONLY } from '../tls/tls-acceptor.js';
import { HttpExchange, HttpHolder, HttpOutput, targetOf, UnsentResponses } from './http-exchange.js';

type Handle = (request: HttpRequest, reply: (response: HttpResponse) => void) => void;

/** The time limit for receiving a request body, which is long enough for a large value. */
const BODY_MS_MAX = 60_000;
const BACKLOG = 1024;
/** The options for Node's HTTP server. The header limits are enough for a request line and a few headers. */
const LIMITS = {
  maxHeaderSize: 16 * 1024,
  headersTimeout: 5_000,
  /** Disabled, because http-exchange.ts enforces the body timeout. */
  requestTimeout: 0,
  /**
   * This is longer than the minute for which many load balancers keep an idle connection. They therefore never send a
   * request on a connection that the node is closing.
   */
  keepAliveTimeout: 65_000,
  /** How often Node.js checks the header timeout. */
  connectionsCheckingInterval: 1_000,
};
const HEALTH_CHECKS = ['/healthz', '/readyz'];

export interface HttpListenerOptions {
  readonly connectionsMax: number;
  /** Maximum total bytes of unread responses across all clients. A single response may be larger. */
  readonly unsentBytesMax: number;
  /** The budget for partially received bodies. */
  readonly input: InputBudget;
  /** The budget for unread responses. Without it, only `unsentBytesMax` limits them. */
  readonly clientMemory?: ClientMemory;
  /** Null or absent for plaintext. */
  readonly protect?: Protect | null;
  readonly admit?: Admit;
  /** Called when a client hits a limit, with its name in server/api/limit-table.ts. */
  readonly onLimit?: (limit: string) => void;
  /** Defaults to `BODY_MS_MAX`. */
  readonly bodyMsMax?: number;
}

export function createHttpListeners(options: HttpListenerOptions): HttpListeners {
  return { listen: (address, handle, done) => listen(options, address, handle, done), readConsoleFile };
}

function listen(
  options: HttpListenerOptions,
  address: string,
  handle: Handle,
  done: (error: Error | null, bound: string, close: CloseListener) => void,
): void {
  const {
    connectionsMax,
    input,
    clientMemory,
    protect = null,
    admit = () => true,
    onLimit = () => undefined,
    bodyMsMax = BODY_MS_MAX,
  } = options;
  const asked = parseAddress(address);
  const connections = new Connections(connectionsMax, () => onLimit('http_connections'));
  const unsent = new UnsentResponses(() => options.unsentBytesMax, clientMemory);
  const clients = new WeakMap<
    Socket,
    {
      readonly client: string;
      readonly caller: Caller & { readonly output: HttpOutput };
      readonly holder: HttpHolder;
    }
  >();
  const forHealthChecks = new WeakSet<Socket>();
  const server = createServer(LIMITS, (request, response) => {
    const { socket } = request;
    const reject = (reason: string): void =>
      void response.writeHead(400, { 'content-type': 'text/plain', connection: 'close' }).end(reason);
    if (forHealthChecks.has(socket) && !HEALTH_CHECKS.includes(targetOf(request).path))
      return reject(TLS_ONLY);
    // Node.js would use the first of them, and a proxy may have used another.
    if ((request.headersDistinct['host']?.length ?? 0) > 1) return reject('expected only one Host header\n');
    const { client, caller, holder } = must(clients.get(socket), 'the client of a request');
    const exchange = new HttpExchange(request, response, caller, {
      input,
      unsent,
      output: caller.output,
      holder,
      bodyMsMax,
      onTooLarge: () => onLimit('http_body_bytes'),
    });
    if (++holder.openCount > HTTP_PIPELINED_MAX) {
      if (!socket.destroyed) onLimit('http_pipeline');
      return void socket.destroy();
    }
    connections.beginRequest(client);
    response.once('close', () => {
      if (--holder.openCount === 0) connections.endRequest(client);
    });
    const serve = (): void => handle(exchange, (reply) => exchange.reply(reply));
    // Node.js gives a pipelined response its socket only once the previous response has been sent.
    if (response.socket !== null) serve();
    else response.once('socket', () => process.nextTick(serve));
  });
  server.on('connection', (socket: Socket) => {
    const client = clientOf(socket);
    const onLogin = (user: string): void => connections.onLogin(client, user);
    const holder = new HttpHolder(socket);
    clients.set(socket, {
      client,
      caller: { ...callerOf(socket), output: new HttpOutput(), onLogin },
      holder,
    });
    addClientHolder(socket, holder);
  });
  const listener = protect === null ? server : listenerBefore(server, protect, forHealthChecks);
  listener.on('connection', (socket: Socket) => {
    if (admit(socket, false)) connections.add(socket);
  });
  listenOn(listener, { ...asked, backlog: BACKLOG }, address, (error) => {
    const close: CloseListener = (closed) => {
      closeServer(listener, closed);
      if (listener !== server) server.close();
      connections.closeAll();
    };
    done(error, error === null ? boundAddress(asked, listener.address()) : '', close);
  });
}

/** Accepts connections, and passes them to the HTTP server after the TLS handshake. */
function listenerBefore(server: Server, protect: Protect, forHealthChecks: WeakSet<Socket>): TcpServer {
  const begin = protect((socket, isForHealthChecks) => {
    if (isForHealthChecks === true) forHealthChecks.add(socket);
    serveAfterPause(socket, () => server.emit('connection', socket));
  });
  const listener = createTcpServer({ noDelay: true }, (socket) => {
    socket.on('error', () => undefined); // 'close' follows
    begin(socket);
  });
  // The HTTP server starts enforcing its timeouts on 'listening', but never listens itself, so forward the event.
  listener.once('listening', () => server.emit('listening'));
  return listener;
}

/**
 * This fraction of the connection limit is reserved for connections that haven't logged in. Otherwise, once the limit
 * is reached, each new connection would be evicted by the next one before it could log in.
 */
const NEWCOMER_SHARE = 1 / 16;

interface Connection {
  readonly socket: Socket;
  /** Null until the connection logs in. */
  user: string | null;
  isBusy: boolean;
}

/**
 * Tracks the HTTP listener's open connections, and picks one to close at the limit. If connections without a login
 * exceed their reserved share, the oldest of them is closed. Otherwise, the user with the most connections loses one,
 * so that no client can interrupt another user's downloads and watches.
 */
class Connections {
  /**
   * Keyed by client address, which is the same for a TCP connection and the TLS connection inside it. Least recently
   * used first.
   */
  private readonly open = new Map<string, Connection>();

  constructor(
    private readonly max: number,
    private readonly onFull: () => void,
  ) {}

  add(socket: Socket): void {
    if (this.open.size >= this.max) this.closeOne();
    const client = clientOf(socket);
    this.open.get(client)?.socket.destroy();
    this.open.set(client, { socket, user: null, isBusy: false });
    socket.once('close', () => {
      if (this.open.get(client)?.socket === socket) this.open.delete(client);
    });
  }

  closeAll(): void {
    for (const { socket } of this.open.values()) socket.destroy();
  }

  onLogin(client: string, user: string): void {
    const connection = this.open.get(client);
    if (connection !== undefined) connection.user = user;
  }

  beginRequest(client: string): void {
    this.use(client, true);
  }

  endRequest(client: string): void {
    this.use(client, false);
  }

  private use(client: string, isBusy: boolean): void {
    const connection = this.open.get(client);
    if (connection === undefined) return;
    connection.isBusy = isBusy;
    // Requests without a login don't mark a connection as recently used. Otherwise, a flood of such requests on old
    // connections would make a new connection the least recently used one, and so the next to be closed.
    if (connection.user === null) return;
    this.open.delete(client);
    this.open.set(client, connection);
  }

  private closeOne(): void {
    const user = this.userToLose();
    const own = [...this.open].filter(([, connection]) => connection.user === user);
    const victim = (user === null ? undefined : own.find(([, { isBusy }]) => !isBusy)) ?? own[0];
    if (victim === undefined) return;
    this.open.delete(victim[0]);
    victim[1].socket.destroy();
    this.onFull();
  }

  private userToLose(): string | null {
    const counts = new Map<string | null, number>();
    for (const { user } of this.open.values()) counts.set(user, (counts.get(user) ?? 0) + 1);
    if ((counts.get(null) ?? 0) > this.max * NEWCOMER_SHARE) return null;
    const most = Math.max(...counts.values());
    return [...counts].find(([, count]) => count === most)?.[0] ?? null;
  }
}

function clientOf(socket: Socket): string {
  return formatAddress(socket.remoteAddress, socket.remotePort);
}

/** Reads the web console's files, which the build puts in `dist/console`. */
function readConsoleFile(name: string, done: (bytes: Uint8Array | null) => void): void {
  readFile(path.join(packageRoot(), 'dist', 'console', path.basename(name)), (error, bytes) =>
    done(error === null ? bytes : null),
  );
}

/** Searches upward for the package root, because built files and source files are at different depths. */
function packageRoot(): string {
  let directory = path.dirname(fileURLToPath(import.meta.url));
  while (!existsSync(path.join(directory, 'proto', 'quorate')) && path.dirname(directory) !== directory)
    directory = path.dirname(directory);
  return directory;
}
