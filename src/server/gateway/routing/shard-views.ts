/**
 * Keeps the gateway's view of each shard in step with the shard map and with the shard itself
 * (docs/design/moving-keys.md#rerouting).
 *
 * A command carries the routing epoch that this node knows, and the shard rejects it if that epoch is outdated. The
 * shard then also rejects the commands in flight behind it, which carry the same epoch.
 *
 * Invariant: an epoch is used only after the shard has reported it, and only if that report agrees with this node's map
 * about which keys the shard owns. So all of a shard's commands wait for that report at a seal and at a commit, even those
 * whose keys don't move. So does a node's first command for a shard that has ever been part of a slot migration.
 */
import {
  areSameOwnedKeys,
  areSameSlots,
  assert,
  ByteReader,
  ByteWriter,
  NO_SLOTS,
  type GroupId,
  type MonoMs,
  type Ownership,
} from '../../../foundation/base/index.js';
import { encodeRouteStatus, readRouteStatus, type RouteStatus } from '../../../shard/kv/index.js';
import { encodeSetOwnership, FIRST_ROUTING_EPOCH } from '../../../shard/protocol/index.js';
import { EMPTY_SHARD_MAP, type ShardMap } from '../../../foundation/topology/index.js';
import { internalClient, type GatewayClient } from '../request.js';
import { ShardView } from '../shard-view.js';

/** The delay before asking a shard for its routing epoch again, if it didn't respond or lags behind this node's map. */
const RETRY_MS = 10;
/**
 * The delay before asking a shard for its routing epoch again, if it is sealed or this node's map lags behind it. This
 * is only a fallback, because in both cases a new map arrives and triggers a query.
 */
const REFRESH_MS = 500;

export interface ShardViewsDeps {
  readonly now: () => MonoMs;
  readonly ownershipOf: (shard: GroupId) => Ownership;
  /** Sends one of the node's own requests to a shard. */
  readonly submit: (shard: GroupId, request: ByteWriter, client: GatewayClient) => void;
  /** Called when views have been replaced. The commands that were routed by them may be rejected. */
  readonly onReplaced: () => void;
  /** Called when held requests may be able to continue. */
  readonly onChange: () => void;
}

export class ShardViews {
  /** The map that the views are based on. */
  map = EMPTY_SHARD_MAP;
  /** The latest `ShardView.openedAt`. */
  openedCount = 0;
  /** Indexed by shard ID. */
  private readonly views: (ShardView | undefined)[] = [];

  constructor(private readonly deps: ShardViewsDeps) {}

  /** The shard must be in `map`. */
  of(shard: GroupId): ShardView {
    return this.views[shard] ?? this.createFirst(shard);
  }

  isAsking(shard: GroupId): boolean {
    return this.views[shard]?.isAsking === true;
  }

  /** Must be called with the node's map before any command is routed by it. */
  follow(map: ShardMap): void {
    if (map !== this.map) this.onMap(map);
  }

  private onMap(map: ShardMap): void {
    const hasSamePlacements = map.placements.hasSlotsOf(this.map.placements);
    this.map = map;
    const outdated: ShardView[] = [];
    for (const view of this.views) {
      if (view === undefined) continue;
      const entry = map.shard(view.shard);
      view.askAtMs = -Infinity;
      const hasSameKeys = entry !== null && hasSamePlacements && areSameSlots(entry, view.keys);
      const hasSealEnded = view.next !== null && this.ownershipEpochOf(view.shard) > view.ownershipEpoch;
      if (!hasSameKeys || hasSealEnded) outdated.push(view);
    }
    if (outdated.length > 0) this.replace(outdated);
    this.deps.onChange();
  }

  /** The shard has rejected a command that carried this view's routing epoch. */
  onRejected(view: ShardView): void {
    if (view.isCurrent && view.next === null) this.replace([view]);
  }

  private create(shard: GroupId): ShardView {
    const { firstSlot, lastSlot } = this.map.shard(shard) ?? NO_SLOTS;
    const { placements } = this.map;
    return (this.views[shard] = new ShardView(shard, { firstSlot, lastSlot, placements }));
  }

  /** A shard that has never been part of a slot migration still has its first epoch, so it needn't be queried. */
  private createFirst(shard: GroupId): ShardView {
    const view = this.create(shard);
    if (this.ownershipEpochOf(shard) !== 0) return view;
    view.routingEpoch = FIRST_ROUTING_EPOCH;
    view.openedAt = 0;
    return view;
  }

  private replace(views: readonly ShardView[]): void {
    for (const view of views) {
      assert(view.isCurrent && this.views[view.shard] === view, 'a shard view was replaced twice');
      view.isCurrent = false;
      if (this.map.shard(view.shard) === null) this.views[view.shard] = undefined;
      else this.create(view.shard);
    }
    this.deps.onReplaced();
  }

  /**
   * Queries the shard for its routing epoch. A shard that is behind this node's map is first sent its new ownership, so
   * that commands don't have to wait for the coordinator to send it.
   */
  ask(view: ShardView): void {
    const { now, submit, ownershipOf } = this.deps;
    if (view.isAsking || now() < view.askAtMs) return;
    view.isAsking = true;
    view.askAtMs = now() + REFRESH_MS;
    const client = internalClient((_token, bytes, start, end) => {
      view.isAsking = false;
      if (view.isCurrent) this.onStatus(view, readRouteStatus(new ByteReader(bytes, start, end)));
    });
    const w = new ByteWriter(64);
    if (view.ownershipEpoch < this.ownershipEpochOf(view.shard)) {
      encodeSetOwnership(w, ownershipOf(view.shard));
      submit(view.shard, w, { queue: client.queue, onResult: () => undefined });
      w.reset();
    }
    encodeRouteStatus(w);
    submit(view.shard, w, client);
  }

  private onStatus(view: ShardView, status: RouteStatus | null): void {
    const isBehind = status === null || status.ownership.epoch < this.ownershipEpochOf(view.shard);
    if (isBehind) view.askAtMs = Math.min(view.askAtMs, this.deps.now() + RETRY_MS);
    if (status === null) return;
    const { routingEpoch, isSealed, ownership } = status;
    if (view.routingEpoch !== 0) {
      if (routingEpoch !== view.routingEpoch) this.replace([view]);
    } else {
      view.ownershipEpoch = ownership.epoch;
      if (areSameOwnedKeys(ownership, view.keys) && !(isSealed && isBehind)) {
        view.routingEpoch = routingEpoch;
        if (isSealed) view.next = ownership.next ?? ownership;
        else view.openedAt = ++this.openedCount;
      }
    }
    this.deps.onChange();
  }

  private ownershipEpochOf(shard: GroupId): number {
    return this.map.shard(shard)?.epoch ?? 0;
  }
}
