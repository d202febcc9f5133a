/**
 * Takes a cut: the log positions of all shards at a single point in time, plus the cluster's settings
 * (docs/design/copies.md#the-cut). It queries the leaders twice. If no position changed in between, all shards were at
 * those positions at the same time. Writes are paused between the two queries to make that likely. Correctness doesn't
 * depend on the pause, so a failure just leads to another attempt.
 */
import {
  ByteReader,
  EMPTY_BYTES,
  equalBytes,
  gather,
  hasSlots,
  readOwnership,
  SLOT_COUNT,
  SMALL_NODES_SETTING,
  type GroupId,
  type MonoMs,
  type NodeId,
  type Ownership,
} from '../../../foundation/base/index.js';
import type { Host } from '../../../replication/host/index.js';
import {
  HOLD_PREFIX,
  LEADERS_BY_LOAD_ENTRY,
  REPLACED_NODES_ENTRY,
  SMALL_START_ENTRY,
  openSlotMigration,
  placementsOf,
  shardWithId,
  type MetaState,
} from '../../../cluster/meta/index.js';
import {
  META_BACKUP,
  type Clock,
  type ControlFailure,
  type ControlMethods,
  type CutShard,
  type MetaBackup,
  type ShardAtRest,
} from '../../../foundation/ports/index.js';
import {
  noLeaderOf,
  type ClusterView,
  type MetaClient,
  type NodeCalls,
  type Replied,
} from '../../../cluster/membership/index.js';
import { ARCHIVE_ENTRY, LAST_BACKUP_ENTRY, RESTORE_ENTRY } from './stored-state.js';
import type { WritePauses } from './write-pauses.js';
import { decodeLibraries } from '../../api/index.js';

/** Timeout for one step, excluding the pause. */
const STEP_MS = 2000;
/** How long cuts wait for a merged shard that is unavailable. This leaves time for an election. */
const MERGED_WAIT_MS = 5000;
const NOT_SETTINGS = [
  LEADERS_BY_LOAD_ENTRY,
  REPLACED_NODES_ENTRY,
  SMALL_START_ENTRY,
  LAST_BACKUP_ENTRY,
  ARCHIVE_ENTRY,
  RESTORE_ENTRY,
  SMALL_NODES_SETTING,
];

type Step = ControlMethods['cutStep'];
type Leaders = ReadonlyMap<NodeId, GroupId[]>;

/** All leaders' responses to one step. */
interface Round {
  readonly shards: Map<GroupId, ShardAtRest & { readonly leader: NodeId }>;
  pauseMs: number;
}

export interface CutTakerDeps {
  readonly host: Host;
  readonly view: ClusterView;
  readonly meta: MetaClient;
  readonly calls: NodeCalls;
  readonly clock: Clock;
  readonly leaderOf: (group: GroupId) => NodeId;
}

export class CutTaker {
  /** Only one cut at a time may pause writes, because two concurrent cuts would end each other's pauses. */
  private isPausing = false;
  /**
   * Extra shards for the next attempt to query. A cut skips a shard that a merge has emptied if that shard stays
   * unavailable. But such a shard may be the primary shard of an unfinished (prepared) transaction: the shard that
   * stores its commit record. An attempt that skipped a primary shard fails, and lists the primary shards here.
   */
  private mergedPrimaries: readonly GroupId[] = [];
  /** The merged shards that failed their latest check, and since when they have been failing. */
  private unavailableSinceMs = new Map<GroupId, MonoMs>();

  constructor(
    private readonly deps: CutTakerDeps,
    private readonly own: WritePauses,
  ) {}

  /**
   * Makes one attempt at a cut. `DEADLINE_EXCEEDED` means that the write pause was too short. `rejectionIn` gets the
   * cluster state after the cut, and can reject the cut.
   */
  take(
    request: ControlMethods['backupCut']['request'],
    rejectionIn: (state: MetaState) => ControlFailure | null,
    reply: Replied<'backupCut'>,
  ): void {
    const before = this.deps.view.state;
    this.chooseMerged(before, (merged) => this.takeWith(before, merged, request, rejectionIn, reply));
  }

