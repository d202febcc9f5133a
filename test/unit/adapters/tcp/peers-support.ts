/** TCP peer networks for tests, with a logger that keeps its warnings. */
import { createServer, connect, type Server, type Socket } from 'node:net';
import type { NameResolver } from '../../../../src/adapters/dns/name-resolver.js';
import { crc32 } from '../../../../src/adapters/hashes.js';
import { createSystemEntropy, systemClock, systemTimers } from '../../../../src/adapters/system.js';
import type { NodePort } from '../../../../src/adapters/peers/node-port.js';
import { createTcpPeers } from '../../../../src/adapters/peers/network.js';
import type { NodeId } from '../../../../src/foundation/base/index.js';
import type {
  Clock,
  Logger,
  PeerHandlers,
  PeerNetwork,
  Timers,
} from '../../../../src/foundation/ports/index.js';
import { realWorld } from '../../../conformance/world.js';
import { pace } from '../../../support/real-time.mjs';

export interface TestPeer {
  readonly network: PeerNetwork;
  readonly address: string;
  readonly warnings: string[];
  readonly events: string[];
  /** Length of each frame, in order of arrival. */
  readonly frames: number[];
  heard(): number;
}

export interface TestPeerOptions {
  readonly frameBytesMax?: number;
  /** How many times faster than real time the peer's clock and timers run. */
  readonly speed?: number;
  readonly port?: NodePort;
  readonly names?: NameResolver;
  readonly tls?: NonNullable<Parameters<typeof createTcpPeers>[0]['tls']>;
}

function fastClock(speed: number): Clock {
  return { wallMs: systemClock.wallMs, monoMs: () => systemClock.monoMs() * speed };
}

function fastTimers(speed: number): Timers {
  return { soon: systemTimers.soon, after: (delayMs, run) => systemTimers.after(delayMs / speed, run) };
}

export async function startPeer(id: NodeId, options: TestPeerOptions = {}): Promise<TestPeer> {
  const warnings: string[] = [];
  const logger: Logger = {
    debug: () => undefined,
    info: () => undefined,
    warn: (event, fields) => void warnings.push(`${event} ${JSON.stringify(fields)}`),
    error: () => undefined,
    child: () => logger,
  };
  const network = createTcpPeers({
    crc32,
    logger,
    timers: fastTimers(options.speed ?? 1),
    clock: fastClock(options.speed ?? 1),
    entropy: createSystemEntropy(),
    ...(options.tls === undefined ? {} : { tls: options.tls }),
    ...(options.names === undefined ? {} : { names: options.names }),
    ...(options.port === undefined ? {} : { port: options.port }),
    ...(options.frameBytesMax === undefined ? {} : { frameBytesMax: options.frameBytesMax }),
  });
  const events: string[] = [];
  const frames: number[] = [];
  let heard = 0;
  let address = '';
  const handlers: PeerHandlers = {
    onFrame: (_from, _channel, frame) => void frames.push(frame.length),
    onHeard: () => heard++,
    onLinkUp: (node, channel) => void events.push(`up ${node} ${channel}`),
    onLinkDown: (node, channel) => void events.push(`down ${node} ${channel}`),
    onEnded: (node) => void events.push(`ended ${node}`),
    onOtherNode: ({ nodeId }) => void events.push(`other ${nodeId}`),
    onDrain: (node, channel) => void events.push(`drain ${node} ${channel}`),
  };
  const identity = { clusterId: 'alpha', nodeId: id, bootNumber: 1, nonce: `n${id}` };
  network.start('127.0.0.1:0', identity, handlers, (error, bound) => {
    if (error) throw error;
    address = bound;
  });
  await realWorld.until('listening', () => address !== '');
  return { network, address, warnings, events, frames, heard: () => heard };
}

export function stopPeer(peer: TestPeer): Promise<void> {
  return new Promise((resolve) => peer.network.stop(resolve));
}

/** A relay that forwards bytes to `target` at a limited rate and counts them. It can also stall. */
export class SlowRelay {
  address = '';
  passedBytes = 0;
  /** The rate from the dialing side, in bytes per millisecond. */
  rate = Infinity;
  stalled = false;
  private readonly sockets = new Set<Socket>();
  private readonly server: Server;

  private constructor(private readonly target: string) {
    this.server = createServer({ noDelay: true, highWaterMark: 16 * 1024 }, (inbound) => this.relay(inbound));
  }

  static async start(target: string): Promise<SlowRelay> {
    const relay = new SlowRelay(target);
    await new Promise<void>((resolve) => relay.server.listen(0, '127.0.0.1', resolve));
    const info = relay.server.address();
    relay.address = `127.0.0.1:${typeof info === 'object' ? info?.port : 0}`;
    return relay;
  }

  stop(): Promise<void> {
    for (const socket of this.sockets) socket.destroy();
    return new Promise((resolve) => this.server.close(() => resolve()));
  }

  /** Cuts every connection through the relay. */
  cut(): void {
    for (const socket of this.sockets) socket.destroy();
  }

  private relay(inbound: Socket): void {
    const [host, port] = this.target.split(':');
    const outbound = connect({ host: host as string, port: Number(port), noDelay: true });
    for (const socket of [inbound, outbound]) {
      this.sockets.add(socket);
      socket.on('error', () => undefined);
      socket.on('close', () => {
        this.sockets.delete(socket);
        inbound.destroy();
        outbound.destroy();
      });
    }
    outbound.on('data', (bytes) => inbound.write(bytes));
    inbound.on('data', (bytes) => {
      if (this.stalled) return;
      this.passedBytes += bytes.length;
      outbound.write(bytes);
      if (this.rate === Infinity) return;
      inbound.pause();
      void pace(bytes.length / this.rate).then(() => inbound.resume());
    });
  }
}
