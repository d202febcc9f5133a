/** What the gateway knows about one shard's keys. routing/shard-views.ts keeps the views up to date. */
import {
  SLOT_COUNT,
  slotCountOf,
  type GroupId,
  type MapVersion,
  type MonoMs,
  type OwnedKeys,
} from '../../foundation/base/index.js';

/** A sentinel for `ShardView.openedAt` and `ClientQueue.heldFrom`. It is a small integer, which V8 compares fastest. */
export const NEVER = 2 ** 30 - 1;

/** A view is valid as long as its shard serves the same keys. */
export class ShardView {
  /**
   * A number that changes whenever the shard starts or stops serving some keys. It is 0 until the shard has reported
   * one, together with ownership that matches `keys`.
   */
  routingEpoch = 0;
  /**
   * A view is open if its shard is unsealed and agrees with the map. Views get increasing numbers as they are confirmed
   * to be open. This is the view's number, or `NEVER` until it is confirmed.
   */
  openedAt = NEVER;
  /** What the shard is about to own, if it is sealed. */
  next: OwnedKeys | null = null;
  /** The map version at which the shard's current ownership of keys took effect, as reported by the shard. */
  ownershipEpoch: MapVersion = 0;
  /** False once another view has replaced this one. */
  isCurrent = true;
  readonly hasAllSlots: boolean;
  isAsking = false;
  askAtMs: MonoMs = -Infinity;

  constructor(
    readonly shard: GroupId,
    /** The shard's keys according to this node's map. */
    readonly keys: OwnedKeys,
  ) {
    this.hasAllSlots = slotCountOf(keys) === SLOT_COUNT;
  }
}
