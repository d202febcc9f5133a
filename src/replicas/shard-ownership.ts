/**
 * A node's part in slot migrations, which move keys between shards (docs/decisions/0110-slot-migration.md). The node
 * tells each shard that it leads which keys the shard map now assigns to that shard. It then has the shard delete its
 * orphaned keys (keys that the shard no longer owns). Neither step needs the coordinator, so a coordinator crash can't
 * leave a shard blocked in the middle of a slot migration.
 */
import { ByteWriter, type MonoMs } from '../base/index.js';
import { CommandFlag, NO_REPLY, type Replica } from '../group/index.js';
import type { Host } from '../host/index.js';
import { encodeDropOrphans, encodeSetOwnership } from '../kv/index.js';
import { ownershipOf } from '../meta/index.js';
import type { Clock, Timers } from '../ports/index.js';
import type { ClusterView } from '../membership/index.js';

/** After each step, pause for this multiple of the step's duration, up to a limit. */
const REST_RATIO = 1;
const REST_MS_MAX = 50;
/** The number of `dropOrphans` commands in one step, which takes a few milliseconds. Cold items take longer. */
const DROPS_PER_STEP = 16;
const COLD_DROPS_PER_STEP = 4;
/**
 * Orphaned keys are kept for this long after a shard's ownership changes, so that deleting them doesn't delay the
 * requests that were waiting for the change.
 */
const DROP_DELAY_MS = 250;

export interface ShardOwnershipDeps {
  readonly host: Pick<Host, 'replica'>;
  readonly view: ClusterView;
  readonly clock: Clock;
  readonly timers: Timers;
}

export class ShardOwnership {
  /** Replicas that have a command in flight or are pausing after one. */
  private readonly busy = new WeakSet<Replica>();
  private readonly dropsFromMs = new WeakMap<Replica, number>();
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
    const { host, view, clock } = this.deps;
    if (this.isStopped) return;
    for (const shard of view.state.shards) {
      const replica = shard.epoch === undefined ? null : host.replica(shard.id);
      const memory = replica?.machine.memory;
      if (replica === null || memory === undefined || !replica.serves || this.busy.has(replica)) continue;
      const isBehind = memory.ownership.epoch < (shard.epoch ?? 0);
      if (!isBehind && !memory.isDroppingOrphans) continue;
      const nowMs = clock.monoMs();
      if (isBehind) this.dropsFromMs.set(replica, nowMs + DROP_DELAY_MS);
      else if (nowMs < (this.dropsFromMs.get(replica) ?? 0)) continue;
      const w = new ByteWriter(256);
      if (isBehind) encodeSetOwnership(w, ownershipOf(view.state, shard));
      else encodeDropOrphans(w);
      const count = isBehind ? 1 : memory.coldTier === null ? DROPS_PER_STEP : COLD_DROPS_PER_STEP;
      for (let i = 1; i < count; i++)
        replica.submitWrite(w.buffer, 0, w.length, NO_REPLY, 0, CommandFlag.alone);
      this.propose(replica, w, nowMs);
    }
  }

  stop(): void {
    this.isStopped = true;
  }

  private propose(replica: Replica, command: ByteWriter, nowMs: MonoMs): void {
    const { clock, timers } = this.deps;
    const restFor = (restMs: number): void =>
      void timers.after(restMs, () => {
        this.busy.delete(replica);
        this.poll();
      });
    const sink = {
      onResult: () => restFor(Math.min(REST_MS_MAX, REST_RATIO * Math.ceil(clock.monoMs() - nowMs))),
      onRejected: () => restFor(REST_MS_MAX),
    };
    this.busy.add(replica);
    replica.submitWrite(command.buffer, 0, command.length, sink, 0, CommandFlag.alone);
  }
}
