/**
 * The meta group's part in a recovery, in which a shard that has lost its majority continues from one replica
 * (docs/design/cluster.md#lost-majorities). Checking which nodes are alive is left to the coordinator (the meta group's
 * leader). A recovery is a plan with one move, which drops all current replicas and adds the successor: the surviving
 * replica under a new id.
 *
 *   - recovered: members | cluster state
 *     The meta group itself was recovered from one replica. The operands are its new members and that node's
 *     newest cluster state.
 *   - adoptShards: cluster state
 *     Restores slot migrations that the meta group lost in its own recovery. The operand
 *     is an older cluster state that still has those slot migrations.
 *   - confirmOwnership: u64 highest epoch
 *     The coordinator has compared every shard that owns slots with the shard map, and none has applied a slot
 *     migration that the map is missing. The operand identifies that map by its highest epoch. An epoch is the version
 *     of a shard's set of keys, and slot migrations raise it.
 *
 * Each recovery of the meta group starts a new history of the cluster state. The history's number is in the upper part
 * of the meta group's configuration version. If the meta group was recovered on two nodes independently, the higher
 * number wins.
 */
import {
  ByteWriter,
  META_GROUP,
  type ByteReader,
  type GroupId,
  type ReplicaId,
  type WallMs,
  type MapVersion,
} from '../../foundation/base/index.js';
import { withNextEpoch, withoutShard } from './slot-migrations.js';
import { HOLD_PREFIX, isOwnershipUnconfirmed, RECOVERY_HOLD } from './holds.js';
import { CommandKind, rejected, type MetaOutcome } from './outcome.js';
import { nextShardIdOf, placementsOf, shardWithId } from './ownership.js';
import { isMoveFinished, isPlanFinished, type Move, type NewMove, type Plan } from './plans.js';
import {
  decodeMembers,
  decodeMetaState,
  encodeMembers,
  encodeMetaState,
  membersOf,
  type GroupMembers,
  type MetaState,
} from './state.js';

/**
 * A recovery adds these gaps to the replica id and the configuration version. That skips any values that the lost
 * replicas may have used without this node knowing.
 */
export const REPLICA_ID_GAP = 1_000;
export const VERSION_GAP = 2 ** 20;

/** A successor's id is also increased by this much for each earlier history. */
const REPLICA_IDS_PER_HISTORY = 100;

/** The gaps for node, shard and plan ids when the meta group itself is recovered. */
const NODE_ID_GAP = 100;
const SHARD_ID_GAP = 100;
const PLAN_ID_GAP = 1_000;

/** The number of the history that a meta group configuration belongs to. 0 before the first recovery. */
export function historyOf({ configurationVersion }: Pick<GroupMembers, 'configurationVersion'>): number {
  return Math.floor(configurationVersion / VERSION_GAP);
}

/** A successor's id, which is above all ids that the lost replicas or an earlier history could have used. */
export function successorId(highestId: ReplicaId, history: number): ReplicaId {
  return highestId + REPLICA_ID_GAP + REPLICA_IDS_PER_HISTORY * history;
}

/** `members` are the meta group's new members. */
export function encodeMetaRecovered(known: MetaState, members: GroupMembers): Uint8Array {
  const w = new ByteWriter(1024);
  w.u8(CommandKind.recovered);
  encodeMembers(w, members);
  w.bytes(encodeMetaState(known));
  return w.take();
}

/**
 * Applies the meta group's own recovery. A map is sent only to nodes that have an older one, so the recovered state
 * needs a higher map version than any previous state.
 */
export function applyRecovered(state: MetaState, r: ByteReader): MetaOutcome {
  const members = decodeMembers(r);
  const known = decodeMetaState(r.bytes(r.remaining));
  const newest = known.mapVersion > state.mapVersion ? known : state;
  // The map version increases with the history number, so that every node and client adopts the latest history's map.
  const steps = Math.max(1, historyOf(members) - historyOf(newest.metaGroup));
  const after = {
    ...newest,
    metaGroup: members,
    mapVersion: newest.mapVersion + steps * VERSION_GAP,
    nextNodeId: newest.nextNodeId + NODE_ID_GAP,
    nextPlanId: newest.nextPlanId + PLAN_ID_GAP,
    nextShardId: nextShardIdOf(newest) + SHARD_ID_GAP,
    settings: withRecoveryHold(newest.settings),
  };
  return { state: after, nodeId: 0 };
}

// ---- slot migrations missing from the recovered state (docs/design/moving-keys.md#recovering-the-meta-group)

/**
 * A hold blocks slot migrations (holds.ts). This function adds the recovery hold, which lasts until `confirmOwnership`.
 * It removes all other holds, so the running restores that took them fail.
 */
