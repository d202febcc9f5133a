/**
 * Key changes on the cluster bus. `KeyChangeStreams` sends the changes of the shards that this node leads, and
 * `KeyChanges` receives the changes of all shards.
 */
import {
  ByteReader,
  ByteWriter,
  EMPTY_BYTES,
  hasSlots,
  type GroupId,
  type NodeId,
  type Term,
} from '../../foundation/base/index.js';
import type { FeedReader, ShardReplica } from '../../replication/shard-replica/index.js';
import {
  EventKind,
  FeedEvents,
  type EventName,
  type FeedPosition,
  isMoveTarget,
  type Prior,
} from '../../shard/kv/index.js';
import type { CancelTimer, Timers } from '../../foundation/ports/index.js';
import type { ClusterDirectory } from '../../foundation/topology/index.js';
import { BusTopic, Interest, type BusListener, type Interests, type MessageBus } from './cluster-bus.js';
import { ShardPositions } from './shard-positions.js';

const CHECK_MS = 1_000;
/** Once nothing on this node needs changes anymore, the node withdraws its interest after this many checks. */
const IDLE_CHECKS = 10;
/** A flag in the byte that has a change's `Prior` and database. */
const HAS_FIELDS = 0x80;

export interface KeyChangeListener {
  /** The key is `bytes[start, end)`. It and `fields` (shard/kv/feed/changed-fields.ts) are valid during the call. */
  onKeyChange(
    kind: EventKind,
    database: number,
    bytes: Uint8Array,
    start: number,
    end: number,
    name: EventName,
    prior: Prior,
    version: number,
    fields: Uint8Array,
  ): void;
  /** Marks the end of one shard's batch of changes. `isLedHere` is true if the shard's leader is on this node. */
  onKeyChangesEnd?(shard: GroupId, isLedHere: boolean): void;
  /** Changes were missed, or may have been. */
  onChangesLost?(): void;
  /** Changes of this shard were left out, and will never be reported. It precedes the shard's later changes. */
  onChangesSkipped?(shard: GroupId): void;
}

export interface KeyChangesDeps {
  readonly bus: MessageBus;
  readonly interests: Interests;
  readonly directory: Pick<ClusterDirectory, 'nodeId' | 'map' | 'leaderOf'>;
  readonly timers: Timers;
  /** Whether anything has been received from the given node recently. */
  readonly isHeard: (node: NodeId) => boolean;
}

/**
 * Receives the key changes of all shards, for keyspace notifications, near caches and watches. Each shard's leader
 * sends them (`KeyChangeStreams`) for as long as this node is interested.
 *
 *   keyChangesFrom    u32 shard | u64 from | u64 newest | u64 its term | u8 1 if it answers `keyChangesAgain`
 *   keyChanges        u32 shard | u64 from | (u8 kind | u8 name | u8 `Prior` and database | u16 length | key)…
 *   keyChangesAgain   u32 shard | u64 version
 *
 * `keyChangesFrom` starts a stream: the changes after version `from` follow.
 *
 * With `HAS_FIELDS`, the key is followed by a u16 length and a list of hash fields.
 *
 * A shard's changes have consecutive versions that are the same on every replica. A change that arrives from two
 * leaders is therefore reported only once, and a missing change is detected. In that case `onChangesLost` is called,
 * and the leader is asked to go back. If it can't, `onChangesSkipped` is called. The version skips ahead only at a slot
 * migration event, which marks a transfer of keys between shards. That event carries its u64 version in the key field,
 * and isn't passed to listeners.
 */
export class KeyChanges implements BusListener {
  private readonly listeners: KeyChangeListener[] = [];
  private readonly users = new Set<KeyChangeListener>();
  /** The version of the last change that was reported for each shard. */
  readonly versions: ShardPositions;
  /** The shards whose leaders have been asked to go back. */
  private readonly behind = new Set<GroupId>();
  private readonly reader = new ByteReader(EMPTY_BYTES);
  private cancelCheck: CancelTimer | null = null;
  private idleChecks = 0;
  /**
   * Reports the latest changes of the shards that this node leads now, instead of in the next turn. A client may already
   * know that their writes have succeeded. `KeyChangeStreams` sets it.
   */
  catchUp: () => void = () => undefined;
  /** Like `keyChangesAgain`, for a shard that this node leads. `KeyChangeStreams` sets it. */
  rewind: (shard: GroupId, version: number) => void = () => undefined;

