/** A node's TLS setup for its listeners and its calls to other nodes, built from the `tls.*` settings. */
import { duplexPair } from 'node:stream';
import { connect, createServer, type SecureContextOptions, type TLSSocket } from 'node:tls';
import { QuorateError, type MetricsRegistry } from '../../foundation/base/index.js';
import type { Clock, ControlMethod, Logger } from '../../foundation/ports/index.js';
import {
  splitAddress,
  tlsOfListener,
  tlsOfResp,
  type ListenerTls,
  type NodeSettings,
} from '../../foundation/settings/index.js';
import type { Protect } from '../tcp/listen.js';
import { hasPurpose, isNodeCertificate, isValidFor, oneLine, type LoadedFiles } from './certificate-files.js';
import { Certificates, tlsFilesOf, watchCertificates, type CertificateWatch } from './certificates.js';
import { createChannelCredentials, serverNameOf, type CallTls } from './client-tls.js';
import type { PeerTls } from './peer-dialer.js';
import { TLS_ONLY, TlsAcceptor, type TlsAcceptorOptions } from './tls-acceptor.js';

/** The TLS setup for each of a node's listeners and outgoing connections. Null means that TLS isn't used there. */
export interface NodeTls {
  readonly grpc: Protect | null;
  readonly http: Protect | null;
  /** The peer port. */
  readonly peer: Protect | null;
  /** Returns the TLS wrapper for a RESP listener, given its address as it appears in the settings. */
  readonly respAt: (address: string) => Protect | null;
  readonly links: PeerTls | null;
  readonly callTls: (method: ControlMethod) => CallTls | null;
  /** The TLS setup for calls to another node's peer port. */
  readonly atNodesPort: CallTls | null;
  /** Reloads all files immediately. Null if there are no files. */
  readonly reload: (() => void) | null;
  /** Stops watching the files for changes. */
  readonly stop: () => void;
}

export interface NodeTlsDeps {
  readonly metrics: MetricsRegistry;
  readonly logger: Logger;
  readonly clock: Clock;
}

const GRPC_PROTOCOLS = ['h2'];
const HTTP_PROTOCOLS = ['http/1.1'];
const RESP_REJECTION = '-ERR this port requires TLS: connect with rediss:// or redis-cli --tls\r\n';
const HTTP_REJECTION = `HTTP/1.1 400 Bad Request\r\ncontent-type: text/plain\r\nconnection: close\r\n\r\n${TLS_ONLY}`;

/** All listeners' certificates, with each set of files loaded once. */
export class NodeCertificates {
  private readonly sets = new Map<string, Certificates>();

  constructor(private readonly wallMs: () => number) {}

  /** Throws INVALID_ARGUMENT if the files can't be used. */
  of({ cert, key, ca }: ListenerTls): Certificates {
    const name = JSON.stringify([cert, key, ca]);
    const known = this.sets.get(name) ?? new Certificates({ cert, key, ca }, this.wallMs);
    this.sets.set(name, known);
    return known;
  }

  list(): readonly Certificates[] {
    return [...this.sets.values()];
  }

  /** Rejects with INVALID_ARGUMENT if a handshake between two nodes with these files would fail. */
  async testHandshakes(): Promise<void> {
    const problems = (await Promise.all(this.list().map((each) => each.testHandshakes()))).flat();
    if (problems.length > 0) throw new QuorateError('INVALID_ARGUMENT', problems.join('; '));
  }
}

/**
 * Loads all files. Throws INVALID_ARGUMENT if a file is unusable or would make other nodes reject this one. Call
 * `testHandshakes` before the node starts.
 */
export function loadNodeCertificates(settings: NodeSettings, wallMs: () => number): NodeCertificates {
  const all = new NodeCertificates(wallMs);
  const forClients = [
    ...settings.resp.map((each) => tlsOfResp(settings, each)),
    tlsOfListener(settings, 'http'),
  ];
  for (const name of ['grpc', 'peer'] as const) {
    const tls = tlsOfListener(settings, name);
    if (tls === null) continue;
    const host = settings.advertiseHost || splitAddress(settings[name]).host;
    const isMutual = tls.clientAuth !== 'none';
    const certificates = all.of(tls);
    certificates.addCheck(
      (loaded) => problemForNodes(loaded, tls, host) ?? purposeProblem(loaded, tls, isMutual),
    );
    if (name === 'peer') certificates.addCheck((loaded) => problemForLinks(loaded, tls));
    if (tls.ca === '') continue;
    certificates.addHandshake(async (loaded) => {
      const why = await testHandshake(tlsFilesOf(loaded), { host, isMutual });
      if (why === null) return null;
      return `other nodes would reject the certificate ${tls.cert}: a test handshake with the CA in ${tls.ca} failed (${why})`;
    });
  }
  for (const tls of forClients) {
    if (tls !== null) all.of(tls).addCheck((loaded) => purposeProblem(loaded, tls, false));
  }
  return all;
}

/** Why a node wouldn't start with these files, or null if it would. */
export async function certificateProblem(settings: NodeSettings): Promise<string | null> {
  try {
    await loadNodeCertificates(settings, Date.now).testHandshakes();
    return null;
  } catch (error) {
    if (QuorateError.is(error)) return `tls: ${error.message}`;
    throw error;
  }
}

