/**
 * Key changes on the cluster bus. `KeyChangeStreams` sends those of the shards that this node leads, and
 * `KeyChanges` receives those of all shards.
 */
import {
  ByteReader,
  ByteWriter,
  EMPTY_BYTES,
  hasSlots,
  type GroupId,
  type NodeId,
} from '../../base/index.js';
import type { FeedReader, Replica } from '../../group/index.js';
import { EventKind, FeedEvents, type EventName, type FeedPosition } from '../../kv/index.js';
import type { CancelTimer, Timers } from '../../ports/index.js';
import type { ClusterDirectory } from '../gateway-port.js';
import { BusTopic, Interest, type BusListener, type Interests, type MessageBus } from './cluster-bus.js';

const CHECK_MS = 1_000;
/** So many checks after the last user has gone, the leaders are told that nothing is wanted any more. */
const IDLE_CHECKS = 10;

export interface KeyChangeListener {
  /** The key is `bytes[start, end)`, valid during the call. */
  onKeyChange(
    kind: EventKind,
    database: number,
    bytes: Uint8Array,
    start: number,
    end: number,
    name: EventName,
  ): void;
  /** The changes of a turn, all of this shard, have been told. `isLedHere`: they came from a leader on this node. */
  onKeyChangesEnd?(shard: GroupId, isLedHere: boolean): void;
  /** Changes were missed, or may have been. */
  onChangesLost?(): void;
}

export interface KeyChangesDeps {
  readonly bus: MessageBus;
  readonly interests: Interests;
  readonly directory: Pick<ClusterDirectory, 'nodeId' | 'map' | 'leaderOf'>;
  readonly timers: Timers;
  /** Whether anything has come from this node lately. */
  readonly isHeard: (node: NodeId) => boolean;
}

/**
 * Tells this node which keys change, in all shards of the cluster: for keyspace notifications, near caches and watches.
 * The leaders of the shards send them (`KeyChangeStreams`), as long as this node says that it wants them.
 *
 *   keyChangesFrom   u32 shard | u64 from | u64 newest    a leader begins: the changes after version `from` follow
 *   keyChanges       u32 shard | u64 from | (u8 kind | u8 name | u8 database | u16 length | key)…
 *
 * The key of a hand-over is its u64 version, which may jump; listeners don't see it. Otherwise the changes of a shard have
 * versions without gaps, the same on every replica. So a change that comes from two leaders is reported
 * once, and one that is missing is noticed. Then `onChangesLost` is called: any key may have changed.
 */
export class KeyChanges implements BusListener {
  private readonly listeners: KeyChangeListener[] = [];
  private readonly users = new Set<KeyChangeListener>();
  /** By shard, the version of the last change that was told. */
  private readonly versions = new Map<GroupId, number>();
  /** The highest id of a shard with slots when this node began to listen. Later shards are followed from their first change. */
  private lastOldShard = Infinity;
  private readonly reader = new ByteReader(EMPTY_BYTES);
  private cancelCheck: CancelTimer | null = null;
  private idleChecks = 0;

  constructor(private readonly deps: KeyChangesDeps) {
    deps.bus.listen([BusTopic.keyChangesFrom, BusTopic.keyChanges], this);
  }

  /** `listener` hears of changes while anybody wants them. */
  listen(listener: KeyChangeListener): void {
    this.listeners.push(listener);
  }

  /**
   * From now on `user` wants to hear of changes. Returns true if all leaders that can be reached know so; else `done` is called
   * once they do.
   */
  want(user: KeyChangeListener, done: () => void): boolean {
    const { shards } = this.deps.directory.map();
    if (this.cancelCheck === null)
      this.lastOldShard = shards.length === 0 ? Infinity : Math.max(...shards.map(({ id }) => id));
    this.users.add(user);
    this.idleChecks = 0;
    this.cancelCheck ??= this.deps.timers.after(CHECK_MS, () => this.check());
    return this.deps.interests.add(Interest.keyChanges, done);
  }

  release(user: KeyChangeListener): void {
    this.users.delete(user);
  }

  onMessage(_from: NodeId, topic: number, bytes: Uint8Array, start: number, end: number): void {
    this.take(topic, bytes, start, end, false);
  }

  /** A message of a leader, on this or another node. */
  take(topic: number, bytes: Uint8Array, start: number, end: number, isLedHere = true): void {
    if (!this.deps.interests.has(Interest.keyChanges)) return;
    const r = this.reader.reset(bytes, start, end);
    const shard = r.u32();
    const from = r.u64();
    if (topic === BusTopic.keyChangesFrom) this.onStart(shard, from, r.u64());
    else this.onChanges(shard, from, r, isLedHere);
  }

