/**
 * Tracks the shards of one `Watch` call, and follows its keys as they move between shards
 * (docs/decisions/0113-feeds-and-pops-across-hand-overs.md). It decides which shards to read and what to send to the
 * client.
 *
 * A read stops just before a hand-over of watched keys. Once every shard has either stopped or has no hand-over ahead,
 * the participants in the earliest hand-over pass it together. That way, a key's events from its old shard come before
 * those from its new shard.
 *
 * Invariants:
 * - Every position is after its shard's hand-overs whose attempt is below `epoch`, and before all other hand-overs.
 * - `epoch` is at most the map's routing version.
 * - If a shard may have keys with missing events, it gets `resync` before its next event.
 */
import { NO_PLACEMENTS, SLOT_COUNT, type GroupId, type MapVersion } from '../../base/index.js';
import {
  EventType,
  type EventMessage,
  type ShardChangesMessage,
  type WatchRequest,
  type WatchResponse,
} from '../../codec/cache/index.js';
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
  type WatchedHandOver,
} from '../../kv/index.js';
import type { ShardMap } from '../../topology/index.js';

export class WatchedShard {
  /**
   * A `candidate` is being queried to see whether it gains watched keys in the next hand-over. A `lost` shard's events
   * are gone, possibly including hand-overs, so it waits until the other shards have caught up with the map.
   */
  state: 'member' | 'candidate' | 'lost' = 'member';
  /** The hand-over at which reading has stopped. */
  handOver: WatchedHandOver | null = null;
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
  /** A probe that is waiting for the writes that were prepared up to the log time `untilMs`. */
  private withheld: { readonly probe: number; readonly untilMs: number } | null = null;

  constructor(
    readonly id: GroupId,
    public position: FeedPosition | 'newest' | 'oldest',
  ) {}

  /**
   * Returns the probe that a read may return after reaching the end of the feed, or 0. A cross-shard transaction is
   * acknowledged before all of its shards have applied it. A probe therefore waits for the writes that were prepared
   * when it arrived, but not for later ones.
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
  /** The attempt for which candidates were last queried. */
  private askedAttempt: MapVersion = -1;
  private lastProbe = 0;
  /** The highest probe that all shards have returned, and whether it may have increased. */
  private returnedProbe = 0;
  private hasNewProbes = false;
  /** Shards that no longer have watched keys, but whose positions the client still holds. */
  private readonly leaving = new Map<GroupId, WatchedShard>();
  private messages: ShardChangesMessage[] = [];

