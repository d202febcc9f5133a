/**
 * Reads and changes the meta group's state from any node. If this node is the group's leader, it proposes the command
 * directly. Otherwise it makes one control call to the leader.
 *
 * If the response to a change is lost, the change may have been applied, so the caller gets `OUTCOME_UNKNOWN`. Every
 * other failure guarantees that nothing changed (`definite` in foundation/base/errors).
 */
import {
  assert,
  ByteReader,
  META_GROUP,
  reasonFromNumber,
  type GroupId,
  type MapVersion,
  type NodeId,
} from '../../foundation/base/index.js';
import type { CommandSink, Replica } from '../../replication/group/index.js';
import type { Host } from '../../replication/host/index.js';
import { Tag } from '../../shard/protocol/index.js';
import {
  decodeMetaState,
  differencesBetween,
  EMPTY_REPORT,
  encodeBootstrap,
  encodePrefer,
  encodeRaise,
  encodeRegister,
  encodeReport,
  encodeSetting,
  encodeShares,
  encodeStoreFunctions,
  encodeStoreUsers,
  historyOf,
  MetaMachine,
  readMetaState,
  type FunctionsChange,
  type GroupMembers,
  type MetaState,
  type NewShare,
  type StoredTable,
} from '../meta/index.js';
import type {
  ControlClient,
  ControlFailure,
  ControlMethods,
  Instance,
  Logger,
} from '../../foundation/ports/index.js';
import { clusterSettingsOf } from '../../foundation/settings/index.js';
import type { ClusterView } from './cluster-view.js';
import { longLabelRejection } from './long-labels.js';
import { asRepeatable, callNode, type Replied, type NodeCalls } from './node-calls.js';

/**
 * Timeout for a call that the meta group's leader answers at once. It is well below a client's usual deadline, so that a
 * read that went to a hung leader can be repeated at the next one.
 */
export const META_CALL_MS = 3000;

export interface MetaResult {
  /** The id of the node or plan that the change affected, or 0 for other changes. */
  readonly id: number;
  /** The state after the change. */
  readonly state: MetaState;
}

type Done = (failure: ControlFailure | null, outcome: MetaResult | null) => void;
type Fallback = (() => string) | null;
type ChangeMethod =
  | 'join'
  | 'report'
  | 'config'
  | 'upgrade'
  | 'storeUsers'
  | 'storeFunctions'
  | 'preferLeader';

export interface MetaClientDeps {
  readonly host: Pick<Host, 'replica'>;
  readonly view: ClusterView;
  readonly client: ControlClient;
  readonly calls: NodeCalls;
  /** This node. */
  readonly self: Instance;
}

export class MetaClient {
  /** The leader that this node's last attempt to `register` went to, or 0 if the attempt used the fallback address. */
  private triedLeader: NodeId = 0;

  constructor(private readonly deps: MetaClientDeps) {}

  /**
   * Adds a server process to the cluster as a node, or records its restart. The result has the node id.
   *
   * `fallback` returns the address of a node that can forward the call to the leader. If this node knows of no leader,
   * the call goes to that address. If it knows one, attempts alternate between that leader and the fallback address.
   * The leader may have changed, and this node won't hear about that while its peers are rejecting it.
   */
  register(instance: Instance, fallback: Fallback, done: Done): void {
    const { client, self, view } = this.deps;
    const replica = this.leadingReplica();
    const tooNew = longLabelRejection(instance, view.state.clusterVersion);
    if (replica === null) {
      // This node's version may be out of date, so the leader decides. An earlier build only says that the call is invalid.
      this.recordStart(instance, fallback, (failure, outcome) =>
        done(failure?.code === 'INVALID_ARGUMENT' ? (tooNew ?? failure) : failure, outcome),
      );
      return;
    }
    if (tooNew !== null) return done(tooNew, null);
    findDuplicateInstance(stateOf(replica), instance, self, client, (rejection) => {
      if (rejection === null) this.recordStart(instance, fallback, done);
      else done(rejection, null);
    });
  }

  private recordStart(instance: Instance, fallback: Fallback, done: Done): void {
    const { clusterId } = this.deps.view.state;
    this.change(encodeRegister(instance), 'join', { from: instance, clusterId }, done, fallback);
  }

  /** Does a linearizable read of the state. */
  read(done: Done): void {
    this.report(META_GROUP, EMPTY_REPORT, (failure, outcome) => done(asRepeatable(failure), outcome));
  }

