/**
 * One real replica (Raft core and state machine) on a manual host. The test runs each turn and decides when writes
 * become durable.
 */
import {
  LargeBuffers,
  MetricsRegistry,
  TimeSource,
  type MemoryPressure,
} from '../../../src/foundation/base/index.js';
import { decodeBulkFrame, type BulkFrame } from '../../../src/replication/codec/index.js';
import {
  createGroupMetrics,
  LargeRequestSlot,
  type Replica,
  SnapshotTraffic,
  type GroupMetrics,
  type ReplicaHost,
} from '../../../src/replication/group/index.js';
import { ShardReplica } from '../../../src/replication/shard-replica/index.js';
import { createKv, type Kv } from '../../../src/shard/kv/index.js';
import {
  createRaft,
  type Message,
  type RaftOptions,
  type RoleChange,
} from '../../../src/replication/raft/index.js';
import { LoopWorld, quietLogger, throwingFatal } from './world.js';
import { MemoryCheckpointStore, MemoryLogStore } from './stores.js';
import { makeInitial, makeMessage, makeOptions } from '../raft/builders.js';

interface Waiting {
  readonly replica: Replica;
  readonly number: number;
  readonly messages: readonly Message[];
}

/** A host whose turns are driven by the test. */
export class ManualHost implements ReplicaHost {
  readonly tickMs = 50;
  readonly nodeId = 1;
  readonly clock;
  readonly store: MemoryLogStore;
  readonly checkpoints: MemoryCheckpointStore;
  readonly metrics: GroupMetrics = createGroupMetrics(new MetricsRegistry());
  readonly snapshotTraffic = new SnapshotTraffic(1 << 30);
  readonly largeRequestSlot = new LargeRequestSlot();
  readonly largeBuffers = new LargeBuffers((run) => this.world.timers.soon(run));
  readonly after = (ms: number, run: () => void): void => void this.world.timers.after(ms, run);
  readonly observer = null;
  readonly stages = null;
  readonly fatal = throwingFatal;
  readonly sent: Message[] = [];
  readonly bulk: BulkFrame[] = [];
  readonly roles: RoleChange[] = [];
  /** Configuration versions that took effect, and those that excluded this replica. */
  readonly configurations: number[] = [];
  readonly removals: number[] = [];
  suspects = 0;
  usesLeases = false;
  isNodeRestarting = false;
  hasWaitingCheckpoints = false;
  readonly postponesCheckpoints = false;
  /** Readys that are waiting for their writes to become durable, in order. */
  unsaved: Waiting[] = [];
  readonly silent: Replica[] = [];
  private callbacks: (() => void)[] = [];
  private transfers = 0;
  dirty = false;

  constructor(readonly world: LoopWorld) {
    this.clock = world.clock;
    const later = (run: () => void): void => world.timers.soon(run);
    this.store = new MemoryLogStore(later);
    this.checkpoints = new MemoryCheckpointStore(later);
  }

  /** Makes all writes so far durable. */
  persist(): void {
    const done = this.unsaved;
    this.unsaved = [];
    for (const { replica, number } of done) replica.onPersisted(number);
    for (const { messages } of done) this.sent.push(...messages);
    for (const run of this.callbacks.splice(0)) run();
  }

  readonly clusterClock = {
    nowMs: () => this.clock.wallMs(),
    source: TimeSource.majority,
    aheadOfWallMs: 0,
    isInDoubt: false,
  };

  markDirty(): void {
    this.dirty = true;
  }

  onWriteSubmitted(): void {
    this.dirty = true;
  }

  send(_group: number, message: Message): void {
    this.sent.push(message);
  }

  afterPersist(replica: Replica, number: number, mustPersist: boolean, messages: readonly Message[]): void {
    if (!mustPersist && this.unsaved.length === 0) {
      replica.onPersisted(number);
      this.sent.push(...messages);
    } else {
      this.unsaved.push({ replica, number, messages });
    }
  }

  whenDurable(run: () => void): void {
    this.callbacks.push(run);
  }

  /** Replica N is on node N. */
  nodeOf(_group: number, replica: number): number {
    return replica;
  }