  /**
   * Finds the merged shards that a cut must include. They may still have unacknowledged pops, but mustn't block backups
   * if they stay unavailable. Only a check shows that, because a node remembers a shard's last leader forever.
   */
  private chooseMerged({ shards }: MetaState, next: (merged: GroupId[]) => void): void {
    const { clock, leaderOf } = this.deps;
    const merged = shards.filter(({ mergedAtMs }) => mergedAtMs !== undefined).map(({ id }) => id);
    const nowMs = clock.monoMs();
    const sinceMs = new Map<GroupId, MonoMs>();
    const check = (id: GroupId, checked: () => void): void => {
      const onUnavailable = (): void => {
        sinceMs.set(id, this.unavailableSinceMs.get(id) ?? nowMs);
        checked();
      };
      const leader = leaderOf(id);
      if (leader === 0) onUnavailable();
      else this.askAll(new Map([[leader, [id]]]), 'check', 0, onUnavailable, checked);
    };
    gather(merged, check, () => {
      this.unavailableSinceMs = sinceMs;
      next(merged.filter((id) => nowMs - (sinceMs.get(id) ?? nowMs) < MERGED_WAIT_MS));
    });
  }

  private takeWith(
    before: MetaState,
    merged: readonly GroupId[],
    { pauseMsMax, withUsers = false }: ControlMethods['backupCut']['request'],
    rejectionIn: (state: MetaState) => ControlFailure | null,
    reply: Replied<'backupCut'>,
  ): void {
    const { meta, leaderOf } = this.deps;
    const leaders = new Map<NodeId, GroupId[]>();
    const primaries = this.mergedPrimaries.filter((id) => shardWithId(before, id) !== undefined);
    this.mergedPrimaries = [];
    for (const shard of new Set([...shardsToCut(before), ...primaries, ...merged])) {
      const leader = leaderOf(shard);
      if (leader === 0) return reply(noLeaderOf(shard), null);
      if (!leaders.has(leader)) leaders.set(leader, []);
      leaders.get(leader)?.push(shard);
    }
    const fail = (failure: ControlFailure | null): void => reply(failure, null);
    // Check first, so that no shard pauses while another is unavailable. This also opens connections and wakes quiesced
    // groups.
    this.askAll(leaders, 'check', 0, fail, () =>
      this.pauseAll(leaders, pauseMsMax, fail, (round, timeMs) =>
        meta.read((failure, result) => {
          if (result === null) return fail(failure);
          const { state } = result;
          const rejection =
            rejectionIn(state) ?? changeBetween(before, state) ?? this.missingPrimary(round, before);
          const shards = rejection ?? settle(round, state);
          if ('code' in shards) return fail(shards);
          const { clusterVersion } = state;
          const content = { ...contentOf(state), ...(!withUsers && { users: EMPTY_BYTES }) };
          const usersVersion = state.users?.version ?? 0;
          reply(null, { clusterVersion, timeMs, pauseMs: round.pauseMs, content, shards, usersVersion });
        }),
      ),
    );
  }

  /**
   * Returns a failure if the primary shard of a prepared transaction wasn't queried. A primary shard that was merged
   * and then deleted before the cut isn't needed. Such a shard had no commit records left, so any transaction that is
   * still waiting for that shard counts as aborted.
   */
  private missingPrimary({ shards }: Round, before: MetaState): ControlFailure | null {
    const primaries = new Set([...shards.values()].flatMap((shard) => shard.primaries));
    const missing = [...primaries].find((id) => !shards.has(id) && shardWithId(before, id) !== undefined);
    if (missing === undefined) return null;
    this.mergedPrimaries = [...primaries];
    return {
      code: 'UNAVAILABLE',
      message: `a transaction is waiting for shard ${missing}, which was merged`,
    };
  }

  private pauseAll(
    leaders: Leaders,
    pauseMsMax: number,
    fail: (failure: ControlFailure) => void,
    next: (round: Round, timeMs: number) => void,
  ): void {
    if (this.isPausing) return fail({ code: 'OVERLOADED', message: 'another cut is being taken' });
    this.isPausing = true;
    const resume = (failed: typeof fail, done: (round: Round) => void): void => {
      this.isPausing = false;
      this.askAll(leaders, 'resume', 0, failed, done);
    };
    const giveUp = (failure: ControlFailure): void => {
      resume(
        () => undefined,
        () => undefined,
      );
      fail(failure);
    };
    this.askAll(leaders, 'pause', pauseMsMax, giveUp, (first) => {
      const timeMs = Math.ceil(this.deps.host.clusterClock.wallMs());
      resume(fail, (second) => {
        for (const [id, { position }] of first.shards) {
          const now = second.shards.get(id)?.position;
          if (now?.index !== position.index || now.term !== position.term)
            return fail({ code: 'DEADLINE_EXCEEDED', message: `shard ${id} resumed its writes too early` });
        }
        next(second, timeMs);
      });
    });
  }

