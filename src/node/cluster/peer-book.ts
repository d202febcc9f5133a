/**
 * The address book for the links to other nodes: where each node is, which of its starts is the newest, and which nodes were
 * removed.
 *
 * The state of the meta group has the addresses. But after nodes were restarted at other addresses it is out of date, and the
 * meta group may have no leader before its nodes have found each other. So what a later start of a node says counts more than
 * the state (docs/decisions/0028-changed-addresses.md), and nodes pass on such addresses to each other until the state has
 * them.
 *
 * A removed node still gets gossip for a while, so that it learns of its removal. Then its links are closed, and new ones are
 * refused.
 */
import { isAddress, type MonoMs, type NodeAddresses, type NodeId } from '../../base/index.js';
import type { AddressRecord } from '../../codec/index.js';
import type { MetaState } from '../../meta/index.js';
import type { PeerIdentity, PeerNetwork } from '../../ports/index.js';

/** In this time gossip reaches the removed node several times. */
const REMOVAL_NOTICE_MS = 10_000;

/** A start of a node that the meta group's state doesn't have yet. */
interface LaterStart {
  readonly record: AddressRecord;
  /** False when the node answered at an address where another node was expected. Then only its peer address is known. */
  readonly isFromNodeItself: boolean;
}

export class PeerBook {
  /** Nodes that this one has links to, and until when: Infinity for members, a limited time for removed nodes. */
  private readonly linked = new Map<NodeId, MonoMs>();
  private readonly closed = new Set<NodeId>();
  /** Members as the meta group's state has them, with this node. */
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

  /** The newest known addresses of a member; null for a node that is no member. */
  addressesOf(node: NodeId): NodeAddresses | null {
    if (node === this.self.node) return this.self.addresses;
    return (this.laterStarts.get(node)?.record ?? this.members.get(node))?.addresses ?? null;
  }

  /** Grows whenever the result of `changedAddresses` may have changed. */
  get sequence(): number {
    return this.changes;
  }

  /** Addresses of nodes, as the nodes themselves said, that the meta group's state doesn't have yet. */
  changedAddresses(): AddressRecord[] {
    const heard = [...this.laterStarts.values()].filter(({ isFromNodeItself }) => isFromNodeItself);
    const all = [this.self, ...heard.map(({ record }) => record)];
    return all.filter((record) => {
      const member = this.members.get(record.node);
      return member !== undefined && !isSamePlace(member.addresses, record.addresses);
    });
  }

  /** The links were started, and take addresses from here on. */
  start(state: MetaState, nowMs: MonoMs): void {
    this.isStarted = true;
    this.onMap(state, nowMs);
  }

  onMap(state: MetaState, nowMs: MonoMs): void {
    if (!this.isStarted) return;
    const known = new Set(state.nodes.map(({ id }) => id));
    // Nodes that the state has forgotten are gone for good: ids are not used again.
    for (const node of this.linked.keys()) if (!known.has(node)) this.remove(node, nowMs);
    this.members = membersIn(state);
    this.changes++;
    for (const member of this.members.values()) {
      if (member.node === this.self.node) continue;
      const later = this.laterStarts.get(member.node);
      if (later !== undefined && member.bootNumber >= later.record.bootNumber)
        this.laterStarts.delete(member.node);
      this.linked.set(member.node, Infinity);
      this.tellAddress(member.node);
    }
    for (const node of state.nodes)
      if (node.state === 'removed' && node.id !== this.self.node) this.remove(node.id, nowMs);
    for (const profile of state.profiles) {
      if (this.linked.has(profile.node)) this.peers.setLastStart(profile.node, profile);
    }
  }

  /** A node said where it is, directly or through another node. Only starts that are not known yet change anything. */
  learn(record: AddressRecord): void {
    const { grpc, peer } = record.addresses;
    if (isAddress(grpc) && isAddress(peer)) this.note({ record, isFromNodeItself: true });
  }

  /** This node looked for another node at this address, and the one found here answered. */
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
    this.tellAddress(node);
  }

  private tellAddress(node: NodeId): void {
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
