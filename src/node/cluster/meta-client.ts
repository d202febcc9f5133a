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
  EMPTY_REPORT,
  encodeBootstrap,
  encodeRaise,
  encodeRegister,
  encodeReport,
  encodeSetting,
  encodeShares,
  encodeStoreUsers,
  MetaMachine,
  readMetaState,
  type GroupMembers,
  type MetaState,
  type NewShare,
  type StoredUsers,
} from '../../meta/index.js';
import type { ControlClient, ControlFailure, ControlMethods, Instance } from '../../ports/index.js';
import type { ClusterView } from './cluster-view.js';
import { findDuplicateInstance } from './duplicate-instance.js';
import { leadingMetaReplica } from './meta-history.js';
import type { Answered, NodeCalls } from './node-calls.js';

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
      if (tag === Tag.failed) {
        done({ code: reasonFromNumber(r.u8()), message: r.string16() }, null);
        return;
      }
      if (tag !== Tag.ok) {
        done({ code: 'INTERNAL', message: 'the meta group could not read the command' }, null);
        return;
      }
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
