/**
 * Adds automatic placements for waiting requests and before splits, and removes unused ones
 * (docs/design/moving-keys.md#automatic-placement). It acts only on the coordinator. Nothing here is replicated: a node that needs
 * a placement keeps asking for it.
 *
 *   placementRequest:  link (foundation/base/linked-keys.ts)        reply:  string16 rejection, which is empty if there is none
 */
import {
  areTogether,
  describePlaced,
  gather,
  KeyPlacements,
  LINK_KEPT_MS,
  linkIdOf,
  META_GROUP,
  putLink,
  readLink,
  type GroupId,
  type KeyPlacement,
  type LinkedKeys,
  type MonoMs,
  type NodeId,
  type Slot,
} from '../../foundation/base/index.js';
import { BusTopic, type MessageBus } from '../../cluster/bus/index.js';
import {
  chooseHomes,
  EVICTED_RATIO_MAX,
  withLink,
  YIELDED_TO_PLACEMENT,
  type KeyPlacer,
  type ShardCount,
  type SlotMigrationMemory,
} from '../../cluster/coordinator/index.js';
import type { CommandGateway } from '../gateway/index.js';
import type { ClusterView } from '../../cluster/membership/index.js';
import {
  encodeSlotMigrationStep,
  isOwnershipUnconfirmed,
  isPlanFinished,
  openSlotMigration,
  placementsOf,
  type MetaState,
  type SlotMigrationPlan,
} from '../../cluster/meta/index.js';
import type { Clock, EventRecorder, SlotUsageResponse, Timers } from '../../foundation/ports/index.js';
import { clusterSettingsOf } from '../../foundation/settings/index.js';
import { restoreOf } from './backup/stored-state.js';
import type { Coordination } from './coordination.js';
import type { PlacementChanges } from './placement-changes.js';

const REQUEST_MS = 2000;
/** How often waiting links are looked at. Those that arrive in between share one slot migration. */
const STEP_MS = 20;
/** More links are ignored until they are requested again. */
const OWNER_WANTED_MAX = 128;
/** A link is still placed this long after its last request, so that the client's next attempt succeeds. */
const WANTED_MS = 600_000;
/** An automatic split is stopped once a link has waited this long for it. */
const YIELD_AFTER_MS = 1000;
/** The split of a larger shard isn't stopped, because all of its writes could soon fail. */
const YIELDING_BYTES_MAX = 2.5 * 1024 ** 3;
/** A placement that failed isn't tried again for this long, because each try reads all keys. */
const FAILURE_KEPT_MS = 60_000;
/**
 * A user who may not write all keys can cause this many moves an hour. Each one restarts all users' scans and holds up
 * splits, and the cap on placements doesn't limit them, because a wider placement frees entries.
 */
export const USER_MOVES_MAX = 64;
const HOUR_MS = 3_600_000;
/** The cause may be temporary, so requests keep waiting instead of being refused. */
const ABORTED = 'the plan that moved them was aborted';
const CLEAN_UP_MS = 600_000;
const REJECTION_EVENT_MS = 600_000;

export interface AutomaticPlacementsDeps {
  readonly nodeId: NodeId;
  readonly view: Pick<ClusterView, 'state' | 'map'>;
  readonly bus: MessageBus;
  readonly clock: Clock;
  readonly timers: Timers;
  readonly events: EventRecorder;
  readonly gateway: Pick<CommandGateway, 'shards'>;
  readonly placements: Pick<PlacementChanges, 'count' | 'replace'>;
  readonly coordination: () => Pick<Coordination, 'state' | 'propose'>;
  readonly leaderOf: (group: GroupId) => NodeId;
  readonly bytesOf: (shard: GroupId) => number;
  readonly memory: Pick<SlotMigrationMemory, 'fitsPlacement'>;
  readonly askUsage: (shard: GroupId, done: (usage: SlotUsageResponse | null) => void) => void;
}

export class AutomaticPlacements implements KeyPlacer {
  /** By `linkIdOf`, the oldest first. */
  private readonly wanted = new Map<string, { readonly link: LinkedKeys; readonly sinceMs: MonoMs }>();
  /** By `describePlaced`. */
  private readonly failures = new Map<string, { readonly why: string; readonly atMs: MonoMs }>();
  /** By owner, in the current hour. */
  private readonly moves = new Map<number, number>();
  private hour = 0;
  /** The plan that this node has started, and the placements that it adds or moves. */
  private running: { readonly plan: number; readonly changed: readonly KeyPlacement[] } | null = null;
  private isBusy = false;
  private isScheduled = false;
  private isStopped = false;
  private cleanedAtMs: MonoMs = -Infinity;
  private rejectedAtMs: MonoMs = -Infinity;
  private readonly done = (): void => void (this.isBusy = false);