  /** No position may have an epoch above the map's routing version. */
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
    // After a hand-over, a shard without a position may have keys that the client was watching elsewhere.
    const hasGap = from.length > 0 && this.epoch > 0;
    this.matchMap(map, fromOldest && !hasGap ? 'oldest' : 'newest', hasGap);
  }

  /** Whether the map has hand-overs that the watch hasn't followed yet. */
  get isBehindMap(): boolean {
    return this.epoch < this.deps.map().routingVersion;
  }

  isReadable(shard: WatchedShard): boolean {
    return this.byId.get(shard.id) === shard && shard.state !== 'lost' && shard.handOver === null;
  }

  /** The epoch with which to read the shard. */
  epochOf(shard: WatchedShard): MapVersion {
    return shard.state === 'candidate' ? this.askedAttempt : this.epoch;
  }

  /** `ids` are the shards that should return the probe. If it is empty, all shards do. */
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
  takeResponse(): WatchResponse | null {
    // A client without any position would resume from the latest changes, and miss some.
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

  /** Handles a readable shard's response to a read that was submitted after `probe` arrived. */
  onResult(shard: WatchedShard, result: Changes, probe: number): void {
    const { status, position, handOver, changes } = result;
    const map = this.deps.map();
    if (status === ChangesStatus.gone) return this.onGone(shard, map);
    if (typeof shard.position === 'string' && !this.acceptsStart(shard, result, map)) return;

    const isAtEnd = status === ChangesStatus.end;
    const returned = isAtEnd ? shard.probeAtEnd(probe, result.prepared) : 0;
    const resync = status === ChangesStatus.resync || shard.hasGap;
    const hasMoved = typeof shard.position === 'string' || shard.position.index !== position.index;
    const isUpdate = !shard.isAnnounced || hasMoved || resync || changes.length > 0 || returned !== 0;
    shard.position = position;
    shard.handOver = handOver;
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
   * Whether the shard's first position is consistent with the other shards' positions. If not, this method has dealt
   * with the shard.
   */
  private acceptsStart(shard: WatchedShard, { epoch, handOver, position }: Changes, map: ShardMap): boolean {
    // Only the map can show whether a gap hides a hand-over.
    if (epoch < (map.shard(shard.id)?.epoch ?? 0) || (shard.hasGap && epoch > map.version)) {
      this.deps.readLater(shard);
    } else if (shard.state === 'candidate') {
      if (handOver?.attempt === this.askedAttempt && handOver.shareBefore === 0)
        Object.assign(shard, { state: 'member', position, handOver });
      else this.byId.delete(shard.id);
    } else if (shard.hasGap && this.isBehindMap && !this.isSettled(shard, map)) {
      shard.state = 'lost';
    } else return true;
    return false;
  }

  /** Whether, according to the map, no hand-over of watched keys lies ahead of the shard's position. */
  private isSettled({ id, epochAtEnd, handOver }: WatchedShard, map: ShardMap): boolean {
    const entry = map.shard(id);
    return entry !== null && handOver === null && (entry.epoch ?? 0) <= Math.max(this.epoch, epochAtEnd);
  }

  /**
   * Passes the next hand-over if all shards are ready for it. Call this after results arrive and after the map changes.
   */
  followHandOvers(): void {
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
    if (members.some((shard) => shard.handOver === null && !this.isSettled(shard, map))) return;
    const attempt = Math.min(...members.map(({ handOver }) => handOver?.attempt ?? Infinity));
    if (attempt < map.routingVersion) {
      if (!this.passHandOver(attempt, members, map)) return;
    } else this.epoch = map.routingVersion;
    if (this.isBehindMap) this.followHandOvers();
    else this.matchMap(map, 'newest', true);
  }

  /** Returns false while candidates are still being queried. */
  private passHandOver(attempt: MapVersion, members: readonly WatchedShard[], map: ShardMap): boolean {
    const participants = members.flatMap((shard) =>
      shard.handOver?.attempt === attempt ? [{ shard, ...shard.handOver }] : [],
    );
    const leavingShare = sum(participants.map(({ shareBefore, shareAfter }) => shareBefore - shareAfter));
    if (leavingShare > 0 && this.asksCandidates(attempt, map)) return false;
    for (const { id, state } of this.byId.values()) if (state === 'candidate') this.byId.delete(id);

    // If the members don't cover all watched keys, the incoming keys may have events that were never read.
    const share = sum(members.map(({ id, handOver }) => handOver?.shareBefore ?? this.shareOf(id, map)));
    const isComplete = share === watchedShare(this.filter, ALL_KEYS);
    const epoch = Math.min(map.routingVersion, ...participants.map((each) => each.epoch));
    this.epoch = Math.max(this.epoch, epoch);
    for (const { shard, shareBefore, shareAfter, position } of participants) {
      shard.position = position;
      shard.handOver = null;
      const resync = !isComplete && shareAfter >= shareBefore;
      this.addMessage(shard, { handedOver: true, resync });
      if (shareAfter === 0) this.remove(shard);
      else this.deps.readSoon(shard.id);
    }
    return true;
  }

  /**
   * Looks for the hand-over's targets among the shards that aren't watched yet. Returns false once all have responded.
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

  private addMessage(shard: WatchedShard, news: Partial<ShardChangesMessage>): void {
    const position = typeof shard.position === 'string' ? FEED_START : shard.position;
    shard.isAnnounced = true;
    this.leaving.delete(shard.id);
    this.messages.push({
      shard: shard.id,
      position: { ...position, epoch: this.epoch },
      events: [],
      resync: false,
      probe: 0,
      handedOver: false,
      ended: false,
      ...news,
    });
  }

  /** The API uses the feed's event numbers, except that it has only one event type for clearing. */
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
 * A command that sends two notifications is named after the first one. Consumer group changes get an event name even
 * where Redis has no name for them.
 */
const EVENT_NAMES = new Map<number, string>([
  ...Object.entries(EventName).map(([names, number]) => [number, names.split(' ')[0] as string] as const),
  [EventName.ofKind, ''],
  [EventName.silent, 'xgroup-update'],
]);
