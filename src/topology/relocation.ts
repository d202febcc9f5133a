/**
 * Input and output of placement: which shards get which members next. The coordinator carries a plan out, with one
 * joint change of members for each relocation.
 */
import type { GroupId, NodeId } from '../base/index.js';

/** A node as seen by placement. */
export interface PlacementNode {
  readonly id: NodeId;
  /** Share relative to other nodes; default 1. */
  readonly weight?: number;
  /**
   * Failure domains, the widest first: ["zone=a", "host=h1"]. A narrower one counts only together with the wider ones
   * before it. Empty: the node is a domain of its own.
   */
  readonly labels?: readonly string[];
  /**
   * `takes`: accepts new replicas. `keeps`: keeps its replicas, and gets no new ones. `leaves`: all its replicas have
   * to be moved (it is drained, removed, or down for too long).
   */
  readonly role: 'takes' | 'keeps' | 'leaves';
}

export interface PlacedShard {
  readonly id: GroupId;
  /** The nodes of its voters, the preferred leader first. */
  readonly nodes: readonly NodeId[];
}

export type RelocationReason =
  | 'node leaves'
  | 'too few replicas'
  | 'too many replicas'
  | 'two replicas in one failure domain'
  | 'balance';

/** A joint change of one shard's members: adds a replica on each node of `add`, and removes those on `drop`. */
export interface Relocation {
  readonly group: GroupId;
  readonly add: readonly NodeId[];
  readonly drop: readonly NodeId[];
  /** For operators: the first reason that applies, in the order of the type. */
  readonly reason: RelocationReason;
}

export interface RelocationPlan {
  readonly relocations: readonly Relocation[];
  /** What can't be achieved, with the names of nodes and values. */
  readonly problems: readonly string[];
}

export interface PreferredLeader {
  readonly group: GroupId;
  readonly node: NodeId;
}
