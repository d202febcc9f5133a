/**
 * Turns the log store's recovered state into running replicas. It loads the newest intact checkpoint, and creates the
 * Raft core on the log that follows it. If the state can't be rebuilt from this disk, the replica is suspect: it runs
 * so that it appears in the node's status, but it never votes or acknowledges.
 */
import {
  META_GROUP,
  unknownVersionIn,
  type GroupId,
  type NodeId,
  type ReplicaId,
} from '../../foundation/base/index.js';
import { configurationEntries } from '../../replication/codec/index.js';
import { Replica, type CheckpointLimits, type Halt, type Machine } from '../../replication/group/index.js';
import { ShardReplica } from '../../replication/shard-replica/index.js';
import type { Kv } from '../../shard/kv/index.js';
import type { Host } from '../../replication/host/index.js';
import type { GroupMembers, MetaState } from '../meta/index.js';
import type { Entropy, Logger } from '../../foundation/ports/index.js';
import {
  NO_CONFIGURATION,
  type Configuration,
  type createRaft,
  type LeaseOptions,
  type RaftOptions,
} from '../../replication/raft/index.js';
import {
  CLOCK_DRIFT_RATIO,
  inMemoryLogBytes,
  HEARTBEAT_TICKS,
  memoryPlan,
  tailBytesMax,
  type NodeSettings,
} from '../../foundation/settings/index.js';
import {
  StorageError,
  type CheckpointMeta,
  type CheckpointPointer,
  type CheckpointStore,
  type LogStore,
  type RecoveredGroup,
} from '../../replication/storage/index.js';

export interface RecoveryDeps {
  readonly host: Host;
  readonly checkpoints: CheckpointStore;
  readonly createRaft: typeof createRaft;
  readonly machineOf: (group: GroupId) => Machine;
  readonly entropy: Entropy;
  readonly logger: Logger;
  readonly settings: NodeSettings;
  /** The maximum number of replicas that this node may get, including the meta group's. */
  readonly groupsHere: number;
  /** Set if this replica threw while applying an entry. The replica is then loaded without its state. */
  readonly halt?: Halt | null;
}

/** The recovered state of a newly created replica. */
export function freshGroup(group: GroupId, replica: ReplicaId, configuration: Configuration): RecoveredGroup {
  return {
    group,
    replica,
    hardState: { term: 0, vote: 0, commit: 0 },
    configuration,
    configurationIndex: 0,
    truncatedIndex: 0,
    truncatedTerm: 0,
    lastIndex: 0,
    termRuns: [],
    checkpoints: [],
    suspect: null,
    logBytes: 0,
  };
}

/** The number of replicas that are loaded concurrently. Each reads ahead by up to 2 MiB. */
const AT_ONCE = 8;

/**
 * Calls `recover` for every group. The first group is fully recovered before the others start. If this node has a
 * replica of the meta group, that group comes first, because its state describes the other groups. The rest are
 * recovered several at a time, because even a small checkpoint takes many event loop turns. `recover` calls `next` when
 * its group is running, and `done` is called when all groups are.
 */
export function recoverEach(
  [first, ...others]: readonly RecoveredGroup[],
  recover: (group: RecoveredGroup, next: () => void) => void,
  done: () => void,
): void {
  let running = AT_ONCE;
  // A group without a checkpoint calls `next` synchronously. Those calls are turned into a loop, because a thousand of
  // them would overflow the stack.
  let calls = 0;
  const next = (): void => {
    if (calls++ > 0) return;
    for (; calls > 0; calls--) {
      const group = others.shift();
      if (group !== undefined) recover(group, next);
      else if (--running === 0) done();
    }
  };
  if (first === undefined) return done();
  recover(first, () => {
    for (let i = 0; i < AT_ONCE; i++) next();
  });
}

/** Loads one group, and adds its replica to the host. */
export function recoverGroup(deps: RecoveryDeps, recovered: RecoveredGroup, done: () => void): void {
  loadNewest(deps, recovered, recovered.checkpoints, (machine, loaded, broken, bytes) => {
    for (const pointer of broken) deps.host.store.dropCheckpoint(recovered.group, pointer.file);
    const stateLost = loaded === null && recovered.truncatedIndex > 0;
    const suspect =
      recovered.suspect ??
      (stateLost ? 'no checkpoint could be loaded, and the earlier log entries are gone' : null);
    if (suspect !== null) {
      deps.logger.error("replica is suspect and won't vote or acknowledge writes", {
        group: recovered.group,
        suspect,
      });
    }
    const replica = buildReplica(deps, recovered, machine, loaded, suspect, stateLost);
    const pointers = recovered.checkpoints.filter((pointer) => !broken.includes(pointer));
    replica.checkpoints.restore(pointers, bytes);
    deps.host.addReplica(replica);
    done();
  });
}

