/**
 * Reads and changes the state of the meta group from any node: by a proposal where this node leads the group, else by one control
 * call to the node that does.
 *
 * A change whose answer is lost may have been made, so its caller gets `OUTCOME_UNKNOWN`. Every other failure says for certain that
 * nothing was changed (`definite` in base/errors).
 */
import {
  assert,
  ByteReader,
  META_GROUP,
  reasonFromNumber,
  type GroupId,
  type MapVersion,
} from '../../base/index.js';
import type { CommandSink, Replica } from '../../group/index.js';
import type { Host } from '../../host/index.js';
import { Tag } from '../../kv/index.js';
import {
  decodeMetaState,
  differencesBetween,
  EMPTY_REPORT,
  encodeBootstrap,
  encodeRaise,
  encodeRegister,
  encodeReport,
  encodeSetting,
  encodeShares,
  encodeStoreUsers,
  historyOf,
  MetaMachine,
  readMetaState,
  type GroupMembers,
  type MetaState,
  type NewShare,
  type StoredUsers,
} from '../../meta/index.js';
import type { ControlClient, ControlFailure, ControlMethods, Instance, Logger } from '../../ports/index.js';
import type { ClusterView } from './cluster-view.js';
import { callNode, type Answered, type NodeCalls } from './node-calls.js';

const CALL_MS = 3000;

export interface MetaResult {
  /** The node or the plan that the change was about; 0 for other changes. */
  readonly id: number;
  /** The state after the change. */
  readonly state: MetaState;
}

type Done = (failure: ControlFailure | null, outcome: MetaResult | null) => void;
type ChangeMethod = 'join' | 'report' | 'config' | 'upgrade' | 'storeUsers';

export interface MetaClientDeps {
  readonly host: Pick<Host, 'replica'>;
  readonly view: ClusterView;
  readonly client: ControlClient;
  readonly calls: NodeCalls;
  /** This node. */
  readonly self: Instance;
}

export class MetaClient {
  constructor(private readonly deps: MetaClientDeps) {}

  /**
   * Makes an instance a node of the cluster, or records another start of it. The outcome has its node id. When no leader is known
   * here, the node at the address `fallback` is asked: it passes the call on to the leader that it knows.
   */
  register(instance: Instance, fallback: string, done: Done): void {
    const { client, self } = this.deps;
    const replica = this.leadingReplica();
    if (replica === null) {
      this.recordStart(instance, fallback, done);
      return;
    }
    findDuplicateInstance(stateOf(replica), instance, self, client, (refusal) => {
      if (refusal === null) this.recordStart(instance, fallback, done);
      else done(refusal, null);
    });
  }

  private recordStart(instance: Instance, fallback: string, done: Done): void {
    const { clusterId } = this.deps.view.state;
    this.change(encodeRegister(instance), 'join', { from: instance, clusterId }, done, fallback);
  }

  /** Reads the state, linearizably. */
  read(done: Done): void {
    this.report(META_GROUP, EMPTY_REPORT, done);
  }

  /** Records the configuration of a group, as its leader has it. */
  report(group: GroupId, members: GroupMembers, done: Done): void {
    this.change(encodeReport(group, members), 'report', { group, members }, done);
  }

  /** Changes a setting of the cluster. The value has been checked; an empty one is the default. */
  set(name: string, value: string, done: Done, expected = ''): void {
    const request = {
      action: value === '' ? 'reset' : 'set',
      name,
      value,
      ...(expected !== '' && { expected }),
    } as const;
    this.change(encodeSetting(name, value, expected), 'config', request, done);
  }

  /** Stores a table of users. Fails with `STALE_MAP` unless the one of `version` is in force. */
  storeUsers({ version, table }: StoredUsers, done: Done): void {
    this.change(encodeStoreUsers({ version, table }), 'storeUsers', { version, table }, done);
  }

  /** Raises the cluster version, if every node knows that one. */
  raise(to: number, done: Done): void {
    // The leader of the meta group sees the same nodes, and so has the same target, or a newer one.
    this.change(encodeRaise(to), 'upgrade', { action: 'finish' }, done);
  }

  /** Changes the shards' shares of memory, if this node leads the meta group; else does nothing. */
  proposeShares(seen: MapVersion, shares: readonly NewShare[], done: () => void): void {
    const replica = this.leadingReplica();
    if (replica !== null) proposeToMeta(replica, encodeShares(seen, shares), done);
    else done();
  }

  private change<M extends ChangeMethod>(
    command: Uint8Array,
    method: M,
    request: ControlMethods[M]['request'],
    done: Done,
    fallback = '',
  ): void {
    const { calls, view, self } = this.deps;
    const replica = this.leadingReplica();
    if (replica !== null) {
      if (stateOf(replica).clusterId !== '') return proposeToMeta(replica, command, done);
      // The cluster is new, and the command has to follow its first state in the log. A second copy of that is ignored.
      proposeToMeta(replica, encodeBootstrap(view.state), (failure) => {
        if (failure === null) this.change(command, method, request, done, fallback);
        else done({ code: 'UNAVAILABLE', message: 'the cluster is being founded' }, null);
      });
      return;
    }
    const answered: Answered<M> = (failure, response) => {
      const state = response === null ? null : readMetaState(response.state);
      if (response === null) done(failure, null);
      else if (state !== null) done(null, { id: 'nodeId' in response ? response.nodeId : 0, state });
      else done({ code: 'OUTCOME_UNKNOWN', message: 'the answer has no cluster state' }, null);
    };
    if (fallback !== '' && calls.otherLeader(META_GROUP) === 0) {
      const hello = { from: self, clusterId: view.state.clusterId };
      calls.askAt(fallback, hello, method, request, CALL_MS, answered);
    } else calls.askLeader({ group: META_GROUP, method, request, deadlineMs: CALL_MS, here: null }, answered);
  }

