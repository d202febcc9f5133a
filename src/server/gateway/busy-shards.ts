/**
 * Tells a long request from an outage (docs/design/requests.md#deadlines). A shard is *busy* while its
 * leader is in the middle of a long request. The leader announces that, and so does the coordinator of each transaction
 * that is waiting for a busy shard or a long reply. Both announcements expire unless they are repeated. A long
 * read at a follower makes the shard busy only for that node, and isn't announced.
 *
 *   shardBusy            u32 shard
 *   transactionWaiting   u64 coordinator | u64 sequence
 */
import {
  ByteReader,
  ByteWriter,
  type GroupId,
  type MonoMs,
  type NodeId,
} from '../../foundation/base/index.js';
import { BusTopic, type BusListener, type ClusterBus } from '../../cluster/bus/index.js';
import type { Replica } from '../../replication/group/index.js';
import { putTransactionId, readTransactionId, type TransactionId } from '../../shard/protocol/index.js';
import { transactionKeyOf } from '../../shard/kv/index.js';

/** How long an announcement is valid. A node repeats its announcements several times in this period. */
const ANNOUNCEMENT_MS = 1000;

/** What a node knows from recent announcements. */
export class BusyShards {
  /** When each announcement expires. */
  private readonly shards = new Map<GroupId, MonoMs>();
  private readonly transactions = new Map<string, MonoMs>();

  get hasAny(): boolean {
    return this.shards.size > 0;
  }

  has(shard: GroupId): boolean {
    return this.shards.has(shard);
  }

  /** Whether the transaction's coordinator is alive, and is waiting for a busy shard or a long reply. */
  isWaiting(id: TransactionId): boolean {
    return this.transactions.size > 0 && this.transactions.has(transactionKeyOf(id));
  }

  addShard(shard: GroupId, nowMs: MonoMs): void {
    this.shards.set(shard, nowMs + ANNOUNCEMENT_MS);
  }

  addTransaction(id: TransactionId, nowMs: MonoMs): void {
    this.transactions.set(transactionKeyOf(id), nowMs + ANNOUNCEMENT_MS);
  }

  expire(nowMs: MonoMs): void {
    for (const [shard, untilMs] of this.shards) if (untilMs <= nowMs) this.shards.delete(shard);
    for (const [key, untilMs] of this.transactions) if (untilMs <= nowMs) this.transactions.delete(key);
  }
}

export interface BusyAnnouncerDeps {
  readonly busy: BusyShards;
  readonly bus: Pick<ClusterBus, 'listen' | 'linked' | 'send'>;
  readonly now: () => MonoMs;
  readonly replicas: () => Iterable<Pick<Replica, 'group' | 'isLeadingLongRequest' | 'isInLongFollowerRead'>>;
  /** The transactions that this node coordinates, and that wait for a busy shard or a long reply. */
  readonly waitingTransactions: () => Iterable<TransactionId>;
}

/** Sends this node's announcements, and receives those of other nodes. */
export class BusyAnnouncer implements BusListener {
  /** The shards that were in a long request at the last poll. */
  private paused: readonly GroupId[] = [];

  constructor(private readonly deps: BusyAnnouncerDeps) {
    deps.bus.listen([BusTopic.shardBusy, BusTopic.transactionWaiting], this);
  }

  poll(nowMs: MonoMs): void {
    const { busy, replicas, waitingTransactions } = this.deps;
    busy.expire(nowMs);
    const paused: GroupId[] = [];
    for (const { group: shard, isLeadingLongRequest, isInLongFollowerRead } of replicas()) {
      if (!isLeadingLongRequest && !isInLongFollowerRead) continue;
      paused.push(shard);
      // An ordinary large entry pauses too, but rarely at two polls in a row.
      if (!this.paused.includes(shard) && !busy.has(shard)) continue;
      busy.addShard(shard, nowMs);
      if (isLeadingLongRequest) this.announce(BusTopic.shardBusy, (w) => w.u32(shard));
    }
    this.paused = paused;
    for (const id of waitingTransactions()) {
      busy.addTransaction(id, nowMs);
      this.announce(BusTopic.transactionWaiting, (w) => putTransactionId(w, id));
    }
  }

  private announce(topic: BusTopic, write: (w: ByteWriter) => void): void {
    const { bus } = this.deps;
    const w = new ByteWriter(16);
    write(w);
    for (const node of bus.linked()) bus.send(node, topic, w.buffer, 0, w.length);
  }

  onMessage(_from: NodeId, topic: number, bytes: Uint8Array, start: number, end: number): void {
    const { busy, now } = this.deps;
    const reader = new ByteReader(bytes, start, end);
    if (topic === BusTopic.shardBusy) busy.addShard(reader.u32(), now());
    else busy.addTransaction(readTransactionId(reader), now());
  }
}
