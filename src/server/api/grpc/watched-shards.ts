/**
 * Tracks the shards of one `Watch` call, and follows its keys as they move between shards
 * (docs/design/reads.md#slot-migrations). It decides which shards to read and what to send to
 * the client.
 *
 * A read of a shard's change feed stops just before a slot migration of
 * watched keys. The watch waits until it has read every shard up to that shard's next such slot migration, if there is
 * one. It then moves past the earliest of these slot migrations, in all shards that took part in it at once. That way,
 * a key's events from its old shard come before the events from its new shard.
 *
 * Terms:
 * - A slot migration's `attempt` is a map version that identifies it. Later slot migrations have higher attempts.
 * - The watch's `epoch` is the map version up to which it has followed slot migrations.
 * - A shard's `epoch` is the map version at which its current key ownership took effect.
 * - The map's routing version is the latest map version that moved any key to another shard or slot.
 * - A probe is a number that the client sends to check that it is up to date. Once a shard's earlier changes have all
 *   been sent, the shard *returns* the probe: the same number is sent back to the client.
 *
 * Invariants:
 * - Each shard's position is after the slot migrations whose attempt is below the watch's `epoch`, and before all other
 *   slot migrations.
 * - The watch's `epoch` is at most the map's routing version.
 * - If the client may have missed events for a shard's keys, it gets `resync` before the next event from that shard.
 */
import { NO_PLACEMENTS, SLOT_COUNT, type GroupId, type MapVersion } from '../../../foundation/base/index.js';
import {
  EventType,
  type EventMessage,
  type ShardChangesMessage,
  type WatchRequest,
  type WatchResponse,
} from '../../../foundation/cache-codec/index.js';
import {
  ChangesStatus,
  EventKind,
  EventName,
  FEED_START,
  watchedShare,
  type Change,
  type Changes,
  type ChangesFilter,
  type FeedPosition,
  type WatchedSlotMigration,
  EVENT_CLASSES,
} from '../../../shard/kv/index.js';
import type { ShardMap } from '../../../foundation/topology/index.js';

export class WatchedShard {
  /**
   * A `member` is read normally. A `candidate` is being queried to see whether it gains watched keys in the next
   * slot migration. A shard is `lost` if its unread events, which may include slot migrations, are no longer available.
   * It then waits until the other shards have caught up with the map.
   */
  state: 'member' | 'candidate' | 'lost' = 'member';
  /** The slot migration at which reading has stopped. */
  slotMigration: WatchedSlotMigration | null = null;
  /** The shard's epoch at the last read that reached the end of its feed. */
  epochAtEnd: MapVersion = 0;
  /** True if the client has missed changes before the next position. */
  hasGap = false;
  /** True once this call has sent the client a position for this shard. */
  isAnnounced = false;
  /** The probe to return with the next read that reaches the end of the feed, or 0. */
  probe = 0;
  /** The probe that the read in flight may return, or null if no read is in flight. */
  probeOfRead: number | null = null;
  returnedProbe = 0;
  /**
   * A probe that can't be returned yet. It waits for the cross-shard writes that this shard had prepared by `untilMs`,
   * according to the timestamps in the shard's log.
   */
  private withheld: { readonly probe: number; readonly untilMs: number } | null = null;

  constructor(
    readonly id: GroupId,
    public position: FeedPosition | 'newest' | 'oldest',
  ) {}

  /**
   * Called when a read reaches the end of the feed. Returns the probe to send back to the client, or 0 if there is
   * none. A cross-shard transaction is acknowledged before all of its shards have applied it, so its changes may not be
   * in the feed yet. A probe therefore waits for the writes that were already prepared when it arrived, but not for
   * later writes.
   */
  probeAtEnd(probe: number, prepared: Changes['prepared']): number {
    const { withheld } = this;
    if (prepared !== null && withheld !== null && prepared.oldestMs <= withheld.untilMs) return 0;
    const returned = prepared === null ? probe : (withheld?.probe ?? 0);
    this.withheld = prepared === null || probe === returned ? null : { probe, untilMs: prepared.newestMs };
    return returned;
  }
}

export interface WatchedShardsDeps {
  readonly map: () => ShardMap;
  readonly readSoon: (shard: GroupId) => void;
  /** Schedules a later read, because the shard or this node's map has to catch up first. */
  readonly readLater: (shard: WatchedShard) => void;
}

