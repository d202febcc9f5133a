/**
 * Adds and removes placements, which keep all keys of a prefix or database in one shard
 * (docs/design/moving-keys.md#placements). The changes run on the meta group's leader. A new placement goes to the shard
 * that already has the most of its keys. A slot migration then moves the remaining keys
 * (docs/design/moving-keys.md#slot-migrations), and the call waits for it.
 */
import {
  ByteReader,
  ByteWriter,
  coversKeys,
  crc16,
  KeyPlacements,
  describePlaced,
  describePlacement,
  encodeUtf8,
  META_GROUP,
  NO_HOME,
  placementProblem,
  PLACEMENTS_MAX,
  type GroupId,
  type KeyPlacement,
  type MonoMs,
  type PlacedKeys,
  type Slot,
} from '../../foundation/base/index.js';
import type { ShardCount } from '../../cluster/coordinator/index.js';
import { internalClient, Request, type CommandGateway, type ShardRange } from '../gateway/index.js';
import type { Host } from '../../replication/host/index.js';
import { encodeCountKeys, readKeyCount, KEY_COUNT_END, type KeyCount } from '../../shard/kv/index.js';
import {
  encodeBeginSlotMigration,
  encodePlace,
  movesKeys,
  placementsOf,
  type MetaState,
} from '../../cluster/meta/index.js';
import type {
  Clock,
  ControlClient,
  ControlFailure,
  PlaceRequest,
  PlaceResponse,
  Timers,
} from '../../foundation/ports/index.js';
import { patternProblem } from '../../foundation/settings/index.js';
import { restoreOf } from './backup/stored-state.js';
import {
  askStatuses,
  leadingMetaReplica,
  META_CALL_MS,
  noLeaderOf,
  proposeToMeta,
  type ClusterView,
  type MetaClient,
  type NodeCalls,
  type Replied,
} from '../../cluster/membership/index.js';

/** Timeout for a forwarded call. It is long because choosing a shard involves counting keys, which reads every key. */
const CALL_MS = 600_000;
const PLAN_TIMEOUT_MS = CALL_MS / 2;
/** A change fails when a shard makes no progress for this long. */
const SHARD_TIMEOUT_MS = 10_000;
/** How long to wait for the other nodes to receive the map after a change has finished. */
const NODES_TIMEOUT_MS = 3000;
const READ_MS = 2000;
const RETRY_MS = 50;
/** Maximum number of shards that are counted concurrently. */
const COUNTS_MAX = 16;

/**
 * Placements can't change during a restore, because the restore routes keys by the placements that existed at its
 * start.
 */
const RESTORING: ControlFailure = {
  code: 'REJECTED',
  message: 'a restore is unfinished; finish or abort it first',
};

export interface PlacementChangesDeps {
  readonly host: Pick<Host, 'replica'>;
  readonly view: ClusterView;
  readonly meta: MetaClient;
  readonly calls: NodeCalls;
  readonly gateway: CommandGateway;
  readonly controlClient: ControlClient;
  readonly clock: Clock;
  readonly timers: Timers;
  readonly wakeCoordinator: () => void;
}

type Failed = (failure: ControlFailure) => void;

export class PlacementChanges {
  private isBusy = false;
  private isStopped = false;

  constructor(private readonly deps: PlacementChangesDeps) {}

  stop(): void {
    this.isStopped = true;
  }

  handle(request: PlaceRequest, reply: Replied<'place'>): void {
    const { host, view, calls } = this.deps;
    // An automatic placement can have keys that an operator couldn't place.
    const isKnown =
      request.action === 'remove' &&
      (request.isExact === true || view.map.placements.find(request) !== undefined);
    const problem = request.action === 'list' || isKnown ? null : problemOf(request);
    if (problem !== null) return reply({ code: 'INVALID_ARGUMENT', message: problem }, null);
    const here =
      leadingMetaReplica(host, view) === null
        ? null
        : (done: Replied<'place'>) => this.handleLocally(request, done);
    const deadlineMs = request.action === 'list' ? META_CALL_MS : CALL_MS;
    calls.askLeader({ group: META_GROUP, method: 'place', request, deadlineMs, here }, reply);
  }

  private handleLocally(request: PlaceRequest, reply: Replied<'place'>): void {
    const { meta, view, clock } = this.deps;
    meta.read((failure, result) => {
      if (result === null) return reply(failure, null);
      view.update(result.state);
      if (request.action === 'list') return reply(null, this.responseOf(false));
      if (this.isBusy)
        return reply({ code: 'OVERLOADED', message: 'another placement change is in progress' }, null);
      this.isBusy = true;
      const failed: Failed = (why) => {
        this.isBusy = false;
        reply(why, null);
      };
      const finish = (isChanged: boolean): void => {
        this.isBusy = false;
        this.untilKnown(() => reply(null, this.responseOf(isChanged)));
      };
      this.change(request, view.state, failed, (isChanged, plan = 0) => {
        if (plan !== 0 && request.noWait !== true)
          return this.untilEnded(plan, clock.monoMs() + PLAN_TIMEOUT_MS, failed, () => finish(true));
        if (plan === 0) return finish(isChanged);
        this.isBusy = false;
        reply(null, { ...this.responseOf(false), plan });
      });
    });
  }

