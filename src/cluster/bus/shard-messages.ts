/**
 * Carries the Pub/Sub messages that are published inside a shard, such as a script's, to the nodes that have subscribers
 * (docs/design/reads.md#messages-from-shards). Every replica produces the same messages when it applies an entry,
 * and the leader sends them.
 *
 *   shardMessages       u32 shard | u64 the sender's term | u64 the batch's number | messages (shard/protocol/messages.ts)
 *   shardMessagesSync   a request: u8 1 if the receiver must first sync with the nodes that it sends messages to
 *                       | u64 receipt
 *   its reply           u32 how many clients got the message with that receipt
 *
 * A `shardMessages` without messages only announces the newest number. After a full batch, the leader waits for the
 * receivers to answer a sync, so that a script's messages fill neither a link nor a turn of the event loop.
 *
 * Invariants:
 * - A node delivers a shard's batches in the order of their numbers, and each at most once. If it leaves one out, it calls
 *   `onMissed` before it delivers a later one.
 * - A leader announces the newest number whenever a node may lack batches that no later one would reveal: in each term, and
 *   after a frame was lost. It first repeats the batches that it has kept.
 *
 * A connection's PUBLISH takes another path than its scripts, so it first waits for a sync with their shards' leaders,
 * and a script waits for the reply to an earlier PUBLISH. A slot migration doesn't wait for the source shard's
 * messages, but takes several commits longer than they do.
 *
 * Different shards' messages have no order. If two connections pipeline scripts to two shards in opposite orders, the
 * writes can be applied so that no order of delivery fits both the connections and the shards.
 *
 * If each client's node published its scripts' messages instead, receivers would have to sort them, and would wait for
 * those that never come because a client has disconnected. If only the proposer sent them, they would need no numbers,
 * but a failover would lose some, and a leadership transfer would reorder them.
 */
import {
  ByteReader,
  ByteWriter,
  type GroupId,
  type MonoMs,
  type NodeId,
  type Term,
} from '../../foundation/base/index.js';
import type { ShardReplica } from '../../replication/shard-replica/index.js';
import { MESSAGE_BATCH_BYTES, readReceipts } from '../../shard/protocol/index.js';
import { SCRIPT_MESSAGES_BYTES_MAX } from '../../shard/kv/index.js';
import type { Clock, Timers } from '../../foundation/ports/index.js';
import type { ClusterDirectory } from '../../foundation/topology/index.js';
import { BusTopic, Interest, type BusListener, type Interests, type MessageBus } from './cluster-bus.js';
import type { Contacts } from './contacts.js';
import { ShardPositions } from './shard-positions.js';

/** A replica keeps messages for this long, in case it has to repeat them. That is longer than a failover takes. */
const KEPT_MS = 10_000;
/** The limit on the messages that all of a node's replicas keep. */
const KEPT_BYTES_MAX = 4 * 1024 * 1024;
const KEPT_OVERHEAD_BYTES = 256;
/** The memory that the batches of the largest script can take. */
const BURST_BYTES_MAX = 2 * SCRIPT_MESSAGES_BYTES_MAX;
const SYNC_MS_MAX = 1_000;
/** A leader answers a sync only after it has sent its backlog. The wait also ends if the link to it breaks. */
const LEADER_SYNC_MS_MAX = 30_000;
/** Nobody asks about a receipt if the publisher has disconnected, so the oldest are dropped beyond this number. */
const DELIVERIES_MAX = 16_384;
const NO_MESSAGES = new Uint8Array(0);

export interface PublishingReplica extends Pick<ShardReplica, 'group' | 'appliedIndex'> {
  readonly raft: Pick<ShardReplica['raft'], 'role' | 'term' | 'termAt'>;
  readonly kv: Pick<ShardReplica['kv'], 'publishedBatches'>;
}

export interface ShardMessagesDeps {
  readonly nodeId: NodeId;
  readonly bus: MessageBus;
  readonly interests: Interests;
  readonly contacts: Pick<Contacts, 'audience'>;
  readonly directory: Pick<ClusterDirectory, 'map'>;
  readonly clock: Pick<Clock, 'monoMs'>;
  readonly timers: Timers;
  readonly replicas: () => Iterable<PublishingReplica>;
}