function purposeProblem(
  { chain: [own] }: LoadedFiles,
  { cert }: ListenerTls,
  isMutual: boolean,
): string | null {
  if (own === undefined) return null;
  const lacks = `the certificate ${cert} lacks the extended key usage`;
  if (!hasPurpose(own, 'serverAuth')) return `${lacks} serverAuth, so clients would reject this node`;
  if (!isMutual || hasPurpose(own, 'clientAuth')) return null;
  return `${lacks} clientAuth, so other nodes would reject connections from this node; issue it for serverAuth and clientAuth`;
}

function problemForLinks({ chain: [own] }: LoadedFiles, { cert }: ListenerTls): string | null {
  if (own === undefined || !hasPurpose(own, 'serverAuth') || isNodeCertificate(own)) return null;
  return `other nodes would treat the certificate ${cert} as a client certificate; issue it with a subject alternative name, or for serverAuth and clientAuth`;
}

/** Why other nodes would reject these files, or null if they wouldn't. */
function problemForNodes({ path }: LoadedFiles, { cert, ca }: ListenerTls, host: string): string | null {
  const [own] = path.certificates;
  if (own === undefined) return null;
  if (ca !== '' && !path.isTrusted) {
    const missing = oneLine(path.certificates.at(-1)?.issuer);
    return (
      `the certificate ${cert} isn't signed by the CA in ${ca}, so other nodes would reject this node; its chain needs ` +
      `"${missing}" (put a root in the CA file, and an intermediate after the certificate)`
    );
  }
  if (isValidFor(own, host)) return null;
  return (
    `the certificate ${cert} is valid for ${own.subjectAltName ?? 'no host'}, but not for ${host}, which is this node's advertised ` +
    `host; create a certificate for it (quorate cert node ${host}), or set a different --advertise-host`
  );
}

export function createNodeTls(settings: NodeSettings, all: NodeCertificates, deps: NodeTlsDeps): NodeTls {
  const protectWith = (
    tls: ListenerTls | null,
    listener: string,
    more: Pick<TlsAcceptorOptions, 'protocols' | 'rejection' | 'hasHealthCheck' | 'isForNodes'>,
  ): Protect | null => {
    if (tls === null) return null;
    const { isOptional, clientAuth } = tls;
    const acceptor = new TlsAcceptor({
      ...deps,
      ...more,
      listener,
      certificates: all.of(tls),
      isOptional,
      clientAuth,
    });
    return (serve) => acceptor.protect(serve);
  };
  const grpc = tlsOfListener(settings, 'grpc');
  const peer = tlsOfListener(settings, 'peer');
  const resp = new Map(
    settings.resp.map((listener) => [
      listener.address,
      protectWith(tlsOfResp(settings, listener), 'resp', { rejection: RESP_REJECTION }),
    ]),
  );
  const atClientsPort = callTlsOf(grpc, all);
  const atNodesPort = callTlsOf(peer, all);
  const watching = all.list().length === 0 ? null : watch(all, deps);
  return {
    grpc: protectWith(grpc, 'grpc', { protocols: GRPC_PROTOCOLS }),
    http: protectWith(tlsOfListener(settings, 'http'), 'http', {
      protocols: HTTP_PROTOCOLS,
      rejection: HTTP_REJECTION,
      hasHealthCheck: true,
    }),
    peer: protectWith(peer, 'peer', { protocols: GRPC_PROTOCOLS, isForNodes: true }),
    respAt: (address) => resp.get(address) ?? null,
    links: peer === null ? null : { certificates: all.of(peer), isOptional: peer.isOptional },
    callTls: (method) => (method === 'hello' ? atClientsPort : atNodesPort),
    atNodesPort,
    reload: watching?.reload ?? null,
    stop: () => watching?.stop(),
  };
}

function callTlsOf(tls: ListenerTls | null, all: NodeCertificates): CallTls | null {
  if (tls === null) return null;
  return { credentials: createChannelCredentials(all.of(tls)), isOptional: tls.isOptional };
}

function watch(all: NodeCertificates, { metrics, logger, clock }: NodeTlsDeps): CertificateWatch {
  for (const certificates of all.list()) {
    const file = certificates.files.cert;
    metrics.gaugeRow(
      'tls_certificate_seconds_left',
      'Time until a certificate or one of its CAs expires',
      { file },
      () => Math.round((certificates.expiresMs - clock.wallMs()) / 1000),
    );
    metrics.gaugeRow(
      'tls_files_unusable',
      '1 while changed certificate files are unusable, so the old certificates are still in use',
      { file },
      () => (certificates.problems.length > 0 ? 1 : 0),
    );
  }
  return watchCertificates(all.list(), ({ files, problems, expiresMs }, hasChanged) => {
    if (problems.length > 0) {
      logger.error('the new certificates are unusable; still using the old ones', { problems });
    } else if (hasChanged) {
      logger.info('loaded new certificates', {
        file: files.cert,
        expires: new Date(expiresMs).toISOString(),
      });
    }
  });
}

export interface HandshakeOptions {
  /** The host at which other nodes reach this node. */
  readonly host: string;
  /** Whether the certificate must also be valid as a client certificate. */
  readonly isMutual: boolean;
}

/**
 * Tests a node's certificate files with an in-memory TLS handshake in which the node plays both sides. OpenSSL then
 * applies every rule that it would apply between two nodes, such as key usage, name constraints, path length and
 * signature strength.
 *
 * Resolves to OpenSSL's reason if the handshake fails, and to null otherwise.
 */
async function testHandshake(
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
