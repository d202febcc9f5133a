/**
 * The gRPC server for control calls of other nodes, at the port of the peer links (tcp/node-port.ts). It serves
 * neither the cache nor reflection. The port has authenticated a connection before it gets here.
 */
import type { Socket } from 'node:net';
import { logVerbosity, Server, ServerCredentials, setLogVerbosity, type ServerOptions } from '@grpc/grpc-js';
import type { CloseListener, NodeCallServer } from '../../ports/index.js';
import { awaitPreface, PREFACE_MS } from './connections.js';
import { ignoreClosedStreams } from './closed-streams.js';
import { addControlServices, CONTROL_MESSAGE_BYTES_MAX } from './control-services.js';
import type { NodePort } from '../tcp/node-port.js';

/** Each node has one connection to every node that it calls. */
const CONNECTIONS_MAX = 1024;
/** Open calls of one connection. Nodes call each other rarely. */
const STREAMS_MAX = 256;
/** How long open calls may take when the server closes. */
const GRACE_MS = 500;

const OPTIONS: ServerOptions = {
  'grpc.max_receive_message_length': CONTROL_MESSAGE_BYTES_MAX,
  'grpc.max_send_message_length': CONTROL_MESSAGE_BYTES_MAX,
  'grpc.max_concurrent_streams': STREAMS_MAX,
  'grpc.keepalive_time_ms': 30_000,
  'grpc.keepalive_timeout_ms': 20_000,
  'grpc.enable_channelz': 0,
};

export function createGrpcNodeServer(port: NodePort): NodeCallServer {
  setLogVerbosity(logVerbosity.NONE);
  return {
    listen(address, control, done) {
      const server = new Server(OPTIONS);
      addControlServices(server, control);
      ignoreClosedStreams(server);
      const injector = server.createConnectionInjector(ServerCredentials.createInsecure());
      const open = new Set<Socket>();
      const accept = (socket: Socket): void => {
        if (open.size >= CONNECTIONS_MAX) {
          socket.destroy();
          return;
        }
        open.add(socket);
        socket.once('close', () => open.delete(socket));
        awaitPreface(socket, PREFACE_MS, (isHttp2) => {
          if (isHttp2) injector.injectConnection(socket);
          else socket.destroy();
        });
      };
      port.listen('grpc', address, accept, (error, bound, release) => {
        const close: CloseListener = (closed) =>
          shutDown(server, GRACE_MS, () => {
            for (const socket of open) socket.destroy();
            release(closed);
          });
        done(error, bound, close);
      });
    },
  };
}

/**
 * Sends clients GOAWAY, and gives open calls `graceMs` to end. Connections that are left are closed by the
 * caller.
 */
function shutDown(server: Server, graceMs: number, closed: () => void): void {
  let isDone = false;
  const finish = (): void => {
    if (isDone) return;
    isDone = true;
    clearTimeout(timer);
    server.forceShutdown();
    closed();
  };
  const timer = setTimeout(finish, graceMs);
  server.tryShutdown(finish);
}
