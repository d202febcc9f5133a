/**
 * A slot migration moves keys from source shards to target shards (docs/design/moving-keys.md#slot-migrations). This file
 * drives the active slot migration through its phases, and retires shards that were merged into others. Each step is
 * committed in the meta group before it is acted on. If the coordinator changes during an attempt to copy the keys
 * (attempt.ts), the new coordinator copies the current slice (slices.ts) again.
 */
import {
  Backoff,
  ByteWriter,
  gather,
  hasSlots,
  slotCountOf,
  type GroupId,
  type MonoMs,
} from '../../../foundation/base/index.js';
import {
  encodeExpireSessions,
  encodeSetOwnership,
  readOwnershipStatus,
  Tag,
  type OwnershipStatus,
} from '../../../shard/protocol/index.js';
import {
  encodeSlotMigrationStep,
  encodePlanAction,
  encodeRetire,
  hasMoreSlices,
  openSlotMigration,
  ownershipOf,
  takesPart,
  whySlotMigrationsWait,
  encodeConfirmOwnership,
  isOwnershipUnconfirmed,
  isPlanFinished,
  keysAfter,
  type SlotMigrationPlan,
  type SlotMigrationStep,
  type MetaShard,
  type MetaState,
} from '../../meta/index.js';
import type { CoordinatorPorts } from '../ports.js';
import { Attempt, SEALED_MS_MAX, type SlotMigrationProgress } from './attempt.js';
import { CopyPace } from './copy-pace.js';
import { chooseSlice, sliceForRetry } from './slices.js';

/** A split is aborted if its new shard has no leader after this time. */
const CREATING_MS_MAX = 60_000;
/**
 * To copy the last changes, an attempt seals the source shards, which blocks commands on the moving keys. This is how
 * long the shards may stay sealed. The limit doubles each time an attempt fails while they are sealed.
 */
const SEALED_MS = 2000;
/** The delay before a slice's third attempt, and before each further attempt. */
const ATTEMPT_BACKOFF = new Backoff(100, 5000);
/**
 * After a failed attempt, the shards stay unsealed for at least this long, so that the commands that the attempt
 * blocked can run.
 */
const UNSEALED_MS_MIN = 500;
/** How often to check whether a shard has a leader yet, or has finished cleaning up. */
const ASK_MS = 50;
const CONFIRM_RETRY_MS = 1000;
const RETIRE_RETRY_MS = 5000;

export class SlotMigrationDriver {
  /** The progress of the last attempt that this node ran. */
  progress: SlotMigrationProgress | null = null;
  /** The slices of that attempt's plan that this node has committed. */
  private committed: { readonly progress: SlotMigrationProgress; readonly slotCount: number }[] = [];
  private pace = new CopyPace();
  private attempt: Attempt | null = null;
  /** A meta group command or a query to the shards is in flight. */
  private isBusy = false;
  private sealedMsMax = SEALED_MS;
  /** When to next check whether each merged shard can be retired. */
  private readonly retireAtMs = new Map<GroupId, MonoMs>();
  /** When this coordinator first saw that each shard was merged. */
  private readonly mergeSeenAtMs = new Map<GroupId, MonoMs>();

  constructor(private readonly ports: CoordinatorPorts) {}

  /** Called when this node is no longer the coordinator. */
  forget(): void {
    this.attempt?.cancel();
    this.attempt = null;
    this.retireAtMs.clear();
    this.mergeSeenAtMs.clear();
  }

  /** The progress of all slices since this node took over the plan, with the longest of their pauses. */
  progressOf({ id, slotMigration }: SlotMigrationPlan): SlotMigrationProgress {
    const { progress: last, committed } = this;
    const total = { plan: id, keys: 0, bytes: 0, ratio: 0, pausedMs: 0 };
    if (last?.plan !== id) return total;
    const { slots, slice, movedSlotCount } = slotMigration;
    if (!hasSlots(slots)) return last;
    const slotsLeft = slotCountOf(slots) - movedSlotCount;
    const allSlots = committed.reduce((sum, { slotCount }) => sum + slotCount, slotsLeft);
    const current =
      committed.at(-1)?.progress === last ? [] : [{ progress: last, slotCount: slotCountOf(slice) }];
    for (const { progress, slotCount } of [...committed, ...current]) {
      total.keys += progress.keys;
      total.bytes += progress.bytes;
      total.ratio += (progress.ratio * slotCount) / Math.max(allSlots, slotCount);
      total.pausedMs = Math.max(total.pausedMs, progress.pausedMs);
    }
    return total;
  }

