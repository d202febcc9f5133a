/** Runs the client stream suite on the simulated network, on TCP, and on TLS. */
import { connect as connectTcp } from 'node:net';
import { connect } from 'node:tls';
import { parseAddress } from '../../src/adapters/tcp/address.js';
import { createTcpStreams, streamOver } from '../../src/adapters/tcp/streams.js';
import { TlsAcceptor } from '../../src/adapters/tls/tls-acceptor.js';
import { MetricsRegistry, Prng } from '../../src/foundation/base/index.js';
import { certificatesOf, TestAuthority } from '../support/certificates.js';
import { silentLogger } from '../support/silent-logger.js';
import { SimLoop } from '../sim/world/loop.js';
import { SimNetwork } from '../sim/world/network.js';
import { simWorld } from './sim-world.js';
import { streamSuite } from './streams.js';
import { realWorld } from './world.js';

streamSuite('the simulated network', () => {
  const loop = new SimLoop();
  const network = new SimNetwork(loop, new Prng(2));
  return {
    ...simWorld(loop),
    create: () => network.streams(loop.owner()),
    connect: (address, handler) => network.connectStream(loop.owner(), address, handler),
    listen: '10.0.0.1:0',
  };
});

streamSuite('TCP', () => ({
  ...realWorld,
  create: () => createTcpStreams(() => true),
  connect: (address, handler) =>
    streamOver(connectTcp({ ...parseAddress(address), noDelay: true, allowHalfOpen: true }), handler),
  listen: '127.0.0.1:0',
}));

const certificates = certificatesOf(await (await TestAuthority.create()).issue(['127.0.0.1']));
const acceptor = new TlsAcceptor({
  listener: 'resp',
  certificates,
  isOptional: false,
  clientAuth: 'none',
  metrics: new MetricsRegistry(),
  logger: silentLogger,
});

streamSuite('TLS', () => ({
  ...realWorld,
  create: () =>
    createTcpStreams(
      () => true,
      () => (serve) => acceptor.protect(serve),
    ),
  connect: (address, handler) => {
    const secureContext = certificates.context;
    const socket = connect({ ...parseAddress(address), secureContext });
    return streamOver(socket.setNoDelay(), handler);
  },
  listen: '127.0.0.1:0',
}));
