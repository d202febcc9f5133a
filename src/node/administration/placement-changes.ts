/**
 * Adds and removes key placements, on the leader of the meta group (docs/decisions/0105-key-placement.md).
 *
 *   survey   count the keys that would change their shard. Nothing is fenced yet, so a refusal disturbs nobody
 *   begin    the meta group records the next table, and the shards stop serving the keys that it moves
 *   verify   count again, in each shard after it has applied that fence
 *   commit   if no shard has such a key; else abort
 *
 * Nothing is resumed. A change that no call on this node is working on is aborted, so a crash can't leave keys fenced.
 */
import {
  ByteReader,
  ByteWriter,
  crc16,
  describePlaced,
  encodeUtf8,
  META_GROUP,
  NO_HOME,
  NO_PLACEMENTS,
  placementProblem,
  PLACEMENTS_MAX,
  type GroupId,
  type KeyPlacements,
  type MonoMs,
  type PlacedKeys,
  type PlacementState,
  type Slot,
} from '../../base/index.js';
import { PendingCounts, type CommandGateway, type ShardRange } from '../../gateway/index.js';
import type { Host } from '../../host/index.js';
import { encodeCountStrays, readStrayCount, STRAYS_END, type StrayCount } from '../../kv/index.js';
import {
  encodeAbortPlacement,
  encodeBeginPlacement,
  encodeCommitPlacement,
  placementsOf,
  type MetaState,
} from '../../meta/index.js';
import type {
  Clock,
  ControlClient,
  ControlFailure,
  PlaceRequest,
  PlaceResponse,
  Timers,
} from '../../ports/index.js';
import { patternProblem } from '../../settings/index.js';
import { restoreOf } from '../backup/stored-state.js';
import type { ClusterView } from '../cluster/cluster-view.js';
import { leadingMetaReplica, proposeToMeta, type MetaClient } from '../cluster/meta-client.js';
import { askStatuses, noLeaderOf, type Answered, type NodeCalls } from '../cluster/node-calls.js';

/** A call that is forwarded waits this long: the survey reads every key. */
const CALL_MS = 600_000;
/** A change fails when a shard makes no progress for this long. It bounds how long an outage keeps keys fenced. */
const SHARD_PATIENCE_MS = 10_000;
/** How long a finished change waits for the other nodes to get the map. */
const NODES_PATIENCE_MS = 3000;
const READ_MS = 2000;
const RETRY_MS = 50;
/** Shards that are counted at the same time. */
const COUNTS_MAX = 16;

/** A restore sorts its keys by the placements that it found at its start. */
const RESTORING: ControlFailure = {
  code: 'REFUSED',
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
}

interface ShardCount {
  readonly range: ShardRange;
  strays: number;
  lastVersion: number;
}

type Failed = (failure: ControlFailure) => void;

export class PlacementChanges {
  private isBusy = false;
  private isStopped = false;

  constructor(private readonly deps: PlacementChangesDeps) {}

  poll(): void {
    const { host, view } = this.deps;
    const seen = placementsOf(view.state);
    if (seen.next === null || this.isBusy || leadingMetaReplica(host, view) === null) return;
    this.isBusy = true;
    const done = (): void => void (this.isBusy = false);
    this.propose(encodeAbortPlacement(seen), done, done);
  }

  stop(): void {
    this.isStopped = true;
  }

  answer(request: PlaceRequest, reply: Answered<'place'>): void {
    const { host, view, calls } = this.deps;
    const problem = request.action === 'list' ? null : problemOf(request);
    if (problem !== null) return reply({ code: 'INVALID_ARGUMENT', message: problem }, null);
    const here =
      leadingMetaReplica(host, view) === null
        ? null
        : (done: Answered<'place'>) => this.answerHere(request, done);
    const deadlineMs = request.action === 'list' ? SHARD_PATIENCE_MS : CALL_MS;
    calls.askLeader({ group: META_GROUP, method: 'place', request, deadlineMs, here }, reply);
  }