  private responseOf(isChanged: boolean): PlaceResponse {
    const { map } = this.deps.view;
    const placements = map.placements.list.map((each) => {
      const { slot } = map.placements.findWider(each) ?? each;
      return { ...each, slot, shard: map.shardIdOfSlot(slot) };
    });
    return { placements, isChanged };
  }

  private change(
    request: PlaceRequest,
    state: MetaState,
    failed: Failed,
    done: (isChanged: boolean, plan?: number) => void,
  ): void {
    const { map } = this.deps.view;
    const { database, prefix, isExact, shard = 0 } = request;
    const keys = { database, prefix, isExact };
    const current = placementsOf(state);
    const present = current.find(keys);
    const isQueue = request.isQueue === true || present?.isQueue === true;
    const reject = (message: string): void => failed({ code: 'REJECTED', message });
    const changed = (plan: number): void => done(true, plan);

    if (shard !== 0 && !map.shards.some(({ id }) => id === shard))
      return failed({ code: 'INVALID_ARGUMENT', message: `there is no shard ${shard}` });
    if (request.action === 'remove' && present === undefined) return done(false);
    const wider = request.action === 'add' ? current.findWider(keys) : undefined;
    const wanted = wider === undefined ? shard : map.shardIdOfSlot(wider.slot);
    if (wider !== undefined && shard !== 0 && shard !== wanted)
      return reject(`${describePlaced(wider)} already includes these keys and is placed in shard ${wanted}`);
    const ranges = this.deps.gateway.shards();
    // After a merge, a shard's databases can have different slots, which SWAPDB rejects. Naming the shard unites them.
    const isThere = ({ slot }: KeyPlacement): boolean =>
      map.shardIdOfSlot(slot) === shard &&
      (keys.database === undefined || ranges.some((range) => slot === slotIn(range, keys)));
    const own = current.list.filter((each) => each.automatic === undefined && each !== present);
    if (request.action === 'add' && own.length === PLACEMENTS_MAX)
      return reject(`a cluster can have at most ${PLACEMENTS_MAX} placements; remove one first`);
    if (request.action === 'add' && present !== undefined && (shard === 0 || isThere(present))) {
      if (isQueue === present.isQueue && present.automatic === undefined) return done(false);
      return this.replace(
        state,
        current.with({ ...present, isQueue, automatic: undefined }),
        '',
        failed,
        changed,
      );
    }
    if (restoreOf(state) !== null) return failed(RESTORING);
    if (request.action === 'remove' && present !== undefined)
      return this.replace(
        state,
        current.without(keys),
        `unplace ${describePlacement(present)}`,
        failed,
        changed,
      );
    const placeIn = (home: ShardRange): void => {
      const kept = current.list.filter((each) => each.automatic === undefined || !coversKeys(keys, each));
      const next = new KeyPlacements(kept).with({ ...keys, slot: slotIn(home, keys), isQueue });
      this.replace(state, next, `place ${describePlaced(keys)} in shard ${home.shard}`, failed, changed);
    };
    const named = ranges.length === 1 ? ranges[0] : ranges.find((range) => range.shard === wanted);
    if (named !== undefined) return placeIn(named);
    // Find out how many of the new placement's keys each shard has. `count` reports only keys that would leave a shard,
    // so pretend that the keys go to the slot `NO_HOME`, which no shard owns.
    this.count(current.with({ ...keys, slot: NO_HOME, isQueue }), failed, (counts) =>
      placeIn(homeAmong(counts, current).range),
    );
  }

  /** `done` gets the id of the plan that moves the keys, or 0 if the placements are already in effect. */
  replace(
    seen: MetaState,
    placements: KeyPlacements,
    note: string,
    failed: Failed,
    done: (plan: number) => void,
    isAutomatic = false,
  ): void {
    const { host, view, wakeCoordinator } = this.deps;
    const replica = leadingMetaReplica(host, view);
    if (replica === null) return failed(noLeaderOf(META_GROUP));
    const command = movesKeys(seen, placements)
      ? encodeBeginSlotMigration({
          kind: 'place',
          note,
          placements,
          isAutomatic,
          routingVersion: seen.routingVersion ?? 0,
        })
      : encodePlace(seen, placements);
    proposeToMeta(replica, command, (failure, result) => {
      if (result === null) return failed(failure ?? noLeaderOf(META_GROUP));
      view.update(result.state);
      if (result.id !== 0) wakeCoordinator();
      done(result.id);
    });
  }

