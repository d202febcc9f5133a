/**
 * Nodes with a real host and real replicas of some groups, connected in memory. Only the sockets and disks are fake.
 */
import { MetricsRegistry, type GroupId } from '../../../src/foundation/base/index.js';
import { ShardReplica } from '../../../src/replication/shard-replica/index.js';
import { Host, type HostOptions } from '../../../src/replication/host/index.js';
import { createKv, type Kv } from '../../../src/shard/kv/index.js';
import { createRaft, type RaftOptions, type RoleChange } from '../../../src/replication/raft/index.js';
import { MemoryPeers } from './peers.js';
import { MemoryCheckpointStore, MemoryLogStore } from './stores.js';
import { LoopWorld, quietLogger } from './world.js';
import { makeInitial, makeOptions } from '../raft/builders.js';

export const TICK_MS = 10;
export const DISK_STALL_MS = 500;

export interface TestCheckpoints {
  readonly bytes: number;
  readonly entries: number;
  readonly logBytesMax?: number;
}
export const ELECTION_MS = 10 * TICK_MS;
const QUIESCE_TICKS = 20;

export class TestNode {
  readonly clock;
  readonly host: Host;
  readonly store: MemoryLogStore;
  readonly checkpoints: MemoryCheckpointStore;
  readonly metrics = new MetricsRegistry();
  readonly machines = new Map<GroupId, Kv>();
  readonly unknown: { group: GroupId; to: number }[] = [];
  readonly removals: { group: GroupId; version: number }[] = [];
  readonly roles: { group: GroupId; change: RoleChange }[] = [];
  readonly fatals: string[] = [];
  readonly newMaps: number[] = [];

  constructor(
    readonly cluster: TestHosts,
    readonly id: number,
    wallOffsetMs: number,
    rate: number,
  ) {
    const { world } = cluster;
    this.clock = world.nodeClock(wallOffsetMs, rate);
    const timers = world.timersOf(this.clock);
    this.store = new MemoryLogStore((run) => timers.after(cluster.flushMs(id), run));
    this.checkpoints = new MemoryCheckpointStore((run) => timers.soon(run));
    const options: HostOptions = {
      nodeId: id,
      get bootNumber() {
        return cluster.bootNumber(id);
      },
      tickMs: TICK_MS,
      diskStallMs: DISK_STALL_MS,
      snapshotBytesPerSecond: cluster.snapshotBytesPerSecond,
      hasRoomFor: (bytes) => bytes <= cluster.freeBytes(id),
      heartbeatTicks: 2,
      electionTicks: 10,
      clock: this.clock,
      timers,
      logger: quietLogger,
      metrics: this.metrics,
      store: this.store,
      checkpoints: this.checkpoints,
      peers: cluster.peers.networkOf(id),
      observer: null,
      fatal: (reason) => this.fatals.push(reason),
      // Replica N of every group is on node N.
      nodeOf: (_group, replica: number) => replica,
      mapVersion: () => 1,
      usesLeases: () => (cluster.raftOptions.lease ?? null) !== null,
      machines: () => new Map(cluster.nodes.map((node) => [node.id, node.id])),
      isStopping: (node) => cluster.stopping.has(node),
      evictsLeaders: (node) => cluster.evictsLeaders.has(node),
      isOutsideLeaderZones: () => false,
      onRoleChange: (replica, change) => this.roles.push({ group: replica.group, change }),
      onMapVersion: (_from, version) => this.newMaps.push(version),
      onUnknownReplica: (group, message) => this.unknown.push({ group, to: message.to }),
      onConfiguration: () => undefined,
      onRemoved: (replica, version) => this.removals.push({ group: replica.group, version }),
      onMachineFailed: () => {
        throw new Error('a state machine threw');
      },
      onSuspectFollower: () => undefined,
    };
    this.host = new Host(options);
    cluster.peers.attach(id, {
      onFrame: (from, channel, frame) => {
        if (channel === 'raft') this.host.onRaftFrame(from, frame);
        if (channel === 'bulk') this.host.onBulkFrame(from, frame);
      },
      onLinkDown: (node, channel) => this.host.onLinkDown(node, channel),
      onDrain: (node, channel) => {
        if (channel === 'bulk') this.host.onBulkDrain(node);
      },
    });
  }

