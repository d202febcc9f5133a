/**
 * Manages holds. A running restore takes a hold to block slot migrations. The hold is
 * stored in the meta group's state. Holds whose restore command has died are removed. Runs on the meta group's leader
 * (docs/design/moving-keys.md#restores).
 */
import { META_GROUP } from '../../../foundation/base/index.js';
import {
  HOLD_MS,
  holdName,
  holdsOf,
  isHoldExpired,
  openSlotMigration,
  SETTING_NAME_MAX,
  isOwnershipUnconfirmed,
  UNCONFIRMED,
  type Hold,
  type MetaState,
} from '../../../cluster/meta/index.js';
import type { Clock, ControlMethods } from '../../../foundation/ports/index.js';
import { noLeaderOf, type MetaClient, type Replied } from '../../../cluster/membership/index.js';

/** Minimum time between extensions of a hold, because each write is sent to every node. */
const EXTEND_MS = 10_000;
/** Maximum number of holds. Above it, the oldest is removed, because its restore command was most likely killed. */
const HOLDS_MAX = 16;

export interface HoldServiceDeps {
  readonly meta: Pick<MetaClient, 'read' | 'set'>;
  readonly clock: Clock;
  /** The meta group's state, or null if this node isn't its leader. */
  readonly state: () => MetaState | null;
}

export class HoldService {
  private isRemoving = false;

  constructor(private readonly deps: HoldServiceDeps) {}

  handle(
    { action, id }: ControlMethods['holdSlotMigrations']['request'],
    reply: Replied<'holdSlotMigrations'>,
  ): void {
    const { meta, clock } = this.deps;
    const name = holdName('restore', id);
    if (name.length > SETTING_NAME_MAX)
      return reply({ code: 'INVALID_ARGUMENT', message: 'the hold id is too long' }, null);
    const before = this.deps.state();
    if (before === null) return reply(noLeaderOf(META_GROUP), null);
    if (action !== 'release' && isOwnershipUnconfirmed(before))
      return reply({ code: 'UNAVAILABLE', message: `${UNCONFIRMED}; see quorate doctor` }, null);
    const find = (state: MetaState): Hold | undefined => holdsOf(state).find((hold) => hold.name === name);
    const done: Parameters<MetaClient['read']>[0] = (failure, result) => {
      if (result === null) return reply(failure, null);
      const { state } = result;
      if (action !== 'release' && find(state) === undefined) {
        const message = `keys may have moved to other shards: the restore stalled for over ${HOLD_MS / 1000} s, or the meta group was recovered`;
        return reply({ code: action === 'renew' ? 'REJECTED' : 'UNAVAILABLE', message }, null);
      }
      const plan = openSlotMigration(state);
      reply(null, {
        runningPlan: plan === undefined || plan.slotMigration.phase === 'waiting' ? 0 : plan.id,
        mapVersion: state.mapVersion,
      });
    };
    const known = find(before);
    const open = openSlotMigration(before);
    // Grant no new hold while a slot migration is waiting. Otherwise, overlapping restores could block it forever.
    if (
      known === undefined &&
      action === 'take' &&
      open?.slotMigration.phase === 'waiting' &&
      open.state === 'running'
    ) {
      return reply(null, { runningPlan: open.id, mapVersion: before.mapVersion });
    }
    const untilMs = Math.floor(clock.wallMs()) + HOLD_MS;
    if (action === 'release') meta.set(name, '', done);
    else if (known === undefined && action === 'take') meta.set(name, String(untilMs), done);
    else if (known === undefined || Math.abs(untilMs - known.untilMs) < EXTEND_MS) meta.read(done);
    // The write is conditional, so that a renewal can't bring back a hold that is being removed.
    else meta.set(name, String(untilMs), done, String(known.untilMs));
  }

  /**
   * Removing a hold makes its restore fail. So an expired hold is kept until it blocks a slot migration, which gives a
   * stalled restore a chance to continue. Holds above `HOLDS_MAX` are removed in any case.
   */
  poll(): void {
    const { meta, clock } = this.deps;
    const state = this.isRemoving ? null : this.deps.state();
    if (state === null) return;
    const nowMs = clock.wallMs();
    const holds = holdsOf(state).sort((a, b) => a.untilMs - b.untilMs);
    const expired = holds.find((each) => isHoldExpired(each, nowMs));
    const hold =
      holds.length > HOLDS_MAX ? holds[0] : openSlotMigration(state) === undefined ? undefined : expired;
    if (hold === undefined) return;
    this.isRemoving = true;
    meta.set(hold.name, '', () => (this.isRemoving = false), String(hold.untilMs));
  }
}