  private leadingReplica(): Replica | null {
    return leadingMetaReplica(this.deps.host, this.deps.view);
  }
}

/** Proposes a command where the meta group is led. `done` is called once the command is applied or refused. */
export function proposeToMeta(replica: Replica, command: Uint8Array, done: Done): void {
  const sink: CommandSink = {
    onResult: (_token, bytes, start, end) => {
      const r = new ByteReader(bytes, start, end);
      const tag = r.u8();
      if (tag === Tag.failed) return done({ code: reasonFromNumber(r.u8()), message: r.string16() }, null);
      if (tag !== Tag.ok)
        return done({ code: 'INTERNAL', message: 'the meta group could not read the command' }, null);
      const id = r.u32();
      // Results of later commands don't hold the state: the state machine beside them has it.
      const state = r.remaining > 0 ? decodeMetaState(r.bytes(r.remaining)) : stateOf(replica);
      done(null, { id, state });
    },
    onRefused: (_token, code) => done({ code, message: 'the meta group did not take the command' }, null),
  };
  replica.submitWrite(command, 0, command.length, sink, 0);
}

function stateOf(replica: Replica): MetaState {
  assert(replica.machine instanceof MetaMachine, 'a replica of the meta group');
  return replica.machine.state;
}

// ---- meta history -----------------------------------------------------------------------------------------------
//
// Decides between two leaders of the meta group (docs/decisions/0027-one-cluster-state.md). The group may have been recovered
// twice, on nodes that did not know of each other. Then there are two histories, each with a leader that decides alone, and one
// has to end. The history with the higher number wins. The map that every node gets has that number, so every node can tell by
// itself.
//
// A replica of the other history decides nothing more. Its node asks the winner, and deletes the replica
// (replicas/lifecycle.ts).

/** The replica of the meta group on this node, if it leads the group and its history has not ended; else null. */
export function leadingMetaReplica(
  host: Pick<Host, 'replica'>,
  view: Pick<ClusterView, 'state'>,
): Replica | null {
  const replica = host.replica(META_GROUP);
  if (replica?.serves !== true) return null;
  return isOfOlderHistory(replica, view.state) ? null : replica;
}

/** Logs what a replica of the meta group decided in a history that ended, before the replica is deleted. */
export function logLostHistory(replica: Replica, state: MetaState, logger: Logger): void {
  if (replica.group !== META_GROUP || !(replica.machine instanceof MetaMachine)) return;
  const own = historyOf({ configurationVersion: replica.configuration.version });
  if (own === 0 || !isOfOlderHistory(replica, state)) return;
  logger.warn('the meta group was recovered on two nodes, and this node gives way to the other one', {
    history: own,
    wins: historyOf(state.metaGroup),
    lost: differencesBetween(replica.machine.state, state),
  });
}

function isOfOlderHistory({ configuration }: Replica, { metaGroup }: MetaState): boolean {
  return historyOf({ configurationVersion: configuration.version }) < historyOf(metaGroup);
}

// ---- duplicate instance -----------------------------------------------------------------------------------------
//
// Finds out whether an earlier start of a node still runs, when the node seems to start again
// (docs/decisions/0017-who-is-refused.md).
//
// A copy of a data directory that was made while the node ran starts with the same boot number as a restart of the node would.
// The difference is that before a restart the earlier process ended. So the leader of the meta group calls the address of the
// earlier start. If nothing answers, the earlier process has ended or hangs, and the new start is accepted.

/** A process that runs answers at once. A host that is gone never does, and then the new start has to wait for this time. */
const ANSWER_MS = 1000;

/** `done` gets the refusal of `start` when an earlier start of its node runs, else null. */
export function findDuplicateInstance(
  state: MetaState,
  start: Instance,
  /** This node, which leads the meta group. */
  self: Instance,
  client: ControlClient,
  done: (refusal: ControlFailure | null) => void,
): void {
  const node = state.nodes.find(({ instanceId }) => instanceId === start.instanceId);
  const before = state.profiles.find((profile) => profile.node === node?.id);
  if (node === undefined || before === undefined || before.bootNumber >= start.profile.bootNumber)
    return done(null);
  const answered = (running: Instance | null): void => {
    const isRunning = running?.instanceId === node.instanceId && running.profile.nonce === before.nonce;
    done(isRunning ? refusalOf(node.id, running.addresses.grpc) : null);
  };
  if (self.instanceId === node.instanceId) {
    answered(self);
    return;
  }
  const request = { from: self, clusterId: state.clusterId };
  callNode(client, node, 'hello', request, ANSWER_MS, (_, response) => answered(response?.self ?? null));
}

function refusalOf(node: number, address: string): ControlFailure {
  const message =
    `node ${node} runs at ${address}, and this data directory is a copy that was taken of it while it ran. ` +
    'Start this one with an empty directory: it joins as a node of its own';
  return { code: 'OLD_DATA_DIRECTORY', message };
}
