/**
 * Creates and deletes this node's replicas, and keeps the meta group's record of each group's members accurate
 * (docs/design/raft.md#membership-changes). A replica that may have lost or corrupted data is called suspect. A successor is
 * a replica with a new id that replaces an old one. The map is this node's copy of the meta group's state, which lists
 * the shards and their replicas.
 *
 *   - Creation: A leader's heartbeat arrives for a replica that doesn't exist on this node. If the replica's id is
 *     above the group's tombstone (the highest replica id that was deleted here), an empty replica is created. However,
 *     if the heartbeat's commit index shows that the replica has acknowledged entries, the replica did exist and was
 *     lost with the disk, so the node requests a successor from the leader. A new leader doesn't yet know what was
 *     acknowledged, so its heartbeat may not reveal the loss. The node therefore also requests a successor if batches
 *     of writes are missing from its log (replication/storage/log/lost-replicas.ts).
 *   - New shard: The map gains a shard with a replica on this node. The node saves the replica and that map in the same
 *     batch of log writes, so the replica is never created twice.
 *   - Retirement: The map no longer has a shard, so its replica is deleted.
 *   - Removal: A group, or the replica's own log, reports that the replica is no longer a member. The node does a
 *     linearizable read of the meta group. If the configuration there is at least as new as the reported one and omits
 *     the replica, the node writes a tombstone and then deletes the data. If there was no such report and the replica
 *     is merely missing from the map, the node checks with the group's leader first.
 *   - Replacement: The group lost its quorum, and the coordinator (the meta group's leader) lets the replica continue
 *     alone under a new id.
 *   - Report: A group led by this node has a newer configuration than the meta group knows. Once a majority of the
 *     group's voters has that configuration, the node reports it to the meta group.
 *   - Correction: The meta group accepted a false report, such as a forged one, and so has a newer configuration than
 *     the group's leader. The group raises its own configuration version above that one, and reports it.
 *
 * Invariants:
 *   - A node has at most one replica of each group.
 *   - A replica is never deleted while its group counts it as a member, or before the meta group has confirmed its
 *     removal. The exception is a suspect replica for which the group has created a successor.
 */
import {
  HISTORY_TERMS,
  historyOfTerm,
  META_GROUP,
  type Counter,
  type GroupId,
  type MonoMs,
  type NodeId,
  type ReplicaId,
} from '../../foundation/base/index.js';
import type { Replica } from '../../replication/group/index.js';
import type { Host } from '../../replication/host/index.js';
import {
  isRetired,
  membersOf,
  nextShardIdOf,
  REPLICA_ID_GAP,
  VERSION_GAP,
  type GroupMembers,
  type MetaShard,
  type MetaState,
} from '../meta/index.js';
import type { Clock, EventRecorder, Logger } from '../../foundation/ports/index.js';
import { NO_CONFIGURATION, type Configuration, type Message } from '../../replication/raft/index.js';
import type {
  CheckpointStore,
  LogStore,
  RecoveredGroup,
  Successor,
} from '../../replication/storage/index.js';
import { nameOf } from '../membership/index.js';
import { configurationOf, freshGroup } from './recovery.js';

/** Time between queries or reports about the same group. */
const RETRY_MS = 1000;
/**
 * The retry interval after the group's leader has reported that the replica is still a member. Either the map is wrong,
 * or the leader is in the middle of replacing the replica. In the second case the node must keep asking, because the
 * successor can't be created while the old replica is here.
 */
const MEMBER_RETRY_MS = 3_000;