  constructor(private readonly deps: KeyChangesDeps) {
    this.versions = new ShardPositions(deps.directory, deps.timers);
    deps.bus.listen([BusTopic.keyChangesFrom, BusTopic.keyChanges], this);
  }

  /** Registers a listener. It receives changes only while this node is interested in them (see `want`). */
  listen(listener: KeyChangeListener): void {
    this.listeners.push(listener);
  }

  /**
   * Registers `user`'s interest in changes. Returns true if all reachable leaders have already acknowledged the
   * interest. Otherwise calls `done` once they have.
   */
  want(user: KeyChangeListener, done: () => void): boolean {
    this.versions.begin();
    this.users.add(user);
    this.idleChecks = 0;
    this.cancelCheck ??= this.deps.timers.after(CHECK_MS, () => this.check());
    return this.deps.interests.add(Interest.keyChanges, done);
  }

  release(user: KeyChangeListener): void {
    this.users.delete(user);
  }

  onMessage(from: NodeId, topic: number, bytes: Uint8Array, start: number, end: number): void {
    this.take(topic, bytes, start, end, from);
  }

  /** Handles a message from a shard's leader. 0 stands for this node. */
  take(topic: number, bytes: Uint8Array, start: number, end: number, leader: NodeId = 0): void {
    if (!this.deps.interests.has(Interest.keyChanges)) return;
    const r = this.reader.reset(bytes, start, end);
    const shard = r.u32();
    const from = r.u64();
    if (topic === BusTopic.keyChangesFrom) this.onStart(shard, leader, from, r.u64(), r.u64(), r.u8() === 1);
    else this.onChanges(shard, leader, from, r);
  }

  /** Messages from a node were lost, possibly including changes of the shards that it leads. */
  onGap(): void {
    this.reportLoss();
  }

  /** The version of the last change that has arrived from the shard, if it is known. */
  versionOf(shard: GroupId): number | undefined {
    return this.versions.of(shard);
  }

  private onStart(
    shard: GroupId,
    leader: NodeId,
    from: number,
    newest: number,
    term: Term,
    isAnswer: boolean,
  ): void {
    const start = this.versions.onAnnounced(shard, term, newest);
    const hasGap = start === 'continues' && from > (this.versions.of(shard) ?? 0);
    this.behind.delete(shard);
    if (start === 'continues' && !hasGap) return;
    this.reportLoss();
    if (hasGap && !isAnswer) return this.askAgain(shard, leader);
    this.versions.set(shard, newest);
    if (start !== 'begins') for (const listener of this.listeners) listener.onChangesSkipped?.(shard);
  }

  private askAgain(shard: GroupId, leader: NodeId): void {
    const { bus, timers } = this.deps;
    const version = this.versions.of(shard) ?? Number.MAX_SAFE_INTEGER;
    this.behind.add(shard);
    if (leader === 0) return timers.soon(() => this.rewind(shard, version));
    const w = new ByteWriter(12);
    w.u32(shard);
    w.u64(version);
    bus.send(leader, BusTopic.keyChangesAgain, w.view());
  }

  private onChanges(shard: GroupId, leader: NodeId, from: number, r: ByteReader): void {
    const last = this.versions.of(shard);
    if (last === undefined || last < from) {
      this.reportLoss();
      if (!this.behind.has(shard)) this.askAgain(shard, leader);
      return;
    }
    let version = from;
    while (r.remaining > 0) {
      const kind = r.u8() as EventKind;
      const name = r.u8() as EventName;
      const packed = r.u8();
      const length = r.u16();
      const start = r.position;
      r.skip(length);
      const fields = (packed & HAS_FIELDS) === 0 ? EMPTY_BYTES : r.view(r.u16());
      const isSlotMigration = kind === EventKind.slotMigration;
      version = isSlotMigration ? new ByteReader(r.buffer, start, start + length).u64() : version + 1;
      if (isSlotMigration || version <= last) continue;
      for (const listener of this.listeners) {
        listener.onKeyChange(
          kind,
          packed & 0xf,
          r.buffer,
          start,
          start + length,
          name,
          ((packed & ~HAS_FIELDS) >>> 4) as Prior,
          version,
          fields,
        );
      }
    }
    if (version > last) this.versions.set(shard, version);
    for (const listener of this.listeners) listener.onKeyChangesEnd?.(shard, leader === 0);
  }

  private reportLoss(): void {
    if (!this.deps.interests.has(Interest.keyChanges)) return;
    for (const listener of this.listeners) listener.onChangesLost?.();
  }