  constructor(private readonly deps: AutomaticPlacementsDeps) {
    deps.bus.handle(BusTopic.placementRequest, (r, reply) => {
      const rejection = this.onRequest(readLink(r));
      reply((w) => w.string16(rejection));
    });
  }

  /** Asks the coordinator, from any node. See `Placer.request`. */
  request(link: LinkedKeys, onRejected: (why: string) => void): void {
    const { nodeId, bus, leaderOf } = this.deps;
    const onReply = (rejection: string): void => (rejection === '' ? undefined : onRejected(rejection));
    const leader = leaderOf(META_GROUP);
    if (leader === nodeId) onReply(this.onRequest(link));
    else if (leader !== 0)
      bus.request([leader], BusTopic.placementRequest, (w) => putLink(w, link), {
        timeoutMs: REQUEST_MS,
        onReply: (r) => onReply(r.string16()),
        done: () => undefined,
      });
  }

  private onRequest(link: LinkedKeys): string {
    const { clock, events, coordination } = this.deps;
    if (coordination().state() === null || this.wanted.has(linkIdOf(link))) return '';
    const rejection = this.whyNot(link);
    if (rejection === ABORTED) return '';
    if (rejection === null) this.place(link);
    else if (clock.monoMs() - this.rejectedAtMs >= REJECTION_EVENT_MS) {
      this.rejectedAtMs = clock.monoMs();
      events.record('placement', `a request's keys weren't placed because ${rejection}`, {
        node: 0,
        shard: 0,
      });
    }
    return rejection ?? '';
  }

  whyNot(link: LinkedKeys): string | null {
    const state = this.deps.coordination().state() ?? this.deps.view.state;
    if (!clusterSettingsOf(state).placesAutomatically) return 'shards.autoPlace is off';
    const next = this.withLink(placementsOf(state), link);
    return typeof next === 'string' ? next : null;
  }

  place(link: LinkedKeys): void {
    const { wanted } = this;
    const own = [...wanted.values()].filter((each) => each.link.owner === link.owner);
    if (own.length < OWNER_WANTED_MAX && !wanted.has(linkIdOf(link)))
      wanted.set(linkIdOf(link), { link, sinceMs: this.deps.clock.monoMs() });
    this.schedule();
  }

  private withLink(table: KeyPlacements, link: LinkedKeys): KeyPlacements | string {
    const next = withLink(table, link, this.deps.clock.wallMs());
    if (typeof next === 'string' || next === table) return next;
    if ((this.moves.get(link.owner) ?? 0) >= USER_MOVES_MAX)
      return 'the user has needed too many placements this hour';
    const failures = changesOf(table, next).map((each) => this.failures.get(describePlaced(each)));
    return failures.find((each) => each !== undefined)?.why ?? next;
  }

  private schedule(): void {
    if (this.isScheduled || this.wanted.size === 0) return;
    this.isScheduled = true;
    this.deps.timers.after(STEP_MS, () => {
      this.isScheduled = false;
      if (this.isStopped) return;
      this.poll(this.deps.clock.monoMs());
      this.schedule();
    });
  }

  stop(): void {
    this.isStopped = true;
  }

  poll(nowMs: MonoMs): void {
    const { wanted, failures, running } = this;
    const state = this.deps.coordination().state();
    if (state === null || !clusterSettingsOf(state).placesAutomatically) return wanted.clear();
    if (this.isBusy) return;
    for (const [keys, { atMs }] of failures) if (nowMs - atMs >= FAILURE_KEPT_MS) failures.delete(keys);
    const hour = Math.floor(this.deps.clock.wallMs() / HOUR_MS);
    if (hour !== this.hour) this.moves.clear();
    this.hour = hour;
    if (running !== null) {
      const plan = state.plans.find(({ id }) => id === running.plan);
      if (plan !== undefined && !isPlanFinished(plan)) return;
      if (plan?.state === 'aborted') this.fail(running.changed, ABORTED);
      this.running = null;
    }
    for (const [id, { link, sinceMs }] of wanted)
      if (nowMs - sinceMs >= WANTED_MS || areTogether(link, placementsOf(state))) wanted.delete(id);
    const open = openSlotMigration(state);
    const [oldest] = wanted.values();
    if (open !== undefined) {
      if (oldest !== undefined && nowMs - oldest.sinceMs >= YIELD_AFTER_MS) this.interrupt(open);
    } else if (restoreOf(state) !== null || isOwnershipUnconfirmed(state)) return;
    else if (oldest !== undefined) this.placeWanted(state);
    else if (nowMs - this.cleanedAtMs >= CLEAN_UP_MS) {
      this.cleanedAtMs = nowMs;
      this.removeUnused(state);
    }
  }

