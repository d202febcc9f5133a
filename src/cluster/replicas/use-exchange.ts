/**
 * Keeps every replica of a shard informed of which keys are used, so that any of them can choose what to evict
 * (docs/design/memory.md#eviction). Each sends the reads that it served to the others, and one that has just
 * started copies what another knows. With or without eviction, a follower also tells its leader which keys it has read
 * (shard/kv/state/follower-reads.ts).
 *
 * The frames aren't Raft messages, so they don't wake a quiesced group, and a lost one only costs accuracy.
 */
import {
  ByteWriter,
  concatBytes,
  type GroupId,
  type LogIndex,
  type MonoMs,
  type NodeId,
} from '../../foundation/base/index.js';
import { encodeUses, type UsesMessage } from '../../replication/codec/index.js';
import type { ShardReplica } from '../../replication/shard-replica/index.js';
import type { Host } from '../../replication/host/index.js';
import type { FollowerReads } from '../../shard/kv/index.js';
import type { ClusterView } from '../membership/index.js';
import type { MetaState } from '../meta/index.js';
import type { CancelTimer, Clock, PeerNetwork, Timers } from '../../foundation/ports/index.js';
import { clusterSettingsOf, concernsShards, rulesOf } from '../../foundation/settings/index.js';
import type { UseTable } from '../../shard/store/index.js';

/**
 * Every poll sends the reads that are waiting. A table with `BUSY_READS` of them is sent again after `BUSY_MS`, because
 * a small and busy cache can replace most of its items between two polls.
 */
const BUSY_READS = 32;
const BUSY_MS = 50;
/** After this time without an answer, the next voter is asked for its usages. */
const REQUEST_MS = 1000;
const NEAR_KEY_BYTES_MAX = 4096;

/** How far a table has been copied from other replicas. */
interface Copy {
  /** The copy begins when this entry has been applied. It is 0 until a leader is known. */
  startIndex: LogIndex;
  /** Null when the copy is complete. */
  cursor: number | null;
  askedAtMs: MonoMs;
  attempts: number;
}

export interface UseExchangeDeps {
  readonly nodeId: NodeId;
  readonly host: Host;
  readonly view: ClusterView;
  readonly peers: PeerNetwork;
  readonly ports: { readonly timers: Timers; readonly clock: Clock };
  readonly leaderOf: (group: GroupId) => NodeId;
}

export class UseExchange {
  private readonly copies = new WeakMap<UseTable, Copy>();
  private readonly w = new ByteWriter(256);
  private cancelSend: CancelTimer | null = null;
  private mayEvict = false;

  constructor(private readonly deps: UseExchangeDeps) {
    this.onMap(deps.view.state);
  }

  onMap(state: MetaState): void {
    this.mayEvict =
      clusterSettingsOf(state).evictionPolicy !== 'none' || rulesOf(state.settings).some(concernsShards);
  }

  poll(nowMs: MonoMs): void {
    for (const replica of this.deps.host.shards()) {
      this.reportToLeader(replica);
      for (const [table, uses] of replica.kv.useTables()) {
        uses.onTime(nowMs);
        this.continueCopy(replica, table, uses, nowMs);
      }
    }
    this.sendReads(1);
  }

  stop(): void {
    this.cancelSend?.();
  }

  /** A client has served these keys from its near cache. They don't include the prefix. */
  onNearHits(prefix: Uint8Array, rests: readonly Uint8Array[]): void {
    if (!this.mayEvict) return;
    const { host, view, leaderOf } = this.deps;
    const { map } = view;
    const keysByGroup = new Map<GroupId, Uint8Array[]>();
    for (const rest of rests) {
      if (prefix.length + rest.length > NEAR_KEY_BYTES_MAX) continue;
      const key = concatBytes([prefix, rest]);
      const group = map.shardIdOfSlot(map.placements.slotOf(0, key, 0, key.length));
      if (keysByGroup.get(group)?.push(key) === undefined) keysByGroup.set(group, [key]);
    }
    for (const [group, keys] of keysByGroup) {
      const message = { group, topic: 'nearHits', keys } as const;
      if (host.shard(group) !== null) this.onMessage(this.deps.nodeId, message);
      else this.send([leaderOf(group) || (map.shard(group)?.replicas[0]?.node ?? 0)], message);
    }
  }