export interface LifecycleDeps {
  readonly host: Host;
  readonly store: LogStore;
  readonly checkpoints: CheckpointStore;
  readonly clock: Clock;
  readonly logger: Logger;
  readonly events: EventRecorder;
  /** The map that the node started with. */
  readonly firstState: MetaState;
  /** Called when a new shard's replica is running. */
  readonly onCreated: (group: GroupId) => void;
  /** A group's configuration version in this node's copy of the meta group's state. */
  readonly knownVersionOf: (group: GroupId) => number;
  /**
   * Reports a group's members to the meta group. `done` gets the resulting state, or null if the call failed. A report
   * with version 0 only reads.
   */
  readonly report: (group: GroupId, members: GroupMembers, done: (state: MetaState | null) => void) => void;
  /** Queries the group's leader on another node for the group's members. `done` gets null if there is no response. */
  readonly askGroup: (group: GroupId, done: (members: GroupMembers | null) => void) => void;
  /** Loads and starts a replica. */
  readonly recover: (recovered: RecoveredGroup, done: () => void) => void;
  /** Called before a replica is deleted. `state` is the meta group's response that confirmed the removal. */
  readonly onRemoving: (replica: Replica, state: MetaState) => void;
  /** Counts replicas that were deleted. */
  readonly removed: Counter;
}

/** A replica that may have been removed. */
interface PossibleRemoval {
  readonly replica: ReplicaId;
  /** The version of the configuration that no longer includes the replica. */
  version: number;
  nextAskMs: MonoMs;
  /** The group itself reported the removal, not just the map. */
  isKnownFromGroup: boolean;
}

export class Lifecycle {
  private readonly possibleRemovals = new Map<GroupId, PossibleRemoval>();
  /** Groups led by this node whose configuration hasn't been reported yet, with the time of the next report. */
  private readonly unreported = new Map<GroupId, MonoMs>();
  /** For groups led by this node: the members that the map lists, if that list must be wrong (see `isInvented`). */
  private readonly inventedMembers = new Map<GroupId, GroupMembers>();
  /** Groups whose replica is being created or deleted. */
  private readonly busy = new Set<GroupId>();

  /** The last map that `onMap` has seen. */
  private state: MetaState;
  private isRetirementDue = false;

  constructor(private readonly deps: LifecycleDeps) {
    this.state = deps.firstState;
  }

  /** Called when a message arrives for a replica that doesn't exist on this node. */
  onUnknownReplica(group: GroupId, message: Message, from: NodeId): void {
    if (message.type !== 'append' && message.type !== 'heartbeat') return;
    const { host, store } = this.deps;
    const { to, configurationVersion } = message;
    if (this.busy.has(group)) return;
    const old = host.replica(group);
    if (to <= store.tombstoneOf(group)) {
      // This node deleted the replica to make way for a successor, which is now gone too. The leader still counts the
      // old replica as a member. Unless this node requests a new successor, the old replica would remain a member
      // forever.
      if (old === null && message.type === 'heartbeat') this.askForSuccessor(group, message, from);
      return;
    }
    if (old !== null && old.suspect === null) {
      if (to > old.id) this.notePossibleRemoval(old, configurationVersion, false);
      return;
    }
    if (old !== null && (old.id === 0 || to <= old.id)) return;
    const mayBeLost = wasHere(message, old) || store.mayHaveLost(group, to);
    if (mayBeLost) {
      store.rejectLostReplica(group, to);
      this.askForSuccessor(group, message, from);
    } else if (message.type === 'heartbeat' && to > (old?.configuration.highestId ?? 0))
      this.createInPlaceOf(group, to, old);
  }

  /**
   * Called when a group member, or the replica's own log, reports that the replica hasn't been a member since this
   * configuration version.
   */
  onRemoved(replica: Replica, version: number): void {
    this.notePossibleRemoval(replica, version, true);
  }

  private notePossibleRemoval({ group, id }: Replica, version: number, isKnownFromGroup: boolean): void {
    const removal = this.possibleRemovals.get(group);
    if (removal?.replica !== id) {
      this.possibleRemovals.set(group, { replica: id, version, nextAskMs: 0, isKnownFromGroup });
      return;
    }
    removal.version = Math.max(removal.version, version);
    if (isKnownFromGroup && !removal.isKnownFromGroup) removal.nextAskMs = 0;
    removal.isKnownFromGroup ||= isKnownFromGroup;
  }