const ALL_KEYS = { firstSlot: 0, lastSlot: SLOT_COUNT - 1, placements: NO_PLACEMENTS };

export class WatchedShards {
  readonly byId = new Map<GroupId, WatchedShard>();
  private epoch: MapVersion;
  /** The attempt of the latest slot migration for which candidates were queried. */
  private askedAttempt: MapVersion = -1;
  private lastProbe = 0;
  /** The highest probe that all shards have returned. */
  private returnedProbe = 0;
  /** Whether `returnedProbe` must be computed again. */
  private hasNewProbes = false;
  /** Shards that no longer have watched keys, but whose positions the client still holds. */
  private readonly leaving = new Map<GroupId, WatchedShard>();
  private messages: ShardChangesMessage[] = [];

  /** `from` has the client's saved positions. None of them may have an epoch above the map's routing version. */
  constructor(
    private readonly filter: ChangesFilter,
    from: WatchRequest['from'],
    fromOldest: boolean,
    private readonly deps: WatchedShardsDeps,
  ) {
    const map = deps.map();
    this.epoch =
      from.length === 0 ? map.routingVersion : Math.max(...from.map(({ position }) => position.epoch));
    for (const { shard, position } of from) this.add(shard, position);
    if (this.isBehindMap) return;
    // A slot migration may have moved watched keys to a shard for which the client has no saved position. The client
    // may then have missed changes in that shard.
    const hasGap = from.length > 0 && this.epoch > 0;
    this.matchMap(map, fromOldest && !hasGap ? 'oldest' : 'newest', hasGap);
  }

  /** Whether the map has slot migrations that the watch hasn't followed yet. */
  get isBehindMap(): boolean {
    return this.epoch < this.deps.map().routingVersion;
  }

  isReadable(shard: WatchedShard): boolean {
    return this.byId.get(shard.id) === shard && shard.state !== 'lost' && shard.slotMigration === null;
  }

  /** The epoch with which to read the shard. */
  epochOf(shard: WatchedShard): MapVersion {
    return shard.state === 'candidate' ? this.askedAttempt : this.epoch;
  }

  /** Handles a probe from the client. `ids` are the shards that should return it. If `ids` is empty, all shards do. */
  probe(probe: number, ids: readonly GroupId[]): void {
    this.lastProbe = probe;
    for (const id of ids.length > 0 ? ids : this.byId.keys()) {
      const shard = this.byId.get(id);
      if (shard === undefined) continue;
      shard.probe = probe;
      this.deps.readSoon(id);
    }
  }

  /** Returns the next response for the client, or null if there is nothing to send. */
  takeResponse(): Partial<WatchResponse> | null {
    // Report shards as ended only once the client has a position in another shard. A client without any position would
    // resume from the latest changes, and miss the changes in between.
    if (this.leaving.size > 0 && [...this.byId.values()].some(({ isAnnounced }) => isAnnounced))
      for (const shard of this.leaving.values()) this.addMessage(shard, { ended: true });
    const shards = this.messages;
    let probe = 0;
    if (this.hasNewProbes && !this.isBehindMap) {
      this.hasNewProbes = false;
      const ofAll = Math.min(...[...this.byId.values()].map(({ returnedProbe }) => returnedProbe));
      if (ofAll > this.returnedProbe) probe = this.returnedProbe = ofAll;
    }
    if (shards.length === 0 && probe === 0) return null;
    this.messages = [];
    return { shards, probe };
  }

  /**
   * Handles the result of reading a shard for which `isReadable` is true. The read was submitted after `probe` arrived.
   */
  onResult(shard: WatchedShard, result: Changes, probe: number): void {
    const { status, position, slotMigration, changes } = result;
    const map = this.deps.map();
    if (status === ChangesStatus.gone) return this.onGone(shard, map);
    if (typeof shard.position === 'string' && !this.acceptsStart(shard, result, map)) return;

    const isAtEnd = status === ChangesStatus.end;
    const returned = isAtEnd ? shard.probeAtEnd(probe, result.prepared) : 0;
    const resync = status === ChangesStatus.resync || shard.hasGap;
    const hasMoved = typeof shard.position === 'string' || shard.position.index !== position.index;
    const isUpdate = !shard.isAnnounced || hasMoved || resync || changes.length > 0 || returned !== 0;
    shard.position = position;
    shard.slotMigration = slotMigration;
    shard.hasGap = false;
    if (isUpdate)
      this.addMessage(shard, {
        events: changes.map((change) => this.eventOf(change)),
        resync,
        probe: returned,
      });
    if (returned !== 0) {
      shard.returnedProbe = returned;
      this.hasNewProbes = true;
      if (shard.probe === returned) shard.probe = 0;
    }
    if (!isAtEnd && status !== ChangesStatus.sealed) return this.deps.readSoon(shard.id);
    shard.epochAtEnd = result.epoch;
    const isProbeWithheld = (!isAtEnd || result.prepared !== null) && shard.probe !== 0;
    if (isProbeWithheld || (this.isBehindMap && !this.isSettled(shard, map))) this.deps.readLater(shard);
  }

