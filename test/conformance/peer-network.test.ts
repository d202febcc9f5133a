/** Runs the peer network suite on the simulated network with mild faults, on TCP, and on TLS. */
import { crc32 } from '../../src/adapters/hashes.js';
import { MetricsRegistry, Prng } from '../../src/foundation/base/index.js';
import { createSystemEntropy, systemClock, systemTimers } from '../../src/adapters/system.js';
import { NodePort } from '../../src/adapters/peers/node-port.js';
import { createTcpPeers, type TcpPeersOptions } from '../../src/adapters/peers/network.js';
import { TlsAcceptor } from '../../src/adapters/tls/tls-acceptor.js';
import { certificatesOf, TestAuthority } from '../support/certificates.js';
import { silentLogger } from '../support/silent-logger.js';
import { SimLoop } from '../sim/world/loop.js';
import { SimNetwork } from '../sim/world/network.js';
import { peerNetworkSuite } from './peer-network.js';
import { simWorld } from './sim-world.js';
import { realWorld } from './world.js';

peerNetworkSuite('the simulated network', () => {
  const loop = new SimLoop();
  const network = new SimNetwork(loop, new Prng(1), { delayMs: [0.1, 15] });
  return { ...simWorld(loop), create: () => network.peers(loop.owner()), listen: '10.0.0.1:0' };
});

const tcp: TcpPeersOptions = {
  crc32,
  logger: silentLogger,
  timers: systemTimers,
  clock: systemClock,
  entropy: createSystemEntropy(),
};

peerNetworkSuite('TCP', () => ({ ...realWorld, create: () => createTcpPeers(tcp), listen: '127.0.0.1:0' }));

const certificates = certificatesOf(await (await TestAuthority.create()).issue(['127.0.0.1']));
const acceptor = new TlsAcceptor({
  listener: 'peer',
  certificates,
  isOptional: false,
  clientAuth: 'require',
  isForNodes: true,
  metrics: new MetricsRegistry(),
  logger: silentLogger,
});

peerNetworkSuite('TLS', () => ({
  ...realWorld,
  create: () => {
    const port = new NodePort((serve) => acceptor.protect(serve));
    return createTcpPeers({ ...tcp, port, tls: { certificates, isOptional: false } });
  },
  listen: '127.0.0.1:0',
}));