interface Kept {
  readonly shard: GroupId;
  readonly number: number;
  /** The replica's applied index, which is the same for the batches of one entry. */
  readonly index: number;
  readonly messages: Uint8Array;
  readonly sinceMs: MonoMs;
}

interface Delivery {
  /** Null while the message is being delivered. */
  count: number | null;
  onCount: ((count: number) => void) | null;
}

export class ShardMessages implements BusListener {
  /**
   * Delivers a batch, which is valid during the call, to this node's subscribers. For each message with a receipt, it
   * passes their number to `onCount`, now or later. Returns false if it drops the batch instead.
   */
  deliver: (messages: Uint8Array, onCount: (receipt: number, count: number) => void) => boolean = () => false;
  /** Called with the reason when this node's subscribers may have missed messages. */
  onMissed: (why: string) => void = () => undefined;
  readonly positions: ShardPositions;
  /** The batches and syncs that wait for the receivers of a full batch, oldest first. */
  private readonly backlog = new Set<{ readonly bytes: number; readonly run: () => void }>();
  private backlogBytes = 0;
  private isAwaitingReceivers = false;
  /** The nodes that haven't answered in time. The rest of the backlog doesn't wait for them. */
  private readonly silent = new Set<NodeId>();
  /** The messages with a receipt that nobody has asked about yet, oldest first. */
  private readonly deliveries = new Map<number, Delivery>();
  /** The other nodes with subscribers that have been sent all batches, as far as this node knows. */
  private receivers = new Set<NodeId>();
  /** Oldest first. */
  private kept: Kept[] = [];
  private keptBytes = 0;
  /** The last term in which each replica has sent its kept messages, and in which it has announced its position. */
  private readonly repeatedIn = new WeakMap<PublishingReplica, Term>();
  private readonly announcedIn = new WeakMap<PublishingReplica, Term>();

  constructor(private readonly deps: ShardMessagesDeps) {
    const { bus, interests } = deps;
    this.positions = new ShardPositions(deps.directory, deps.timers);
    bus.listen([BusTopic.shardMessages], this);
    bus.handle(BusTopic.shardMessagesSync, (r, reply) => {
      const done = (count: number): void => reply((w) => w.u32(count));
      if (r.u8() === 1) this.syncReceivers(r.u64(), done);
      else this.takeCount(r.u64(), done);
    });
    interests.onChange((node) => {
      if (interests.has(Interest.messages)) this.positions.begin();
      else this.positions.end();
      this.announce(node === 0 ? deps.nodeId : node);
    });
  }

  /** Whether any node has subscribers. */
  get isWanted(): boolean {
    const { interests } = this.deps;
    return interests.has(Interest.messages) || interests.nodesWanting(Interest.messages).length > 0;
  }

  /** Whether some messages of this node's shards haven't been sent yet. */
  get hasBacklog(): boolean {
    return this.backlog.size > 0;
  }

  // Sending.

  /** Takes the messages that a local replica has just applied. `messages` must not change. */
  onPublished(replica: PublishingReplica, number: number, messages: Uint8Array): void {
    const { interests, contacts } = this.deps;
    if (!interests.has(Interest.messages) && contacts.audience().length === 0) return;
    if (replica.raft.role === 'leader') {
      this.announceShard(replica, number - 1);
      this.send(replica, number, messages);
    }
    // The newest script's messages are kept as a whole.
    const last = this.kept.at(-1);
    const mayContinueScript =
      last?.shard === replica.group &&
      last.index === replica.appliedIndex &&
      last.messages.length >= MESSAGE_BATCH_BYTES;
    const bytesMax = KEPT_BYTES_MAX + (mayContinueScript ? BURST_BYTES_MAX : 0);
    while (this.keptBytes > bytesMax) this.keepOnly(this.kept.slice(Math.ceil(this.kept.length / 2)));
    const { group: shard, appliedIndex: index } = replica;
    this.kept.push({ shard, number, index, messages, sinceMs: this.deps.clock.monoMs() });
    this.keptBytes += KEPT_OVERHEAD_BYTES + messages.buffer.byteLength;
  }