  /**
   * Compares each new map with the local replicas, because a learner that was removed while its node was down is never
   * notified.
   */
  onMap(state: MetaState): void {
    const firstNewId = nextShardIdOf(this.state);
    this.state = state;
    this.isRetirementDue = state.nextShardId !== undefined;
    for (const shard of state.shards) if (shard.id >= firstNewId) this.createForNewShard(shard);
    this.compare(META_GROUP, state.metaGroup);
    for (const shard of state.shards) this.compare(shard.id, shard);
  }

  private compare(group: GroupId, known: GroupMembers): void {
    const { configurationVersion, highestId, replicas } = known;
    const replica = this.deps.host.replica(group);
    if (replica === null) return;
    const { version } = replica.configuration;
    // The meta group may have been recovered from a replica that didn't know this configuration.
    if (configurationVersion < version && !this.unreported.has(group)) this.onConfiguration(replica);
    if (replica.raft.role === 'leader' && isInvented(known, replica.configuration))
      this.inventedMembers.set(group, known);
    if (replica.id > highestId || configurationVersion <= version) return;
    if (replicas.some(({ replica: id }) => id === replica.id)) return;
    // The meta group may have been recovered from a single replica elsewhere, which drops all of its other replicas,
    // including this one. The dropped replicas may still have a leader that counts this one as a member. The recovered
    // state takes precedence, so that leader isn't asked.
    const isRecovered = group === META_GROUP && configurationVersion - version >= VERSION_GAP;
    this.notePossibleRemoval(replica, configurationVersion, isRecovered);
  }

  /**
   * Deletes files of removed replicas that a crash left behind. If the meta group lists a replica on this node, its
   * files are kept, because the replica's record may be corrupt and the files may be the last copy of the data.
   */
  removeLeftovers(state: MetaState, node: NodeId): void {
    const { host, store } = this.deps;
    const gone = [...store.recovered.tombstones.keys()];
    // Consider all groups if the log can't show which ones have files, because it lost batches or is a new log in an
    // old directory. That includes retired shards.
    if (store.hasLostBatches || store.recovered.groups.length === 0) {
      for (let group = META_GROUP; group < nextShardIdOf(state); group++) gone.push(group);
    }
    const isPlacedHere = (group: GroupId): boolean =>
      membersOf(state, group)?.replicas.some((placement) => placement.node === node) === true;
    const next = (): void => {
      const group = gone.pop();
      if (group === undefined) return;
      if (host.replica(group) !== null || this.busy.has(group) || isPlacedHere(group)) return next();
      this.busy.add(group);
      this.deleteFiles(group, next);
    };
    next();
  }

  onRole(replica: Replica): void {
    this.onConfiguration(replica);
  }

  /** A group's leader reports its configuration to the meta group. */
  onConfiguration(replica: Replica): void {
    if (replica.raft.role === 'leader') this.unreported.set(replica.group, 0);
  }

  poll(nowMs: MonoMs): void {
    if (this.isRetirementDue) this.retireShards();
    for (const [group, removal] of this.possibleRemovals) this.askAbout(group, removal, nowMs);
    for (const [group, known] of this.inventedMembers) this.correct(group, known);
    for (const [group, dueMs] of this.unreported) if (dueMs <= nowMs) this.reportGroup(group, nowMs);
  }

  // ---- creation ---------------------------------------------------------------------------------------------------

  /**
   * Creates this node's replica of a new shard. If the shard's members changed before this node learned of the shard,
   * it does nothing. The leader's heartbeat then creates the replica, as in a move.
   */
  private createForNewShard(shard: MetaShard): void {
    const { host, store, logger, recover, onCreated } = this.deps;
    const { id: group } = shard;
    const replica = shard.replicas.find(({ node }) => node === host.nodeId)?.replica;
    if (replica === undefined || shard.configurationVersion !== 1 || store.mayHaveLost(group, replica))
      return;
    if (store.tombstoneOf(group) > 0 || store.recovered.groups.some((found) => found.group === group)) return;
    const configuration = configurationOf(shard);
    this.busy.add(group);
    logger.info('replica created', { group, replica });
    store.createGroup(group, replica, configuration);
    host.whenDurable(() =>
      recover(freshGroup(group, replica, configuration), () => {
        this.busy.delete(group);
        this.isRetirementDue = true;
        onCreated(group);
      }),
    );
  }