  private answerHere(request: PlaceRequest, reply: Answered<'place'>): void {
    const { meta, view } = this.deps;
    meta.read((failure, result) => {
      if (result === null) return reply(failure, null);
      view.update(result.state);
      if (request.action === 'list') return reply(null, this.responseOf(false));
      if (this.isBusy)
        return reply({ code: 'OVERLOADED', message: 'another change of the placements is under way' }, null);
      this.isBusy = true;
      const failed: Failed = (why) => {
        this.isBusy = false;
        this.poll();
        reply(why, null);
      };
      this.change(request, view.state, failed, (isChanged) => {
        this.isBusy = false;
        this.untilKnown(() => reply(null, this.responseOf(isChanged)));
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
    done: (isChanged: boolean) => void,
  ): void {
    const { map } = this.deps.view;
    const { database, prefix, shard = 0 } = request;
    const keys = { database, prefix };
    const seen = placementsOf(state);
    const { current } = seen;
    const present = current.find(keys);
    const isQueue = request.isQueue === true || present?.isQueue === true;
    const refuse = (message: string): void => failed({ code: 'REFUSED', message });
    const changed = (): void => done(true);

    if (shard !== 0 && map.shard(shard) === null)
      return failed({ code: 'INVALID_ARGUMENT', message: `there is no shard ${shard}` });
    if (request.action === 'remove' && present === undefined) return done(false);
    const wider = request.action === 'add' ? current.findWider(keys) : undefined;
    const wanted = wider === undefined ? shard : map.shardIdOfSlot(wider.slot);
    if (wider !== undefined && shard !== 0 && shard !== wanted)
      return refuse(`${describePlaced(wider)} is placed in shard ${wanted}, and includes these keys`);
    if (
      request.action === 'add' &&
      present !== undefined &&
      [0, map.shardIdOfSlot(present.slot)].includes(shard)
    ) {
      if (isQueue === present.isQueue) return done(false);
      // No key moves, so nothing has to be fenced.
      const command = encodeCommitPlacement(seen, current.with({ ...present, isQueue }), seen.versionFloor);
      return this.propose(command, failed, changed);
    }
    if (restoreOf(state) !== null) return failed(RESTORING);

    if (request.action === 'remove') {
      const next = current.without(keys);
      return this.count(next, 0, seen.version, failed, (counts) => {
        if (sumOf(counts) > 0) refuse(strandedText(keys, counts, 'remove'));
        else this.replace(seen, next, request, failed, changed);
      });
    }
    if (present === undefined && current.list.length === PLACEMENTS_MAX)
      return refuse(`a cluster has at most ${PLACEMENTS_MAX} placements; remove one first`);
    // Without a home, every key that the placement would decide about is a stray.
    this.count(current.with({ ...keys, slot: NO_HOME, isQueue }), 0, seen.version, failed, (counts) => {
      const home = counts.find(({ range }) => range.shard === wanted) ?? homeAmong(counts, current);
      const elsewhere = counts.filter((each) => each !== home);
      if (sumOf(elsewhere) > 0) return refuse(strandedText(keys, elsewhere, 'add'));
      const next = current.with({ ...keys, slot: slotIn(home.range, keys), isQueue });
      this.replace(seen, next, request, failed, changed);
    });
  }

  private replace(
    seen: PlacementState,
    next: KeyPlacements,
    request: PlaceRequest,
    failed: Failed,
    done: () => void,
  ): void {
    this.propose(encodeBeginPlacement(seen, next), failed, (fence) => {
      this.count(next, 0, fence.version, failed, (counts) => {
        if (sumOf(counts) > 0)
          return failed({ code: 'REFUSED', message: strandedText(request, counts, request.action) });
        if (restoreOf(this.deps.view.state) !== null) return failed(RESTORING);
        const versionFloor = counts.reduce((most, { lastVersion }) => Math.max(most, lastVersion), 0);
        this.propose(encodeCommitPlacement(fence, next, versionFloor), failed, done);
      });
    });
  }

  private propose(command: Uint8Array, failed: Failed, done: (state: PlacementState) => void): void {
    const { host, view } = this.deps;
    const replica = leadingMetaReplica(host, view);
    if (replica === null) return failed(noLeaderOf(META_GROUP));
    proposeToMeta(replica, command, (failure, result) => {
      if (result === null) return failed(failure ?? noLeaderOf(META_GROUP));
      view.update(result.state);
      done(placementsOf(result.state));
    });
  }

  /**
   * Counts in each shard the keys that `table` gives to another one, from `fromCursor` on. Only pages that were read with
   * placements of `version` or later count.
   */
  private count(
    table: KeyPlacements,
    fromCursor: number,
    version: number,
    failed: Failed,
    done: (counts: readonly ShardCount[]) => void,
  ): void {
    const { gateway, clock, timers } = this.deps;
    const counts = gateway.shards().map((range) => ({ range, strays: 0, lastVersion: 0 }));
    const waiting = [...counts];
    let left = counts.length;
    let hasFailed = false;
    const readPage = (count: ShardCount, cursor: number, sinceMs: MonoMs): void => {
      if (hasFailed || this.isStopped) return;
      this.read(count.range.firstSlot, cursor, table, (page) => {
        if (hasFailed) return;
        if (page === null || page.placementsVersion < version) {
          hasFailed = clock.monoMs() - sinceMs >= SHARD_PATIENCE_MS;
          if (hasFailed) failed(unavailable(count.range.shard));
          else timers.after(RETRY_MS, () => readPage(count, cursor, sinceMs));
          return;
        }
        count.strays += page.strays;
        count.lastVersion = page.lastVersion;
        if (page.nextCursor < STRAYS_END) readPage(count, page.nextCursor, clock.monoMs());
        else if (--left === 0) done(counts);
        else beginNext();
      });
    };
    const beginNext = (): void => {
      const count = waiting.pop();
      if (count !== undefined) readPage(count, fromCursor, clock.monoMs());
    };
    for (let i = 0; i < COUNTS_MAX; i++) beginNext();
  }

  /** A linearizable read; null if it failed. */
  private read(
    slot: Slot,
    cursor: number,
    table: KeyPlacements,
    done: (page: StrayCount | null) => void,
  ): void {
    const { gateway, clock } = this.deps;
    const w = new ByteWriter(256);
    encodeCountStrays(w, cursor, table);
    const onResult = (_token: number, bytes: Uint8Array, start: number, end: number): void =>
      done(readStrayCount(new ByteReader(bytes, start, end)));
    const sink = { unanswered: new PendingCounts(), onResult };
    gateway.submit(slot, w.buffer, 0, w.length, clock.monoMs() + READ_MS, sink, 0);
  }

  /**
   * Waits until the shards and the nodes that answer have the placements, so that a program which starts next gets no error.
   * Safety doesn't depend on this.
   */
  private untilKnown(done: () => void): void {
    const { view, controlClient, clock, timers } = this.deps;
    const { version } = placementsOf(view.state);
    const askNodes = (untilMs: MonoMs): void => {
      if (this.isStopped) return;
      const nodes = view.state.nodes.filter(({ state }) => state !== 'removed');
      askStatuses(controlClient, nodes, (statuses) => {
        if (statuses.every(({ mapVersion }) => mapVersion >= version) || clock.monoMs() >= untilMs) done();
        else timers.after(RETRY_MS, () => askNodes(untilMs));
      });
    };
    const next = (): void => askNodes(clock.monoMs() + NODES_PATIENCE_MS);
    this.count(NO_PLACEMENTS, STRAYS_END, version, next, next);
  }
}

function problemOf({ database, prefix, isQueue }: PlaceRequest): string | null {
  if (isQueue === true && database === undefined)
    return 'only a database can be marked as a queue; give a prefix a rule with evict=never and redeliver=true';
  return placementProblem({ database, prefix }) ?? patternProblem(`${prefix}*`);
}

function unavailable(shard: GroupId): ControlFailure {
  return {
    code: 'UNAVAILABLE',
    message: `shard ${shard} did not answer, so the placements were not changed`,
  };
}

function sumOf(counts: readonly ShardCount[]): number {
  return counts.reduce((sum, { strays }) => sum + strays, 0);
}

/** The shard that has most of the keys. Without any keys, the first of those with the fewest placements. */
function homeAmong(counts: readonly ShardCount[], { list }: KeyPlacements): ShardCount {
  const placed = ({ range }: ShardCount): number =>
    list.filter(({ slot }) => slot >= range.firstSlot && slot <= range.lastSlot).length;
  return counts.reduce((best, each) =>
    (each.strays - best.strays || placed(best) - placed(each)) > 0 ? each : best,
  );
}

/** The databases of a shard share a slot, so that SWAPDB works between them. Prefixes are spread, so that a split can part them. */
function slotIn({ firstSlot, lastSlot }: ShardRange, { prefix }: PlacedKeys): Slot {
  return firstSlot + (crc16(encodeUtf8(prefix)) % (lastSlot - firstSlot + 1));
}

function strandedText(
  { database, prefix }: PlacedKeys,
  counts: readonly ShardCount[],
  action: PlaceRequest['action'],
): string {
  const keys = sumOf(counts);
  const shards = counts.filter(({ strays }) => strays > 0).length;
  const which = database === undefined ? `with the prefix "${prefix}"` : `of database ${database}`;
  const where = action === 'add' ? ` in ${shards === 1 ? 'another shard' : `${shards} other shards`}` : '';
  return `${keys} ${keys === 1 ? 'key' : 'keys'} ${which}${where} would become unreachable, so nothing was changed`;
}