  poll(state: MetaState, nowMs: MonoMs): void {
    const plan = openSlotMigration(state);
    if (isOwnershipUnconfirmed(state)) return this.isBusy ? undefined : this.confirmOwnership(state, plan);
    this.retireMergedShards(state, plan, nowMs);
    if (this.attempt !== null && this.attempt.epoch !== plan?.slotMigration.epoch) {
      this.attempt.cancel();
      this.attempt = null;
    }
    if (plan === undefined || this.isBusy) return;
    const { phase, target, sinceMs } = plan.slotMigration;
    // Abort if memory runs out, because clients need it more than the copy does. Once the shards are sealed, though,
    // finishing frees the memory just as quickly as aborting.
    const mayAbort =
      (phase === 'creating' || phase === 'copying') && (this.attempt?.sealedAtMs ?? null) === null;
    const noRoom = mayAbort ? this.ports.copyMemory.whyOutOfMemory() : null;
    if (noRoom !== null) {
      this.attempt?.cancel();
      return this.takeStep(plan, 'abort', noRoom);
    }
    if (this.attempt !== null) return;
    switch (phase) {
      case 'waiting':
        this.sealedMsMax = SEALED_MS;
        if (plan.state === 'running' && whySlotMigrationsWait(state) === null)
          this.beginSlice(state, plan, 'start');
        return;
      case 'creating': {
        if (this.ports.wallMs() - sinceMs > CREATING_MS_MAX)
          return this.takeStep(plan, 'abort', `the new shard ${target} didn't elect a leader`);
        const created = state.shards.filter(({ id }) => id === target);
        return this.whenSettled(state, created, () => this.takeStep(plan, 'attempt'));
      }
      case 'copying':
        return this.takeStep(plan, 'attempt', 'the coordinator changed');
      case 'cleaning': {
        const shards = state.shards.filter((shard) => takesPart(plan.slotMigration, shard));
        return this.whenSettled(state, shards, () =>
          hasMoreSlices(plan) ? this.beginSlice(state, plan, 'attempt') : this.takeStep(plan, 'cleaned'),
        );
      }
      case 'over':
        return this.propose(encodePlanAction(plan.id, 'end'), () => undefined);
    }
  }

  /** Chooses the next slice from a sample of the source's keys. If the source doesn't respond, a later poll asks again. */
  private beginSlice(state: MetaState, plan: SlotMigrationPlan, step: SlotMigrationStep): void {
    const { ports } = this;
    const { slotMigration } = plan;
    if (!hasSlots(slotMigration.slots)) return this.takeStep(plan, step);
    this.isBusy = true;
    ports.copyMemory.askUsage(slotMigration.source, (usage) => {
      this.isBusy = false;
      if (usage === null || ports.state() === null) return;
      const slotCount = chooseSlice(state, slotMigration, {
        usage,
        copyBytesPerSecondMax: ports.settings().copyBytesPerSecondMax,
        fits: (ratio, mayEvict) => ports.copyMemory.fits(slotMigration, ratio, mayEvict),
      });
      this.takeStep(plan, step, '', slotCount);
    });
  }

  private takeStep(
    plan: SlotMigrationPlan,
    step: SlotMigrationStep,
    note = '',
    sliceSlotCount = sliceForRetry(plan.slotMigration),
  ): void {
    const { ports, attempt: former } = this;
    this.attempt = null;
    if (note !== '')
      ports.logger.warn('slot migration interrupted', { plan: plan.id, next: step, reason: note });
    this.propose(encodeSlotMigrationStep(plan, step, note, sliceSlotCount), (state) => {
      const changed = openSlotMigration(state);
      if (changed?.slotMigration.phase === 'copying') this.beginAttempt(state, changed);
      else if (step === 'commit' && former !== null) {
        this.committed.push({ progress: former.progress, slotCount: slotCountOf(plan.slotMigration.slice) });
        this.openTargets(state, former);
      }
    });
  }

