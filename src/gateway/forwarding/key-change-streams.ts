/**
 * Sends the changes of the shards that this node leads to the nodes that want them (key-changes.ts). While nobody does, the
 * shards' change feeds are not read.
 *
 * A new leader begins with changes that the leader before it has probably sent already. Their receivers know them by their
 * versions. So nothing is lost when a leadership moves, or its node is killed, unless very much has changed just before.
 */
import { ByteWriter, type GroupId, type NodeId } from '../../base/index.js';
import type { FeedReader, Replica } from '../../group/index.js';
import { FeedEvents, type FeedPosition } from '../../kv/index.js';
import type { Timers } from '../../ports/index.js';
import { BusTopic, type MessageBus } from './cluster-bus.js';
import { Interest, type Interests } from './interests.js';
import type { KeyChanges } from './key-changes.js';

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
      w.u8(events.database);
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
