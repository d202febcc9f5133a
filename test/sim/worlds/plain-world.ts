/** A cluster of real nodes, three unless told otherwise, in simulated time, without faults unless a test makes some: founded, and ready. */
import { Prng } from '../../../src/base/index.js';
import { SafetyCheckers } from '../checks/checkers.js';
import { nodeUnderTest } from './node-under-test.js';
import { Orphans } from '../checks/orphans.js';
import { SimCluster, type ClusterOptions, type CreateSimNode, type Machine } from '../world/cluster.js';
import { SimLoop } from '../world/loop.js';
import { SimNetwork, type SimNetworkOptions } from '../world/network.js';

const POLL_MS = 20;

export class PlainWorld {
  readonly loop = new SimLoop();
  readonly checkers = new SafetyCheckers(this.loop);
  readonly network: SimNetwork;
  readonly cluster: SimCluster;

  constructor(
    shards: number,
    seed: number,
    options: {
      readonly network?: Partial<SimNetworkOptions>;
      readonly reads?: 'lease' | 'quorum';
      readonly nodes?: number;
      readonly sync?: boolean;
      readonly checkpointEntries?: number;
      readonly feed?: ClusterOptions['feed'];
      /** Another build than the present one, or several. */
      readonly createNode?: CreateSimNode;
      /** The nodes are started, and a test goes on from there. */
      readonly isUnfounded?: boolean;
    } = {},
  ) {
    const prng = new Prng(seed);
    this.network = new SimNetwork(this.loop, prng.stream('network'), options.network ?? {});
    this.cluster = new SimCluster(
      this.loop,
      this.network,
      prng.stream('nodes'),
      options.createNode ?? nodeUnderTest(null),
      this.checkers,
      {
        nodes: options.nodes ?? 3,
        shards,
        replicas: Math.min(3, options.nodes ?? 3),
        checkpointEntries: options.checkpointEntries ?? 1000,
        checkpointBytes: 1 << 20,
        inflightBytesMax: 64 << 20,
        print: null,
        sync: options.sync ?? true,
        feed: options.feed,
        ...(options.reads === undefined ? null : { reads: options.reads }),
      },
    );
    this.cluster.onRestart = (node) => this.checkers.onRestart(node);
    const { loop, cluster, network, checkers } = this;
    const orphans = new Orphans({ loop, cluster, network, truth: checkers.truth });
    loop.afterEvent = () => {
      checkers.check();
      orphans.check();
    };
    let founded = false;
    for (const machine of this.cluster.machines) this.cluster.start(machine);
    if (options.isUnfounded === true) return;
    this.cluster.init(() => {
      founded = true;
    });
    this.until('born', 60_000, () => (founded && this.cluster.ready ? null : 'not ready'));
  }

  /** Runs until nothing is missing; returns how long that took, in simulated milliseconds. */
  until(what: string, msMax: number, missing: () => string | null): number {
    const beginMs = this.loop.now();
    for (;;) {
      const why = missing();
      if (why === null) return this.loop.now() - beginMs;
      if (this.loop.now() > beginMs + msMax) throw new Error(`${what}: not within ${msMax} ms: ${why}`);
      this.loop.runUntil(this.loop.now() + POLL_MS);
    }
  }

  run(ms: number): void {
    this.loop.runUntil(this.loop.now() + ms);
  }

  leaderOf(group: number): Machine {
    const [machine] = this.cluster.leaders(group);
    if (machine === undefined) throw new Error(`group ${group} is not led`);
    return machine;
  }
}
