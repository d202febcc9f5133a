/** Proposes the share that the coordinator has given a shard as the shard's budget, for the shards that this node leads. */
import { ByteWriter, type GroupId, type MonoMs } from '../../foundation/base/index.js';
import { NO_REPLY } from '../../replication/group/index.js';
import type { Host } from '../../replication/host/index.js';
import type { ShardReplica } from '../../replication/shard-replica/index.js';
import { encodeSetBudget } from '../../shard/kv/index.js';
import { isRetired, type MemoryShare, type MetaState } from '../meta/index.js';

const RETRY_MS = 2000;

export class ShareProposer {
  private shares: readonly MemoryShare[] = [];
  private readonly byGroup = new Map<GroupId, MemoryShare>();
  /** For each group whose budget may differ from its share, when to propose the share next. */
  private readonly pending = new Map<GroupId, MonoMs>();
  private readonly w = new ByteWriter(64);

  constructor(private readonly host: Host) {}

  get hasShares(): boolean {
    return this.shares.length > 0;
  }

  shareOf(group: GroupId): MemoryShare | undefined {
    return this.byGroup.get(group);
  }

  onMap(state: MetaState): void {
    if (this.shares !== state.shares) {
      this.shares = state.shares;
      for (const share of state.shares) {
        if (this.byGroup.get(share.group)?.version === share.version) continue;
        this.byGroup.set(share.group, share);
        this.pending.set(share.group, 0);
      }
    }
    for (const group of this.byGroup.keys()) if (isRetired(state, group)) this.byGroup.delete(group);
  }

  onShardRole({ raft, group }: ShardReplica): void {
    if (raft.role === 'leader' && this.byGroup.has(group)) this.pending.set(group, 0);
  }

  poll(nowMs: MonoMs): void {
    for (const [group, dueMs] of this.pending) if (dueMs <= nowMs) this.propose(group, nowMs);
  }

  /** Keeps proposing the share as the shard's budget until the budget is applied. */
  private propose(group: GroupId, nowMs: MonoMs): void {
    const share = this.byGroup.get(group);
    const replica = this.host.shard(group);
    const kv = replica?.kv;
    const isDone = share === undefined || kv === undefined || kv.budget.version >= share.version;
    if (isDone || replica === null || replica.raft.role !== 'leader') {
      this.pending.delete(group);
      return;
    }
    if (!replica.serves || !replica.admission.prepareBudget(share)) return;
    this.pending.set(group, nowMs + RETRY_MS);
    this.w.reset();
    encodeSetBudget(this.w, share);
    replica.submitWrite(this.w.buffer, 0, this.w.length, NO_REPLY, 0);
  }
}
