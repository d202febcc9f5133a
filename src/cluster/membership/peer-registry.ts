/**
 * The address book for peer links: each node's address and boot number (its count of starts), and which nodes were
 * removed.
 *
 * The meta group's state has the addresses. After nodes restart at different addresses, though, the state is stale, and
 * the meta group may be unable to elect a leader until its nodes find each other. So if a node announces an address
 * with a higher boot number than the state records, that address overrides the state
 * (docs/design/cluster.md#changed-addresses). Nodes gossip such addresses until the state has them.
 *
 * A removed node keeps getting gossip for a while, so that it learns of its removal. After that, its links are closed
 * and new ones are rejected.
 */
import { isAddress, type MonoMs, type NodeAddresses, type NodeId } from '../../foundation/base/index.js';
import type { AddressRecord } from '../../replication/codec/index.js';
import type { MetaState } from '../meta/index.js';
import type { PeerIdentity, PeerNetwork } from '../../foundation/ports/index.js';

/** How long a removed node keeps its links. This is long enough for gossip to reach it several times. */
const REMOVAL_NOTICE_MS = 10_000;

/** A restart of a node that the meta group's state doesn't record yet. */
interface LaterStart {
  readonly record: AddressRecord;
  /**
   * True if the node announced these addresses. False if it merely responded at an address where a different node was
   * expected, in which case only the peer address is known to be current.
   */
  readonly isFromNodeItself: boolean;
}

export class PeerRegistry {
  /** The nodes that this node has links to, and until when: Infinity for members, and a deadline for removed nodes. */
  private readonly linked = new Map<NodeId, MonoMs>();
  private readonly closed = new Set<NodeId>();
  /** The members according to the meta group's state, including this node. */
  private members: ReadonlyMap<NodeId, AddressRecord> = new Map();
  private readonly laterStarts = new Map<NodeId, LaterStart>();
  private changes = 0;
  private isStarted = false;

  constructor(
    private readonly self: AddressRecord,
    private readonly peers: Pick<PeerNetwork, 'setAddress' | 'setLastStart'>,
  ) {}

  /** The nodes that get gossip. */
  nodes(): NodeId[] {
    return [...this.linked.keys()];
  }

  /** A member's newest known addresses, or null if the node isn't a member. */
  addressesOf(node: NodeId): NodeAddresses | null {
    if (node === this.self.node) return this.self.addresses;
    return (this.laterStarts.get(node)?.record ?? this.members.get(node))?.addresses ?? null;
  }

  /** Increases whenever the result of `changedAddresses` may have changed. */
  get sequence(): number {
    return this.changes;
  }

  /** Addresses that nodes have announced themselves, and that aren't in the meta group's state yet. */
  changedAddresses(): AddressRecord[] {
    const heard = [...this.laterStarts.values()].filter(({ isFromNodeItself }) => isFromNodeItself);
    const all = [this.self, ...heard.map(({ record }) => record)];
    return all.filter((record) => {
      const member = this.members.get(record.node);
      return member !== undefined && !isSamePlace(member.addresses, record.addresses);
    });
  }

  /** Called once the peer network has started and can accept addresses. */
  start(state: MetaState, nowMs: MonoMs): void {
    this.isStarted = true;
    this.onMap(state, nowMs);
  }

  onMap(state: MetaState, nowMs: MonoMs): void {
    if (!this.isStarted) return;
    const known = new Set(state.nodes.map(({ id }) => id));
    // Nodes that are no longer in the state are permanently gone, because ids aren't reused.
    for (const node of this.linked.keys()) if (!known.has(node)) this.remove(node, nowMs);
    this.members = membersIn(state);
    this.changes++;
    for (const member of this.members.values()) {
      if (member.node === this.self.node) continue;
      const later = this.laterStarts.get(member.node);
      if (later !== undefined && member.bootNumber >= later.record.bootNumber)
        this.laterStarts.delete(member.node);
      this.linked.set(member.node, Infinity);
      this.publishAddress(member.node);
    }
    for (const node of state.nodes)
      if (node.state === 'removed' && node.id !== this.self.node) this.remove(node.id, nowMs);
    for (const profile of state.profiles) {
      if (this.linked.has(profile.node)) this.peers.setLastStart(profile.node, profile);
    }
  }

  /** Records addresses that a node announced, directly or through another node. Only a newer boot changes anything. */
  learn(record: AddressRecord): void {
    const { grpc, peer } = record.addresses;
    if (isAddress(grpc) && isAddress(peer)) this.note({ record, isFromNodeItself: true });
  }

  /** Called when a different node than expected responded at a peer address. */
  onOtherNode({ nodeId, bootNumber }: Pick<PeerIdentity, 'nodeId' | 'bootNumber'>, peer: string): void {
    const known = this.addressesOf(nodeId);
    if (known === null || known.peer === peer) return;
    this.note({
      record: { node: nodeId, bootNumber, addresses: { ...known, peer } },
      isFromNodeItself: false,
    });
  }

  poll(nowMs: MonoMs): void {
    for (const [node, untilMs] of this.linked) if (untilMs <= nowMs) this.close(node);
  }

  private note(start: LaterStart): void {
    const { node, bootNumber } = start.record;
    const member = this.members.get(node);
    if (node === this.self.node || member === undefined || bootNumber <= member.bootNumber) return;
    const known = this.laterStarts.get(node);
    if (known !== undefined) {
      if (bootNumber < known.record.bootNumber) return;
      if (bootNumber === known.record.bootNumber && (known.isFromNodeItself || !start.isFromNodeItself))
        return;
    }
    this.laterStarts.set(node, start);
    this.changes++;
    this.publishAddress(node);
  }

  private publishAddress(node: NodeId): void {
    const peer = this.addressesOf(node)?.peer ?? '';
    if (isAddress(peer)) this.peers.setAddress(node, peer);
  }

  private remove(node: NodeId, nowMs: MonoMs): void {
    this.laterStarts.delete(node);
    const untilMs = this.linked.get(node);
    if (untilMs === Infinity) this.linked.set(node, nowMs + REMOVAL_NOTICE_MS);
    else if (untilMs === undefined && !this.closed.has(node)) this.close(node);
  }

  private close(node: NodeId): void {
    this.linked.delete(node);
    this.closed.add(node);
    this.peers.setAddress(node, '');
    this.peers.setLastStart(node, 'removed');
  }
}

function membersIn({ nodes, profiles }: MetaState): Map<NodeId, AddressRecord> {
  const boots = new Map(profiles.map(({ node, bootNumber }) => [node, bootNumber]));
  const members = nodes.filter(({ state }) => state !== 'removed');
  return new Map(
    members.map(({ id, addresses }) => [id, { node: id, bootNumber: boots.get(id) ?? 0, addresses }]),
  );
}

function isSamePlace(a: NodeAddresses, b: NodeAddresses): boolean {
  return a.peer === b.peer && a.grpc === b.grpc;
}