  addReplica(
    group: GroupId,
    voters: readonly number[],
    checkpoints: TestCheckpoints = { bytes: 1 << 30, entries: 1 << 30 },
    suspect: string | null = null,
  ): ShardReplica {
    const prng = this.cluster.world.prng.stream(`raft ${this.id} ${group}`);
    const machine = createKv({ hashSeed: group, valueBytesMax: 1 << 23, firstSlot: 0, lastSlot: 16383 });
    this.machines.set(group, machine);
    const replica = new ShardReplica({
      group,
      id: this.id,
      raft: createRaft(
        makeOptions(this.id, {
          random: (limit) => prng.below(limit),
          preVote: true,
          checkQuorum: true,
          suspect: suspect !== null,
          ...this.cluster.raftOptions,
          quiesceTicks: QUIESCE_TICKS,
        }),
        makeInitial(voters),
      ),
      machine,
      appliedIndex: 0,
      suspect,
      checkpointLimits: { logBytesMax: Infinity, ...checkpoints },
      host: this.host,
      logger: quietLogger,
    });
    this.host.addReplica(replica);
    return replica;
  }

  replica(group: GroupId): ShardReplica {
    const replica = this.host.shard(group);
    if (replica === null) throw new Error(`no replica of group ${group} on node ${this.id}`);
    return replica;
  }

  count(name: string, labels: Readonly<Record<string, string>> = {}): number {
    const family = this.metrics.list().find((f) => f.name === name);
    let sum = 0;
    for (const { labels: own, cell } of family?.cells ?? []) {
      const agrees = Object.entries(labels).every(([key, value]) => own[key] === value);
      if (agrees && 'value' in cell) sum += cell.value;
    }
    return sum;
  }
}

export class TestHosts {
  readonly world: LoopWorld;
  readonly peers: MemoryPeers;
  readonly nodes: TestNode[] = [];
  readonly raftOptions: Partial<RaftOptions>;
  flushMs: (node: number) => number = () => 2;
  freeBytes: (node: number) => number = () => Infinity;
  /** The boot number that peers see. A higher number means that the node restarted. */
  bootNumber: (node: number) => number = () => 1;
  /** Nodes that report that they are shutting down. */
  readonly stopping = new Set<number>();
  /** Nodes that must not lead any group. */
  readonly evictsLeaders = new Set<number>();
  readonly snapshotBytesPerSecond: number;

  constructor(
    count: number,
    options: {
      seed?: number;
      remember?: boolean;
      wallOffsetsMs?: readonly number[];
      snapshotBytesPerSecond?: number;
      /** Each node's clock speed relative to real time. */
      rates?: readonly number[];
      raft?: Partial<RaftOptions>;
    } = {},
  ) {
    this.raftOptions = options.raft ?? {};
    this.snapshotBytesPerSecond = options.snapshotBytesPerSecond ?? 1 << 30;
    this.world = new LoopWorld(options.seed);
    this.peers = new MemoryPeers(this.world.loop, options.remember ?? false);
    for (let id = 1; id <= count; id++) {
      this.nodes.push(
        new TestNode(this, id, options.wallOffsetsMs?.[id - 1] ?? 0, options.rates?.[id - 1] ?? 1),
      );
    }
  }

  node(id: number): TestNode {
    const node = this.nodes[id - 1];
    if (node === undefined) throw new Error(`no node ${id}`);
    return node;
  }

  addGroup(group: GroupId, checkpoints?: TestCheckpoints): void {
    const voters = this.nodes.map((node) => node.id);
    for (const node of this.nodes) node.addReplica(group, voters, checkpoints);
  }

  start(): this {
    for (const node of this.nodes) node.host.start();
    return this;
  }

  /** Waits for a serving leader. If there are several, returns the one with the highest term. */
  leader(group: GroupId, except: number = 0): TestNode {
    const serving = (): TestNode[] =>
      this.nodes.filter((node) => node.id !== except && node.host.replica(group)?.serves === true);
    this.world.until(() => serving().length > 0, `group ${group} has a leader`);
    return serving().sort((a, b) => b.replica(group).raft.term - a.replica(group).raft.term)[0] as TestNode;
  }

  /** Whether all of the group's replicas have the same applied index and state. */
  agree(group: GroupId): boolean {
    const first = this.node(1).replica(group);
    return this.nodes.every((node) => {
      const replica = node.replica(group);
      return (
        replica.appliedIndex === first.appliedIndex &&
        replica.machine.stateHash() === first.machine.stateHash() &&
        replica.appliedIndex === replica.raft.lastIndex
      );
    });
  }
}
