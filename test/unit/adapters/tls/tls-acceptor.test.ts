/** Which connections a TLS listener accepts, and which errors it sends to the others. */
import { once } from 'node:events';
import { connect as connectTcp, type Socket } from 'node:net';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { connect as connectTls, type ConnectionOptions } from 'node:tls';
import { afterEach, beforeAll, describe, expect, it, onTestFinished, vi } from 'vitest';

import { createHttpListeners } from '../../../../src/adapters/http/http-listener.js';
import { parseAddress } from '../../../../src/adapters/tcp/address.js';
import { createTcpStreams } from '../../../../src/adapters/tcp/streams.js';
import type { CertificateFiles } from '../../../../src/adapters/tls/certificate-files.js';
import { Certificates } from '../../../../src/adapters/tls/certificates.js';
import { TlsAcceptor, type TlsAcceptorOptions } from '../../../../src/adapters/tls/tls-acceptor.js';
import { InputBudget, MetricsRegistry } from '../../../../src/foundation/base/index.js';
import type { CloseListener, Logger } from '../../../../src/foundation/ports/index.js';
import { certificatesOf, daysAgo, selfSigned, TestAuthority } from '../../../support/certificates.js';
import { silentLogger } from '../../../support/silent-logger.js';

let authority: TestAuthority;
let own: CertificateFiles;
beforeAll(async () => {
  authority = await TestAuthority.create();
  own = await authority.issue(['127.0.0.1']);
});

let close: CloseListener = (done) => done();
afterEach(() => new Promise<void>((resolve) => close(resolve)));

let warnings: unknown[] = [];
const logger: Logger = { ...silentLogger, warn: (_, fields) => void warnings.push(fields?.['why']) };

/** Starts a listener that replies `served` to every request. Resolves with its address. */
function listen(options: Partial<TlsAcceptorOptions>): Promise<string> {
  warnings = [];
  const acceptor = new TlsAcceptor({
    listener: 'resp',
    certificates: certificatesOf(own),
    isOptional: false,
    clientAuth: 'none',
    metrics: new MetricsRegistry(),
    logger,
    ...options,
  });
  const streams = createTcpStreams(
    () => true,
    () => (serve) => acceptor.protect(serve),
  );
  return new Promise((resolve) =>
    streams.listen(
      '127.0.0.1:0',
      (stream) => ({
        // A request may come in two parts.
        onData: (bytes) => void (bytes.includes(10) && stream.write(Buffer.from('served'))),
        onDrain: () => undefined,
        onClose: () => undefined,
      }),
      (_, address, closer) => {
        close = closer;
        resolve(address);
      },
    ),
  );
}

/** Resolves with the reply to a request, or '' if the connection closes without a reply. */
function replyOn(socket: Socket): Promise<string> {
  return new Promise((resolve) => {
    socket.on('error', () => undefined);
    socket.on('data', (bytes) => {
      resolve(bytes.toString());
      socket.destroy();
    });
    socket.on('close', () => resolve(''));
    socket.write('PING\r\n');
  });
}

function askTls(address: string, options: ConnectionOptions = {}): Promise<string> {
  return replyOn(connectTls({ ...parseAddress(address), ca: authority.cert, ...options }));
}

function askPlain(address: string): Promise<string> {
  return replyOn(connectTcp(parseAddress(address)));
}

