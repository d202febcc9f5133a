/**
 * Recovers the meta group from the replica in a stopped node's data directory, after most of the group's replicas were
 * lost (docs/design/cluster.md#lost-majorities). Without the meta group there is no coordinator, so an administrator runs
 * this, and it modifies the files directly.
 */
import { META_GROUP, QuorateError, type NodeId } from '../../foundation/base/index.js';
import { lossesOf, quorumOf, type ReplicaReport, type ReportOf } from '../coordinator/index.js';
import { encodeMetaRecovered, historyOf, MetaMachine, successorId, VERSION_GAP } from '../meta/index.js';
import {
  openCheckpoints,
  openLogStore,
  readSecretFile,
  StorageError,
  withoutKeyChange,
  type CheckpointPointer,
  type LogStore,
  type RecoveredGroup,
} from '../../replication/storage/index.js';
import type { Entropy, NodePorts } from '../../foundation/ports/index.js';
import {
  decodeMembership,
  surveyReplicas,
  VALUE_MEMBER,
  type FoundReplica,
  type Membership,
} from '../membership/index.js';
import { successorOf } from './replica-replacement.js';

export type RecoveryPorts = Pick<
  NodePorts,
  | 'authenticator'
  | 'clock'
  | 'compressor'
  | 'controlClient'
  | 'crc32'
  | 'encryption'
  | 'entropy'
  | 'files'
  | 'logger'
  | 'logSizes'
  | 'metrics'
  | 'openStore'
  | 'repairStore'
  | 'timers'
>;

/**
 * Each recovery raises the cluster state's history number by a step of 1 to HISTORY_STEPS_MAX. If two nodes are
 * recovered independently, the state with the higher number wins. The step depends on a random number and the node id,
 * so that a tie is unlikely.
 */
const NODE_ID_BUCKETS = 64;
const HISTORY_STEPS_MAX = 64 * NODE_ID_BUCKETS;

export interface MetaRecovery {
  readonly clusterId: string;
  /** The node that the directory belongs to. */
  readonly nodeId: NodeId;
  /** The replica is already the only voter, so the node only needs to be started. */
  readonly isAlone: boolean;
  readonly losses: readonly string[];
}

type Done = (error: Error | null, recovery: MetaRecovery | null) => void;

/** With `isDry`, changes nothing and only reports what would be lost. */
export function recoverMeta(ports: RecoveryPorts, directory: string, isDry: boolean, done: Done): void {
  // Check first, because opening a directory that doesn't exist would create it.
  ports.files.readAll(`${directory}/FORMAT`, (formatError, bytes) => {
    if (formatError !== null || bytes === null)
      return done(formatError ?? rejection(`${directory} isn't a node's data directory`), null);
    withoutKeyChange({ ...ports, directory }, (keysError, encryption) => {
      if (keysError !== null) return done(keysError, null);
      openLogStore({ ...ports, encryption, directory, sync: true }, (error, store) => {
        if (store === null) done(error, null);
        else
          recoverIn(ports, directory, store, isDry, (failure, recovery) =>
            store.close((closeError) => done(failure ?? closeError, recovery)),
          );
      });
    });
  });
}

function rejection(message: string): QuorateError {
  return new QuorateError('REJECTED', message);
}

function recoverIn(
  ports: RecoveryPorts,
  directory: string,
  store: LogStore,
  isDry: boolean,
  done: Done,
): void {
  const { groups, values } = store.recovered;
  const stored = values.get(VALUE_MEMBER);
  const group = groups.find((found) => found.group === META_GROUP);
  if (stored === undefined || stored.length === 0)
    return done(rejection(`${directory} belongs to a node that isn't a member of a cluster`), null);
  const membership = decodeMembership(stored);
  const { nodeId, clusterId, state } = membership;
  const holders = state.metaGroup.replicas.map(({ node }) => node);
  if (group === undefined)
    return done(
      rejection(
        `node ${nodeId} has no copy of the cluster state; use a node that had a copy: ${holders.join(', ')}`,
      ),
      null,
    );
  const { configuration } = group;
  const { voters, outgoing } = configuration;
  if (voters.length === 1 && voters[0] === group.replica && outgoing.length === 0)
    return done(null, { clusterId, nodeId, isAlone: true, losses: [] });
  // Query all nodes, because the group may have moved or been recovered elsewhere since this node last ran.
  const others = state.nodes.filter((node) => node.id !== nodeId && node.state !== 'removed');
  const decide = (reportOf: ReportOf, found: readonly FoundReplica[]): void => {
    // A node that rejects this node's credentials is running, and may be part of a majority.
    const [rejected] = ports.authenticator?.rejectionsByMembers() ?? [];
    if (rejected !== undefined) return done(rejection(`can't query a running node: ${rejected}`), null);
    const members = [...membersOf(membership, group, reportOf), ...unknownReplicasOf(membership, found)];
    // This node is stopped, but its replica counts toward the quorum, because starting the node would bring it back.
    const quorum = quorumOf(members);
    if (quorum !== null) {
      const names = quorum.map(({ name }) => name).join(', ');
      done(
        rejection(
          `no recovery is needed, because the meta group will have a majority once node ${nodeId} is started: ${names}`,
        ),
        null,
      );
      return;
    }
    const later = found.find(({ report }) => isLater(report.version, configuration.version));
    if (later !== undefined) {
      const where = `replica ${later.replica} on node ${later.node}`;
      done(rejection(`the meta group has since been recovered elsewhere; continue from ${where}`), null);
      return;
    }
    const recovery = {
      clusterId,
      nodeId,
      isAlone: false,
      losses: lossesOf('the meta group', members, group.lastIndex),
    };
    if (isDry) done(null, recovery);
    else
      dropBroken(ports, directory, store, group, (readError) => {
        if (readError !== null) return done(readError, null);
        succeed(ports, store, membership, group, (error) => done(error, error === null ? recovery : null));
      });
  };
  readSecretFile(ports, directory, store.keyring?.keyWrapper, (error, secret) => {
    if (error !== null) return done(error, null);
    ports.authenticator?.setCredentials({ address: '', nodeId, secret });
    surveyReplicas(ports.controlClient, META_GROUP, others, decide);
  });
}