  private onGone(shard: WatchedShard, map: ShardMap): void {
    if (this.isBehindMap && !this.isSettled(shard, map)) shard.state = 'lost';
    else {
      shard.position = 'newest';
      shard.hasGap = true;
      this.deps.readSoon(shard.id);
    }
  }

  /**
   * Checks the result of a shard's first read. Returns true if its position is consistent with the other shards'
   * positions, so the caller can use the result. Returns false if this method has already handled the result, because
   * the shard is a candidate, is lost or must be read again.
   */
  private acceptsStart(
    shard: WatchedShard,
    { epoch, slotMigration, position }: Changes,
    map: ShardMap,
  ): boolean {
    // Read again later if the shard is behind the map. Do the same if the shard has a gap and is ahead of the map,
    // because only the map can show whether there was a slot migration during the gap.
    if (epoch < (map.shard(shard.id)?.epoch ?? 0) || (shard.hasGap && epoch > map.version)) {
      this.deps.readLater(shard);
    } else if (shard.state === 'candidate') {
      if (slotMigration?.attempt === this.askedAttempt && slotMigration.shareBefore === 0)
        Object.assign(shard, { state: 'member', position, slotMigration });
      else this.byId.delete(shard.id);
    } else if (shard.hasGap && this.isBehindMap && !this.isSettled(shard, map)) {
      shard.state = 'lost';
    } else return true;
    return false;
  }

  /** Whether, according to the map, no slot migration of watched keys lies ahead of the shard's position. */
  private isSettled({ id, epochAtEnd, slotMigration }: WatchedShard, map: ShardMap): boolean {
    const entry = map.shard(id);
    return entry !== null && slotMigration === null && (entry.epoch ?? 0) <= Math.max(this.epoch, epochAtEnd);
  }

  /**
   * Moves past the next slot migration if all shards are ready for it. Call this after results arrive and after the map
   * changes.
   */
  followSlotMigrations(): void {
    if (!this.isBehindMap) return;
    const map = this.deps.map();
    const members: WatchedShard[] = [];
    for (const shard of this.byId.values()) {
      // A shard that isn't in the map has been retired.
      if (map.shard(shard.id) !== null) {
        if (shard.state === 'member') members.push(shard);
      } else if (shard.state === 'candidate') this.byId.delete(shard.id);
      else shard.state = 'lost';
    }
    if (members.some((shard) => shard.slotMigration === null && !this.isSettled(shard, map))) return;
    const attempt = Math.min(...members.map(({ slotMigration }) => slotMigration?.attempt ?? Infinity));
    if (attempt < map.routingVersion) {
      if (!this.passSlotMigration(attempt, members, map)) return;
    } else this.epoch = map.routingVersion;
    if (this.isBehindMap) this.followSlotMigrations();
    else this.matchMap(map, 'newest', true);
  }