  /** A new leader doesn't know what the previous one has sent, so it begins with the messages that it has kept. */
  onShardRole(replica: PublishingReplica): void {
    const { raft } = replica;
    if (raft.role !== 'leader' || this.repeatedIn.get(replica) === raft.term) return;
    this.repeatedIn.set(replica, raft.term);
    this.repeat(replica);
  }

  private repeat(replica: PublishingReplica, only?: readonly NodeId[]): void {
    for (const { shard, number, messages } of this.kept)
      if (shard === replica.group) this.send(replica, number, messages, only);
  }

  /** The node gets the kept batches and the announcements again at the next poll. */
  onDropped(to: NodeId): void {
    this.receivers.delete(to);
  }

  poll(nowMs: MonoMs): void {
    const isRecent = ({ sinceMs }: Kept): boolean => nowMs - sinceMs < KEPT_MS;
    if (this.kept[0] !== undefined && !isRecent(this.kept[0])) this.keepOnly(this.kept.filter(isRecent));
    this.announce();
  }

  private keepOnly(kept: Kept[]): void {
    this.kept = kept;
    this.keptBytes = kept.reduce(
      (sum, { messages }) => sum + KEPT_OVERHEAD_BYTES + messages.buffer.byteLength,
      0,
    );
  }

  /**
   * Tells the nodes that may not know it where the shards that this node leads are. A node whose interests have `changed`
   * may have forgotten that, even if this node never saw it without subscribers.
   */
  private announce(changed: NodeId | null = null): void {
    const wanting = this.deps.interests.nodesWanting(Interest.messages);
    const added = wanting.filter((node) => !this.receivers.has(node));
    if (added.length > 0 || wanting.length !== this.receivers.size) this.receivers = new Set(wanting);
    if (!this.isWanted) return;
    const uninformed = [...wanting, this.deps.nodeId].filter(
      (node) => node === changed || added.includes(node),
    );
    for (const replica of this.deps.replicas()) {
      const newest = replica.kv.publishedBatches;
      if (replica.raft.role !== 'leader') continue;
      if (added.length > 0) this.repeat(replica, added);
      if (this.announcedIn.get(replica) !== replica.raft.term) this.announceShard(replica, newest);
      else if (uninformed.length > 0) this.send(replica, newest, NO_MESSAGES, uninformed);
    }
  }

  /**
   * A leader first applies all entries of earlier terms. Otherwise a node that has just started to follow the shard would
   * get the messages of a log that is being replayed.
   */
  private announceShard(replica: PublishingReplica, newest: number): void {
    const { raft, appliedIndex } = replica;
    this.onShardRole(replica);
    if (this.announcedIn.get(replica) === raft.term || raft.termAt(appliedIndex) !== raft.term) return;
    this.announcedIn.set(replica, raft.term);
    this.send(replica, newest, NO_MESSAGES);
  }

  /** Sends a batch to the given nodes, or else to all that have subscribers, including this one. */
  private send(
    replica: PublishingReplica,
    number: number,
    messages: Uint8Array,
    only?: readonly NodeId[],
  ): void {
    const { bus, nodeId } = this.deps;
    const { term } = replica.raft;
    // A node that is added while the batch waits must get the repeats first.
    const nodes = only ?? [...this.receivers, nodeId];
    this.inOrder(messages.length, () => {
      const w = new ByteWriter(32 + messages.length);
      w.u32(replica.group);
      w.u64(term);
      w.u64(number);
      w.bytes(messages);
      for (const node of nodes) {
        if (node === nodeId) this.onMessage(nodeId, BusTopic.shardMessages, w.buffer, 0, w.length);
        else if (this.receivers.has(node)) bus.send(node, BusTopic.shardMessages, w.buffer, 0, w.length);
      }
    });
  }

  private inOrder(messageBytes: number, run: () => void): void {
    const bytes = KEPT_OVERHEAD_BYTES + messageBytes;
    this.backlog.add({ bytes, run });
    this.backlogBytes += bytes;
    this.sendBacklog();
  }

  /** A backlog beyond its limit doesn't wait, even though a slow node may then have to close its subscribers. */
  private sendBacklog(): void {
    const { backlog } = this;
    let sentBytes = 0;
    for (const next of backlog) {
      if (this.isAwaitingReceivers && this.backlogBytes <= BURST_BYTES_MAX) return;
      backlog.delete(next);
      this.backlogBytes -= next.bytes;
      next.run();
      if ((sentBytes += next.bytes) >= MESSAGE_BATCH_BYTES) this.awaitReceivers();
    }
    this.silent.clear();
  }