  private check(): void {
    this.cancelCheck = null;
    const { interests, timers, directory } = this.deps;
    this.idleChecks = this.users.size > 0 ? 0 : this.idleChecks + 1;
    if (this.idleChecks >= IDLE_CHECKS) {
      interests.remove(Interest.keyChanges);
      this.versions.end();
      this.behind.clear();
      return;
    }
    // A request or its answer may have been lost.
    for (const shard of this.behind) {
      const leader = directory.leaderOf(shard);
      if (leader !== 0) this.askAgain(shard, leader === directory.nodeId ? 0 : leader);
    }
    // Changes can go missing without `onGap` being called. If the link to a leader breaks, commands are relayed through
    // another node, but changes aren't. Also, a stalled leader keeps its links open but sends no changes.
    if (this.users.size > 0 && this.mayMissChanges) this.reportLoss();
    this.cancelCheck = timers.after(CHECK_MS, () => this.check());
  }

  /** Whether some shard's latest changes may be missing, because its leader is unknown or can't reach this node. */
  private get mayMissChanges(): boolean {
    const { bus, directory, isHeard } = this.deps;
    return directory.map().allShards.some((shard) => {
      const { id } = shard;
      // Skip a shard that a split is still filling, because it has no changes yet. A shard that was merged into another
      // has no slots either, but isn't skipped, because its last changes may still be unsent.
      if (!hasSlots(shard) && (this.versions.of(id) ?? 0) === 0) return false;
      if (this.behind.has(id)) return true;
      const leader = directory.leaderOf(id);
      return leader === 0 || (leader !== directory.nodeId && !(bus.isUp(leader) && isHeard(leader)));
    });
  }
}

const VERSION_BYTES = 8;
/** How many recent changes a new leader resends. */
const REPEATED_MAX = 1_000;
/** How much is read from one shard before other shards get a turn. */
const READ_BYTES_MAX = 64 * 1024;

export interface KeyChangeStreamsDeps {
  readonly bus: MessageBus;
  readonly interests: Interests;
  readonly timers: Timers;
  /** Receives the changes locally if this node is interested in them too. */
  readonly changes: Pick<KeyChanges, 'take' | 'catchUp' | 'rewind'>;
  readonly replicas: () => Iterable<Pick<ShardReplica, 'group' | 'serves' | 'feed'>>;
}

interface Stream {
  readonly group: GroupId;
  readonly reader: FeedReader;
  position: FeedPosition;
  /** True if there may be changes after `position`. */
  isDue: boolean;
}

/**
 * Sends the changes of the shards that this node leads to the nodes that want them. If no node does, the shards' change
 * feeds aren't read.
 *
 * A new leader starts by resending changes that the previous leader has probably sent already, and receivers drop the
 * duplicates by version. A receiver that lacks older ones asks for them, so nothing is lost as long as the change feed
 * has it.
 */
export class KeyChangeStreams implements BusListener {
  private readonly streams = new Map<GroupId, Stream>();
  /** The nodes that have been sent each stream's starting position. 0 stands for this node. */
  private receivers = new Set<NodeId>();
  private isScheduled = false;
  private isStopped = false;
  /** Whether a shard has changed since the streams were last read. */
  private hasNews = false;
  private readonly events = new FeedEvents();
  private readonly read = new ByteWriter(1024);
  private readonly w = new ByteWriter(1024);

  constructor(private readonly deps: KeyChangeStreamsDeps) {
    deps.interests.onChange(() => this.update());
    deps.bus.listen([BusTopic.keyChangesAgain], this);
    deps.changes.rewind = (shard, version) => this.rewind(0, shard, version);
    deps.changes.catchUp = () => {
      if (this.hasNews) this.sendDue();
    };
  }

  /** The number of shards whose changes are being read. */
  get openCount(): number {
    return this.streams.size;
  }

