/**
 * Tests a node's certificate files with a TLS handshake in memory, in which the node plays both sides. OpenSSL then applies
 * every rule that it will apply between two nodes: key usage, name constraints, path length, signature strength and so on.
 */
import { duplexPair } from 'node:stream';
import { connect, createServer, type SecureContextOptions, type TLSSocket } from 'node:tls';
import { serverNameOf } from './server-name.js';

export interface HandshakeOptions {
  /** Where other nodes reach this one. */
  readonly host: string;
  /** Whether the certificate must also be accepted as a client's. */
  readonly isMutual: boolean;
}

/** Resolves with OpenSSL's reason if the handshake fails, and otherwise with null. */
export async function testHandshake(
  files: SecureContextOptions,
  { host, isMutual }: HandshakeOptions,
): Promise<string | null> {
  const [near, far] = duplexPair();
  const server = createServer({ ...files, requestCert: isMutual, rejectUnauthorized: false });
  const client = connect({ ...files, ...serverNameOf(host), host, socket: near });
  const sockets: TLSSocket[] = [client];
  const asServer = new Promise<void>((resolve, reject) => {
    client.on('secureConnect', resolve);
    client.on('error', (error: Error) => reject(new Error(`as a server: ${error.message}`)));
  });
  const asClient = new Promise<void>((resolve, reject) => {
    server.on('tlsClientError', reject);
    server.on('secureConnection', (socket) => {
      sockets.push(socket.on('error', () => undefined));
      if (!isMutual || socket.authorized) resolve();
      else reject(new Error(`as a client: ${String(socket.authorizationError)}`));
    });
  });
  server.emit('connection', far);
  const problem = await Promise.all([asServer, asClient]).then(
    () => null,
    (error: Error) => error.message,
  );
  for (const stream of [...sockets, near, far]) stream.destroy();
  return problem;
}