  onMessage(from: NodeId, message: UsesMessage): void {
    const { group } = message;
    const replica = this.deps.host.shard(group);
    const memory = replica?.kv;
    if (replica === null || memory === undefined) return;
    if (message.topic === 'served') {
      memory.countFollowerReads(message, replica.logTimeMs());
      if (memory.coldTier?.hasWanted === true) replica.markDirty();
      return;
    }
    if (message.topic === 'nearHits') return message.keys.forEach((key) => memory.countRead(key));
    const { table } = message;
    const uses = memory.useTables().get(table);
    if (message.topic === 'request') {
      const { cursor } = message;
      // Without an answer, the other replica would ask forever.
      const listed = uses?.list(cursor) ?? { hashes: [], usages: [], next: 0 };
      return this.send([from], { group, topic: 'usages', table, cursor, ...listed });
    }
    if (uses === undefined) return;
    if (message.topic === 'reads') return uses.onRemoteReads(message.hashes);
    const copy = this.copies.get(uses);
    if (copy?.cursor !== message.cursor) return;
    message.hashes.forEach((hash, i) => uses.merge(hash, message.usages[i] as number));
    copy.cursor = message.next === 0 ? null : message.next;
    this.request(from, group, table, copy);
  }

  private reportToLeader(replica: ShardReplica): void {
    const reads = replica.kv.followerReads;
    reads.send ??= this.senderOf(replica);
    reads.flush();
  }

  /** A new leader's idle times start at 0, so it doesn't need the reads from before its term. */
  private senderOf(replica: ShardReplica): FollowerReads['send'] {
    return (report) => {
      const { group, leaderNode } = replica;
      if (leaderNode !== this.deps.nodeId) this.send([leaderNode], { group, topic: 'served', ...report });
    };
  }

  private sendReads(countMin: number): void {
    let isBusy = false;
    for (const replica of this.deps.host.shards()) {
      for (const [table, uses] of replica.kv.useTables()) {
        if (uses.unsentReadCount < countMin) continue;
        const hashes = uses.takeReads();
        const others = replica.configuration.homes
          .map(({ node }) => node)
          .filter((node) => node !== this.deps.nodeId);
        isBusy ||= hashes.length >= BUSY_READS && others.length > 0;
        this.send(others, { group: replica.group, topic: 'reads', table, hashes });
      }
    }
    if (!isBusy) return;
    this.cancelSend ??= this.deps.ports.timers.after(BUSY_MS, () => {
      this.cancelSend = null;
      this.sendReads(BUSY_READS);
    });
  }

  /** A table is new after a restart or a snapshot, and knows nothing of the reads before that. */
  private continueCopy(replica: ShardReplica, table: number, uses: UseTable, nowMs: MonoMs): void {
    let copy = this.copies.get(uses);
    if (copy === undefined) {
      copy = { startIndex: 0, cursor: 0, askedAtMs: -Infinity, attempts: 0 };
      this.copies.set(uses, copy);
    }
    // Until the replica has replayed its log, the table may be too small for the usages that it would receive.
    if (copy.startIndex === 0 && replica.leaderNode !== 0) copy.startIndex = replica.raft.commit;
    if (copy.startIndex === 0 || replica.appliedIndex < copy.startIndex) return;
    if (copy.cursor === null || nowMs - copy.askedAtMs < REQUEST_MS) return;
    const voters = this.otherVotersOf(replica);
    const first = Math.max(0, voters.indexOf(replica.leaderNode));
    const node = voters[(first + copy.attempts++) % voters.length];
    if (node === undefined) copy.cursor = null;
    else this.request(node, replica.group, table, copy);
  }

  private request(node: NodeId, group: GroupId, table: number, copy: Copy): void {
    if (copy.cursor === null) return;
    copy.askedAtMs = this.deps.ports.clock.monoMs();
    this.send([node], { group, topic: 'request', table, cursor: copy.cursor });
  }

  private otherVotersOf({ configuration: { voters, homes } }: ShardReplica): NodeId[] {
    return homes.flatMap(({ replica, node }) =>
      node !== this.deps.nodeId && voters.includes(replica) ? node : [],
    );
  }

  private send(nodes: readonly NodeId[], message: UsesMessage): void {
    if (nodes.length === 0) return;
    const frame = encodeUses(this.w, message);
    // The map may name this node for a replica that it hasn't loaded yet.
    for (const node of nodes)
      if (node !== 0 && node !== this.deps.nodeId) this.deps.peers.send(node, 'forward', frame);
  }
}