  /** Messages of a node were lost, and perhaps changes of the shards that it leads. */
  onGap(): void {
    this.lose();
  }

  private lastVersionOf(shard: GroupId): number | undefined {
    return this.versions.get(shard) ?? (shard > this.lastOldShard ? 0 : undefined);
  }

  private onStart(shard: GroupId, from: number, newest: number): void {
    const last = this.lastVersionOf(shard);
    if (last !== undefined && from <= last && last <= newest) return;
    // Changes before `newest` are none of this node's business if it has just begun to listen. A shard that has fewer changes
    // than were told before was recovered without its last ones.
    this.versions.set(shard, last === undefined ? newest : from);
    this.lose();
  }

  private onChanges(shard: GroupId, from: number, r: ByteReader, isLedHere: boolean): void {
    const last = this.lastVersionOf(shard) ?? -1;
    if (last < from) this.lose();
    let version = from;
    while (r.remaining > 0) {
      const kind = r.u8() as EventKind;
      const name = r.u8() as EventName;
      const database = r.u8();
      const length = r.u16();
      const start = r.position;
      r.skip(length);
      const isHandOver = kind === EventKind.handOver;
      version = isHandOver ? new ByteReader(r.buffer, start, start + length).u64() : version + 1;
      if (isHandOver || version <= last) continue;
      for (const listener of this.listeners) {
        listener.onKeyChange(kind, database, r.buffer, start, start + length, name);
      }
    }
    if (version > last) this.versions.set(shard, version);
    for (const listener of this.listeners) listener.onKeyChangesEnd?.(shard, isLedHere);
  }

  private lose(): void {
    if (!this.deps.interests.has(Interest.keyChanges)) return;
    for (const listener of this.listeners) listener.onChangesLost?.();
  }

  private check(): void {
    this.cancelCheck = null;
    const { interests, timers } = this.deps;
    this.idleChecks = this.users.size > 0 ? 0 : this.idleChecks + 1;
    if (this.idleChecks >= IDLE_CHECKS) {
      interests.remove(Interest.keyChanges);
      this.versions.clear();
      return;
    }
    // Commands find a way around a broken link, and changes don't. A node that stands still leaves its links open.
    if (this.users.size > 0 && this.isBlind) this.lose();
    this.cancelCheck = timers.after(CHECK_MS, () => this.check());
  }

  /** Whether some shard has no leader that is known here, or one that can't send its changes: it may have lost its last ones. */
  private get isBlind(): boolean {
    const { bus, directory, isHeard } = this.deps;
    return directory.map().allShards.some((shard) => {
      const { id } = shard;
      // A new shard has had no changes, but a merged one may not have sent its last ones.
      if (!hasSlots(shard) && (this.versions.get(id) ?? 0) === 0) return false;
      const leader = directory.leaderOf(id);
      return leader === 0 || (leader !== directory.nodeId && !(bus.isUp(leader) && isHeard(leader)));
    });
  }
}

const VERSION_BYTES = 8;
/** Changes with which a new leader begins. */
const REPEATED_MAX = 1_000;
/** What is read of one shard before it is the turn of others. */
const READ_BYTES_MAX = 64 * 1024;

export interface KeyChangeStreamsDeps {
  readonly bus: MessageBus;
  readonly interests: Interests;
  readonly timers: Timers;
  /** Gets the changes that this node itself wants. */
  readonly changes: Pick<KeyChanges, 'take'>;
  readonly replicas: () => Iterable<Pick<Replica, 'group' | 'serves' | 'feed'>>;
}

interface Stream {
  readonly group: GroupId;
  readonly reader: FeedReader;
  position: FeedPosition;
  /** There may be changes behind the position. */
  isDue: boolean;
}

/**
 * Sends the changes of the shards that this node leads to the nodes that want them. While nobody does, the
 * shards' change feeds are not read.
 *
 * A new leader begins with changes that the leader before it has probably sent already. Their receivers know them by their
 * versions. So nothing is lost when a leadership moves, or its node is killed, unless very much has changed just before.
 */
export class KeyChangeStreams {
  private readonly streams = new Map<GroupId, Stream>();
  /** The nodes that were told where each stream begins; 0 stands for this node. */
  private told = new Set<NodeId>();
  private isScheduled = false;
  private isStopped = false;
  private readonly events = new FeedEvents();
  private readonly read = new ByteWriter(1024);
  private readonly w = new ByteWriter(1024);

