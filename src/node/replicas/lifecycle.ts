/**
 * Creates and deletes the replicas of this node, and keeps the meta group's record of each group's members right
 * (docs/decisions/0005-membership.md).
 *
 *   creation     A leader sends a heartbeat to a replica of this node that does not exist. With an id above the tombstone, it
 *                is created, empty. But if the commit index in the heartbeat shows that the replica acknowledged entries, it
 *                existed, and was lost with the disk: then the leader is asked for a successor. The same is done after the log
 *                lost batches, since a new leader does not know yet what was acknowledged (storage/log/lost-replicas.ts).
 *   founding     The map gets a new shard with a replica on this node. The replica is written in the same batch as that map, so
 *                it is never created twice.
 *   retirement   The map no longer has a shard: its replica is deleted.
 *   removal      A group, or the replica's own log, says that the replica is no member. The meta group is asked, linearizably.
 *                If it knows a configuration at least as new without the replica, a tombstone is written, and then the data is
 *                deleted. If only the map lacks the replica, the group's leader is asked first.
 *   replacement  The group lost its majority, and the coordinator lets the replica continue alone, under another id.
 *   report       A group that is led here has a newer configuration than the meta group knows: it is reported, once a majority
 *                has it.
 *   correction   The meta group has a newer configuration of a group than the group's leader, from a false report. The group
 *                raises the version of its own configuration above that, and reports it.
 *
 * Invariants:
 *   - A node has one replica of a group at most.
 *   - No replica is deleted while its own group counts it as a member, nor before the meta group confirmed its removal. The
 *     exception is a suspect replica whose successor was created by the group.
 */
import {
  META_GROUP,
  type Counter,
  type GroupId,
  type MonoMs,
  type NodeId,
  type ReplicaId,
} from '../../base/index.js';
import type { Replica } from '../../group/index.js';
import type { Host } from '../../host/index.js';
import {
  isRetired,
  membersOf,
  nextShardIdOf,
  REPLICA_ID_GAP,
  VERSION_GAP,
  type GroupMembers,
  type MetaShard,
  type MetaState,
} from '../../meta/index.js';
import type { Clock, EventRecorder, Logger } from '../../ports/index.js';
import { NO_CONFIGURATION, type Configuration, type Message } from '../../raft/index.js';
import type { CheckpointStore, LogStore, RecoveredGroup, Successor } from '../../storage/index.js';
import { nameOf } from '../cluster/node-calls.js';
import { configurationOf, freshGroup } from './recovery.js';

/** Time between two questions, or two reports, about one group. */
const RETRY_MS = 1000;
/**
 * The same after the group's leader said that the replica is a member. Then the map is wrong, or the leader is just replacing the
 * replica, whose successor can't be created while the old one is here.
 */
const MEMBER_RETRY_MS = 3_000;

export interface LifecycleDeps {
  readonly host: Host;
  readonly store: LogStore;
  readonly checkpoints: CheckpointStore;
  readonly clock: Clock;
  readonly logger: Logger;
  readonly events: EventRecorder;
  /** The map with which the node started. */
  readonly firstState: MetaState;
  /** A replica of a new shard runs. */
  readonly onFounded: (group: GroupId) => void;
  /** The version of a group's configuration in this node's copy of the meta group's state. */
  readonly knownVersionOf: (group: GroupId) => number;
  /**
   * Reports the members of a group to the meta group, and gets its state after that; null when the call failed. Version 0 only
   * reads.
   */
  readonly report: (group: GroupId, members: GroupMembers, done: (state: MetaState | null) => void) => void;
  /** Asks the other node that leads the group for the group's members; null when it does not answer. */
  readonly askGroup: (group: GroupId, done: (members: GroupMembers | null) => void) => void;
  /** Loads a replica, and starts it. */
  readonly recover: (recovered: RecoveredGroup, done: () => void) => void;
  /** A replica is about to be deleted. `state`: the answer of the meta group, which confirmed the removal. */
  readonly onRemoving: (replica: Replica, state: MetaState) => void;
  /** Counts replicas that were deleted. */
  readonly removed: Counter;
}

/** A replica that may have been removed. */
interface PossibleRemoval {
  readonly replica: ReplicaId;
  /** The version of the configuration in which the replica is no member. */
  version: number;
  nextAskMs: MonoMs;
  /** The group itself said so, and not only the map. */
  isKnownFromGroup: boolean;
}