  private beginAttempt(state: MetaState, plan: SlotMigrationPlan): void {
    const { attempts } = plan.slotMigration;
    if (this.progress?.plan !== plan.id) {
      this.committed = [];
      this.pace = new CopyPace();
    }
    const attempt: Attempt = new Attempt(
      this.ports,
      state,
      plan,
      this.sealedMsMax,
      this.pace,
      (step, note) => {
        if (step === 'attempt' && attempt.sealedAtMs !== null)
          this.sealedMsMax = Math.min(SEALED_MS_MAX, 2 * this.sealedMsMax);
        this.takeStep(plan, step, note);
      },
    );
    this.attempt = attempt;
    this.progress = attempt.progress;
    const delayMs = attempts < 3 ? 0 : ATTEMPT_BACKOFF.delayMs(attempts - 2);
    attempt.start(delayMs, attempts > 1 ? UNSEALED_MS_MIN : 0);
  }

  /**
   * Tells each target shard's leader that the slot migration has committed. The leaders would also learn this from the
   * shard map, but that takes longer, and clients are waiting.
   */
  private openTargets(state: MetaState, { targets, progress, sealedAtMs }: Attempt): void {
    const shards = state.shards.filter((shard) => targets.some(({ id }) => id === shard.id));
    const sendOwnership = (shard: MetaShard, done: () => void): void =>
      this.sendOwnership(state, shard, done);
    gather(shards, sendOwnership, () => {
      progress.pausedMs = Math.ceil(this.ports.monoMs() - (sealedAtMs ?? 0));
      const { plan, keys, bytes, pausedMs } = progress;
      this.ports.logger.info('slot migration committed', { plan, keys, bytes, pausedMs });
    });
  }

  /**
   * Sends each shard its ownership (the set of keys that it owns). Calls `then` if every shard has applied it and has
   * deleted all other keys. Otherwise, a later poll checks again.
   */
  private whenSettled(state: MetaState, shards: readonly MetaShard[], then: () => void): void {
    let isSettled = true;
    const ask = (shard: MetaShard, done: () => void): void =>
      this.sendOwnership(state, shard, (status) => {
        isSettled &&= status !== null && status.epoch >= (shard.epoch ?? 0) && !status.isDropping;
        done();
      });
    this.isBusy = true;
    gather(shards, ask, () => {
      if (isSettled) return then();
      this.ports.after(ASK_MS, () => {
        this.isBusy = false;
        this.ports.wake();
      });
    });
  }

  /**
   * Compares the shards with the map after the meta group was recovered, because a shard may have applied a slot
   * migration's commit that the map doesn't have. If that commit belongs to the active plan, the coordinator commits
   * the slot migration in the meta group again. If it belongs to another plan, only a newer shard map can tell the meta
   * group what changed, so the coordinator waits until some node sends such a map
   * (docs/design/moving-keys.md#recovering-the-meta-group).
   */
  private confirmOwnership(state: MetaState, plan: SlotMigrationPlan | undefined): void {
    const { ports } = this;
    const copying = plan?.slotMigration.phase === 'copying' ? plan : undefined;
    const takingPart = state.shards.filter(
      (shard) => copying !== undefined && takesPart(copying.slotMigration, shard),
    );
    // A new shard whose nodes are all lost needn't respond, because the source still has all of its keys.
    const mustReply = (shard: MetaShard): boolean =>
      hasSlots(shard) ||
      (takingPart.includes(shard) && shard.replicas.some(({ node }) => ports.isAlive(node)));
    let isConfirmed = true;
    let hasCommitted = false;
    const ask = (shard: MetaShard, done: () => void): void =>
      this.sendOwnership(state, shard, (status) => {
        if (status !== null && (status.hasSameKeys || status.epoch <= (shard.epoch ?? 0))) return done();
        isConfirmed = false;
        if (status === null || copying === undefined || !takingPart.includes(shard)) return done();
        // Ask whether the shard has applied the commit. The command lists the keys that the shard owns after the
        // commit. A shard ignores an ownership with epoch (version) 0, but still reports whether it owns those keys.
        const w = new ByteWriter(256);
        encodeSetOwnership(w, { ...keysAfter(state, copying.slotMigration, shard), epoch: 0, next: null });
        ports.askShard(shard.id, w.view(), (result) => {
          hasCommitted ||= readOwnershipStatus(result)?.hasSameKeys === true;
          done();
        });
      });
    this.isBusy = true;
    gather(state.shards.filter(mustReply), ask, () => {
      if (isConfirmed) this.propose(encodeConfirmOwnership(state), () => undefined);
      else if (copying !== undefined && hasCommitted) this.takeStep(copying, 'commit');
      else ports.after(CONFIRM_RETRY_MS, () => (this.isBusy = false));
    });
  }