  /** Only one slot migration can run at a time. A split that is stopped keeps its finished slices. */
  private interrupt(plan: SlotMigrationPlan): void {
    const { isAutomatic, phase, source } = plan.slotMigration;
    if (plan.kind !== 'split' || isAutomatic !== true || phase !== 'copying') return;
    if (this.deps.bytesOf(source) > YIELDING_BYTES_MAX) return;
    this.isBusy = true;
    this.deps.coordination().propose(encodeSlotMigrationStep(plan, 'abort', YIELDED_TO_PLACEMENT), this.done);
  }

  private placeWanted(state: MetaState): void {
    const { gateway, placements, bytesOf, memory } = this.deps;
    const current = placementsOf(state);
    let table = current;
    for (const [id, { link }] of this.wanted) {
      const next = this.withLink(table, link);
      if (typeof next === 'string' || !areTogether(link, next)) this.wanted.delete(id);
      else table = next;
    }
    if (table === current) return;
    const owners = new Set([...this.wanted.values()].map(({ link }) => link.owner));
    owners.delete(0);
    const onCounts = (counts: readonly ShardCount[]): void => {
      for (const owner of owners) this.moves.set(owner, (this.moves.get(owner) ?? 0) + 1);
      const next = chooseHomes(table, counts, bytesOf, (shard, bytes) =>
        memory.fitsPlacement(shard, bytes, EVICTED_RATIO_MAX),
      );
      if (typeof next !== 'number') return this.replace(state, next, 'place keys that are used together');
      const group = changesOf(current, table).filter(({ slot }) => slot === next);
      this.fail(group, "they don't fit into one shard, or into its nodes' memory");
      this.done();
    };
    this.isBusy = true;
    const ranges = gateway.shards();
    if (ranges.length === 1) onCounts(ranges.map((range) => ({ range, slots: new Map() })));
    else placements.count(table, this.done, onCounts);
  }

  /** Removes the groups that have no new member, and that no request has needed for `LINK_KEPT_MS`. */
  private removeUnused(state: MetaState): void {
    const { view, clock, askUsage } = this.deps;
    const { list } = placementsOf(state);
    const unused = new Set<Slot>(
      list.flatMap(({ slot, automatic }) => (automatic === undefined ? [] : slot)),
    );
    for (const { slot, automatic } of list)
      if (automatic !== undefined && clock.wallMs() - automatic.sinceMs < LINK_KEPT_MS) unused.delete(slot);
    if (unused.size === 0) return;
    const ask = (shard: GroupId, done: () => void): void =>
      askUsage(shard, (usage) => {
        for (const slot of usage?.neededSlots ?? unused) unused.delete(slot);
        done();
      });
    this.isBusy = true;
    gather([...new Set([...unused].map((slot) => view.map.shardIdOfSlot(slot)))], ask, () => {
      const kept = list.filter(({ slot, automatic }) => automatic === undefined || !unused.has(slot));
      if (unused.size === 0) this.done();
      else this.replace(state, new KeyPlacements(kept), 'remove unused automatic placements');
    });
  }

  private replace(seen: MetaState, next: KeyPlacements, note: string): void {
    const onBegun = (plan: number): void => {
      if (plan !== 0) this.running = { plan, changed: changesOf(placementsOf(seen), next) };
      this.done();
    };
    const onFailure = (): void => void this.deps.timers.after(10 * STEP_MS, this.done);
    this.deps.placements.replace(seen, next, note, onFailure, onBegun, true);
  }

  private fail(placements: readonly KeyPlacement[], why: string): void {
    for (const each of placements)
      this.failures.set(describePlaced(each), { why, atMs: this.deps.clock.monoMs() });
  }
}

function changesOf(before: KeyPlacements, after: KeyPlacements): KeyPlacement[] {
  return after.list.filter((each) => before.find(each)?.slot !== each.slot);
}