  /** Call this when the set of interested nodes or the set of shards that this node leads has changed. */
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
    const { receivers } = this;
    this.receivers = wanting;
    const added = [...wanting].filter((node) => !receivers.has(node));
    if (added.length > 0) for (const stream of this.streams.values()) this.sendStart(stream, added);
  }

  poll(): void {
    this.update();
  }

  /** The node gets the streams' positions again at the next poll, so that it notices if it lacks their last changes. */
  onDropped(to: NodeId): void {
    this.receivers.delete(to);
  }

  onMessage(from: NodeId, _topic: number, bytes: Uint8Array, start: number, end: number): void {
    const r = new ByteReader(bytes, start, end);
    this.rewind(from, r.u32(), r.u64());
  }

  /** Continues a stream from this version, if the feed still has the changes after it. */
  private rewind(node: NodeId, shard: GroupId, version: number): void {
    const stream = this.streams.get(shard);
    const newest = stream?.reader.newest ?? null;
    if (stream === undefined || newest === null) return;
    const position = stream.reader.after(version);
    if (position !== null && position.version <= version && version < stream.position.version) {
      stream.position = position;
      stream.isDue = true;
      this.schedule();
    }
    this.sendStart(stream, [node], true);
  }

  stop(): void {
    this.isStopped = true;
    for (const stream of this.streams.values()) this.close(stream);
  }

  private open(replica: Pick<ShardReplica, 'group' | 'feed'>): boolean {
    const { group } = replica;
    const reader = replica.feed.open(() => this.onMore(group));
    if (reader === null) return false;
    const position = reader.recent(REPEATED_MAX);
    if (position === null) {
      reader.close();
      return false;
    }
    const stream = { group, reader, position, isDue: true };
    this.streams.set(group, stream);
    this.sendStart(stream, this.receivers);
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
    stream.isDue = this.hasNews = true;
    this.schedule();
  }

  private schedule(): void {
    if (this.isScheduled) return;
    this.isScheduled = true;
    this.deps.timers.soon(() => {
      this.isScheduled = false;
      this.sendDue();
    });
  }

  private sendDue(): void {
    this.hasNews = false;
    for (const stream of this.streams.values()) if (stream.isDue) this.sendNext(stream);
  }

  private sendNext(stream: Stream): void {
    const { read } = this;
    read.reset();
    const from = stream.position.version;
    const reply = stream.reader.read(stream.position, READ_BYTES_MAX, read);
    stream.isDue = false;
    switch (reply.kind) {
      case 'changes':
        stream.position = reply.next;
        stream.isDue = true;
        // A reader is notified only after it has reached the end, so more changes may come unannounced.
        this.hasNews ||= reply.next.version === reply.newest.version;
        this.schedule();
        return this.sendChanges(stream, from);
      case 'end':
        stream.position = reply.next;
        return;
      case 'too_old':
      case 'other_history':
        // The receivers will detect that changes are missing.
        stream.position = reply.newest;
        stream.isDue = true;
        this.schedule();
        return this.sendStart(stream, this.receivers);
      case 'ahead':
      case 'unavailable':
    }
  }

  /** Notifies the nodes that the changes after the stream's position will follow. */
  private sendStart(stream: Stream, nodes: Iterable<NodeId>, isAnswer = false): void {
    const { version, term } = stream.reader.newest ?? stream.position;
    this.w.reset();
    this.w.u32(stream.group);
    this.w.u64(stream.position.version);
    this.w.u64(version);
    this.w.u64(term);
    this.w.u8(isAnswer ? 1 : 0);
    this.send(BusTopic.keyChangesFrom, nodes);
  }

  private sendChanges(stream: Stream, from: number): void {
    const { w, read } = this;
    w.reset();
    w.u32(stream.group);
    w.u64(from);
    this.appendEvents(stream);
    // Both events of a RENAME go into one message, because its notifications have another order.
    if (isMoveTarget(this.events.name)) {
      read.reset();
      const reply = stream.reader.read(stream.position, 1, read);
      if (reply.kind === 'changes') stream.position = reply.next;
      this.appendEvents(stream);
    }
    this.send(BusTopic.keyChanges, this.receivers);
  }

  private appendEvents({ reader }: Stream): void {
    const { w, read } = this;
    const events = this.events.reset(read.buffer, 0, read.length);
    while (events.next()) {
      const fields = reader.fieldsOf(events.version);
      w.u8(events.kind);
      w.u8(events.name);
      w.u8((fields.length > 0 ? HAS_FIELDS : 0) | (events.prior << 4) | events.database);
      if (events.kind === EventKind.slotMigration) {
        w.u16(VERSION_BYTES);
        w.u64(events.version);
        continue;
      }
      w.u16(events.keyEnd - events.keyStart);
      w.bytes(events.keyBytes, events.keyStart, events.keyEnd);
      if (fields.length === 0) continue;
      w.u16(fields.length);
      w.bytes(fields);
    }
  }

  private send(topic: BusTopic, nodes: Iterable<NodeId>): void {
    const { bus, changes } = this.deps;
    for (const node of nodes) {
      if (node === 0) changes.take(topic, this.w.buffer, 0, this.w.length);
      else bus.send(node, topic, this.w.buffer, 0, this.w.length);
    }
  }
}
