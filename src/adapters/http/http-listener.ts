/**
 * The HTTP listener, over `node:http`.
 *
 * A supervisor that gets no answer from `/healthz` ends the node. So a new connection is always accepted: at
 * the limit, another one is closed (connections.ts).
 *
 * The requests of a connection are served one after the other, so pipelined writes keep their order, and the limit for connections
 * also bounds the work under way.
 */
import { createServer, type Server } from 'node:http';
import { createServer as createTcpServer, type Server as TcpServer, type Socket } from 'node:net';
import type { InputBudget } from '../../base/index.js';
import type { Caller, CloseListener, HttpListeners, HttpRequest, HttpResponse } from '../../ports/index.js';
import { boundAddress, parseAddress } from '../tcp/address.js';
import { closeServer, listenOn } from '../tcp/listen.js';
import type { Admit, Protect } from '../tcp/listen.js';
import { TLS_ONLY } from '../tls/tls-acceptor.js';
import { callerOf } from '../access/callers.js';
import { Connections } from './connections.js';
import { readConsoleFile } from './console-files.js';
import { HttpExchange, UnsentResponses } from './http-exchange.js';

type Handle = (request: HttpRequest, answer: (response: HttpResponse) => void) => void;

/** For a whole body, which is enough for a large value; or for each piece of one that is read in pieces. */
const BODY_MS_MAX = 60_000;
const BACKLOG = 1024;
/** A connection with more unanswered requests is closed. */
export const PIPELINED_MAX = 32;
/** Enough for a request line and a few headers. */
const LIMITS = {
  maxHeaderSize: 16 * 1024,
  headersTimeout: 5_000,
  /** http-exchange.ts limits the time for a body, since that of a restore may have any size. */
  requestTimeout: 0,
  /** Longer than load balancers keep an idle connection, so that they send no request on one that is just being closed. */
  keepAliveTimeout: 65_000,
  /** How often Node.js checks the time limit for headers. */
  connectionsCheckingInterval: 1_000,
};
const HEALTH_CHECK = /^\/(healthz|readyz)(\?|$)/;

export interface HttpListenerOptions {
  readonly connectionsMax: number;
  /** Responses that all clients together may leave unread. A single one may be larger. */
  readonly unsentBytesMax: number;
  /** For bodies that have arrived in part. */
  readonly input: InputBudget;
  /** Null or absent: without TLS. */
  readonly protect?: Protect | null;
  readonly admit?: Admit;
  /** Absent: `BODY_MS_MAX`. */
  readonly bodyMsMax?: number;
}

export function createHttpListeners(options: HttpListenerOptions): HttpListeners {
  return { listen: (address, handle, done) => listen(options, address, handle, done), readConsoleFile };
}

function listen(
  {
    connectionsMax,
    unsentBytesMax,
    input,
    protect = null,
    admit = () => true,
    bodyMsMax = BODY_MS_MAX,
  }: HttpListenerOptions,
  address: string,
  handle: Handle,
  done: (error: Error | null, bound: string, close: CloseListener) => void,
): void {
  const asked = parseAddress(address);
  const connections = new Connections(connectionsMax);
  const unsent = new UnsentResponses(unsentBytesMax);
  const clients = new WeakMap<Socket, { readonly caller: Caller; openCount: number }>();
  const forHealthChecks = new WeakSet<Socket>();
  const server = createServer(LIMITS, (request, response) => {
    const { socket } = request;
    if (forHealthChecks.has(socket) && !HEALTH_CHECK.test(request.url ?? ''))
      return void response
        .writeHead(400, { 'content-type': 'text/plain', connection: 'close' })
        .end(TLS_ONLY);
    const client = clients.get(socket) ?? {
      caller: { ...callerOf(socket), onLogin: (user: string) => connections.onLogin(socket, user) },
      openCount: 0,
    };
    clients.set(socket, client);
    const exchange = new HttpExchange(request, response, client.caller, { input, unsent, bodyMsMax });
    if (++client.openCount > PIPELINED_MAX) return void socket.destroy();
    connections.beginRequest(socket);
    response.once('close', () => {
      if (--client.openCount === 0) connections.endRequest(socket);
    });
    const serve = (): void => handle(exchange, (answer) => exchange.answer(answer));
    // A response gets the socket when the one before it has been sent.
    if (response.socket !== null) serve();
    else response.once('socket', () => process.nextTick(serve));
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

/** Accepts the connections, and passes them on to the HTTP server once they are encrypted. */
function listenerBefore(server: Server, protect: Protect, forHealthChecks: WeakSet<Socket>): TcpServer {
  const begin = protect((socket, isForHealthChecks) => {
    if (isForHealthChecks === true) forHealthChecks.add(socket);
    server.emit('connection', socket);
  });
  const listener = createTcpServer({ noDelay: true }, (socket) => {
    socket.on('error', () => undefined); // 'close' follows
    begin(socket);
  });
  // From this event on the HTTP server checks its time limits.
  listener.once('listening', () => server.emit('listening'));
  return listener;
}
