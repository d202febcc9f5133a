/**
 * Starts checkpoints for reasons other than log size:
 *
 *   - On request: for `quorate shard checkpoint`, the receiving node sends `writeCheckpoint` to every replica's node,
 *     including learners. Each responds once a checkpoint of everything that it had applied is durable.
 *   - By age: when a replica's newest checkpoint is old and the replica has applied entries since.
 *   - By gain: when a checkpoint would save much more time at the next restart than it takes to write. The replica
 *     with the highest ratio of time saved to write time goes first.
 *   - After large deletions: a shard that has shrunk to less than half replaces both of its checkpoints, which also
 *     truncates its log. This needs no further writes.
 *   - After memory has moved to other shards: a restart would otherwise load each shard at its largest, and together
 *     they would exceed the node's memory (docs/design/memory.md#shares).
 *
 * A node writes one checkpoint at a time. If a request times out, its checkpoint is still written.
 */
import { META_GROUP, type MonoMs } from '../../foundation/base/index.js';
import type { Replica } from '../../replication/group/index.js';
import type { Host } from '../../replication/host/index.js';
import type {
  CheckpointRequest,
  CheckpointResponse,
  CheckpointRow,
  Clock,
  ControlFailure,
  Timers,
  WriteCheckpointRequest,
  WriteCheckpointResponse,
} from '../../foundation/ports/index.js';
import type { ClusterView, NodeCalls } from '../membership/index.js';

/** When this node calls another node, it waits this much longer than the timeout that it gave that node. */
const REPLY_MS = 1000;
/** The longest time that a request may wait. */
const TIMEOUT_MS_MAX = 600_000;
/** Time between checks of checkpoint ages. */
const AGE_CHECK_MS = 5000;

/**
 * A checkpoint is started by gain only if the time that it saves at the next restart exceeds this multiple of the time
 * to write it. The margin is needed because that restart may never happen.
 */
const GAIN_MIN = 2;
/**
 * The time between one checkpoint by gain and the next, as a multiple of the first one's estimated write time. Such
 * checkpoints therefore use at most one percent of the node's time.
 */
const REST_PER_COST = 100;
const GAIN_CHECK_MS = 1000;

/** Shards that have shrunk are rewritten once they have stayed small for this long, so a queue that refills is left alone. */
const SHRUNK_MS = 10_000;
/** A shard's deletions count if they are at least this part of the node's threshold. */
const SHRUNK_SHARD_RATIO = 1 / 256;
const SHRINK_CHECK_MS = 1000;
/** How far a restart may take the shards beyond their budgets, as a part of the budgets' sum. */
const REPLAYED_EXCESS_RATIO = 1 / 16;

type Reply<T> = (failure: ControlFailure | null, response: T | null) => void;

export interface ShardCheckpointsDeps {
  readonly host: Host;
  readonly view: ClusterView;
  readonly clock: Clock;
  readonly timers: Timers;
  readonly calls: NodeCalls;
  /** The age at which a checkpoint is due. 0 disables checkpoints by age and by gain. */
  readonly intervalMs: number;
  /** How much the node's shards must have shrunk together before they are rewritten. */
  readonly shrunkBytesMin: number;
  /** Asks the shard's leader to append an entry that changes nothing. */
  readonly mark: (replica: Replica, done: () => void) => void;
}

export class ShardCheckpoints {
  private nextCheckMs: MonoMs = 0;
  private pausedUntilMs: MonoMs = 0;
  private wasPostponing = false;
  private nextShrinkCheckMs: MonoMs = 0;
  private readonly shrunkSinceMs = new WeakMap<Replica, MonoMs>();
  /** The shrunken replicas whose files are being replaced. */
  private readonly rewritten = new WeakSet<Replica>();
  private readonly marking = new WeakSet<Replica>();

  constructor(private readonly deps: ShardCheckpointsDeps) {}

  poll(nowMs: MonoMs): void {
    const { host, intervalMs } = this.deps;
    const { wasPostponing } = this;
    this.wasPostponing = host.postponesCheckpoints;
    if (this.wasPostponing) return;
    // A replica checks whether a checkpoint is due when it applies an entry, and it may not get another one.
    if (wasPostponing) for (const { checkpoints } of host.all()) checkpoints.maybeStart();
    this.writeMostOversized();
    if (intervalMs === 0) return;
    if (nowMs >= this.pausedUntilMs && !host.isNodeRestarting) this.writeMostBeneficial(nowMs);
    if (nowMs >= this.nextShrinkCheckMs) this.rewriteShrunken(nowMs);
    if (nowMs < this.nextCheckMs) return;
    this.nextCheckMs = nowMs + Math.min(AGE_CHECK_MS, intervalMs);
    for (const replica of host.all()) replica.checkpoints.startIfOlder(intervalMs, nowMs);
  }

  private writeMostOversized(): void {
    let oversized: Replica | null = null;
    let [budgetBytes, excessBytes, most] = [0, 0, 0];
    for (const replica of this.deps.host.shards()) {
      const { checkpoints, kv } = replica;
      if (kv.budget.bytesMax === 0 || !checkpoints.canRecover) continue;
      budgetBytes += kv.budget.bytesMax;
      const bytes = checkpoints.replayedCharge - Math.max(kv.budget.bytesMax, kv.charge);
      if (bytes <= 0 || checkpoints.isWriting || !checkpoints.hasNewEntries) continue;
      excessBytes += bytes;
      if (bytes > most) [oversized, most] = [replica, bytes];
    }
    if (excessBytes > REPLAYED_EXCESS_RATIO * budgetBytes) oversized?.checkpoints.start();
  }

