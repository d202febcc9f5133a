/** The error that a gRPC client gets when it can't connect because the two sides disagree about TLS. */
import net from 'node:net';
import { beforeAll, expect, it, onTestFinished } from 'vitest';

import { createGrpcControlClient } from '../../../../src/adapters/grpc/control-client.js';
import { createGrpcServer } from '../../../../src/adapters/grpc/listeners.js';
import { createChannelCredentials, type CallTls } from '../../../../src/adapters/tls/client-tls.js';
import type { CertificateFiles } from '../../../../src/adapters/tls/certificate-files.js';
import type { TlsFiles } from '../../../../src/adapters/tls/certificates.js';
import { TlsAcceptor } from '../../../../src/adapters/tls/tls-acceptor.js';
import { InputBudget, MetricsRegistry } from '../../../../src/foundation/base/index.js';
import { createSdkPorts } from '../../../../src/roots/sdk-ports.js';
import { certificatesOf, daysAgo, selfSigned, TestAuthority } from '../../../support/certificates.js';
import { GRPC_LIMITS, onlyControl } from '../../../support/clients/rpc-handlers.js';
import { silentLogger } from '../../../support/silent-logger.js';

let authority: TestAuthority;
beforeAll(async () => void (authority = await daysAgo(200, () => TestAuthority.create())));

/** Resolves with the port. `files` is null for a server without TLS. */
function serve(
  files: CertificateFiles | null,
  clientAuth: 'none' | 'require' = 'none',
  wallMs = Date.now,
): Promise<string> {
  const metrics = new MetricsRegistry();
  const acceptor =
    files &&
    new TlsAcceptor({
      listener: 'grpc',
      certificates: certificatesOf(files, wallMs),
      isOptional: false,
      clientAuth,
      protocols: ['h2'],
      metrics,
      logger: silentLogger,
    });
  const server = createGrpcServer({
    limits: GRPC_LIMITS,
    metrics,
    input: new InputBudget(Infinity, () => undefined),
    admit: () => true,
    protect: acceptor && ((served) => acceptor.protect(served)),
  });
  const handlers = onlyControl((_method, _request, reply) =>
    reply(null, { clusterId: 'c', nodeId: 1, ready: true, missing: [], json: '{}' } as never),
  );
  return new Promise((resolve, reject) =>
    server.listen('127.0.0.1:0', handlers, (error, bound) =>
      error === null ? resolve(bound.split(':')[1] ?? '') : reject(error),
    ),
  );
}

/** The call's error, or '' if it succeeded. `files` is null for a client without TLS. */
function ask(address: string, files: TlsFiles | null, isOptional = false): Promise<string> {
  const tls: CallTls | null = files && {
    credentials: createChannelCredentials(certificatesOf(files)),
    isOptional,
  };
  const client = createGrpcControlClient(() => tls);
  return new Promise((resolve) =>
    client.call(address, 'status', {}, 5_000, (failure) => {
      client.close();
      resolve(failure?.message ?? '');
    }),
  );
}

it('a client gets the reason that it cannot connect', async () => {
  const own = await authority.issue(['127.0.0.1']);
  const port = await serve(own);
  const trusting = { ca: authority.cert };
  const stranger = await TestAuthority.create('another');
  expect(await ask(`127.0.0.1:${port}`, trusting)).toBe('');
  expect(await ask(`127.0.0.1:${port}`, null)).toMatch(/or it requires TLS$/);
  expect(await ask(`127.0.0.1:${port}`, { ca: stranger.cert })).toMatch(/isn't signed by a trusted CA$/);
  expect(await ask(`localhost:${port}`, trusting)).toMatch(
    /its certificate is for another host: .*localhost/,
  );
  const homemade = await serve({ ...(await selfSigned()), ca: '' });
  expect(await ask(`127.0.0.1:${homemade}`, trusting)).toMatch(/isn't signed by a trusted CA$/);
  const expired = await daysAgo(100, () => authority.issue(['127.0.0.1'], 90));
  const old = await serve(expired, 'none', () => Date.now() - 50 * 86_400_000);
  expect(await ask(`127.0.0.1:${old}`, trusting)).toMatch(/its certificate has expired$/);
  const closed = await serve(own, 'require');
  expect(await ask(`127.0.0.1:${closed}`, trusting)).toMatch(
    /rejected this client for not having a valid certificate$/,
  );
  expect(await ask(`127.0.0.1:${closed}`, await authority.issue())).toBe('');
});

it('a TLS client falls back to plaintext only while the cluster migrates to TLS', async () => {
  const port = await serve(null);
  const trusting = { ca: authority.cert };
  expect(await ask(`127.0.0.1:${port}`, trusting)).toMatch(/it (doesn't|may not) use TLS/);
  expect(await ask(`127.0.0.1:${port}`, trusting, true)).toBe('');
});

it('a connection that closes during the handshake is not reported as one without TLS', async () => {
  const server = net.createServer((socket) => socket.once('data', () => socket.end()));
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
  const failure = await ask(`127.0.0.1:${(server.address() as net.AddressInfo).port}`, {
    ca: authority.cert,
  });
  server.close();
  expect(failure).toContain('closed the connection during the TLS handshake');
});

it('the SDK accepts certificates as bytes, and reports when its own has expired', async () => {
  const port = await serve(await authority.issue(['127.0.0.1']), 'require');
  const { ca, cert, key } = await daysAgo(100, () => authority.issue([], 90));
  const tls = { ca: Buffer.from(ca), cert: Buffer.from(cert), key: Buffer.from(`Bag Attributes\n${key}`) };
  const address = `127.0.0.1:${port}`;
  const { transport } = await daysAgo(50, () => createSdkPorts({ endpoints: [address], tls }));
  onTestFinished(() => transport.close());
  const ignore = (): void => undefined;
  const failure = new Promise((onEnd) =>
    transport.watchShardMap(address, { onOpen: ignore, onMessage: ignore, onDrain: ignore, onEnd }),
  );
  expect(await failure).toMatchObject({
    message: expect.stringContaining("this client's certificate expired at"),
  });
});
