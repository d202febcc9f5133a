/**
 * Keeps the cluster secret of a node: loads it, draws it or a proposal for it, and fetches it from the other members until it is
 * agreed (docs/decisions/0046-cluster-secret.md). Without an authenticator it does nothing.
 *
 * Invariant: a secret is durable before the authenticator gets it.
 */
import { equalBytes, toHex, type Fatal, type NodeId } from '../../base/index.js';
import { SECRET_KEY_BYTES } from '../../codec/index.js';
import type { ClusterSecret, NodeAuthenticator, SecretStage } from '../../ports/index.js';
import { readSecretFile, writeSecretFile } from '../../storage/index.js';
import type { NodePorts } from '../api.js';
import type { ClusterNode } from '../cluster-node.js';
import type { Membership } from '../cluster/node-identity.js';

const ROUND_MS = 1000;
/** With all members there, agreement takes fewer rounds than this. */
const QUIET_ROUNDS = 3;

type Members = Pick<ClusterNode, 'view' | 'book'>;

export class SecretKeeper {
  #secret: ClusterSecret | null = null;
  private address = '';
  private nodeId: NodeId = 0;
  private rounds = 0;
  /** Members that gave no secret in the last round. */
  private silent: readonly NodeId[] = [];
  private isStopped = false;

  constructor(
    private readonly ports: NodePorts,
    private readonly folder: string,
    private readonly fatal: Fatal,
  ) {}

  /** Called at every start, before the node listens to other nodes at `address`. */
  load(address: string, membership: Membership | null, then: () => void): void {
    if (this.ports.authenticator === null) return then();
    this.address = address;
    readSecretFile(this.ports, this.folder, (error, stored) => {
      if (this.isStopped) return;
      if (error !== null) return this.fatal('disk', 'reading the cluster secret failed', error);
      this.nodeId = membership?.nodeId ?? 0;
      // A node that its cluster has forgotten joins again by its secret.
      if (membership === null) this.use(stored?.stage === 'agreed' ? stored : null, then);
      else if (stored?.clusterId === membership.clusterId) this.use(stored, then);
      else {
        this.ports.logger.warn(
          'the file cluster-secret is missing or damaged: this node asks the others for the secret',
        );
        this.draw(membership, 'proposed', then);
      }
    });
  }

  /** Called before a new membership is stored. */
  onNewMember(membership: Membership, isFounder: boolean, then: () => void): void {
    if (this.ports.authenticator === null) return then();
    this.nodeId = membership.nodeId;
    if (this.#secret?.clusterId === membership.clusterId) this.use(this.#secret, then);
    else this.draw(membership, isFounder ? 'agreed' : 'proposed', then);
  }

  /** Runs rounds until the secret is agreed. */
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

  /** One sentence for each problem with the secret or the token. */
  problems(): string[] {
    const refusals = this.ports.authenticator?.problems() ?? [];
    const stage = this.#secret?.stage;
    if (stage === 'agreed' || this.rounds < QUIET_ROUNDS || this.silent.length === 0) return refusals;
    if (refusals.length > 0) return refusals;
    const next = `it waits for node ${this.silent.join(', ')}, which has to answer or be removed`;
    return [...refusals, `the cluster secret is not agreed yet: ${next}`];
  }

  /** An agreed secret ends the round at once, so that a new node doesn't wait for a dead one. */
  private fetchAll(
    authenticator: NodeAuthenticator,
    { view, book }: Members,
    done: (others: readonly (ClusterSecret | null)[]) => void,
  ): void {
    const others = view.state.nodes.filter(({ id, state }) => id !== this.nodeId && state !== 'removed');
    const answers = new Map<NodeId, ClusterSecret | null>();
    let isOver = false;
    if (others.length === 0) done([]);
    for (const { id, addresses } of others) {
      authenticator.fetchSecret((book.addressesOf(id) ?? addresses).peer, (fetched) => {
        if (isOver || this.isStopped) return;
        const secret = fetched?.from === id ? fetched.secret : null;
        answers.set(id, secret);
        isOver = answers.size === others.length || secret?.stage === 'agreed';
        if (!isOver) return;
        this.rounds++;
        this.silent = others.map((other) => other.id).filter((other) => answers.get(other) === null);
        done(others.map((other) => answers.get(other.id) ?? null));
      });
    }
  }

  private draw({ clusterId, nodeId }: Membership, stage: SecretStage, then: () => void): void {
    this.store({ clusterId, stage, drawnBy: nodeId, key: this.ports.entropy.bytes(SECRET_KEY_BYTES) }, then);
  }

  private store(secret: ClusterSecret, then: () => void): void {
    writeSecretFile(this.ports, this.folder, secret, (error) => {
      if (this.isStopped) return;
      if (error !== null) return this.fatal('disk', 'writing the cluster secret failed', error);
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
// Decides which secret a member holds next, from those of the other members (docs/decisions/0046-cluster-secret.md). Pure.

/** `others` has an entry for every other member: null if it gave no answer. Returns `own` when nothing changes. */
function nextSecret(own: ClusterSecret, others: readonly (ClusterSecret | null)[]): ClusterSecret {
  const known = others.filter((other) => other !== null);
  const agreed = known.find(({ stage }) => stage === 'agreed');
  if (agreed !== undefined) return agreed;
  const lowest = known.reduce((best, other) => (precedes(other, best) ? other : best), own);
  if (others.every((other) => other !== null && equalBytes(other.key, lowest.key)))
    return { ...lowest, stage: 'agreed' };
  return lowest === own ? own : { ...lowest, stage: own.stage };
}

/** A node that lost its file draws again, so two proposals may be of the same node. */
function precedes(a: ClusterSecret, b: ClusterSecret): boolean {
  return a.drawnBy === b.drawnBy ? toHex(a.key) < toHex(b.key) : a.drawnBy < b.drawnBy;
}