  private awaitReceivers(): void {
    const { interests } = this.deps;
    if (this.isAwaitingReceivers) return;
    this.isAwaitingReceivers = true;
    const nodes = interests.nodesWanting(Interest.messages).filter((node) => !this.silent.has(node));
    this.ask(nodes, false, 0, (_, silent) => {
      for (const node of silent) this.silent.add(node);
      this.isAwaitingReceivers = false;
      this.sendBacklog();
    });
  }

  // Receiving.

  onMessage(_from: NodeId, _topic: number, bytes: Uint8Array, start: number, end: number): void {
    if (!this.deps.interests.has(Interest.messages)) return;
    const r = new ByteReader(bytes, start, end);
    const shard = r.u32();
    const [term, number] = [r.u64(), r.u64()];
    const { positions } = this;
    const isAnnouncement = r.remaining === 0;
    const isUnknown = isAnnouncement && positions.onAnnounced(shard, term, number) === 'missed';
    // Before the first announcement, a batch may be older than this node's subscribers.
    const last = positions.of(shard) ?? Infinity;
    if (isUnknown || number > last + (isAnnouncement ? 0 : 1))
      this.onMissed(`messages that were published in shard ${shard} didn't reach this node`);
    if (number <= last) return;
    positions.set(shard, number);
    if (isAnnouncement) return;
    const messages = bytes.subarray(r.position, end);
    // Reading the whole batch here rejects a malformed one, which would otherwise throw in a later turn.
    const expected = new Map<number, Delivery>();
    for (const receipt of readReceipts(r)) expected.set(receipt, { count: null, onCount: null });
    const isAccepted = this.deliver(messages, (receipt, count) => {
      const delivery = expected.get(receipt) as Delivery;
      delivery.count = count;
      delivery.onCount?.(count);
    });
    if (!isAccepted) return;
    const { deliveries } = this;
    if (deliveries.size >= DELIVERIES_MAX)
      for (const old of [...deliveries.keys()].slice(0, DELIVERIES_MAX / 2)) deliveries.delete(old);
    for (const [receipt, delivery] of expected) deliveries.set(receipt, delivery);
  }

  // Waiting for messages to arrive.

  /**
   * Calls `done` once all nodes have received the messages that this leader has sent so far, or after a timeout. It is
   * never called inside this call. It gets the number of clients that received the message with this receipt. Pass 0 if
   * there is no such message.
   */
  sync(leader: NodeId, receipt: number, done: (count: number) => void): void {
    const { bus, nodeId } = this.deps;
    if (leader === nodeId || !bus.isUp(leader)) this.syncReceivers(receipt, done);
    else this.ask([leader], true, receipt, done);
  }

  private syncReceivers(receipt: number, done: (count: number) => void): void {
    this.inOrder(0, () =>
      this.ask(this.deps.interests.nodesWanting(Interest.messages), false, receipt, (count) =>
        this.takeCount(receipt, (here) => done(count + here)),
      ),
    );
  }

  private ask(
    nodes: readonly NodeId[],
    isLeader: boolean,
    receipt: number,
    done: (count: number, silent: Iterable<NodeId>) => void,
  ): void {
    if (nodes.length === 0) return this.deps.timers.soon(() => done(0, []));
    let count = 0;
    const write = (w: ByteWriter): void => {
      w.u8(isLeader ? 1 : 0);
      w.u64(receipt);
    };
    this.deps.bus.request(nodes, BusTopic.shardMessagesSync, write, {
      timeoutMs: isLeader ? LEADER_SYNC_MS_MAX : SYNC_MS_MAX,
      endsOnLoss: true,
      onReply: (r) => (count += r.u32()),
      done: (silent) => done(count, silent),
    });
  }

  private takeCount(receipt: number, done: (count: number) => void): void {
    const delivery = this.deliveries.get(receipt);
    this.deliveries.delete(receipt);
    if (delivery?.count === null) delivery.onCount = done;
    else done(delivery?.count ?? 0);
  }
}