  /** Sends one step to all leaders. Calls `fail` on the first failure, or else `next` after the last response. */
  private askAll(
    leaders: Leaders,
    step: Step['request']['step'],
    pauseMsMax: number,
    fail: (failure: ControlFailure) => void,
    next: (round: Round) => void,
  ): void {
    const { host, calls } = this.deps;
    const round: Round = { shards: new Map(), pauseMs: 0 };
    let waiting = leaders.size;
    let hasFailed = false;
    for (const [leader, shards] of leaders) {
      const done: Replied<'cutStep'> = (failure, response) => {
        if (hasFailed) return;
        if (response === null) {
          hasFailed = true;
          const code = failure?.code === 'DEADLINE_EXCEEDED' ? failure.code : 'UNAVAILABLE';
          return fail({ code, message: failure?.message ?? `node ${leader} isn't responding` });
        }
        for (const shard of response.shards) round.shards.set(shard.position.id, { ...shard, leader });
        round.pauseMs = Math.max(round.pauseMs, response.pauseMs);
        if (--waiting === 0) next(round);
      };
      // Send no more pauses after a failure. Nothing would resume those shards, so they would stay paused until the
      // timeout.
      if (step === 'pause' && hasFailed) return;
      const request = { step, shards, pauseMsMax };
      if (leader === host.nodeId) this.own.handle(request, done);
      else calls.ask(leader, 'cutStep', request, STEP_MS + pauseMsMax, done);
    }
  }
}

/** The shards that own keys or are receiving them. */
function shardsToCut(state: MetaState): GroupId[] {
  const slotMigration = openSlotMigration(state)?.slotMigration;
  const filling = slotMigration?.phase === 'copying' ? slotMigration.target : 0;
  return state.shards.filter((shard) => hasSlots(shard) || shard.id === filling).map(({ id }) => id);
}

function contentOf(state: MetaState): MetaBackup {
  return {
    settings: state.settings.filter(
      ({ name }) => !NOT_SETTINGS.includes(name) && !name.startsWith(HOLD_PREFIX),
    ),
    users: state.users?.table ?? EMPTY_BYTES,
    ...(state.functions && { libraries: decodeLibraries(state.functions.table)?.map(({ code }) => code) }),
    // A restored cluster makes its own automatic placements.
    placements: placementsOf(state).list.filter(({ automatic }) => automatic === undefined),
  };
}

function changeBetween(before: MetaState, after: MetaState): ControlFailure | null {
  const isSame =
    before.routingVersion === after.routingVersion &&
    shardsToCut(before).join() === shardsToCut(after).join() &&
    equalBytes(META_BACKUP.encode(contentOf(before)), META_BACKUP.encode(contentOf(after)));
  return isSame
    ? null
    : { code: 'UNAVAILABLE', message: "the cluster's shards or settings changed during the cut" };
}

/**
 * Checks that each key has exactly one owner, which also has the key's unacknowledged pops. Then looks up the outcomes
 * of prepared transactions.
 */
function settle(round: Round, { skipped = [] }: MetaState): CutShard[] | ControlFailure {
  const shards = [...round.shards.values()]
    .map((shard) => ({ ...shard, keys: readOwnership(new ByteReader(shard.ownership)) }))
    .sort((a, b) => a.keys.firstSlot - b.keys.firstSlot || a.position.id - b.position.id);
  if (!coverEachKeyOnce(shards.map(({ keys }) => keys).filter(hasSlots)))
    return { code: 'UNAVAILABLE', message: 'only some shards have applied the last slot migration' };
  const holder = shards.find(({ hasForeignPops }) => hasForeignPops)?.position.id;
  if (holder !== undefined)
    return {
      code: 'UNAVAILABLE',
      message: `shard ${holder} is still delivering popped elements of keys that have moved to another shard`,
    };
  const commits = new Set(shards.flatMap((shard) => shard.commits));
  return shards.map(({ position, leader, keys, prepared }) => ({
    position,
    leader,
    isFilling: !hasSlots(keys) && keys.next !== null && hasSlots(keys.next),
    committed: prepared.filter((id) => commits.has(id)),
    skipped: skipped
      .filter(({ group }) => group === position.id)
      .map(({ index, term, position }) => ({ index, term, position })),
  }));
}

/** Whether each key belongs to exactly one of the `owners`, which must be sorted by their slots. */
function coverEachKeyOnce(owners: readonly Ownership[]): boolean {
  const followsOn = ({ firstSlot, placements }: Ownership, i: number): boolean => {
    const before = owners[i - 1];
    if (before === undefined) return firstSlot === 0;
    return firstSlot === before.lastSlot + 1 && placements.hasSlotsOf(before.placements);
  };
  return owners.every(followsOn) && owners.at(-1)?.lastSlot === SLOT_COUNT - 1;
}