  /**
   * Retires (removes) shards that were merged into others, once they are no longer needed. Such a shard has no keys,
   * but is needed while a node may still look up a write's outcome there, while elements popped from it (by LPOP, for
   * example) may have to be redelivered, or while it has an unfinished cross-shard transaction.
   */
  private retireMergedShards(state: MetaState, open: SlotMigrationPlan | undefined, nowMs: MonoMs): void {
    const { ports, retireAtMs, mergeSeenAtMs } = this;
    for (const shard of state.shards) {
      const { id, mergedAtMs } = shard;
      if (mergedAtMs === undefined) continue;
      // After the wall clock has stepped back, the time of the merge may be in its future.
      const seenAtMs = mergeSeenAtMs.get(id) ?? nowMs;
      mergeSeenAtMs.set(id, seenAtMs);
      const ageMs = Math.max(ports.wallMs() - mergedAtMs, nowMs - seenAtMs);
      if (
        ageMs < ports.settings().retireAfterMs ||
        id === open?.slotMigration.source ||
        nowMs < (retireAtMs.get(id) ?? nowMs)
      )
        continue;
      retireAtMs.set(id, nowMs + RETIRE_RETRY_MS);
      this.sendOwnership(state, shard, (status) => {
        if (status?.unacknowledgedCount !== 0) return;
        this.passOnFloor(state, status.sessionFloorMs, () => {
          if (isRecovering(ports.state() ?? state, id)) return;
          ports.propose(encodeRetire(id), (rejection) => {
            if (rejection !== null) return;
            retireAtMs.delete(id);
            mergeSeenAtMs.delete(id);
          });
        });
      });
    }
  }

  /** Once a shard is retired, another one has to tell a resuming connection that its replies may have expired there. */
  private passOnFloor({ shards }: MetaState, floorMs: number, done: () => void): void {
    const survivor = shards.find(hasSlots);
    if (floorMs === 0 || survivor === undefined) return done();
    const w = new ByteWriter(16);
    encodeExpireSessions(w, floorMs);
    this.ports.askShard(survivor.id, w.view(), (result) => result[0] === Tag.ok && done());
  }

  private sendOwnership(
    state: MetaState,
    shard: MetaShard,
    done: (status: OwnershipStatus | null) => void,
  ): void {
    const w = new ByteWriter(256);
    encodeSetOwnership(w, ownershipOf(state, shard));
    this.ports.askShard(shard.id, w.view(), (result) => done(readOwnershipStatus(result)));
  }

  /**
   * `done` gets the state after the command. It isn't called if the command was rejected or this node is no longer the
   * coordinator.
   */
  private propose(command: Uint8Array, done: (state: MetaState) => void): void {
    const { ports } = this;
    this.isBusy = true;
    ports.propose(command, (rejection) => {
      this.isBusy = false;
      const state = rejection === null ? ports.state() : null;
      if (state === null) return;
      done(state);
      ports.wake();
    });
  }
}

/**
 * Whether the shard is being recovered. Retiring it then would abort the recovery, and `quorate shard recover` would
 * report a failure.
 */
function isRecovering({ plans }: MetaState, id: GroupId): boolean {
  return plans.some(
    (plan) =>
      plan.kind === 'recover' && !isPlanFinished(plan) && plan.moves.some(({ group }) => group === id),
  );
}