function loadNewest(
  deps: RecoveryDeps,
  recovered: RecoveredGroup,
  pointers: readonly CheckpointPointer[],
  done: (
    machine: Machine,
    loaded: CheckpointPointer | null,
    broken: readonly CheckpointPointer[],
    bytes: number,
  ) => void,
): void {
  const broken: CheckpointPointer[] = [];
  const fail = (error: Error): void =>
    deps.host.fatal('disk', `failed to read a checkpoint of group ${recovered.group}`, error);
  let readError: Error | null = null;
  const attempt = (i: number): void => {
    const pointer = pointers[i];
    // An I/O error may be temporary, so an unreadable file is only dropped if the state can be restored without it.
    if (pointer === undefined && readError !== null && recovered.truncatedIndex > 0) return fail(readError);
    // Each attempt needs a new state machine, because a corrupt file may have left partial data in the previous one.
    const machine = deps.machineOf(recovered.group);
    if (pointer === undefined) return done(machine, null, broken, 0);
    if ((deps.halt ?? null) !== null) return done(machine, pointer, broken, 0);
    const onLoaded = (error: Error | null, meta: CheckpointMeta | null, bytes: number): void => {
      if (error === null && meta !== null && meta.stateHash === machine.stateHash())
        return done(machine, pointer, broken, bytes);
      machine.close();
      const unknown = unknownVersionIn(error);
      if (unknown !== null) {
        // The checkpoint isn't corrupt. A newer build wrote it.
        deps.host.fatal(
          'rejected',
          `checkpoint ${pointer.file} of group ${recovered.group}: ${unknown.message}`,
          unknown,
        );
        return;
      }
      if (error !== null && !(error instanceof StorageError)) {
        // Other errors, such as a missing permission or too many open files, say nothing about the file.
        if (!('code' in error && error.code === 'EIO')) return fail(error);
        readError = error;
      }
      deps.logger.error('checkpoint is corrupt, falling back', {
        group: recovered.group,
        file: pointer.file,
        code: error !== null && 'code' in error ? String(error.code) : 'OTHER_STATE',
        error: String(error ?? 'the loaded state differs from the state that was written'),
      });
      broken.push(pointer);
      attempt(i + 1);
    };
    deps.checkpoints.load(
      recovered.group,
      pointer,
      machine.loader(),
      onLoaded,
      'full',
      (readBytes, fileBytes) => deps.host.loading.onRead(recovered.group, readBytes, fileBytes),
    );
  };
  attempt(0);
}

function buildReplica(
  deps: RecoveryDeps,
  recovered: RecoveredGroup,
  machine: Machine,
  loaded: CheckpointPointer | null,
  suspect: string | null,
  stateLost: boolean,
): Replica {
  // If the state machine's data is lost, the log after the truncation point can't be applied. The replica stays at that
  // point and does nothing.
  const appliedIndex = loaded?.index ?? (stateLost ? recovered.truncatedIndex : 0);
  const raft = deps.createRaft(raftOptions(deps, recovered, suspect !== null), {
    hardState: {
      ...recovered.hardState,
      // Without a state, keep the commit index at the applied index so that no entries are applied.
      commit: stateLost ? appliedIndex : Math.max(recovered.hardState.commit, appliedIndex),
    },
    promiseMs: recovered.promiseMs ?? 0,
    configuration: recovered.configuration,
    configurationIndex: recovered.configurationIndex,
    truncatedIndex: recovered.truncatedIndex,
    truncatedTerm: recovered.truncatedTerm,
    lastIndex: recovered.lastIndex,
    termRuns: recovered.termRuns,
    appliedIndex,
  });
  const options = {
    group: recovered.group,
    id: recovered.replica,
    raft,
    machine,
    appliedIndex,
    suspect,
    halt: deps.halt ?? null,
    checkpointLimits: checkpointLimits(deps.settings, recovered.group, deps.groupsHere),
    mayLoseCommitted: !deps.settings.log.sync && recovered.group !== META_GROUP,
    host: deps.host,
    logger: deps.logger.child({ component: 'raft', group: recovered.group }),
  };
  return recovered.group === META_GROUP
    ? new Replica(options)
    : new ShardReplica({ ...options, machine: machine as Kv });
}

export function checkpointLimits(settings: NodeSettings, group: GroupId, groups: number): CheckpointLimits {
  // The meta group is small, so it keeps its checkpoints in any case.
  const isInMemory = settings.storage === 'memory' && group !== META_GROUP;
  return {
    bytes: settings.internal.checkpointBytes,
    entries: settings.internal.checkpointEntries,
    logBytesMax: settings.log.bytesMax,
    ...(isInMemory && { inMemoryLogBytes: inMemoryLogBytes(memoryPlan(settings.memory.max), groups) }),
  };
}

function leaseOptions(deps: RecoveryDeps): LeaseOptions {
  const { electionTicks, tickMs } = deps.settings.raft;
  const startedAtMs = deps.host.clock.monoMs();
  return { promiseMs: electionTicks * tickMs, driftRatio: CLOCK_DRIFT_RATIO, startedAtMs };
}

