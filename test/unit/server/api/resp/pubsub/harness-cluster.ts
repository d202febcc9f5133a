/** The RESP servers of several nodes, connected by a bus. The first node leads all shards. */
import type { NodeId } from '../../../../../../src/foundation/base/index.js';
import type { RespLimits } from '../../../../../../src/server/api/resp/index.js';
import { FakeBuses } from '../fake-bus.js';
import { KvGateway } from '../kv-gateway.js';
import { RespHarness, type FakeStream } from '../resp-harness.js';

export class HarnessCluster {
  readonly buses = new FakeBuses();
  readonly gateway = new KvGateway();
  readonly nodes: RespHarness[];

  constructor(size: number, limits: Partial<RespLimits> = {}, clientBytesMax = Infinity) {
    this.gateway.clientBytesMax = clientBytesMax;
    this.nodes = Array.from({ length: size }, (_, i) => {
      const harness = new RespHarness(limits, this.gateway, this.buses.bus(i + 1));
      harness.leads = i === 0;
      for (const shard of harness.directory.leaders.keys()) harness.directory.leaders.set(shard, 1);
      return harness;
    });
    for (const id of this.buses.members)
      for (const other of this.buses.others(id)) this.buses.bus(id).linkUp(other);
    this.settle();
  }

  node(id: NodeId): RespHarness {
    const node = this.nodes[id - 1];
    if (node === undefined) throw new Error(`no node ${id}`);
    return node;
  }

  /** Runs all nodes until they are idle. */
  settle(): void {
    do for (const node of this.nodes) node.settle();
    while (this.buses.deliver());
  }

  /** Advances time on all nodes. */
  advance(ms: number): void {
    for (const node of this.nodes) node.time.advance(ms);
    this.settle();
  }

  connect(id: NodeId): FakeStream {
    return this.node(id).connect();
  }

  /** Sends the bytes, runs all nodes until they are idle, and returns the new output. */
  ask(id: NodeId, stream: FakeStream, bytes: string): string {
    const before = stream.text.length;
    this.node(id).send(stream, bytes);
    this.settle();
    return stream.text.slice(before);
  }
}

/** Returns a function that returns the stream's output since its previous call. */
export function newsOf(stream: FakeStream): () => string {
  let seen = stream.text.length;
  return () => {
    const news = stream.text.slice(seen);
    seen = stream.text.length;
    return news;
  };
}