  /**
   * Moves past the slot migration `attempt` in all shards that took part in it. Returns false if it can't do so yet,
   * because candidates are still being queried.
   */
  private passSlotMigration(attempt: MapVersion, members: readonly WatchedShard[], map: ShardMap): boolean {
    const participants = members.flatMap((shard) =>
      shard.slotMigration?.attempt === attempt ? [{ shard, ...shard.slotMigration }] : [],
    );
    const leavingShare = sum(participants.map(({ shareBefore, shareAfter }) => shareBefore - shareAfter));
    if (leavingShare > 0 && this.asksCandidates(attempt, map)) return false;
    for (const { id, state } of this.byId.values()) if (state === 'candidate') this.byId.delete(id);

    // If the shards being read (`members`) don't own all watched keys, a key may be arriving from a shard whose events
    // were never read.
    const share = sum(
      members.map(({ id, slotMigration }) => slotMigration?.shareBefore ?? this.shareOf(id, map)),
    );
    const isComplete = share === watchedShare(this.filter, ALL_KEYS);
    const epoch = Math.min(map.routingVersion, ...participants.map((each) => each.epoch));
    this.epoch = Math.max(this.epoch, epoch);
    for (const { shard, shareBefore, shareAfter, position } of participants) {
      shard.position = position;
      shard.slotMigration = null;
      const resync = !isComplete && shareAfter >= shareBefore;
      this.addMessage(shard, { migrated: true, resync });
      if (shareAfter === 0) this.remove(shard);
      else this.deps.readSoon(shard.id);
    }
    return true;
  }

  /**
   * Looks for the slot migration's target shards among the shards that aren't watched yet. Returns true while any of
   * these candidates has yet to respond.
   */
  private asksCandidates(attempt: MapVersion, map: ShardMap): boolean {
    if (this.askedAttempt !== attempt) {
      this.askedAttempt = attempt;
      for (const { id, epoch = 0 } of map.allShards) {
        if (epoch <= attempt || this.byId.has(id)) continue;
        this.add(id, 'newest').state = 'candidate';
        this.deps.readSoon(id);
      }
    }
    return [...this.byId.values()].some(({ state }) => state === 'candidate');
  }

  /** Watches exactly the shards that have watched keys according to the map. New and lost shards begin at `start`. */
  private matchMap(map: ShardMap, start: 'newest' | 'oldest', hasGap: boolean): void {
    for (const { id } of map.shards) {
      if (this.byId.get(id)?.state === 'member' || this.shareOf(id, map) === 0) continue;
      this.add(id, start).hasGap = hasGap;
      this.deps.readSoon(id);
    }
    for (const shard of this.byId.values()) if (this.shareOf(shard.id, map) === 0) this.remove(shard);
    this.hasNewProbes = true;
  }

  private shareOf(id: GroupId, map: ShardMap): number {
    const entry = map.shard(id);
    return entry === null ? 0 : watchedShare(this.filter, { ...entry, placements: map.placements });
  }

  private add(id: GroupId, position: WatchedShard['position']): WatchedShard {
    const shard = new WatchedShard(id, position);
    shard.probe = this.lastProbe;
    this.byId.set(id, shard);
    return shard;
  }

  private remove(shard: WatchedShard): void {
    this.byId.delete(shard.id);
    this.leaving.set(shard.id, shard);
  }

  private addMessage(shard: WatchedShard, fields: Partial<ShardChangesMessage>): void {
    const position = typeof shard.position === 'string' ? FEED_START : shard.position;
    shard.isAnnounced = true;
    this.leaving.delete(shard.id);
    this.messages.push({
      shard: shard.id,
      position: { ...position, epoch: this.epoch },
      events: [],
      resync: false,
      probe: 0,
      migrated: false,
      ended: false,
      ...fields,
    });
  }

  /**
   * Converts a change to an event. The API's event types have the same numbers as the feed's event kinds, but the API
   * reports both kinds of flushes as `cleared`.
   */
  private eventOf({ kind, name, database, key, position, value }: Change): EventMessage {
    const { index, term, version } = position;
    return {
      type: (kind === EventKind.allFlushed ? EventType.cleared : kind) as EventMessage['type'],
      name: EVENT_NAMES.get(name) ?? '',
      database,
      key,
      position: { index, term, version, epoch: this.epoch },
      hasValue: value !== null,
      value: value ?? key.subarray(0, 0),
    };
  }
}

function sum(numbers: readonly number[]): number {
  return numbers.reduce((total, number) => total + number, 0);
}

/**
 * The event names, by number. If a command sends two keyspace notifications, its event is named after the first.
 * Changes to consumer groups get a name even if Redis has no notification for them. String commands get none.
 */
const EVENT_NAMES = new Map<number, string>([
  ...Object.entries(EventName)
    .filter(([, number]) => EVENT_CLASSES.charAt(number / 10) !== '$')
    .map(([names, number]) => [number, names.split(' ')[0] as string] as const),
  [EventName.ofKind, ''],
  [EventName.expire, ''],
  [EventName.persist, ''],
  [EventName.silent, 'xgroup-update'],
]);
