/**
 * Manages a node's cluster secret (docs/design/security.md#node-authentication). The node loads the secret from disk if it
 * has one. Otherwise, the node that creates the cluster generates the secret, and any other node generates a proposal.
 * A node with a proposal polls the other members until they agree on a secret. The secret is used by the authenticator,
 * which verifies connections between nodes. If the node has no authenticator, this class does nothing.
 *
 * Invariant: a secret is durable before the authenticator gets it.
 */
import { equalBytes, type Fatal, type NodeId, numbered } from '../../foundation/base/index.js';
import { SECRET_KEY_BYTES, type RecordCipher } from '../../replication/codec/index.js';
import type {
  ClusterSecret,
  NodeAuthenticator,
  NodePorts,
  SecretStage,
} from '../../foundation/ports/index.js';
import { readSecretFile, writeSecretFile } from '../../replication/storage/index.js';
import type { ClusterView } from './cluster-view.js';
import type { Membership } from './node-identity.js';
import type { PeerRegistry } from './peer-registry.js';

const ROUND_MS = 1000;
/** Failure to agree is reported only after this many polling rounds. If all members are up, they agree sooner. */
const QUIET_ROUNDS = 3;

interface Members {
  readonly view: Pick<ClusterView, 'state'>;
  readonly book: Pick<PeerRegistry, 'addressesOf'>;
}

export class SecretKeeper {
  #secret: ClusterSecret | null = null;
  private address = '';
  private nodeId: NodeId = 0;
  private rounds = 0;
  /** Members that didn't return a secret in the last round. */
  private silent: readonly NodeId[] = [];
  private isStopped = false;

  constructor(
    private readonly ports: NodePorts,
    private readonly directory: string,
    private readonly fatal: Fatal,
    private readonly keyWrapper: () => RecordCipher | undefined,
  ) {}

  /** Called at every start, before the node listens for peers at `address`. */
  load(address: string, membership: Membership | null, then: () => void): void {
    if (this.ports.authenticator === null) return then();
    this.address = address;
    readSecretFile(this.ports, this.directory, this.keyWrapper(), (error, stored) => {
      if (this.isStopped) return;
      if (error !== null) return this.fatal('disk', 'failed to read the cluster secret', error);
      this.nodeId = membership?.nodeId ?? 0;
      // A node gives up its membership if the cluster no longer knows it. It keeps the agreed secret to rejoin.
      if (membership === null) this.use(stored?.stage === 'agreed' ? stored : null, then);
      else if (stored?.clusterId === membership.clusterId) this.use(stored, then);
      else {
        this.ports.logger.warn(
          'the cluster-secret file is missing or corrupt; fetching the secret from other nodes',
        );
        this.draw(membership, 'proposed', then);
      }
    });
  }

  /** Called before a new membership is stored. */
  onNewMember(membership: Membership, isBootstrapNode: boolean, then: () => void): void {
    if (this.ports.authenticator === null) return then();
    this.nodeId = membership.nodeId;
    if (this.#secret?.clusterId === membership.clusterId) this.use(this.#secret, then);
    else this.draw(membership, isBootstrapNode ? 'agreed' : 'proposed', then);
  }

  /** Polls the other members once a second, until they all agree on the secret. */
  agree(members: Members): void {
    const { authenticator, timers } = this.ports;
    const own = this.#secret;
    if (this.isStopped || authenticator === null || own === null || own.stage === 'agreed') return;
    const later = (): void => void timers.after(ROUND_MS, () => this.agree(members));
    this.fetchAll(authenticator, members, (others) => {
      const next = nextSecret(own, others);
      if (next === own) later();
      else this.store(next, later);
    });
  }

  stop(): void {
    this.isStopped = true;
  }

  /** One sentence for each problem with the cluster secret or the join token. */
  problems(): string[] {
    const rejections = this.ports.authenticator?.problems() ?? [];
    const stage = this.#secret?.stage;
    if (stage === 'agreed' || this.rounds < QUIET_ROUNDS || this.silent.length === 0) return rejections;
    if (rejections.length > 0) return rejections;
    const next = `waiting for ${numbered('node', this.silent)}, which must respond or be removed`;
    return [...rejections, `the nodes haven't agreed on the cluster secret yet: ${next}`];
  }

  /**
   * Runs one round, in which all other members are queried for their secrets. The round ends as soon as one of them
   * returns an agreed secret, so that a new node doesn't wait for a dead node.
   */
  private fetchAll(
    authenticator: NodeAuthenticator,
    { view, book }: Members,
    done: (others: readonly (ClusterSecret | null)[]) => void,
  ): void {
    const others = view.state.nodes.filter(({ id, state }) => id !== this.nodeId && state !== 'removed');
    const replies = new Map<NodeId, ClusterSecret | null>();
    let isOver = false;
    if (others.length === 0) done([]);
    for (const { id, addresses } of others) {
      authenticator.fetchSecret((book.addressesOf(id) ?? addresses).peer, (fetched) => {
        if (isOver || this.isStopped) return;
        const secret = fetched?.from === id ? fetched.secret : null;
        replies.set(id, secret);
        isOver = replies.size === others.length || secret?.stage === 'agreed';
        if (!isOver) return;
        this.rounds++;
        this.silent = others.map((other) => other.id).filter((other) => replies.get(other) === null);
        done(others.map((other) => replies.get(other.id) ?? null));
      });
    }
  }

  private draw({ clusterId, nodeId }: Membership, stage: SecretStage, then: () => void): void {
    this.store({ clusterId, stage, drawnBy: nodeId, key: this.ports.entropy.bytes(SECRET_KEY_BYTES) }, then);
  }

  private store(secret: ClusterSecret, then: () => void): void {
    writeSecretFile(this.ports, this.directory, this.keyWrapper(), secret, (error) => {
      if (this.isStopped) return;
      if (error !== null) return this.fatal('disk', 'failed to write the cluster secret', error);
      if (secret.stage === 'agreed') this.ports.logger.info('this node has the cluster secret');
      this.use(secret, then);
    });
  }

  private use(secret: ClusterSecret | null, then: () => void): void {
    this.#secret = secret;
    this.ports.authenticator?.setCredentials({ address: this.address, nodeId: this.nodeId, secret });
    then();
  }
}

// ---- agreement --------------------------------------------------------------------------------------------------
//
// Picks a member's next secret based on the other members' secrets (docs/design/security.md#node-authentication). Pure.

/**
 * `others` has an entry for every other member, which is null if it didn't respond. Returns `own` if nothing changes.
 */
function nextSecret(own: ClusterSecret, others: readonly (ClusterSecret | null)[]): ClusterSecret {
  const known = others.filter((other) => other !== null);
  const agreed = known.find(({ stage }) => stage === 'agreed');
  if (agreed !== undefined) return agreed;
  const lowest = known.reduce((best, other) => (precedes(other, best) ? other : best), own);
  if (others.every((other) => other !== null && equalBytes(other.key, lowest.key)))
    return { ...lowest, stage: 'agreed' };
  return lowest === own ? own : { ...lowest, stage: own.stage };
}

/**
 * Orders proposals by the id of the node that generated them, and then by key. Two proposals may come from the same
 * node, because a node that lost its file generates a new one.
 */
function precedes(a: ClusterSecret, b: ClusterSecret): boolean {
  return a.drawnBy === b.drawnBy ? a.key.toHex() < b.key.toHex() : a.drawnBy < b.drawnBy;
}
