/** Nodes that have only a cluster bus and in-memory links, for testing the bus and the code that uses it. */
import { ClusterBus } from '../../../src/cluster/bus/cluster-bus.js';
import { MetricsRegistry, type NodeId } from '../../../src/foundation/base/index.js';
import { decodeForwardFrame, type ForwardVisitor } from '../../../src/replication/codec/index.js';
import { MemoryPeers } from './peers.js';
import { LoopWorld } from './world.js';

const POLL_MS = 250;

export class BusWorld {
  readonly world = new LoopWorld();
  readonly peers = new MemoryPeers(this.world.loop);
  readonly buses: ClusterBus[];

  constructor(readonly size = 3) {
    this.buses = this.ids.map((id) => this.start(id, 1));
    for (const id of this.ids) for (const other of this.ids) if (id < other) this.peers.heal(id, other);
    this.run(5);
  }

  get ids(): NodeId[] {
    return Array.from({ length: this.size }, (_, i) => i + 1);
  }

  bus(id: NodeId): ClusterBus {
    const bus = this.buses[id - 1];
    if (bus === undefined) throw new Error(`no node ${id}`);
    return bus;
  }

  run(ms: number): void {
    this.world.run(ms);
  }

  /** Starts a node's process, replacing its previous process. The caller must heal the links afterward. */
  start(id: NodeId, bootNumber: number): ClusterBus {
    const timers = this.world.timersOf(this.world.nodeClock());
    const bus = new ClusterBus({
      peers: this.peers.networkOf(id),
      timers,
      nodes: () => this.ids.filter((other) => other !== id),
      bootNumber,
      metrics: new MetricsRegistry(),
    });
    const poll = (): void => {
      bus.poll();
      timers.after(POLL_MS, poll);
    };
    poll();
    this.peers.attach(id, {
      onFrame: (from, _channel, frame) =>
        decodeForwardFrame(frame, {
          onBusFrame: (number) => bus.onFrame(from, number),
          onBusMessage: (topic, bytes, start, end) => bus.onMessage(from, topic, bytes, start, end),
        } as ForwardVisitor),
      onLinkUp: (node, channel) => {
        if (channel === 'forward') bus.onLinkUp(node);
      },
      onLinkDown: (node, channel) => {
        if (channel === 'forward') bus.onLinkDown(node);
      },
    });
    return bus;
  }
}