  private createInPlaceOf(group: GroupId, replica: ReplicaId, old: Replica | null): void {
    if (old === null) {
      this.create(group, replica);
      return;
    }
    this.deps.logger.warn('replacing a suspect replica', { group, replica: old.id, successor: replica });
    this.deps.events.record('replica_repaired', `a suspect replica of ${nameOf(group)} is being replaced`, {
      shard: group,
    });
    this.removeSuspect(group, () => this.create(group, replica));
  }

  /**
   * Requests a successor on behalf of a lost replica. An empty replica can't reuse the lost one's id, because the group
   * relies on the entries that were acknowledged under that id.
   */
  private askForSuccessor(
    group: GroupId,
    { from: to, to: lost, term, configurationVersion }: Message,
    node: NodeId,
  ) {
    this.deps.host.sendTo(node, group, { type: 'suspect', from: lost, to, term, configurationVersion });
  }

  private create(group: GroupId, replica: ReplicaId): void {
    const { store, logger, recover } = this.deps;
    this.busy.add(group);
    logger.info('replica created', { group, replica });
    // No need to wait until this is durable. The replica's acknowledgments go into later batches, so no other node
    // learns of the replica before then.
    store.createGroup(group, replica, NO_CONFIGURATION);
    recover(freshGroup(group, replica, NO_CONFIGURATION), () => this.busy.delete(group));
  }

  /** Deletes the files first, because the successor may receive new ones immediately. */
  private removeSuspect(group: GroupId, then: () => void): void {
    this.busy.add(group);
    this.deps.host.removeReplica(group);
    this.deleteFiles(group, then);
  }

  private deleteFiles(group: GroupId, then: () => void): void {
    const { checkpoints, logger } = this.deps;
    checkpoints.removeAll(group, (error) => {
      if (error !== null) logger.warn('failed to delete checkpoints', { group, error: String(error) });
      this.busy.delete(group);
      then();
    });
  }

  // ---- replacement ------------------------------------------------------------------------------------------------

  /**
   * Replaces a replica with a successor that continues alone. `done` gets true once the successor is running. It gets
   * false, and nothing changes, if the replica's state is corrupt.
   */
  succeed(replica: Replica, successor: Successor, done: (isMade: boolean) => void): void {
    if (replica.checkpoints.canRecover) return this.startSuccessor(replica, successor, done);
    // The successor loads its state from a checkpoint, and this replica has none.
    const { term } = replica.raft;
    replica.checkpoints.request(({ kind }) => {
      // After an election during the wait, the group may have a quorum again, and would get a second leader.
      const isCurrent = this.deps.host.replica(replica.group) === replica && replica.raft.term === term;
      if (kind === 'rejected' || !isCurrent) done(false);
      else this.startSuccessor(replica, successor, done);
    });
  }

  private startSuccessor(replica: Replica, successor: Successor, done: (isMade: boolean) => void): void {
    const { host, store, logger, recover } = this.deps;
    const { group } = replica;
    const made = this.busy.has(group) ? null : store.succeed(group, successor);
    if (made === null) return done(false);
    logger.warn('quorum lost; recovering the group from a single replica', {
      group,
      replica: replica.id,
      successor: made.replica,
      lastIndex: made.lastIndex,
    });
    this.busy.add(group);
    host.removeReplica(group);
    host.whenDurable(() =>
      recover(made, () => {
        this.busy.delete(group);
        done(true);
      }),
    );
  }