  private untilEnded(id: number, untilMs: MonoMs, failed: Failed, done: () => void): void {
    const { view, clock, timers } = this.deps;
    if (this.isStopped) return;
    const plan = view.state.plans.find((each) => each.id === id);
    if (plan?.state === 'done') return done();
    if (plan?.state === 'aborted') {
      const why = plan.slotMigration?.note ?? '';
      return failed({ code: 'REJECTED', message: `plan ${id} was aborted${why === '' ? '' : `: ${why}`}` });
    }
    if (clock.monoMs() < untilMs)
      return void timers.after(RETRY_MS, () => this.untilEnded(id, untilMs, failed, done));
    failed({ code: 'OUTCOME_UNKNOWN', message: `plan ${id} is still moving the keys` });
  }

  /** Counts, for each shard, the keys that `table` assigns to a different shard. */
  count(table: KeyPlacements, failed: Failed, done: (counts: readonly ShardCount[]) => void): void {
    const { gateway, clock, timers } = this.deps;
    const counts: ShardCount[] = gateway.shards().map((range) => ({ range, slots: new Map() }));
    const waiting = [...counts];
    let left = counts.length;
    let hasFailed = false;

    const readPage = (count: ShardCount, cursor: number, sinceMs: MonoMs): void => {
      if (hasFailed || this.isStopped) return;
      this.read(count.range.firstSlot, cursor, table, (page) => {
        if (hasFailed) return;
        if (page === null) {
          hasFailed = clock.monoMs() - sinceMs >= SHARD_TIMEOUT_MS;
          if (hasFailed) failed(unavailable(count.range.shard));
          else timers.after(RETRY_MS, () => readPage(count, cursor, sinceMs));
          return;
        }
        for (const { slot, keys, bytes } of page.slots) {
          const sum = count.slots.get(slot);
          count.slots.set(slot, { keys: keys + (sum?.keys ?? 0), bytes: bytes + (sum?.bytes ?? 0) });
        }
        if (page.nextCursor < KEY_COUNT_END) readPage(count, page.nextCursor, clock.monoMs());
        else if (--left === 0) done(counts);
        else beginNext();
      });
    };
    const beginNext = (): void => {
      const count = waiting.pop();
      if (count !== undefined) readPage(count, 0, clock.monoMs());
    };
    for (let i = 0; i < COUNTS_MAX; i++) beginNext();
  }

  /** Does a linearizable read. `done` gets null on failure. */
  private read(
    slot: Slot,
    cursor: number,
    table: KeyPlacements,
    done: (page: KeyCount | null) => void,
  ): void {
    const { gateway, clock } = this.deps;
    const w = new ByteWriter(256);
    encodeCountKeys(w, cursor, table);
    const onResult = (_token: number, bytes: Uint8Array, start: number, end: number): void =>
      done(readKeyCount(new ByteReader(bytes, start, end)));
    gateway.submit(internalClient(onResult), Request.of(w.view(), clock.monoMs() + READ_MS).toSlot(slot));
  }

  /**
   * Waits until all reachable nodes have the new placements, so that a program started right afterward gets no errors.
   * Correctness doesn't depend on this.
   */
  private untilKnown(done: () => void): void {
    const { view, controlClient, clock, timers } = this.deps;
    const version = view.map.routingVersion;
    const askNodes = (untilMs: MonoMs): void => {
      if (this.isStopped) return;
      const nodes = view.state.nodes.filter(({ state }) => state !== 'removed');
      askStatuses(controlClient, nodes, (statuses) => {
        if (statuses.every(({ mapVersion }) => mapVersion >= version) || clock.monoMs() >= untilMs) done();
        else timers.after(RETRY_MS, () => askNodes(untilMs));
      });
    };
    askNodes(clock.monoMs() + NODES_TIMEOUT_MS);
  }
}

function problemOf({ database, prefix, isQueue, isExact }: PlaceRequest): string | null {
  if (isExact === true) return 'only a prefix or a database can be placed manually';
  if (isQueue === true && database === undefined)
    return 'only a database can be marked as a queue; for a prefix, add a rule with evict=never and redeliver=true';
  return placementProblem({ database, prefix }) ?? patternProblem(`${prefix}*`);
}

function unavailable(shard: GroupId): ControlFailure {
  return {
    code: 'UNAVAILABLE',
    message: `the placements weren't changed because shard ${shard} didn't respond`,
  };
}

/** Picks the shard with the most keys. Ties go to the first shard with the fewest placements. */
function homeAmong(counts: readonly ShardCount[], { list }: KeyPlacements): ShardCount {
  const placed = ({ range }: ShardCount): number =>
    list.filter(({ slot }) => slot >= range.firstSlot && slot <= range.lastSlot).length;
  const keysOf = ({ slots }: ShardCount): number => slots.get(NO_HOME)?.keys ?? 0;
  return counts.reduce((best, each) =>
    (keysOf(each) - keysOf(best) || placed(best) - placed(each)) > 0 ? each : best,
  );
}

/**
 * Picks a placement's slot within its shard. All databases placed in a shard share one slot, so that SWAPDB works
 * between them. Prefixes are spread over the shard's slots, so that a split can separate them.
 */
function slotIn({ firstSlot, lastSlot }: ShardRange, { prefix }: PlacedKeys): Slot {
  return firstSlot + (crc16(encodeUtf8(prefix)) % (lastSlot - firstSlot + 1));
}