function withRecoveryHold(settings: MetaState['settings']): MetaState['settings'] {
  const others = settings.filter(({ name }) => !name.startsWith(HOLD_PREFIX));
  return [...others, { name: RECOVERY_HOLD, value: 'on' }].sort((a, b) => (a.name < b.name ? -1 : 1));
}

/**
 * The highest epoch of any shard. It never decreases within one history, because a shard is retired only after another
 * shard has reached the same epoch or a higher one.
 */
function highestEpochOf({ shards }: MetaState): MapVersion {
  return shards.reduce((highest, { epoch = 0 }) => Math.max(highest, epoch), 0);
}

/** Whether `recovered` came from a replica that missed a slot migration step that `older` has. */
export function lacksSlotMigrationsOf(recovered: MetaState, older: MetaState): boolean {
  if (!isOwnershipUnconfirmed(recovered) || older.clusterId !== recovered.clusterId) return false;
  return older.mapVersion < recovered.mapVersion && highestEpochOf(older) > highestEpochOf(recovered);
}

export function encodeAdoptShards(older: MetaState): Uint8Array {
  const w = new ByteWriter(1024);
  w.u8(CommandKind.adoptShards);
  w.bytes(encodeMetaState(older));
  return w.take();
}

/**
 * Takes everything that slot migrations change from the older map. For each shard's members, it uses whichever map has
 * the higher configuration version.
 */
export function applyAdoptShards(state: MetaState, r: ByteReader, nowMs: WallMs): MetaOutcome {
  const older = decodeMetaState(r.bytes(r.remaining));
  if (!lacksSlotMigrationsOf(state, older)) return { state, nodeId: 0 };
  const retired = state.shards.filter(({ id }) => shardWithId(older, id) === undefined);
  const { plans } = retired.reduce((rest, { id }) => withoutShard(rest, id, nowMs), state);
  const shards = older.shards.map((shard) => {
    const own = shardWithId(state, shard.id);
    const { configurationVersion, highestId, replicas } =
      own !== undefined && own.configurationVersion >= shard.configurationVersion ? own : shard;
    return { ...shard, configurationVersion, highestId, replicas };
  });
  const moves = plans.filter(({ slotMigration }) => slotMigration === undefined);
  const slotMigrations = older.plans.filter(
    ({ id, slotMigration }) => slotMigration !== undefined && !moves.some((plan) => plan.id === id),
  );
  const after: MetaState = {
    ...state,
    mapVersion: state.mapVersion + 1,
    shards,
    shares: older.shares,
    placements: placementsOf(older),
    routingVersion: older.routingVersion ?? 0,
    routingChanges: older.routingChanges ?? 0,
    placementChanges: older.placementChanges ?? 0,
    nextShardId: Math.max(nextShardIdOf(state), nextShardIdOf(older)),
    plans: [...moves, ...slotMigrations].sort((a, b) => a.id - b.id),
    nextPlanId: Math.max(state.nextPlanId, older.nextPlanId),
  };
  return { state: after, nodeId: 0 };
}

/** `seen` is the state that the shards were compared with. */
export function encodeConfirmOwnership(seen: MetaState): Uint8Array {
  const w = new ByteWriter(16);
  w.u8(CommandKind.confirmOwnership);
  w.u64(highestEpochOf(seen));
  return w.take();
}

/**
 * Removes the recovery hold, and gives every shard an epoch in the new history. A shard accepts only its highest epoch,
 * so this cancels any slot migration attempts that the map doesn't include. It also invalidates older maps.
 */
export function applyConfirmOwnership(state: MetaState, r: ByteReader): MetaOutcome {
  if (r.u64() !== highestEpochOf(state) || !isOwnershipUnconfirmed(state))
    return rejected(state, 'REJECTED', 'the shards have changed since they were queried');
  const mapVersion = state.mapVersion + 1;
  const settings = state.settings.filter(({ name }) => name !== RECOVERY_HOLD);
  return {
    state: { ...withNextEpoch(state, () => true), mapVersion, routingVersion: mapVersion, settings },
    nodeId: 0,
  };
}

/** This shard's running recovery, or null. */
export function openRecovery(state: MetaState, group: GroupId): Plan | null {
  const affectsGroup = (plan: Plan): boolean =>
    plan.kind === 'recover' && !isPlanFinished(plan) && plan.moves.some((move) => move.group === group);
  return state.plans.find(affectsGroup) ?? null;
}

/**
 * The plan that is recovering or has recovered the shard from this replica, or null if the state has no such plan. A
 * repeated request returns this plan.
 */