describe('a listener with TLS', () => {
  it("sends a plaintext client an error in the client's protocol", async () => {
    const address = await listen({ rejection: '-ERR use TLS\r\n' });
    expect(await askTls(address)).toBe('served');
    expect(await askPlain(address)).toBe('-ERR use TLS\r\n');
    expect(warnings).toEqual(["it doesn't use TLS"]);
  });

  it('closes the connection of a rejected plaintext client that keeps sending', async () => {
    const address = await listen({ rejection: '-ERR use TLS\r\n' });
    vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout'] });
    const socket = connectTcp({ ...parseAddress(address), allowHalfOpen: true });
    onTestFinished(() => {
      vi.useRealTimers();
      socket.destroy();
    });
    socket.on('error', () => undefined).write('PING\r\n');
    await once(socket, 'data');
    vi.advanceTimersByTime(10_000);
    for (let writes = 0; writes < 10_000 && !socket.destroyed; writes++) {
      socket.write('PING\r\n');
      await nextTurn();
    }
    expect(socket.destroyed).toBe(true);
  });

  it('answers health checks without TLS from this machine, and nothing else on their connection', async () => {
    warnings = [];
    const acceptor = new TlsAcceptor({
      listener: 'http',
      certificates: certificatesOf(own),
      isOptional: false,
      clientAuth: 'require',
      hasHealthCheck: true,
      metrics: new MetricsRegistry(),
      logger,
    });
    const address = await new Promise<string>((resolve) =>
      createHttpListeners({
        connectionsMax: 8,
        unsentBytesMax: 1024,
        input: new InputBudget(1024, () => undefined),
        protect: (serve) => acceptor.protect(serve),
      }).listen(
        '127.0.0.1:0',
        (_, reply) => reply({ status: 503, contentType: 'text/plain', body: 'stalled' }),
        (_, bound, closer) => {
          close = closer;
          resolve(bound);
        },
      ),
    );
    const socket = connectTcp(parseAddress(address));
    for (const path of ['/healthz', '/readyz?verbose', '/healthz/../metrics'])
      socket.write(`GET ${path} HTTP/1.1\r\nhost: n1\r\n\r\n`);
    const replies = (await socket.toArray()).join('');
    expect(replies.match(/(?<=HTTP\/1\.1 )\d+/g)).toEqual(['503', '503', '400']);
    expect(warnings).toEqual([]);
  });

  it('serves both kinds of clients while the cluster changes to TLS', async () => {
    const address = await listen({ isOptional: true });
    expect(await askTls(address)).toBe('served');
    expect(await askPlain(address)).toBe('served');
  });

  it('accepts only clients with a valid certificate where it asks for one', async () => {
    const address = await listen({ clientAuth: 'require' });
    const stranger = await TestAuthority.create('another');
    const old = await daysAgo(100, () => authority.issue([], 90));
    expect(await askTls(address, await authority.issue())).toBe('served');
    expect(await askTls(address)).toBe('');
    expect(warnings.splice(0)).toEqual(["it didn't present a certificate"]);
    expect(await askTls(address, { ...(await stranger.issue()), ca: authority.cert })).toBe('');
    expect(await askTls(address, old)).toBe('');
  });

  it.each([
    ['has expired', () => daysAgo(100, () => authority.issue([], 90))],
    ["is self-signed and isn't signed by a trusted CA", () => selfSigned()],
    ["isn't signed by a trusted CA", async () => (await TestAuthority.create('another')).issue()],
  ])('logs that the certificate of a client %s', async (why, make) => {
    const address = await listen({ clientAuth: 'require' });
    expect(await askTls(address, { ...(await make()), ca: authority.cert })).toBe('');
    expect(warnings).toEqual([`its certificate ${why}`]);
  });

  it('makes a client certificate optional when it only requests one, but rejects an invalid one', async () => {
    const address = await listen({ clientAuth: 'request' });
    const stranger = await TestAuthority.create('another');
    expect(await askTls(address)).toBe('served');
    expect(await askTls(address, await authority.issue())).toBe('served');
    expect(await askTls(address, { ...(await stranger.issue()), ca: authority.cert })).toBe('');
    expect(warnings).toHaveLength(1);
  });

  it('accepts no client as a node, though both have certificates of the same CA', async () => {
    const address = await listen({ clientAuth: 'require', isForNodes: true });
    expect(await askTls(address, await authority.issue(['db2.example']))).toBe('served');
    expect(await askTls(address, await authority.issue())).toBe('');
    expect(warnings).toEqual(['its certificate is for clients, not for nodes']);
  });

  it("treats a certificate without purposes as a node's only if it names a host", async () => {
    const [ofNode, ofClient] = [await selfSigned({ host: 'db2.example' }), await selfSigned()];
    const certificates = certificatesOf({ ...own, ca: ofNode.cert + '\n' + ofClient.cert });
    const address = await listen({ certificates, clientAuth: 'require', isForNodes: true });
    expect(await askTls(address, ofNode)).toBe('served');
    expect(await askTls(address, ofClient)).toBe('');
    expect(warnings).toEqual(['its certificate is for clients, not for nodes']);
  });

  it('rejects a second handshake, in which a client could show the certificate of another user', async () => {
    const certificates = new Certificates({ ...own }, Date.now);
    const address = await listen({ certificates, clientAuth: 'request' });
    const renegotiate = async (): Promise<string> => {
      const socket = connectTls({
        ...parseAddress(address),
        ...(await authority.issue()),
        maxVersion: 'TLSv1.2',
      });
      await once(socket.resume(), 'secureConnect');
      return new Promise<string>((resolve) => {
        socket.on('error', ({ message }: Error) => resolve(message));
        socket.renegotiate({}, (error) => resolve(error?.message ?? 'accepted'));
      }).finally(() => socket.destroy());
    };
    expect(await renegotiate()).toContain('no renegotiation');
    Object.assign(certificates.files, await authority.issue(['127.0.0.1']));
    expect(await certificates.reload()).toBe(true);
    expect(await renegotiate()).toContain('no renegotiation');
  });

  it('uses new certificates for new connections, and leaves the open ones alone', async () => {
    const next = await TestAuthority.create('next');
    const files = { ...own };
    const certificates = new Certificates(files, Date.now);
    const address = await listen({ certificates });
    const open = connectTls({ ...parseAddress(address), ca: authority.cert });
    const ask = (): Promise<string> =>
      new Promise((resolve) => {
        open.once('data', (bytes) => resolve(bytes.toString()));
        open.write('PING\r\n');
      });
    expect(await ask()).toBe('served');

    Object.assign(files, await next.issue(['127.0.0.1']));
    expect(await certificates.reload()).toBe(true);
    expect(await askTls(address)).toBe('');
    expect(await askTls(address, { ca: next.cert })).toBe('served');

    Object.assign(files, { key: own.key });
    expect(await certificates.reload()).toBe(false);
    expect(certificates.problems).toHaveLength(1);
    expect(await askTls(address, { ca: next.cert })).toBe('served');
    expect(await ask()).toBe('served');
    open.destroy();
  });
});
