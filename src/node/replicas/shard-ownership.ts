/**
 * A node's part in hand-overs (docs/decisions/0110-hand-over.md). Each shard that it leads adopts its key ownership
 * from the map, and deletes its strays (keys that it no longer owns). Neither step needs the coordinator, so a
 * coordinator crash can't leave a shard blocked in the middle of a hand-over.
 */
import { ByteWriter, type MonoMs } from '../../base/index.js';
import { CommandFlag, type Replica } from '../../group/index.js';
import type { Host } from '../../host/index.js';
import { encodeDropStrays, encodeSetOwnership } from '../../kv/index.js';
import { ownershipOf } from '../../meta/index.js';
import type { Clock, Timers } from '../../ports/index.js';
import type { ClusterView } from '../cluster/cluster-view.js';

/** After each step, pause for this multiple of the step's duration, up to a limit. */
const REST_RATIO = 3;
const REST_MS_MAX = 50;
/** Strays are kept for this long after a change, so that requests that waited for the change are served first. */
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
   * Polls in the next event loop turn. The map may come from an entry that is still being applied, and no command may
   * be submitted during that.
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
      if (!isBehind && !memory.isDroppingStrays) continue;
      const nowMs = clock.monoMs();
      if (isBehind) this.dropsFromMs.set(replica, nowMs + DROP_DELAY_MS);
      else if (nowMs < (this.dropsFromMs.get(replica) ?? 0)) continue;
      const w = new ByteWriter(256);
      if (isBehind) encodeSetOwnership(w, ownershipOf(view.state, shard));
      else encodeDropStrays(w);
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
      onRefused: () => restFor(REST_MS_MAX),
    };
    this.busy.add(replica);
    replica.submitWrite(command.buffer, 0, command.length, sink, 0, CommandFlag.alone);
  }
}