  /**
   * Lets a suspect replica resume with the entries in its log. It moves to a term of the next history, so any leader
   * that needs its vote starts that history (docs/design/time.md#rewinds).
   */
  resume(replica: Replica): void {
    const { host, store, recover } = this.deps;
    const { group, id, raft } = replica;
    const found = store.recovered.groups.find((one) => one.group === group);
    if (this.busy.has(group) || found === undefined) return;
    const { hardState } = found;
    // The replica may have seen later terms since the node started, but it didn't vote in them.
    const term = Math.max(raft.term, (historyOfTerm(hardState.term) + 1) * HISTORY_TERMS);
    const known = { ...hardState, term, vote: 0 };
    this.busy.add(group);
    store.saveHardState(group, known);
    // The replica may have lowered its record since the node started.
    store.savePromise(group, found.promiseMs ?? 0);
    store.clearSuspect(group);
    host.removeReplica(group);
    host.whenDurable(() =>
      recover({ ...found, replica: id, suspect: null, hardState: known }, () => this.busy.delete(group)),
    );
    host.wake();
  }

  /**
   * Discards the replica's state machine and reloads the replica from disk, as a node restart would. The replica must
   * not be installing a snapshot. If its Raft core has overwritten log entries, the log store must already have the new
   * entries.
   */
  reload(replica: Replica): void {
    const { host, store, recover } = this.deps;
    const { group, raft, configuration } = replica;
    const { term, vote, commit } = raft.status();
    const found = store.reopen(group, { term, vote, commit }, configuration);
    this.busy.add(group);
    replica.stop();
    host.onRoleChange(replica, { role: 'follower', term, leader: 0 });
    host.removeReplica(group);
    host.whenDurable(() => recover(found, () => this.busy.delete(group)));
  }

  // ---- removal ----------------------------------------------------------------------------------------------------

  private askAbout(group: GroupId, removal: PossibleRemoval, nowMs: MonoMs): void {
    if (nowMs < removal.nextAskMs || this.busy.has(group)) return;
    if (this.deps.host.replica(group)?.id !== removal.replica) {
      this.possibleRemovals.delete(group);
      return;
    }
    removal.nextAskMs = nowMs + RETRY_MS;
    if (!removal.isKnownFromGroup) {
      this.askGroup(group, removal);
      return;
    }
    this.deps.report(group, { configurationVersion: 0, highestId: 0, replicas: [] }, (state) => {
      if (state === null || this.possibleRemovals.get(group) !== removal) return;
      const known = membersOf(state, group);
      if (known !== null && confirmsRemoval(known, removal))
        this.deleteReplica(group, removal.replica, state);
    });
  }

  private askGroup(group: GroupId, removal: PossibleRemoval): void {
    this.deps.askGroup(group, (members) => {
      if (members === null || this.possibleRemovals.get(group) !== removal) return;
      const isMember = members.replicas.some(({ replica }) => replica === removal.replica);
      if (isMember) removal.nextAskMs = this.deps.clock.monoMs() + MEMBER_RETRY_MS;
      // If the leader's highest id is lower, it doesn't know about the replica yet.
      else if (members.highestId >= removal.replica) {
        removal.isKnownFromGroup = true;
        removal.nextAskMs = 0;
        this.askAbout(group, removal, this.deps.clock.monoMs());
      }
    });
  }

  private deleteReplica(group: GroupId, replica: ReplicaId, state: MetaState): void {
    const { host, onRemoving } = this.deps;
    const here = host.replica(group);
    if (this.busy.has(group) || here?.id !== replica) return;
    onRemoving(here, state);
    this.delete(group);
  }

  private retireShards(): void {
    const retired = [...this.deps.host.all()].filter(({ group }) => isRetired(this.state, group));
    for (const { group } of retired) if (!this.busy.has(group)) this.delete(group);
    // Check again later if a replica is being created or reloaded, because it isn't in the host yet.
    this.isRetirementDue = this.busy.size > 0;
  }

  /** Deletes a group's replica from the log store, whether or not it is loaded. */
  delete(group: GroupId): void {
    const { host, store, logger, removed } = this.deps;
    const replica = host.replica(group);
    this.possibleRemovals.delete(group);
    removed.inc();
    logger.info('replica removed', { group, replica: replica?.id });
    store.removeGroup(group);
    this.busy.add(group);
    if (replica !== null) host.removeReplica(group);
    // Delete the files only after the tombstone is durable, because a restart before then would need them.
    host.whenDurable(() => this.deleteFiles(group, () => undefined));
  }