  /** Records a group's configuration as reported by its leader. */
  report(group: GroupId, members: GroupMembers, done: Done): void {
    this.change(encodeReport(group, members), 'report', { group, members }, done);
  }

  /** Changes a cluster setting. The value must already be validated. An empty value restores the default. */
  set(name: string, value: string, done: Done, expected = ''): void {
    const request = {
      action: value === '' ? 'reset' : 'set',
      name,
      value,
      ...(expected !== '' && { expected }),
    } as const;
    this.change(encodeSetting(name, value, expected), 'config', request, done);
  }

  /** Replaces the user table. Fails with `STALE_MAP` unless `version` is the version of the table being replaced. */
  storeUsers({ version, table }: StoredTable, done: Done): void {
    this.change(encodeStoreUsers({ version, table }), 'storeUsers', { version, table }, done);
  }

  /** Like `storeUsers`, for the function libraries. It also fails if the `readOnly` setting has changed. */
  storeFunctions({ version, table, readOnly }: FunctionsChange, done: Done): void {
    const change = { version, table, readOnly };
    this.change(encodeStoreFunctions(change), 'storeFunctions', change, done);
  }

  /**
   * Makes a node the group's preferred leader, unless balancing is on. The meta group's leader decides that, because
   * other nodes may not have seen a recent change of the setting.
   */
  preferLeader(group: GroupId, node: NodeId, done: Done): void {
    const replica = this.leadingReplica();
    const isBalancing = replica !== null && clusterSettingsOf(stateOf(replica)).balancesLoad;
    this.change(encodePrefer(isBalancing ? [] : [{ group, node }]), 'preferLeader', { group, node }, done);
  }

  /** Raises the cluster version, if every node supports the new version. */
  raise(to: number, done: Done): void {
    // The call doesn't include `to`. The meta group's leader computes the target version itself, from the versions
    // that the nodes support, and arrives at `to` or a newer version.
    this.change(encodeRaise(to), 'upgrade', { action: 'finish' }, done);
  }

  /** Changes how much memory each shard may use. Does nothing unless this node is the meta group's leader. */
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
    fallback: Fallback = null,
  ): void {
    const { calls, view, self } = this.deps;
    const replica = this.leadingReplica();
    if (replica !== null) {
      if (stateOf(replica).clusterId !== '') return proposeToMeta(replica, command, done);
      // The cluster is new, and its initial state must be in the log before this command. If the initial state ends up
      // in the log twice, the second copy is ignored.
      proposeToMeta(replica, encodeBootstrap(view.state), (failure) => {
        if (failure === null) this.change(command, method, request, done, fallback);
        else done({ code: 'UNAVAILABLE', message: 'the cluster is still being created' }, null);
      });
      return;
    }
    const replied: Replied<M> = (failure, response) => {
      const state = response === null ? null : readMetaState(response.state);
      if (response === null) done(failure, null);
      else if (state !== null) done(null, { id: 'nodeId' in response ? response.nodeId : 0, state });
      else done({ code: 'OUTCOME_UNKNOWN', message: "the response doesn't include the cluster state" }, null);
    };
    const address = fallback === null ? '' : this.chooseAddress(fallback);
    if (address !== '') {
      const hello = { from: self, clusterId: view.state.clusterId };
      calls.askAt(address, hello, method, request, META_CALL_MS, replied);
    } else
      calls.askLeader({ group: META_GROUP, method, request, deadlineMs: META_CALL_MS, here: null }, replied);
  }

  /** Returns '' to call the known leader. The same leader is never called twice in a row. */
  private chooseAddress(fallback: () => string): string {
    const leader = this.deps.calls.otherLeader(META_GROUP);
    this.triedLeader = leader === this.triedLeader ? 0 : leader;
    return this.triedLeader === 0 ? fallback() : '';
  }

  private leadingReplica(): Replica | null {
    return leadingMetaReplica(this.deps.host, this.deps.view);
  }
}

/** Proposes a command on the meta group's leader. `done` is called once the command is applied or rejected. */
export function proposeToMeta(replica: Replica, command: Uint8Array, done: Done): void {
  const sink: CommandSink = {
    onResult: (_token, bytes, start, end) => {
      const r = new ByteReader(bytes, start, end);
      const tag = r.u8();
      if (tag === Tag.failed) return done({ code: reasonFromNumber(r.u8()), message: r.string16() }, null);
      if (tag !== Tag.ok)
        return done({ code: 'INTERNAL', message: "the meta group couldn't decode the command" }, null);
      const id = r.u32();
      // Newer commands omit the state from their results, so read it from the local state machine.
      const state = r.remaining > 0 ? decodeMetaState(r.bytes(r.remaining)) : stateOf(replica);
      done(null, { id, state });
    },
    onRejected: (_token, code) => done({ code, message: 'the meta group rejected the command' }, null),
  };
  replica.submitWrite(command, 0, command.length, sink, 0);
}