export class Lifecycle {
  private readonly possibleRemovals = new Map<GroupId, PossibleRemoval>();
  /** Groups that are led here and whose configuration has yet to be reported, with the time of the next report. */
  private readonly unreported = new Map<GroupId, MonoMs>();
  /** Members of groups that are led here, as the map has them and as they can't be. */
  private readonly inventedMembers = new Map<GroupId, GroupMembers>();
  /** Groups whose replica is being created or deleted. */
  private readonly busy = new Set<GroupId>();

  /** The last map that `onMap` has seen. */
  private state: MetaState;
  private isRetirementDue = false;

  constructor(private readonly deps: LifecycleDeps) {
    this.state = deps.firstState;
  }

  /** A message came for a replica that does not exist on this node. */
  onUnknownReplica(group: GroupId, message: Message, from: NodeId): void {
    if (message.type !== 'append' && message.type !== 'heartbeat') return;
    const { host, store } = this.deps;
    const { to, configurationVersion } = message;
    if (this.busy.has(group)) return;
    const old = host.replica(group);
    if (to <= store.tombstoneOf(group)) {
      // The replica gave way to a successor, which is gone as well. Without a message from here it would stay a member for
      // ever.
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
      store.refuseLostReplica(group, to);
      this.askForSuccessor(group, message, from);
    } else if (message.type === 'heartbeat' && to > (old?.configuration.highestId ?? 0))
      this.createInPlaceOf(group, to, old);
  }

  /**
   * A member of the group, or the replica's own log, says that the replica is no member since this version of the
   * configuration.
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
   * A learner that was removed while its node was down gets no message about it. So each new map is compared with the replicas.
   */
  onMap(state: MetaState): void {
    const firstNewId = nextShardIdOf(this.state);
    this.state = state;
    this.isRetirementDue = state.nextShardId !== undefined;
    for (const shard of state.shards) if (shard.id >= firstNewId) this.found(shard);
    this.compare(META_GROUP, state.metaGroup);
    for (const shard of state.shards) this.compare(shard.id, shard);
  }

  private compare(group: GroupId, known: GroupMembers): void {
    const { configurationVersion, highestId, replicas } = known;
    const replica = this.deps.host.replica(group);
    if (replica === null) return;
    const { version } = replica.configuration;
    // The meta group may have been recovered from a replica that had not heard of this configuration.
    if (configurationVersion < version && !this.unreported.has(group)) this.onConfiguration(replica);
    if (replica.raft.role === 'leader' && isInvented(known, replica.configuration))
      this.inventedMembers.set(group, known);
    if (replica.id > highestId || configurationVersion <= version) return;
    if (replicas.some(({ replica: id }) => id === replica.id)) return;
    // When the meta group was recovered, replicas that were left out may still have a leader. The new state counts, and not
    // their word.
    const isRecovered = group === META_GROUP && configurationVersion - version >= VERSION_GAP;
    this.notePossibleRemoval(replica, configurationVersion, isRecovered);
  }