export function recoveryFrom(state: MetaState, group: GroupId, replica: ReplicaId): Plan | null {
  const isFrom = ({ group: other, add, drop }: Move): boolean =>
    other === group &&
    drop.some((placement) => placement.replica === replica && placement.node === add[0]?.node);
  const isThatOne = ({ kind, state: planState, moves }: Plan): boolean =>
    kind === 'recover' && planState !== 'aborting' && planState !== 'aborted' && moves.some(isFrom);
  return state.plans.find(isThatOne) ?? null;
}

/**
 * Prepares a shard's recovery. If it can start, returns its move and the state to start from. Otherwise, returns the
 * command's outcome. The shard's other moves are aborted, because there is no leader to continue them.
 */
export function prepareRecovery(
  state: MetaState,
  moves: readonly NewMove[],
  nowMs: WallMs,
): { readonly ready: MetaState; readonly move: NewMove } | { readonly reply: MetaOutcome } {
  const reject = (problem: string) => ({ reply: rejected(state, 'REJECTED', problem) });
  const [move] = moves;
  const node = move?.add[0]?.node ?? 0;
  const members = move === undefined || move.group === META_GROUP ? null : membersOf(state, move.group);
  if (move === undefined || members === null || moves.length > 1)
    return reject('a recovery must specify exactly one existing shard');
  if (!members.replicas.some((replica) => replica.node === node))
    return reject(`node ${node} has no replica of shard ${move.group}`);
  const running = openRecovery(state, move.group);
  if (running !== null) {
    const from = running.moves[0]?.add[0]?.node ?? 0;
    if (from === node) return { reply: { state, nodeId: 0, planId: running.id } };
    return reject(
      `shard ${move.group} is already being recovered from node ${from}; to cancel that, run quorate plan abort ${running.id}`,
    );
  }
  const plans = state.plans.map((plan) => ({
    ...plan,
    moves: plan.moves.map((other): Move => {
      if (other.group !== move.group || isMoveFinished(other)) return other;
      return { ...other, phase: 'aborted', sinceMs: nowMs, note: 'the shard lost its majority' };
    }),
  }));
  const drop = members.replicas.map((placement) => ({ node: placement.node, replica: placement.replica }));
  return {
    ready: { ...state, plans },
    move: { group: move.group, add: [{ node, replica: 0 }], drop, staysLearner: false },
  };
}

/**
 * Records the successor's id, and raises the shard's configuration version above any version from an earlier history.
 * From now on, reports from the old replicas are ignored, and a later recovery gets an even higher version. The list of
 * members stays unchanged until the successor reports its configuration.
 */
export function recordSuccessor(state: MetaState, group: GroupId, replica: ReplicaId): MetaState {
  const shards = state.shards.map((shard) => {
    if (shard.id !== group) return shard;
    const floor = historyOf(state.metaGroup) * VERSION_GAP;
    const configurationVersion = Math.max(shard.configurationVersion, floor) + VERSION_GAP;
    return { ...shard, configurationVersion, highestId: Math.max(shard.highestId, replica) };
  });
  return { ...state, shards, mapVersion: state.mapVersion + 1 };
}

// ---- differences ------------------------------------------------------------------------------------------------
//
// Describes what one copy of the cluster state has that another doesn't, for logging.

/** The maximum number of differences to list. The rest are only counted. */
const NAMED_MAX = 50;

/** The settings, nodes and plans in `lost` that aren't in `kept`. */
export function differencesBetween(lost: MetaState, kept: MetaState): string[] {
  const valueOf = (state: MetaState, name: string): string =>
    state.settings.find((setting) => setting.name === name)?.value ?? 'its default';
  const names = new Set([...lost.settings, ...kept.settings].map(({ name }) => name));
  const settings = [...names]
    .filter((name) => valueOf(lost, name) !== valueOf(kept, name))
    .map((name) => `${name} was ${valueOf(lost, name)} and is now ${valueOf(kept, name)}`);
  const nodes = lost.nodes
    .filter(({ instanceId }) => !kept.nodes.some((node) => node.instanceId === instanceId))
    .map(
      ({ id, addresses }) =>
        `node ${id} (${addresses.grpc}) is no longer a member; start it with an empty data directory`,
    );
  const plans = lost.plans
    .filter(({ id, begunMs }) => !kept.plans.some((plan) => plan.id === id && plan.begunMs === begunMs))
    .map(({ id, kind }) => `plan ${id} (${kind}) is lost`);
  const all = [...settings, ...nodes, ...plans];
  return all.length <= NAMED_MAX ? all : [...all.slice(0, NAMED_MAX), `and ${all.length - NAMED_MAX} more`];
}
