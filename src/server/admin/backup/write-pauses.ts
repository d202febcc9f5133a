/**
 * Pauses writes on the shards that this node leads, and reports their log positions. The positions of all shards
 * together form a *cut*: a consistent state that a backup can restore (docs/design/copies.md#the-cut).
 */
import {
  ByteWriter,
  gather,
  META_GROUP,
  putOwnership,
  aheadOfWallMsOf,
  toWallMs,
  type GroupId,
  type Histogram,
  type MetricsRegistry,
  type MonoMs,
} from '../../../foundation/base/index.js';
import type { Replica } from '../../../replication/group/index.js';
import type { Host } from '../../../replication/host/index.js';
import type { Kv } from '../../../shard/kv/index.js';
import {
  CUT_PAUSE_MS_MAX,
  type CancelTimer,
  type Clock,
  type ControlFailure,
  type ControlMethods,
  type ShardAtRest,
  type Timers,
} from '../../../foundation/ports/index.js';
import type { Replied } from '../../../cluster/membership/index.js';
import { catchUp } from './replica-commands.js';

const POLL_MS = 1;

export interface WritePausesDeps {
  readonly host: Host;
  readonly clock: Clock;
  readonly timers: Timers;
  readonly metrics: MetricsRegistry;
}

interface Pause {
  readonly replicas: readonly Replica[];
  readonly beganMs: MonoMs;
  readonly cancelTimer: CancelTimer;
}

export class WritePauses {
  private pause: Pause | null = null;
  private lastPauseMs = 0;
  private readonly durations: Histogram;

  constructor(private readonly deps: WritePausesDeps) {
    this.durations = deps.metrics.histogram(
      'backup_cut_pause_seconds',
      'How long this node paused writes to take a consistent cut for a backup or an archive',
    );
  }

  handle(
    { step, shards, pauseMsMax }: ControlMethods['cutStep']['request'],
    reply: Replied<'cutStep'>,
  ): void {
    const { host } = this.deps;
    // Resuming first is safe. No write is proposed until the next event loop turn, so the positions that are read below
    // are still those from the pause.
    if (step === 'resume') this.resume();
    const replicas: Replica[] = [];
    for (const shard of new Set(shards)) {
      const replica = shard === META_GROUP ? null : host.replica(shard);
      if (replica?.serves !== true) return reply(notLeading(host, shard), null);
      replicas.push(replica);
    }
    if (step === 'pause') return this.begin(replicas, Math.min(pauseMsMax, CUT_PAUSE_MS_MAX), reply);
    const busy = step === 'resume' ? replicas.find(isBusy) : undefined;
    if (busy !== undefined) return reply(notAtRest(busy), null);
    const response = { shards: step === 'resume' ? this.describe(replicas) : [], pauseMs: this.lastPauseMs };
    this.confirmLeadership(replicas, (failure) => reply(failure, failure === null ? response : null));
  }

  resume(): void {
    const { pause } = this;
    if (pause === null) return;
    this.pause = null;
    pause.cancelTimer();
    for (const replica of pause.replicas) replica.pauseWrites(false);
    const pausedMs = this.deps.clock.monoMs() - pause.beganMs;
    this.lastPauseMs = Math.ceil(pausedMs);
    this.durations.observe(pausedMs / 1000);
  }

  private begin(replicas: readonly Replica[], pauseMsMax: number, reply: Replied<'cutStep'>): void {
    const { host, clock, timers } = this.deps;
    if (this.pause !== null)
      return reply({ code: 'OVERLOADED', message: `node ${host.nodeId} is busy with another cut` }, null);
    const cancelTimer = timers.after(pauseMsMax, () => this.resume());
    const pause = (this.pause = { replicas, beganMs: clock.monoMs(), cancelTimer });
    for (const replica of replicas) replica.pauseWrites(true);
    const poll = (): void => {
      const busy = replicas.find(isBusy);
      if (busy === undefined) reply(null, { shards: this.describe(replicas), pauseMs: 0 });
      else if (!busy.serves) reply(notLeading(host, busy.group), null);
      else if (this.pause === pause) timers.after(POLL_MS, poll);
      else reply(notAtRest(busy), null);
    };
    poll();
  }

  /**
   * Checks that each replica is still the leader in its current term, as confirmed by a quorum after this call began.
   */
  private confirmLeadership(
    replicas: readonly Replica[],
    done: (failure: ControlFailure | null) => void,
  ): void {
    const { host, timers } = this.deps;
    const confirm = (replica: Replica, reply: typeof done): void => {
      const { term } = replica.raft;
      catchUp(replica, timers, (failure) => {
        const isLeader = failure === null && replica.serves && replica.raft.term === term;
        reply(isLeader ? null : notLeading(host, replica.group));
      });
    };
    gather(replicas, confirm, (failures) => done(failures.find((failure) => failure !== null) ?? null));
  }

  private describe(replicas: readonly Replica[]): ShardAtRest[] {
    const wallMs = Math.floor(this.deps.host.clusterClock.wallMs());
    return replicas.map(({ group: id, appliedIndex: index, raft, machine }) => {
      const kv = machine as Kv;
      const ownership = new ByteWriter(64);
      putOwnership(ownership, kv.ownership);
      return {
        position: {
          ...{ id, firstSlot: kv.firstSlot, lastSlot: kv.lastSlot, index, term: raft.termAt(index) },
          version: kv.lastVersion,
          timeMs: Math.max(wallMs, toWallMs(kv.timestampMs(), aheadOfWallMsOf(kv.wallOffset))),
          keys: kv.figures().items,
          memoryBytes: kv.charge,
          stateHash: kv.stateHash(),
        },
        ownership: ownership.take(),
        prepared: [...kv.transactions.prepared.keys()],
        commits: [...kv.transactions.commits.keys()],
        primaries: [...new Set([...kv.transactions.prepared.values()].map(({ primary }) => primary))],
        hasForeignPops: kv.hasForeignPops,
      };
    });
  }
}

function isBusy({ serves, appliedIndex, raft, machine }: Replica): boolean {
  return !serves || appliedIndex < raft.lastIndex || machine.isApplying;
}

function notLeading({ nodeId }: Host, shard: GroupId): ControlFailure {
  return { code: 'NOT_LEADER', message: `node ${nodeId} does not lead shard ${shard}` };
}

function notAtRest({ group }: Replica): ControlFailure {
  return { code: 'DEADLINE_EXCEEDED', message: `shard ${group} did not finish its writes within the pause` };
}