function stateOf(replica: Replica): MetaState {
  assert(replica.machine instanceof MetaMachine, 'the replica belongs to the meta group');
  return replica.machine.state;
}

// ---- meta history -----------------------------------------------------------------------------------------------
//
// Chooses between two meta group leaders (docs/design/cluster.md#lost-majorities). After losing its majority, the
// group may have been recovered twice, on nodes that didn't know about each other. That creates two histories, each
// with its own leader, and one of them must be discarded. The history with the higher number wins. The number is part
// of the cluster map, so every node can decide independently.
//
// A replica of the losing history makes no more decisions. Its node asks the winning leader for the group's members,
// and deletes the replica if it isn't one of them (cluster/replicas/lifecycle.ts).

/** Returns the local meta group replica if it is the leader and its history hasn't lost, or null otherwise. */
export function leadingMetaReplica(
  host: Pick<Host, 'replica'>,
  view: Pick<ClusterView, 'state'>,
): Replica | null {
  const replica = host.replica(META_GROUP);
  if (replica?.serves !== true) return null;
  return hasOlderHistory(replica, view.state) ? null : replica;
}

/** Logs the changes that a meta group replica made in a losing history, before the replica is deleted. */
export function logLostHistory(replica: Replica, state: MetaState, logger: Logger): void {
  if (replica.group !== META_GROUP || !(replica.machine instanceof MetaMachine)) return;
  const own = historyOf({ configurationVersion: replica.configuration.version });
  if (own === 0 || !hasOlderHistory(replica, state)) return;
  logger.warn(
    'the meta group was recovered on two nodes; this node is discarding its copy of the cluster state',
    {
      history: own,
      wins: historyOf(state.metaGroup),
      lost: differencesBetween(replica.machine.state, state),
    },
  );
}

function hasOlderHistory({ configuration }: Replica, { metaGroup }: MetaState): boolean {
  return historyOf({ configurationVersion: configuration.version }) < historyOf(metaGroup);
}

// ---- duplicate instance -----------------------------------------------------------------------------------------
//
// When a node appears to restart, checks whether its previous process is still running
// (docs/design/cluster.md#node-identity).
//
// A node counts its starts in its data directory, as the boot number. If the directory is copied while the node is
// running, a process started on the copy gets the same boot number as a real restart would. The only difference is that
// in a real restart, the previous process has exited. The meta group's leader therefore calls the previous process's
// address. If there is no response, that process has exited or hung, and the new one is accepted.

/**
 * How long to wait for the previous process to respond. A running process responds immediately. A host that is gone
 * never responds, which delays the new process by this long.
 */
const REPLY_MS = 1000;

/** `start` is the new process. `done` gets a rejection if the previous process is still running, or null otherwise. */
export function findDuplicateInstance(
  state: MetaState,
  start: Instance,
  /** This node, which leads the meta group. */
  self: Instance,
  client: ControlClient,
  done: (rejection: ControlFailure | null) => void,
): void {
  const node = state.nodes.find(({ instanceId }) => instanceId === start.instanceId);
  const before = state.profiles.find((profile) => profile.node === node?.id);
  if (node === undefined || before === undefined || before.bootNumber >= start.profile.bootNumber)
    return done(null);
  const replied = (running: Instance | null): void => {
    const isRunning = running?.instanceId === node.instanceId && running.profile.nonce === before.nonce;
    done(isRunning ? rejectionOf(node.id, running.addresses.grpc) : null);
  };
  if (self.instanceId === node.instanceId) {
    replied(self);
    return;
  }
  const request = { from: self, clusterId: state.clusterId };
  callNode(client, node, 'hello', request, REPLY_MS, (_, response) => replied(response?.self ?? null));
}

function rejectionOf(node: number, address: string): ControlFailure {
  const message =
    `node ${node} is running at ${address}, and this data directory was copied from it while it was running. ` +
    'Start this server with an empty data directory to join as a new node';
  return { code: 'OLD_DATA_DIRECTORY', message };
}
