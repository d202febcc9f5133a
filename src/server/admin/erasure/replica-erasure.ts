/**
 * Removes deleted values from one replica's checkpoints and log (docs/design/security.md#erasure). A pass has these steps:
 *
 *   1. Catch up with the leader, so that every earlier deletion is applied.
 *   2. Wait a while for the values that the state still retains, such as expired keys and stored replies.
 *   3. Write two checkpoints. They replace both old ones, and the log is truncated up to the first.
 *   4. Wait until snapshot transfers and backups have released the old entries and files.
 *
 * Steps 3 and 4 are skipped if nothing has changed since the last pass.
 */
import { ByteWriter, META_GROUP, type MonoMs } from '../../../foundation/base/index.js';
import type { Replica } from '../../../replication/group/index.js';
import { ShardReplica } from '../../../replication/shard-replica/index.js';
import type { CheckpointQueue } from '../../../replication/host/index.js';
import { encodeMark, type Retention, type RetentionCheck } from '../../../shard/kv/index.js';
import type { MemberContext } from '../../../cluster/membership/index.js';
import { catchUp, write } from '../backup/replica-commands.js';

const RETRY_MS_MIN = 20;
const RETRY_MS_MAX = 1000;
const SEARCH_PAUSE_MS = 2;
const MARK_CALL_MS = 3000;
/** The node's other files are erased without a replica that has been blocked for this long. */
const STUCK_MS = 3000;

const WAITS_FOR_LEADER = 'waiting to catch up with its leader';
const WAITS_FOR_WATCH = 'waiting for a client to end its WATCH of a missing key or a stream';
const WAITS_FOR_REPLY = 'waiting for a client to acknowledge a reply, which can take up to 11 minutes';
const RETENTION_TEXTS: Readonly<Record<Retention, string>> = {
  searching: 'looking for expired keys',
  expiredKeys: 'waiting for expired keys to be removed',
  slotMigration: 'waiting for a split, merge or slot move to finish',
  transaction: 'waiting for a cross-shard transaction to finish',
  pop: 'waiting for a pop to be acknowledged',
  reply: WAITS_FOR_REPLY,
  agingReply: WAITS_FOR_REPLY,
  watch: WAITS_FOR_WATCH,
  expiredWatch: WAITS_FOR_WATCH,
};

export interface ReplicaErasureDeps extends Pick<
  MemberContext,
  'host' | 'clock' | 'timers' | 'calls' | 'meta'
> {
  readonly hasRoomFor: (bytes: number) => boolean;
  /** Lets one replica at a time check for disk space and write a checkpoint. */
  readonly queue: CheckpointQueue;
  /** How long step 2 may take. */
  readonly retentionWaitMs: () => number;
  readonly onPassEnded: () => void;
}

/** A task yields asynchronous operations, and continues when they call back. An operation may be skipped. */
type Task<Result = void> = Generator<(resume: () => void) => void, Result>;

export class ReplicaErasure {
  /** Values that were deleted before this time are in none of the replica's checkpoints or log entries. */
  erasedUpToMs: MonoMs = -Infinity;
  /** What the replica is doing or waiting for. */
  activity = WAITS_FOR_LEADER;
  private task: Task | null = null;
  private lastPassMs: MonoMs = -Infinity;
  private isInPass = false;
  private blockedSinceMs: MonoMs = Infinity;
  /** The state machine's `changeCount` at the start of the last pass. */
  private changeCount = -1;
  /** The oldest pass that left retained values in the files. */
  private unfinished: { readonly sinceMs: MonoMs; readonly check: RetentionCheck } | null = null;

  constructor(
    private readonly replica: Replica,
    private readonly deps: ReplicaErasureDeps,
  ) {}

  /** Whether the replica has done all that it can do for now. */
  isSettled(wantedMs: MonoMs, nowMs: MonoMs): boolean {
    return (!this.isInPass && this.lastPassMs >= wantedMs) || nowMs - this.blockedSinceMs > STUCK_MS;
  }

  /** Works toward erasing the values that were deleted before `wantedMs`. */
  poll(wantedMs: MonoMs): void {
    if (this.task !== null || this.erasedUpToMs >= wantedMs) return;
    this.task = this.passIfDue(wantedMs);
    this.resume();
  }

  stop(): void {
    this.task = null;
  }

  /** Continues the task as soon as the replica's state can be read. */
  private readonly resume = (): void =>
    this.deps.timers.soon(() => this.replica.betweenEntries(() => this.step()));

  private step(): void {
    const { task, replica, deps } = this;
    if (task === null || deps.host.isExiting) return;
    if (!replica.servesAnyReads) {
      this.report(replica.isInstalling ? 'installing a snapshot' : 'waiting to be repaired', true);
      deps.timers.after(RETRY_MS_MAX, this.resume);
      return;
    }
    // `betweenEntries` calls back in the middle of a turn, where the operation must not start.
    const next = task.next();
    if (next.done === true) this.task = null;
    else
      deps.timers.soon(() =>
        this.task !== null && replica.servesAnyReads ? next.value(this.resume) : this.resume(),
      );
  }