const MIB = 1024 * 1024;
/**
 * A group quiesces after it has been idle for this many election timeouts, which is longer than an election and its
 * follow-up work.
 */
const QUIESCE_TIMEOUTS = 2;

function raftOptions(deps: RecoveryDeps, recovered: RecoveredGroup, suspect: boolean): RaftOptions {
  const { raft } = deps.settings;
  return {
    id: recovered.replica,
    electionTicks: raft.electionTicks,
    heartbeatTicks: HEARTBEAT_TICKS,
    inflightMessagesMax: 256,
    inflightBytesMax: 16 * MIB,
    catchUpBytesMax: MIB,
    appendBytesMax: MIB,
    uncommittedBytesMax: recovered.group === META_GROUP ? 4 * MIB : 64 * MIB,
    tailBytesMax: tailBytesMax(memoryPlan(deps.settings.memory.max), deps.groupsHere),
    committedBytesMax: MIB,
    pendingReadsMax: 65_536,
    sendCommitEagerly: false,
    preVote: true,
    checkQuorum: true,
    quiesceTicks: QUIESCE_TIMEOUTS * raft.electionTicks,
    suspect,
    // The meta group doesn't need leases, because clients don't read from it.
    lease: recovered.group === META_GROUP ? null : leaseOptions(deps),
    promotionLagMax: 1000,
    configurations: configurationEntries,
    random: (limit) => deps.entropy.below(limit),
  };
}

// ---- missing replicas -------------------------------------------------------------------------------------------
//
// Creates replicas that the cluster state assigns to this node but that aren't in the node's log
// (docs/design/storage.md#lost-logs).
//
//   - If the log never lost anything and the group still has its initial members, the replica is new. It is
//     created as a voter.
//   - If part of the log was lost, the replica may have voted and acknowledged entries. It is created as suspect.
//   - Otherwise, the replica is created when the first message from the group's leader arrives (lifecycle.ts).
//
// Invariant: a replica that may have voted or acknowledged anything on this node never does so again under the same id.

const LOST = 'its log is lost, and it may have voted or acknowledged writes before';
/** The configuration version of a newly created group. */
const FIRST_VERSION = 1;

interface Missing {
  readonly group: GroupId;
  readonly replica: ReplicaId;
  readonly members: GroupMembers;
}

/** Creates the replicas of a node that is becoming a member. The caller flushes the store. */
export function createFirstReplicas(nodeId: NodeId, state: MetaState, store: LogStore): RecoveredGroup[] {
  const missing = missingReplicas(nodeId, state, store);
  const isNew = ({ group, replica, members }: Missing): boolean =>
    members.configurationVersion === FIRST_VERSION && !store.mayHaveLost(group, replica);
  const created = missing.filter(isNew).map(({ group, replica, members }) => {
    const configuration = configurationOf(members);
    store.createGroup(group, replica, configuration);
    return freshGroup(group, replica, configuration);
  });
  return [...created, ...createSuspects(missing, store)];
}

/**
 * Creates the missing replicas of a node that was a member before this start. An idle group sends no messages, so its
 * loss could otherwise go unnoticed. The caller flushes the store.
 */
export function createLostReplicas(nodeId: NodeId, state: MetaState, store: LogStore): RecoveredGroup[] {
  return createSuspects(missingReplicas(nodeId, state, store), store);
}

/** A suspect replica does nothing but ask to be replaced and appear in the node's status. */
function createSuspects(missing: readonly Missing[], store: LogStore): RecoveredGroup[] {
  return missing
    .filter(({ group, replica }) => store.mayHaveLost(group, replica))
    .map(({ group, replica, members }) => {
      const configuration = configurationOf(members);
      store.createGroup(group, replica, configuration);
      store.saveSuspect(group, LOST);
      return { ...freshGroup(group, replica, configuration), suspect: LOST };
    });
}

function missingReplicas(nodeId: NodeId, state: MetaState, store: LogStore): Missing[] {
  const held = new Set(store.recovered.groups.map(({ group }) => group));
  const all = [{ group: META_GROUP, members: state.metaGroup }].concat(
    state.shards.map((shard) => ({ group: shard.id, members: shard })),
  );
  return all.flatMap(({ group, members }) => {
    // If both a suspect replica and its replacement are on this node, use the replacement.
    const own = members.replicas.findLast(({ node }) => node === nodeId);
    if (own === undefined || held.has(group) || own.replica <= store.tombstoneOf(group)) return [];
    return [{ group, replica: own.replica, members }];
  });
}

export function configurationOf({ configurationVersion, highestId, replicas }: GroupMembers): Configuration {
  return {
    ...NO_CONFIGURATION,
    version: configurationVersion,
    highestId,
    voters: replicas.filter(({ isLearner }) => !isLearner).map(({ replica }) => replica),
    learners: replicas.filter(({ isLearner }) => isLearner).map(({ replica }) => replica),
    homes: replicas.map(({ replica, node }) => ({ replica, node })),
  };
}
