/**
 * A node's part in slot migrations, which move keys between shards (docs/design/moving-keys.md#slot-migrations). The node
 * tells each shard that it leads which keys the shard map now assigns to that shard. The shard's leader then deletes the
 * keys that it no longer owns (replication/shard-replica/background/background-tasks.ts). Neither step needs the coordinator, so a
 * coordinator crash can't leave a shard blocked in the middle of a slot migration.
 */
import { ByteWriter } from '../../foundation/base/index.js';
import type { CommandSink } from '../../replication/group/index.js';
import type { ShardReplica } from '../../replication/shard-replica/index.js';
import type { Host } from '../../replication/host/index.js';
import { encodeSetOwnership } from '../../shard/protocol/index.js';
import { ownershipOf } from '../meta/index.js';
import type { Timers } from '../../foundation/ports/index.js';
import type { ClusterView } from '../membership/index.js';

/** The pauses after a command was applied, and after it was rejected. */
const REST_MS = 1;
const RETRY_MS = 50;

export interface ShardOwnershipDeps {
  readonly host: Pick<Host, 'shard'>;
  readonly view: ClusterView;
  readonly timers: Timers;
}

export class ShardOwnership {
  /** Replicas that have a command in flight or are pausing after one. */
  private readonly busy = new WeakSet<ShardReplica>();
  private isStopped = false;

  constructor(private readonly deps: ShardOwnershipDeps) {}

  /**
   * Polls in the next event loop turn. The new map may come from a log entry that is still being applied, and no
   * command may be submitted until that entry is done.
   */
  onMap(): void {
    this.deps.timers.soon(() => this.poll());
  }

  poll(): void {
    const { host, view } = this.deps;
    if (this.isStopped) return;
    for (const shard of view.state.shards) {
      const replica = shard.epoch === undefined ? null : host.shard(shard.id);
      const memory = replica?.kv;
      if (replica === null || memory === undefined || !replica.serves || this.busy.has(replica)) continue;
      if (memory.ownership.epoch >= (shard.epoch ?? 0)) continue;
      const w = new ByteWriter(256);
      encodeSetOwnership(w, ownershipOf(view.state, shard));
      this.propose(replica, w);
    }
  }

  stop(): void {
    this.isStopped = true;
  }

  private propose(replica: ShardReplica, command: ByteWriter): void {
    const restFor = (restMs: number): void =>
      void this.deps.timers.after(restMs, () => {
        this.busy.delete(replica);
        this.poll();
      });
    const sink: CommandSink = { onResult: () => restFor(REST_MS), onRejected: () => restFor(RETRY_MS) };
    this.busy.add(replica);
    replica.submitWrite(command.buffer, 0, command.length, sink, 0);
  }
}
