/**
 * Notices commands that hang (docs/design/cluster.md#health). They may never fail: a long request extends their
 * deadlines, and many clients give up before the node does. Only pending commands are seen, and not those that the node
 * hasn't read from their connection yet.
 *
 * Commands have no arrival time, which would cost a clock reading each. They are numbered in arrival order, so it is
 * enough to remember the latest number at each check.
 */
import { HANGING_MS, type GroupId, type HangReport, type MonoMs } from '../../../foundation/base/index.js';
import type { BusyShards } from '../busy-shards.js';
import { Mark, PendingState, type PendingTable } from './pending-table.js';

const CHECK_MS = HANGING_MS / 4;
/** A client that gives up needs time to try again, and its next command needs time to count as hanging. */
const GAP_MS_MAX = 2_000;

export class HangWatch {
  /** The latest sequence number at each check within `HANGING_MS`, oldest first. */
  private readonly checks: { readonly atMs: MonoMs; readonly sequence: number }[] = [];
  /** The commands up to this sequence number arrived at least `HANGING_MS` ago. */
  private oldSequence = 0;
  private firstMs: MonoMs = 0;
  private lastMs: MonoMs = -Infinity;
  private readonly shards = new Set<GroupId>();

  constructor(
    private readonly table: PendingTable,
    private readonly busy: BusyShards,
  ) {}

  /** Call this regularly while commands are pending. */
  poll(nowMs: MonoMs, lastSequence: number): void {
    const { checks, table } = this;
    if (nowMs - (checks.at(-1)?.atMs ?? -Infinity) < CHECK_MS) return;
    checks.push({ atMs: nowMs, sequence: lastSequence });
    for (let [first] = checks; first !== undefined && nowMs - first.atMs >= HANGING_MS; [first] = checks) {
      this.oldSequence = first.sequence;
      checks.shift();
    }
    for (let pendingIndex = 0; table.count > 0 && pendingIndex < table.indexEnd; pendingIndex++) {
      if (table.stateOf(pendingIndex) === PendingState.free) continue;
      if (table.sequenceOf(pendingIndex) <= this.oldSequence) this.onOverdue(pendingIndex, nowMs);
    }
  }

  /** Call this when a command reaches its deadline, which its client may have set to less than `HANGING_MS`. */
  onOverdue(pendingIndex: number, nowMs: MonoMs): void {
    const { table, shards } = this;
    if (!this.isHanging(pendingIndex, nowMs)) return;
    if (nowMs - this.lastMs > GAP_MS_MAX) this.firstMs = nowMs - HANGING_MS;
    if (nowMs !== this.lastMs) shards.clear();
    this.lastMs = nowMs;
    if (table.stateOf(pendingIndex) !== PendingState.transaction) shards.add(table.shardOf(pendingIndex));
  }

  /** Returns null if no command has hung in the last two seconds. */
  report(nowMs: MonoMs): HangReport | null {
    const { firstMs, lastMs, busy } = this;
    if (nowMs - lastMs > GAP_MS_MAX) return null;
    const shards = [...this.shards];
    return {
      forMs: Math.round(lastMs - firstMs),
      shards,
      busyShards: shards.filter((shard) => busy.has(shard)),
    };
  }

  /** Only a client's oldest command counts, because the others may be waiting for it. */
  private isHanging(pendingIndex: number, nowMs: MonoMs): boolean {
    const { table } = this;
    const state = table.stateOf(pendingIndex);
    // Only the front ends' clients may cross shards. The node's own requests, such as a migration's, may be slow.
    const { mayCrossShards, queue } = table.clientOf(pendingIndex);
    if (mayCrossShards !== true || table.olderOf(pendingIndex) >= 0) return false;
    const waitsForClient =
      state === PendingState.detached ||
      table.has(pendingIndex, Mark.waitsForClient | Mark.fetching) ||
      table.lacksRoomForReply(pendingIndex);
    // A long pipeline is slow without hanging. The success of later commands, in other shards, doesn't help this one.
    const isAdvancing =
      nowMs - queue.progressAtMs < HANGING_MS && queue.progressFrom <= table.sequenceOf(pendingIndex);
    return !waitsForClient && !isAdvancing;
  }
}
