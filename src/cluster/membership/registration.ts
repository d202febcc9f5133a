/**
 * Registers this boot (the current run of the node's process) with the meta group. The node sends its addresses,
 * versions, labels, boot number and a random nonce, and retries until the meta group's state has them.
 *
 * Only the meta group decides whether this node may keep running. When a peer rejects a link, this node doesn't take
 * the peer's word for it, and checks with the meta group (docs/design/cluster.md#node-identity).
 */
import { QuorateError, type ErrorReason, type NodeId } from '../../foundation/base/index.js';
import type { Replica } from '../../replication/group/index.js';
import type { Host } from '../../replication/host/index.js';
import { knowsStart, membersOf, type MetaState } from '../meta/index.js';
import type { Instance, Logger } from '../../foundation/ports/index.js';
import type { LogStore } from '../../replication/storage/index.js';
import { NO_MEMBERSHIP, VALUE_MEMBER } from './node-identity.js';
import type { ClusterView } from './cluster-view.js';
import type { MetaClient } from './meta-client.js';

/** Meta group errors that force this process to exit. */
export const FATAL_REJECTIONS: ReadonlySet<ErrorReason> = new Set([
  'UNSUPPORTED_VERSION',
  'OLD_DATA_DIRECTORY',
  'NODE_REMOVED',
]);

export interface NodeRegistrationDeps {
  readonly self: Instance;
  readonly nodeId: NodeId;
  readonly view: ClusterView;
  readonly meta: Pick<MetaClient, 'register'>;
  /** The client addresses from `--join`. They are tried too, because the addresses in the node's map may be stale. */
  readonly join: readonly string[];
  readonly logger: Logger;
  /**
   * Called when the cluster no longer knows this node. If none of the node's replicas is still needed, this resets the
   * data directory and returns true. The process then exits.
   */
  readonly giveUpMembership: () => boolean;
  /**
   * Called when the meta group permanently rejects this boot. `wasMember` means that the node started as a member and
   * was removed while running.
   */
  readonly onRejected: (rejection: QuorateError, wasMember: boolean) => void;
}

export class NodeRegistration {
  private isRegistering = false;
  private attempts = 0;
  /** Set once the meta group's state has included this boot, or another member has accepted a link from it. */
  private wasMember = false;
  private isOver = false;
  /** There is a doubt about this node's membership that only the meta group can settle. */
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
      // Either the cluster forgot this node while it was down, or the meta group was recovered from a replica that
      // didn't know the node, and may have given its id to another node (docs/design/cluster.md#lost-majorities).
      if (this.deps.giveUpMembership()) {
        this.isOver = true;
        return;
      }
      const next = 'start it with an empty data directory to join as a new node';
      this.end('OLD_DATA_DIRECTORY', `the cluster no longer has a record of node ${nodeId}; ${next}`);
      return;
    }
    const isKnown = knowsStart(view.state, self);
    this.wasMember ||= isKnown;
    if (!this.isRegistering && (!isKnown || this.mustRegisterAgain)) this.register();
  }

  /** Called when a peer rejects a link from this node. */
  onRejectedByPeer(reason: string): void {
    if (reason === 'OLD_DATA_DIRECTORY' || reason === 'NODE_REMOVED') this.registerAgain();
  }

  /** The response is either a rejection or the current cluster state. */
  registerAgain(): void {
    this.mustRegisterAgain = true;
  }

  /** Called when a peer accepts a link from this boot, which it wouldn't do if it knew that this node was removed. */
  onAcceptedByPeer(): void {
    this.wasMember = true;
  }

  stop(): void {
    this.isOver = true;
  }

  private register(): void {
    const { self, meta, view, logger } = this.deps;
    this.isRegistering = true;
    meta.register(self, this.nextAddress, (failure, outcome) => {
      this.isRegistering = false;
      if (this.isOver) return;
      if (failure !== null && FATAL_REJECTIONS.has(failure.code)) {
        this.end(failure.code, failure.message);
        return;
      }
      if (outcome === null) {
        logger.debug("this node hasn't registered with the cluster yet", { reason: failure?.message });
        return;
      }
      this.mustRegisterAgain = false;
      this.wasMember = true;
      view.update(outcome.state);
    });
  }

  /**
   * The next address to send the registration to. A node that was removed, or whose peer address has changed, doesn't
   * learn who the leader is. It therefore tries each of the other nodes in turn.
   */
  private readonly nextAddress = (): string => {
    const { self, nodeId, view, join } = this.deps;
    const known = view.state.nodes.filter(({ id, state }) => id !== nodeId && state !== 'removed');
    const addresses = [...new Set([...known.map(({ addresses }) => addresses.grpc), ...join])].filter(
      (address) => address !== self.addresses.grpc,
    );
    return addresses[this.attempts++ % Math.max(1, addresses.length)] ?? '';
  };

  private end(code: ErrorReason, message: string): void {
    this.isOver = true;
    this.deps.onRejected(new QuorateError(code, message), this.wasMember);
  }
}

// ---- forgotten node ---------------------------------------------------------------------------------------------
//
// Handles a node that the cluster no longer knows. Either the cluster forgot the node while it was down
// (cluster/coordinator/planning/absent-nodes.ts), or the meta group was recovered from a replica that didn't know it.
// If the node holds no data that may still be needed, its data directory is reset, and it joins as a new node at the
// next start.

/**
 * Resets the data directory, and calls `done` once the reset is durable. Returns false, and changes nothing, if a local
 * replica may still be needed.
 */
export function giveUpMembership(host: Host, store: LogStore, state: MetaState, done: () => void): boolean {
  const replicas = [...host.all()];
  // A replica that failed to load isn't in the host, and may be needed.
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
 * Whether the replica was removed from its group. The meta group's record of that group's members must omit the
 * replica, and must be at least as new as the replica's own configuration. This is the same condition as for other
 * removals (cluster/replicas/lifecycle.ts).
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