  /**
   * Deletes files of replicas that are gone, which a crash or an earlier build left. Where the meta group knows a replica on
   * this node, its files stay: the record of the replica may be damaged, and the files may be the last copy of the data.
   */
  removeLeftovers(state: MetaState, node: NodeId): void {
    const { host, store } = this.deps;
    const gone = [...store.recovered.tombstones.keys()];
    // A log that lost batches does not tell which groups have files. Nor does a new log in an old folder.
    if (store.hasLostBatches || store.recovered.groups.length === 0) {
      gone.push(META_GROUP, ...state.shards.map(({ id }) => id));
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

  /** The leader of a group reports its configuration to the meta group. */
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

  /** A node that learns of the shard after its members have changed gets its replica from the leader, as after a move. */
  private found(shard: MetaShard): void {
    const { host, store, logger, recover, onFounded } = this.deps;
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
        onFounded(group);
      }),
    );
  }

  private createInPlaceOf(group: GroupId, replica: ReplicaId, old: Replica | null): void {
    if (old === null) {
      this.create(group, replica);
      return;
    }
    this.deps.logger.warn('suspect replica gives way', { group, replica: old.id, successor: replica });
    this.deps.events.record('replica_repaired', `a suspect replica of ${nameOf(group)} is being replaced`, {
      shard: group,
    });
    this.removeSuspect(group, () => this.create(group, replica));
  }

  /**
   * Sent in the name of the replica that was lost. Under its id it can't be created again: it would have to hold what it
   * acknowledged.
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
    // Acknowledgements of the new replica are in later batches, so no node hears of it before this is durable.
    store.createGroup(group, replica, NO_CONFIGURATION);
    recover(freshGroup(group, replica, NO_CONFIGURATION), () => this.busy.delete(group));
  }

  /** The files are deleted first: the successor may receive new ones at once. */
  private removeSuspect(group: GroupId, then: () => void): void {
    this.busy.add(group);
    this.deps.host.removeReplica(group);
    this.deleteFiles(group, then);
  }

  private deleteFiles(group: GroupId, then: () => void): void {
    const { checkpoints, logger } = this.deps;
    checkpoints.removeAll(group, (error) => {
      if (error !== null) logger.warn('deleting checkpoints failed', { group, error: String(error) });
      this.busy.delete(group);
      then();
    });
  }

  // ---- replacement ------------------------------------------------------------------------------------------------

  /**
   * Lets a replica continue alone, as its successor. `done` gets true once that runs, and false when the replica's state is
   * damaged: then nothing has changed.
   */
  succeed(replica: Replica, successor: Successor, done: (isMade: boolean) => void): void {
    const { host, store, logger, recover } = this.deps;
    const { group } = replica;
    const made = this.busy.has(group) ? null : store.succeed(group, successor);
    if (made === null) return done(false);
    logger.warn('the majority is lost: a replica goes on alone', {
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

  /** Lets a suspect replica continue with what its log holds. */
  resume(replica: Replica): void {
    const { host, store, recover } = this.deps;
    const { group, id, raft } = replica;
    const found = store.recovered.groups.find((one) => one.group === group);
    if (this.busy.has(group) || found === undefined) return;
    const { hardState } = found;
    // The replica may have heard of later terms since the start. It did not vote in them.
    const isLater = raft.term > hardState.term;
    const known = isLater ? { ...hardState, term: raft.term, vote: 0 } : hardState;
    this.busy.add(group);
    store.clearSuspect(group);
    host.removeReplica(group);
    host.whenDurable(() =>
      recover({ ...found, replica: id, suspect: null, hardState: known }, () => this.busy.delete(group)),
    );
    host.wake();
  }

  /**
   * Discards the replica's state machine and loads the replica again from disk, as a restart of the node would. It must
   * not be installing a snapshot, and the log store must have every entry that its core has replaced.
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
      // With a lower highest id, the leader has not heard of the replica yet.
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
    // A replica that is being created or loaded again appears later.
    this.isRetirementDue = this.busy.size > 0;
  }

  /** Deletes the replica that the log store has of a group, whether or not it is loaded. */
  delete(group: GroupId): void {
    const { host, store, logger, removed } = this.deps;
    const replica = host.replica(group);
    this.possibleRemovals.delete(group);
    removed.inc();
    logger.info('replica removed', { group, replica: replica?.id });
    store.removeGroup(group);
    this.busy.add(group);
    if (replica !== null) host.removeReplica(group);
    // The files are deleted after the tombstone is durable: until then a restart would need them.
    host.whenDurable(() => this.deleteFiles(group, () => undefined));
  }

  // ---- reports and corrections ------------------------------------------------------------------------------------

  /** The members stay as they are. With the higher version, the next report is newer than the invented one. */
  private correct(group: GroupId, known: GroupMembers): void {
    const replica = this.deps.host.replica(group);
    if (replica === null || replica.raft.role !== 'leader' || !isInvented(known, replica.configuration)) {
      this.inventedMembers.delete(group);
      return;
    }
    const { version } = replica.configuration;
    const supersedes = { version: known.configurationVersion, highestId: known.highestId };
    const change = { expectedVersion: version, supersedes };
    if (replica.changeMembers(change).kind === 'refused') return; // until the last change is over
    this.deps.logger.warn('the map had made-up members of a group', { group, version, known });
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
 * Whether the replica existed on this node before, and was lost with the disk. Either its leader tells it of committed entries,
 * which a leader does only up to what the replica acknowledged. Or the suspect replica on this node knows it as a member on
 * this node: that must come from records of the lost one, since a suspect replica takes no entries.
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
 * Whether the meta group has members that the group's leader doesn't know. The leader always knows first. After a recovery of
 * the group from another replica, versions and ids are far apart, and nothing was invented.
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

/** After the report a removed replica may delete its data. From then on the others must be able to go on without it. */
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
