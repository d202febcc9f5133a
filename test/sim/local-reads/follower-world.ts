/** A cluster with a Redis connection at a leader and one at a follower, which also takes SDK clients and pushes. */
import assert from 'node:assert/strict';

import { must } from '../../../src/foundation/base/index.js';
import { Connection } from '../clients/resp-connection.js';
import type { Machine } from '../world/cluster.js';
import { CacheWorld } from '../worlds/cache-world.js';
import type { PlainWorld } from '../worlds/plain-world.js';
import type { Mode } from './read-world.js';

export const STEADY = { delayMs: [1, 1], loss: 0, duplicate: 0, reorder: 0, resetChance: 0 } as const;

/** With these options, `atFollower` is at a node without a replica, whose neighbor is `follower`. */
export const AT_NEIGHBOR = { nodes: 6, zones: 3 } as const;

export function forwardsOf({ life }: Machine): number {
  return must(life, 'a running node').metrics.sum('forward_total');
}

export function followerOf(world: PlainWorld, shards = [1]): Machine {
  const leaders = shards.map((shard) => world.leaderOf(shard));
  return must(
    world.cluster.machines.find((machine) => !leaders.includes(machine)),
    'a follower',
  );
}

/** With three shards, the keys b and a are in shards 1 and 3. `follower` leads neither. */
export class FollowerWorld extends CacheWorld {
  readonly leader: Machine;
  readonly follower: Machine;
  /** The node of `atFollower`. */
  private readonly entry: Machine;
  readonly atLeader: Connection;
  readonly atFollower: Connection;

  constructor(reads: Mode, shards = 1, options: ConstructorParameters<typeof CacheWorld>[0] = {}) {
    super({ shards, reads, network: STEADY, ...options });
    this.set('rebalance', 'manual');
    this.leader = this.leaderOf(1);
    if (options.zones === undefined) this.entry = this.follower = followerOf(this, [1, shards]);
    else {
      const { machines } = this.cluster;
      this.follower = must(
        machines.find((each) => each !== this.leader && this.hasReplica(each)),
        'a follower',
      );
      this.entry = must(
        machines[(this.follower.index + options.zones) % machines.length],
        'a node in its zone',
      );
      assert.ok(!this.hasReplica(this.entry));
    }
    this.atLeader = this.open(this.leader);
    this.atFollower = this.open(this.entry);
  }

  open({ settings }: Machine, listener = 0): Connection {
    return new Connection(this, settings.resp[listener]?.address ?? '');
  }

  /** Fails if the node of `atFollower` forwards a command to a leader meanwhile. */
  locally<T>(work: () => T): T {
    const before = forwardsOf(this.entry);
    const result = work();
    assert.equal(forwardsOf(this.entry), before, 'the follower forwarded a command');
    return result;
  }

  /** Keeps the follower from applying entries, until the returned function is called. */
  stallFollower(): () => void {
    const { disk } = this.follower;
    const held: (() => void)[] = [];
    disk.hold = (_what, resume) => held.push(resume) > 0;
    return () => {
      disk.hold = null;
      for (const resume of held) resume();
    };
  }

  /** Writes at the leader, and lets the followers apply it. */
  prepare(...commands: string[]): void {
    this.atLeader.ask(...commands);
    this.run(300);
  }

  /** An SDK client all of whose streams end at the follower. */
  connectToFollower(): ReturnType<CacheWorld['connect']> {
    const transport = this.network.cacheTransport(this.loop.owner(), () => this.follower.settings.grpc);
    return this.connect({}, { transport });
  }
}