  // ---- reports and corrections ------------------------------------------------------------------------------------

  /** Raises the version without changing the members, so that the next report supersedes the false one. */
  private correct(group: GroupId, known: GroupMembers): void {
    const replica = this.deps.host.replica(group);
    if (replica === null || replica.raft.role !== 'leader' || !isInvented(known, replica.configuration)) {
      this.inventedMembers.delete(group);
      return;
    }
    const { version } = replica.configuration;
    const supersedes = { version: known.configurationVersion, highestId: known.highestId };
    const change = { expectedVersion: version, supersedes };
    if (replica.changeMembers(change).kind === 'rejected') return; // retry once the previous change has finished
    this.deps.logger.warn('the cluster map listed the wrong members for a group', { group, version, known });
  }

  private reportGroup(group: GroupId, nowMs: MonoMs): void {
    const replica = this.deps.host.replica(group);
    const configuration = replica?.configuration;
    if (
      replica === null ||
      configuration === undefined ||
      replica.raft.role !== 'leader' ||
      configuration.version <= this.deps.knownVersionOf(group)
    ) {
      this.unreported.delete(group);
      return;
    }
    this.unreported.set(group, nowMs + RETRY_MS);
    if (!isKnownToMajority(replica, configuration)) return;
    this.deps.report(group, asMembers(configuration), () => undefined);
  }
}

/**
 * Whether the replica that the message is for existed on this node before, and was lost with the disk. Either of these
 * shows that it did:
 *
 *   - The leader's heartbeat has a commit index above 0. A leader never sends one beyond what the replica has
 *     acknowledged.
 *   - This node has a suspect replica, `old`, whose configuration places the message's recipient on this node. A
 *     suspect replica accepts no entries, so that configuration can only have come from records that the recipient
 *     wrote here before it was lost.
 */
function wasHere(message: Message, old: Replica | null): boolean {
  if (message.type === 'heartbeat' && message.commit > 0) return true;
  if (old === null) return false;
  const { homes } = old.configuration;
  const node = homes.find(({ replica }) => replica === old.id)?.node;
  return homes.some((home) => home.replica === message.to && home.node === node);
}

function confirmsRemoval(known: GroupMembers, removal: PossibleRemoval): boolean {
  return (
    known.configurationVersion >= removal.version &&
    known.highestId >= removal.replica &&
    !known.replicas.some(({ replica }) => replica === removal.replica)
  );
}

/**
 * Whether the meta group lists members that the group's leader doesn't know. Such a list must be wrong, because the
 * leader always learns of a change first. The exception is a group that was recovered from a single replica on another
 * node after losing its quorum. Such a recovery leaves a large gap in versions or ids.
 */
function isInvented(known: GroupMembers, configuration: Configuration): boolean {
  const ahead = known.configurationVersion - configuration.version;
  if (ahead < 0 || ahead >= VERSION_GAP) return false;
  if (known.highestId - configuration.highestId >= REPLICA_ID_GAP) return false;
  const { replicas } = asMembers(configuration);
  const isSame =
    replicas.length === known.replicas.length &&
    replicas.every((own) =>
      known.replicas.some(({ replica, node }) => replica === own.replica && node === own.node),
    );
  return ahead > 0 || !isSame;
}

/**
 * Whether a majority of the voters has this configuration. It isn't reported before then, because the report lets a
 * removed replica delete its data, and the other replicas must be able to continue without it.
 */
function isKnownToMajority(replica: Replica, configuration: Configuration): boolean {
  const { followers } = replica.raft.status();
  const { version, voters } = configuration;
  const count = voters.filter(
    (id) => id === replica.id || followers.some((f) => f.id === id && f.configurationVersion >= version),
  ).length;
  return count > voters.length / 2;
}

export function asMembers({ version, highestId, homes, voters, outgoing }: Configuration): GroupMembers {
  return {
    configurationVersion: version,
    highestId,
    replicas: homes.map(({ replica, node }) => ({
      replica,
      node,
      isLearner: !voters.includes(replica) && !outgoing.includes(replica),
    })),
  };
}