  private rewriteShrunken(nowMs: MonoMs): void {
    const { host, shrunkBytesMin } = this.deps;
    const { shrunkSinceMs, rewritten } = this;
    this.nextShrinkCheckMs = nowMs + SHRINK_CHECK_MS;
    const shrunken: Replica[] = [];
    let sum = 0;
    for (const replica of host.all()) {
      const bytes = replica.group === META_GROUP ? 0 : replica.checkpoints.measureShrinkage();
      if (bytes <= shrunkBytesMin * SHRUNK_SHARD_RATIO || !replica.servesAnyReads) {
        shrunkSinceMs.delete(replica);
        if (rewritten.delete(replica)) host.store.shrink();
      } else if (!shrunkSinceMs.has(replica)) shrunkSinceMs.set(replica, nowMs);
      else if (nowMs - (shrunkSinceMs.get(replica) as MonoMs) >= SHRUNK_MS) {
        shrunken.push(replica);
        sum += bytes;
      }
    }
    for (const replica of shrunken) {
      if (sum >= shrunkBytesMin) rewritten.add(replica);
      if (rewritten.has(replica) && !replica.checkpoints.isWriting) this.replaceOlder(replica);
    }
  }

  /** Two checkpoints can't have the same index, so an idle shard first needs a new entry. */
  private replaceOlder(replica: Replica): void {
    if (replica.checkpoints.hasNewEntries) return replica.checkpoints.start(true);
    if (this.marking.has(replica)) return;
    this.marking.add(replica);
    this.deps.mark(replica, () => this.marking.delete(replica));
  }

  private writeMostBeneficial(nowMs: MonoMs): void {
    let best: Replica | null = null;
    let most = GAIN_MIN;
    for (const replica of this.deps.host.all()) {
      const { gain, isWriting } = replica.checkpoints;
      if (isWriting || gain <= most) continue;
      most = gain;
      best = replica;
    }
    this.pausedUntilMs = nowMs + Math.max(GAIN_CHECK_MS, REST_PER_COST * (best?.checkpoints.costMs ?? 0));
    best?.checkpoints.start(true);
  }

  /** Makes all of a shard's replicas write a checkpoint. */
  checkpoint({ group, timeoutMs }: CheckpointRequest, done: Reply<CheckpointResponse>): void {
    const { host, view, calls } = this.deps;
    const members = view.replicasOf(group);
    if (group === META_GROUP || members.length === 0)
      return done({ code: 'INVALID_ARGUMENT', message: `there is no shard ${group}` }, null);
    const waitMs = Math.min(timeoutMs, TIMEOUT_MS_MAX);
    const rows: CheckpointRow[] = [];
    for (const { replica, node, isLearner } of members) {
      const reply: Reply<WriteCheckpointResponse> = (failure, response) => {
        rows.push({ replica, node, isLearner, ...(response ?? unreachable(failure)) });
        if (rows.length < members.length) return;
        done(null, { group, replicas: rows.sort((a, b) => a.replica - b.replica) });
      };
      const request = { group, replica, waitMs };
      if (node === host.nodeId) this.write(request, reply);
      else calls.ask(node, 'writeCheckpoint', request, waitMs + REPLY_MS, reply);
    }
  }

  /** Makes the local replica write a checkpoint. */
  write({ group, replica: id, waitMs }: WriteCheckpointRequest, done: Reply<WriteCheckpointResponse>): void {
    const { host, clock, timers } = this.deps;
    const replica = host.replica(group);
    if (replica === null || replica.id !== id) {
      const message = `replica ${id} of shard ${group} is not on node ${host.nodeId}`;
      done({ code: 'SHARD_NOT_LOCAL', message }, null);
      return;
    }
    const sinceMs = clock.monoMs();
    let replied = false;
    const reply = (outcome: Omit<WriteCheckpointResponse, 'tookMs'>): void => {
      if (replied) return;
      replied = true;
      cancel();
      done(null, { ...outcome, tookMs: Math.round(clock.monoMs() - sinceMs) });
    };
    const cancel = timers.after(Math.min(waitMs, TIMEOUT_MS_MAX), () =>
      reply({
        outcome: 'unreachable',
        ...NOTHING,
        detail: 'the checkpoint is queued or still being written',
      }),
    );
    replica.checkpoints.request((result) => {
      if (result.kind === 'rejected') reply({ outcome: 'rejected', ...NOTHING, detail: result.reason });
      else if (result.kind === 'empty') reply({ outcome: 'empty', ...NOTHING, detail: '' });
      else {
        const outcome = result.isNew ? 'written' : 'current';
        reply({ outcome, index: result.pointer.index, bytes: result.bytes, detail: '' });
      }
    });
  }
}

const NOTHING = { index: 0, bytes: 0 } as const;

function unreachable(failure: ControlFailure | null): WriteCheckpointResponse {
  return { outcome: 'unreachable', ...NOTHING, tookMs: 0, detail: failure?.message ?? 'no response' };
}
