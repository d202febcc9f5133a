/**
 * Registers this start of the node with the meta group: addresses, versions, labels, boot number and nonce. It repeats that
 * until the group's state has them.
 *
 * The meta group also decides whether this node may go on. No other node is believed about that: when one refuses a link, this
 * node asks the meta group (docs/decisions/0017-who-is-refused.md).
 */
import { QuorateError, type ErrorReason, type NodeId } from '../../base/index.js';
import type { Replica } from '../../group/index.js';
import type { Host } from '../../host/index.js';
import { knowsStart, membersOf, type MetaState } from '../../meta/index.js';
import type { Instance, Logger } from '../../ports/index.js';
import type { LogStore } from '../../storage/index.js';
import { NO_MEMBERSHIP, VALUE_MEMBER } from './node-identity.js';
import type { ClusterView } from './cluster-view.js';
import type { MetaClient } from './meta-client.js';

/** Answers of the meta group after which this process has to end. */
export const ENDS_THE_PROCESS: ReadonlySet<ErrorReason> = new Set([
  'UNSUPPORTED_VERSION',
  'OLD_DATA_DIRECTORY',
  'NODE_REMOVED',
]);

export interface NodeRegistrationDeps {
  readonly self: Instance;
  readonly nodeId: NodeId;
  readonly view: ClusterView;
  readonly meta: Pick<MetaClient, 'register'>;
  /** Addresses for clients that the operator gave. All other known ones may be out of date. */
  readonly join: readonly string[];
  readonly logger: Logger;
  /**
   * The cluster doesn't know this node any more. Returns true when the node held nothing of value, gave up its membership, and
   * ends.
   */
  readonly giveUpMembership: () => boolean;
  /**
   * The meta group refuses this start for good. `wasMember`: the node was a member when it started, and was removed while it
   * ran.
   */
  readonly onRefused: (refusal: QuorateError, wasMember: boolean) => void;
}

export class NodeRegistration {
  private isRegistering = false;
  private attempts = 0;
  /** The meta group's state has had this start, or another member accepted a link of it. */
  private wasMember = false;
  private isOver = false;
  /** Another node refused a link, for a reason that only the meta group can confirm. */
  private mustRegisterAgain = false;

  constructor(private readonly deps: NodeRegistrationDeps) {}

  poll(): void {
    const { self, view, nodeId } = this.deps;
    if (this.isOver) return;
    const own = view.state.nodes.find(({ id }) => id === nodeId);
    if (own?.instanceId === self.instanceId && own.state === 'removed') {
      this.end('NODE_REMOVED', `node ${nodeId} was removed from the cluster`);
      return;
    }
    if (own?.instanceId !== self.instanceId) {
      // The cluster forgot this node while it was away. Or the meta group was recovered from a replica that had not heard of
      // the node, and may have given its id to another one (docs/decisions/0018-lost-majority.md).
      if (this.deps.giveUpMembership()) {
        this.isOver = true;
        return;
      }
      const next = 'start it with an empty data directory to join anew';
      this.end('OLD_DATA_DIRECTORY', `the cluster lost what it knew of node ${nodeId}: ${next}`);
      return;
    }
    const isKnown = knowsStart(view.state, self);
    this.wasMember ||= isKnown;
    if (!this.isRegistering && (!isKnown || this.mustRegisterAgain)) this.register();
  }

  /** Another node refused a link of this one. */
  onRefusedByPeer(reason: string): void {
    if (reason === 'OLD_DATA_DIRECTORY' || reason === 'NODE_REMOVED') this.mustRegisterAgain = true;
  }

  /** Another node accepted a link of this start. It would not if it knew that this node was removed. */
  onAcceptedByPeer(): void {
    this.wasMember = true;
  }

  stop(): void {
    this.isOver = true;
  }

  private register(): void {
    const { self, meta, view, logger } = this.deps;
    this.isRegistering = true;
    meta.register(self, this.nextAddress(), (failure, outcome) => {
      this.isRegistering = false;
      if (this.isOver) return;
      if (failure !== null && ENDS_THE_PROCESS.has(failure.code)) {
        this.end(failure.code, failure.message);
        return;
      }
      if (outcome === null) {
        logger.debug('this start is not known to the cluster yet', { reason: failure?.message });
        return;
      }
      this.mustRegisterAgain = false;
      this.wasMember = true;
      view.update(outcome.state);
    });
  }

  /**
   * After a change of its peer address this node can't be reached, and hears of no leader. So it asks any other node, one after
   * the other.
   */
  private nextAddress(): string {
    const { self, nodeId, view, join } = this.deps;
    const known = view.state.nodes.filter(({ id, state }) => id !== nodeId && state !== 'removed');
    const addresses = [...new Set([...known.map(({ addresses }) => addresses.grpc), ...join])].filter(
      (address) => address !== self.addresses.grpc,
    );
    return addresses[this.attempts++ % Math.max(1, addresses.length)] ?? '';
  }

  private end(code: ErrorReason, message: string): void {
    this.isOver = true;
    this.deps.onRefused(new QuorateError(code, message), this.wasMember);
  }
}

// ---- forgotten node ---------------------------------------------------------------------------------------------
//
// Handles a node that the cluster does not know any more. The cluster forgot it while it was away
// (coordinator/planning/absent-nodes.ts), or the meta group was recovered from a replica that had not heard of it. If the node
// holds no data that may still be needed, its directory becomes that of a new node, which joins at the next start.

/** `done` is called once that is durable. Returns false, and changes nothing, when a replica on this node may still be needed. */
export function giveUpMembership(host: Host, store: LogStore, state: MetaState, done: () => void): boolean {
  const replicas = [...host.all()];
  // A replica that could not be loaded is missing in the host, and may be needed.
  const isWhole = store.recovered.groups.every(({ replica }) => replica !== 0);
  if (!isWhole || !replicas.every((replica) => isRemoved(replica, state))) return false;
  for (const { group } of replicas) {
    host.removeReplica(group);
    store.removeGroup(group);
  }
  store.forgetLostReplicas();
  store.putNodeValue(VALUE_MEMBER, NO_MEMBERSHIP);
  host.whenDurable(done);
  return true;
}

/**
 * The same condition as for other removals (replicas/lifecycle.ts): a configuration at least as new as the replica's own does
 * not have it.
 */
function isRemoved({ group, id, configuration }: Replica, state: MetaState): boolean {
  const known = membersOf(state, group);
  return (
    known !== null &&
    known.configurationVersion >= configuration.version &&
    known.highestId >= id &&
    !known.replicas.some(({ replica }) => replica === id)
  );
}