  constructor(private readonly deps: KeyChangeStreamsDeps) {
    deps.interests.onChange(() => this.update());
  }

  /** Shards whose changes are being read. */
  get openCount(): number {
    return this.streams.size;
  }

  /** Other nodes want changes, or this one leads other shards. */
  update(): void {
    if (this.isStopped) return;
    const { interests, replicas } = this.deps;
    const wanting = new Set(interests.nodesWanting(Interest.keyChanges));
    if (interests.has(Interest.keyChanges)) wanting.add(0);
    const led = new Set<GroupId>();
    if (wanting.size > 0) {
      for (const replica of replicas()) {
        if (replica.serves && (this.streams.has(replica.group) || this.open(replica))) led.add(replica.group);
      }
    }
    for (const stream of this.streams.values()) if (!led.has(stream.group)) this.close(stream);
    const { told } = this;
    this.told = wanting;
    for (const node of wanting) {
      if (told.has(node)) continue;
      for (const stream of this.streams.values()) {
        this.tellStart(stream, stream.reader.newest?.version ?? stream.position.version, [node]);
      }
    }
  }

  poll(): void {
    this.update();
  }

  stop(): void {
    this.isStopped = true;
    for (const stream of this.streams.values()) this.close(stream);
  }

  private open(replica: Pick<Replica, 'group' | 'feed'>): boolean {
    const { group } = replica;
    const reader = replica.feed.open(() => this.onMore(group));
    if (reader === null) return false;
    const position = reader.recent(REPEATED_MAX);
    const newest = reader.newest;
    if (position === null || newest === null) {
      reader.close();
      return false;
    }
    const stream = { group, reader, position, isDue: true };
    this.streams.set(group, stream);
    this.tellStart(stream, newest.version, this.told);
    this.schedule();
    return true;
  }

  private close(stream: Stream): void {
    stream.reader.close();
    this.streams.delete(stream.group);
  }

  private onMore(group: GroupId): void {
    const stream = this.streams.get(group);
    if (stream === undefined) return;
    stream.isDue = true;
    this.schedule();
  }

  private schedule(): void {
    if (this.isScheduled) return;
    this.isScheduled = true;
    this.deps.timers.soon(() => {
      this.isScheduled = false;
      for (const stream of this.streams.values()) if (stream.isDue) this.sendNext(stream);
    });
  }

  private sendNext(stream: Stream): void {
    const { read } = this;
    read.reset();
    const from = stream.position.version;
    const answer = stream.reader.read(stream.position, READ_BYTES_MAX, read);
    stream.isDue = false;
    switch (answer.kind) {
      case 'changes':
        stream.position = answer.next;
        stream.isDue = true;
        this.schedule();
        return this.sendChanges(stream.group, from);
      case 'end':
        stream.position = answer.next;
        return;
      case 'too_old':
      case 'other_history':
        // The receivers notice that changes are missing.
        stream.position = answer.newest;
        stream.isDue = true;
        this.schedule();
        return this.tellStart(stream, answer.newest.version, this.told);
      case 'ahead':
      case 'unavailable':
    }
  }

  /** Tells nodes that the changes behind the stream's position follow. */
  private tellStart(stream: Stream, newest: number, nodes: Iterable<NodeId>): void {
    this.w.reset();
    this.w.u32(stream.group);
    this.w.u64(stream.position.version);
    this.w.u64(newest);
    this.send(BusTopic.keyChangesFrom, nodes);
  }

  private sendChanges(group: GroupId, from: number): void {
    const { w, read } = this;
    w.reset();
    w.u32(group);
    w.u64(from);
    const events = this.events.reset(read.buffer, 0, read.length);
    while (events.next()) {
      w.u8(events.kind);
      w.u8(events.name);
      w.u8(events.database);
      if (events.kind === EventKind.handOver) {
        w.u16(VERSION_BYTES);
        w.u64(events.version);
        continue;
      }
      w.u16(events.keyEnd - events.keyStart);
      w.bytes(events.keyBytes, events.keyStart, events.keyEnd);
    }
    this.send(BusTopic.keyChanges, this.told);
  }

  private send(topic: BusTopic, nodes: Iterable<NodeId>): void {
    const { bus, changes } = this.deps;
    for (const node of nodes) {
      if (node === 0) changes.take(topic, this.w.buffer, 0, this.w.length);
      else bus.send(node, topic, this.w.buffer, 0, this.w.length);
    }
  }
}