  nearestNodeOf(): number {
    return 0;
  }

  /** Reads don't wait for each other here, so each turn's reads get a round. */
  afterReadWait(run: () => void): void {
    run();
  }

  onConfiguration(replica: Replica): void {
    this.configurations.push(replica.configuration.version);
  }

  onRemoved(_replica: Replica, version: number): void {
    this.removals.push(version);
  }

  onSuspectFollower(): void {
    this.suspects++;
  }

  queueCheckpoint(start: (done: () => void) => void): void {
    start(() => undefined);
  }

  sendBulk(_node: number, frame: Uint8Array): boolean {
    this.bulk.push(decodeBulkFrame(frame.slice()));
    return true;
  }

  nextTransferId(): number {
    return ++this.transfers;
  }

  readonly memoryPressures = new Map<number, MemoryPressure>();

  isNodeDown(): boolean {
    return false;
  }

  onMachineFailed(): void {
    throw new Error('the state machine threw');
  }

  onMarkedSuspect(replica: Replica): void {
    this.silent.push(replica);
  }

  onRoleChange(_replica: Replica, change: RoleChange): void {
    this.roles.push(change);
  }
}

export class ReplicaUnderTest {
  readonly world = new LoopWorld();
  readonly host = new ManualHost(this.world);
  readonly kv: Kv = createKv({ hashSeed: 7, valueBytesMax: 1 << 20, firstSlot: 0, lastSlot: 16383 });
  readonly replica: ShardReplica;

  constructor(
    readonly voters: readonly number[] = [1],
    options: Partial<RaftOptions> = {},
    machine: Kv | null = null,
    checkpoints = { bytes: 1 << 30, entries: 1 << 30 },
    group = 1,
  ) {
    this.host.usesLeases = (options.lease ?? null) !== null;
    this.replica = new ShardReplica({
      group,
      id: 1,
      raft: createRaft(makeOptions(1, options), makeInitial(voters)),
      machine: machine ?? this.kv,
      appliedIndex: 0,
      suspect: null,
      checkpointLimits: { ...checkpoints, logBytesMax: Infinity },
      host: this.host,
      logger: quietLogger,
    });
  }

  /** Runs one turn as the host would, without making anything durable. */
  turn(): void {
    this.host.dirty = false;
    this.replica.propose();
    this.replica.requestReadIndexes();
    this.replica.processReady();
    this.replica.applyCommitted(Infinity);
    this.replica.processReady();
  }

  /** Runs turns and persists their writes until there is nothing left to do. */
  settle(): void {
    for (let i = 0; i < 100; i++) {
      this.turn();
      this.host.persist();
      if (!this.host.dirty && this.host.unsaved.length === 0) return;
    }
    throw new Error('the replica never rests');
  }

  /** Makes the replica the leader and commits an entry in its term. */
  lead(): this {
    this.replica.raft.campaign();
    this.settle();
    for (const from of this.others()) {
      this.step('vote_response', { from });
      if (this.replica.raft.role === 'leader') break;
    }
    this.settle();
    this.acknowledge();
    this.settle();
    if (!this.replica.serves) throw new Error('does not lead');
    this.host.sent.length = 0;
    return this;
  }

  step(type: Parameters<typeof makeMessage>[0], fields: Record<string, unknown>): void {
    this.replica.step(makeMessage(type, { term: this.replica.raft.term, ...fields }));
  }

  /** The other voters acknowledge the entries up to `index`, which defaults to the whole log. */
  acknowledge(index = this.replica.raft.lastIndex): void {
    for (const from of this.others()) this.step('append_response', { from, index });
  }

  /** The other voters confirm the newest read round. */
  confirmReads(): void {
    const rounds = this.host.sent.filter((m) => m.type === 'read_round');
    const round = Math.max(0, ...rounds.map((m) => m.round));
    for (const from of this.others()) this.step('read_round_response', { from, round });
  }

  others(): number[] {
    return this.voters.filter((id) => id !== 1);
  }

  /** The bytes of each entry in the replica's log, in order. */
  entries(): Uint8Array[] {
    return this.host.store.logOf(this.replica.group).entries.map((entry) => entry.data);
  }
}