/** Whether the first configuration version has a higher history number than the second. */
function isLater(version: number, than: number): boolean {
  return historyOf({ configurationVersion: version }) > historyOf({ configurationVersion: than });
}

function membersOf({ nodeId, state }: Membership, group: RecoveredGroup, reportOf: ReportOf) {
  const { configuration, hardState, lastIndex, suspect } = group;
  const { version, voters, outgoing } = configuration;
  const { commit } = hardState;
  const own: ReplicaReport = {
    isLeading: false,
    applied: commit,
    commit,
    lastIndex,
    suspect,
    version,
    voters,
    outgoing,
  };
  return state.metaGroup.replicas.map(({ replica, node }) => ({
    replica,
    name: `replica ${replica} on node ${node}`,
    report: node === nodeId ? own : reportOf(node, replica),
  }));
}

/** Meta group replicas that this node didn't know about. */
function unknownReplicasOf({ state }: Membership, found: readonly FoundReplica[]) {
  const { replicas } = state.metaGroup;
  return found
    .filter(
      ({ node, replica }) => !replicas.some((known) => known.node === node && known.replica === replica),
    )
    .map(({ node, replica, report }) => ({
      replica,
      name: `replica ${replica} on node ${node}`,
      report,
    }));
}

/**
 * Drops corrupt checkpoints now. The node would also drop them at startup, but would then mark its replica as suspect.
 * A suspect replica stops participating until it is replaced, and there would be no leader to replace it.
 */
function dropBroken(
  ports: RecoveryPorts,
  directory: string,
  store: LogStore,
  { checkpoints }: RecoveredGroup,
  done: (error: Error | null) => void,
): void {
  const files = openCheckpoints({
    ...ports,
    directory,
    files: store.keyring?.checkpointFiles() ?? ports.files,
  });
  const check = (pointer: CheckpointPointer | undefined, left: readonly CheckpointPointer[]): void => {
    if (pointer === undefined) return done(null);
    const machine = new MetaMachine(() => undefined);
    files.load(META_GROUP, pointer, machine.loader(), (error) => {
      // Other errors, such as a missing permission, say nothing about the file.
      if (error !== null && !(error instanceof StorageError)) return done(error);
      if (error !== null) store.dropCheckpoint(META_GROUP, pointer.file);
      check(left[0], left.slice(1));
    });
  };
  check(checkpoints[0], checkpoints.slice(1));
}

function succeed(
  { clock, entropy }: RecoveryPorts,
  store: LogStore,
  { nodeId, state }: Membership,
  { configuration, hardState }: RecoveredGroup,
  done: (error: Error | null) => void,
): void {
  const { highestId, configurationVersion } = state.metaGroup;
  const steps = randomSteps(entropy, nodeId);
  const version = Math.max(configurationVersion, configuration.version) + steps * VERSION_GAP;
  const history = historyOf({ configurationVersion: version });
  const replica = successorId(Math.max(highestId, configuration.highestId), history);
  const members = {
    configurationVersion: version,
    highestId: replica,
    replicas: [{ replica, node: nodeId, isLearner: false }],
  };
  const successor = successorOf({
    node: nodeId,
    replica,
    version,
    term: hardState.term,
    command: encodeMetaRecovered(state, members),
    stampMs: Math.floor(clock.wallMs()),
  });
  if (store.succeed(META_GROUP, successor) === null)
    done(rejection("this node's copy of the cluster state is incomplete; use another node"));
  else store.flush(done);
}

function randomSteps(entropy: Entropy, nodeId: NodeId): number {
  const chance = entropy.below(HISTORY_STEPS_MAX / NODE_ID_BUCKETS);
  return 1 + chance * NODE_ID_BUCKETS + (nodeId % NODE_ID_BUCKETS);
}
