/**
 * A node's part in slot migrations, which move keys between shards (docs/decisions/0110-slot-migration.md). The node
 * tells each shard that it leads which keys the shard map now assigns to that shard. It then has the shard delete its
 * orphaned keys (keys that the shard no longer owns). Neither step needs the coordinator, so a coordinator crash can't
 * leave a shard blocked in the middle of a slot migration.
 */
import { ByteWriter, type MapVersion, type MonoMs } from '../base/index.js';
import { CommandFlag, type CommandSink, type Replica } from '../group/index.js';
import type { Host } from '../host/index.js';
import { encodeDropOrphans, encodeSetOwnership } from '../protocol/index.js';
import { ownershipOf } from '../meta/index.js';
import type { Clock, Timers } from '../ports/index.js';
import type { ClusterView } from '../membership/index.js';

/** Pauses keep the steps from using more than this fraction of the leader's time. Waiting for a commit uses none. */
const BUSY_RATIO_MAX = 1 / 2;
const REST_MS_MAX = 50;
/** The number of `dropOrphans` commands in one step, which takes a few milliseconds. Cold items take longer. */
const DROPS_PER_STEP = 8;
const COLD_DROPS_PER_STEP = 2;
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
  /** Each shard's latest epoch, and when its leader first had work to do for that epoch. */
  private readonly changes = new WeakMap<Replica, { readonly epoch: MapVersion; readonly atMs: MonoMs }>();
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
      const epoch = Math.max(memory.ownership.epoch, shard.epoch ?? 0);
      const isBehind = memory.ownership.epoch < epoch;
      if (!isBehind && !memory.isDroppingOrphans) continue;
      const nowMs = clock.monoMs();
      let change = this.changes.get(replica);
      if (change?.epoch !== epoch) this.changes.set(replica, (change = { epoch, atMs: nowMs }));
      if (!isBehind && nowMs < change.atMs + DROP_DELAY_MS) continue;
      const w = new ByteWriter(256);
      if (isBehind) encodeSetOwnership(w, ownershipOf(view.state, shard));
      else encodeDropOrphans(w);
      const count = isBehind ? 1 : memory.coldTier === null ? DROPS_PER_STEP : COLD_DROPS_PER_STEP;
      this.propose(replica, w, count, nowMs);
    }
  }

  stop(): void {
    this.isStopped = true;
  }

  private propose(replica: Replica, command: ByteWriter, count: number, beganMs: MonoMs): void {
    const { clock, timers } = this.deps;
    const restFor = (restMs: number): void =>
      void timers.after(restMs, () => {
        this.busy.delete(replica);
        this.poll();
      });
    let firstResultMs: MonoMs | undefined;
    const sink: CommandSink = {
      onResult: (number) => {
        const nowMs = clock.monoMs();
        firstResultMs ??= nowMs;
        if (number < count) return;
        const applyMs = ((nowMs - firstResultMs) * count) / Math.max(1, count - 1);
        restFor(Math.min(REST_MS_MAX, Math.max(1, beganMs + applyMs / BUSY_RATIO_MAX - nowMs)));
      },
      onRejected: (number) => (number < count ? undefined : restFor(REST_MS_MAX)),
    };
    this.busy.add(replica);
    for (let number = 1; number <= count; number++)
      replica.submitWrite(command.buffer, 0, command.length, sink, number, CommandFlag.alone);
  }
}
