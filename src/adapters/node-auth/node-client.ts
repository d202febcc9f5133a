/** The client for control calls of a node: its connections to the port for nodes begin with the handshake (handshake.ts). */
import { ChannelCredentials, type experimental } from '@grpc/grpc-js';
import { createGrpcControlClient, type ClosableControlClient } from '../grpc/control-client.js';
import type { NodeTls } from '../tls/node-tls.js';
import type { SocketAuthenticator } from './socket-authenticator.js';

export function createNodeControlClient(
  authenticator: SocketAuthenticator,
  tls: Pick<NodeTls, 'callTls' | 'atNodesPort'>,
): ClosableControlClient {
  const authenticated = createGrpcControlClient(
    () => tls.atNodesPort,
    '',
    (inner) => new ProvingCredentials(inner, authenticator),
  );
  const plain = createGrpcControlClient(tls.callTls);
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

/** Every error of a socket is followed by 'close', which ends the handshake. */
function ignore(): void {}