  private *passIfDue(wantedMs: MonoMs): Task {
    const { replica, deps, unfinished } = this;
    const { clock, timers } = deps;
    if (this.lastPassMs >= wantedMs && unfinished !== null && (yield* this.isRetaining(unfinished.check)))
      return;
    this.isInPass = true;
    let sinceMs = 0;
    yield* this.retry(WAITS_FOR_LEADER, (done) => {
      sinceMs = clock.monoMs();
      catchUp(replica, timers, (failure) => done(failure === null));
    });

    const kv = replica instanceof ShardReplica ? replica.kv : null;
    const changeCount = kv?.changeCount ?? 0;
    const check = kv?.watchRetainedValues(replica.logTimeMs()) ?? (() => null);
    let isRetaining: boolean;
    while (
      (isRetaining = yield* this.isRetaining(check)) &&
      clock.monoMs() - sinceMs < deps.retentionWaitMs()
    )
      yield* this.pause(sinceMs);
    const finishesEarlier =
      unfinished !== null && (!isRetaining || !(yield* this.isRetaining(unfinished.check)));

    if (finishesEarlier || (kv?.changeCount ?? 0) !== this.changeCount) yield* this.replaceFiles();
    if (finishesEarlier) [this.erasedUpToMs, this.unfinished] = [unfinished.sinceMs, null];
    if (isRetaining) this.unfinished ??= { sinceMs, check };
    else this.erasedUpToMs = sinceMs;
    this.changeCount = changeCount;
    this.lastPassMs = sinceMs;
    this.isInPass = false;
    deps.onPassEnded();
  }

  private *isRetaining(check: RetentionCheck): Task<boolean> {
    const { timers } = this.deps;
    for (;;) {
      const retention = check(this.replica.logTimeMs());
      if (retention === null) return false;
      this.report(RETENTION_TEXTS[retention], false);
      if (retention === 'agingReply' || retention === 'expiredWatch')
        yield (resume) => this.appendEntry(resume);
      if (retention !== 'searching') return true;
      yield (resume) => timers.after(SEARCH_PAUSE_MS, resume);
    }
  }

  private *replaceFiles(): Task {
    const { replica } = this;
    const { group, checkpoints, raft } = replica;
    const { host, timers } = this.deps;
    const newestIndex = (): number => checkpoints.pointers[0]?.index ?? 0;
    const hasNewEntry = (): boolean => replica.appliedIndex > newestIndex();
    // A replica in memory has no checkpoints to replace, and drops its log without them.
    const { canRecover } = checkpoints;
    const firstIndex = Math.max(replica.appliedIndex, canRecover ? newestIndex() + 1 : 0);
    while (canRecover && (checkpoints.pointers[1]?.index ?? 0) < firstIndex) {
      // Two checkpoints can't have the same index.
      if (!hasNewEntry())
        yield* this.retry(WAITS_FOR_LEADER, (done) =>
          this.appendEntry(() => catchUp(replica, timers, () => done(hasNewEntry()))),
        );
      yield (resume) => this.writeCheckpoint(resume);
    }
    yield* this.retry('waiting for a snapshot transfer or a backup to release old data', (done) =>
      host.checkpoints.findOldest(group, (error, oldestIndex) => {
        const isGone = error === null && oldestIndex >= firstIndex && raft.status().firstIndex > firstIndex;
        if (!isGone) checkpoints.dropUnused();
        done(isGone);
      }),
    );
  }

  private writeCheckpoint(done: () => void): void {
    const { queue, hasRoomFor, timers } = this.deps;
    const { size, checkpoints } = this.replica;
    const fits = (): boolean => hasRoomFor(size.bytes + size.coldBytes);
    if (!fits()) {
      this.report('waiting for enough disk space to write a checkpoint', true);
      timers.after(RETRY_MS_MAX, done);
      return;
    }
    this.report('writing checkpoints', false);
    queue.add((next) => {
      const finish = (isWritten: boolean): void => {
        timers.soon(next);
        timers.after(isWritten ? 0 : RETRY_MS_MAX, done);
      };
      if (this.task === null || !this.replica.servesAnyReads || !fits()) finish(false);
      else checkpoints.request(({ kind }) => finish(kind === 'done'));
    });
  }

  /** Asks the leader to append an entry that changes no data. */
  private appendEntry(done: () => void): void {
    const { replica } = this;
    const { group } = replica;
    const { meta, calls } = this.deps;
    if (group === META_GROUP)
      return meta.report(group, { configurationVersion: 0, highestId: 0, replicas: [] }, done);
    if (!replica.serves)
      return calls.askLeader(
        { group, method: 'mark', request: { group }, deadlineMs: MARK_CALL_MS, here: null },
        done,
      );
    const command = new ByteWriter(8);
    encodeMark(command);
    write(replica, command, done);
  }

  private *retry(activity: string, attempt: (done: (isDone: boolean) => void) => void): Task {
    const sinceMs = this.deps.clock.monoMs();
    for (;;) {
      let hasSucceeded = false;
      this.report(activity, true);
      yield (resume) =>
        attempt((isDone) => {
          hasSucceeded = isDone;
          resume();
        });
      if (hasSucceeded) return this.report(activity, false);
      yield* this.pause(sinceMs);
    }
  }

  /** The pauses grow with the time already spent waiting. */
  private *pause(sinceMs: MonoMs): Task {
    const { clock, timers } = this.deps;
    const pauseMs = Math.min(RETRY_MS_MAX, RETRY_MS_MIN + (clock.monoMs() - sinceMs) / 2);
    yield (resume) => timers.after(pauseMs, resume);
  }

  private report(activity: string, isBlocked: boolean): void {
    this.activity = activity;
    this.blockedSinceMs = isBlocked ? Math.min(this.blockedSinceMs, this.deps.clock.monoMs()) : Infinity;
  }
}
