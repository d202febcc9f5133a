/**
 * Decides the next step of a move, which adds or removes replicas of one Raft group
 * (docs/design/cluster.md#moves). The step is a pure function of the phase that the meta group has committed and
 * the state that the group reports. The coordinator keeps requesting the next step until the move is finished. If the
 * coordinator dies, the next one may repeat a step, so every step must be idempotent.
 *
 * In a recovery (docs/design/cluster.md#lost-majorities), the group has no leader to query. Instead, the coordinator
 * orders the surviving replica's node to create a successor, which is that replica under a new id. It repeats the order
 * until the meta group lists the successor as a member.
 */
import { type NodeId, type ReplicaId, must, numbered } from '../../../foundation/base/index.js';
import {
  type GroupMembers,
  type MetaNode,
  type MetaReplica,
  type Move,
  type MovePhase,
  type ReplicaPlacement,
  successorId,
} from '../../meta/index.js';
import type { CatchUp, OrderAction, OrderResponse } from '../../../foundation/ports/index.js';

export type Step =
  | {
      readonly kind: 'advance';
      readonly to: MovePhase;
      readonly replicas: readonly ReplicaId[];
      readonly note: string;
    }
  | {
      readonly kind: 'order';
      readonly action: OrderAction;
      readonly add: readonly ReplicaPlacement[];
      readonly promote: readonly ReplicaId[];
      readonly remove: readonly ReplicaId[];
    }
  /** Checks whether a node still has a replica that was removed from its group. */
  | { readonly kind: 'ask_gone'; readonly placement: ReplicaPlacement }
  /**
   * Creates a successor of the replica `from`. The successor gets the id in `placement`, and becomes the group's only
   * member. `version` is the new configuration version.
   */
  | {
      readonly kind: 'create_successor';
      readonly placement: ReplicaPlacement;
      readonly from: ReplicaId;
      readonly version: number;
    };

export interface MoveFacts {
  /** The group leader's latest response since the move entered its current phase, or null. */
  readonly seen: OrderResponse | null;
  /** The configuration version that the group's leader has reported to the meta group. */
  readonly reportedVersion: number;
  /** Nodes that have confirmed that they deleted their replica. */
  readonly gone: ReadonlySet<NodeId>;
  readonly isAlive: (node: NodeId) => boolean;
  /** The plan is being aborted, so moves that haven't changed the group's voters yet are undone. */
  readonly isAborting: boolean;
  /** A target node has been down for too long. In the `cleaning` phase, the phase itself has lasted too long. */
  readonly isOverdue: boolean;
}

/** A learner that is at most this many entries behind can become a voter without delaying commits. */
const CLOSE_ENTRIES = 64;
const UNSAFE_NOTE = 'too few of the remaining replicas are responding';

/** Returns null when there is nothing to do now. */
export function nextStep(move: Move, facts: MoveFacts): Step | null {
  if (move.phase === 'cleaning') return cleanUp(move, facts);
  const { seen } = facts;
  if (seen === null) return order('observe');
  switch (move.phase) {
    case 'adding':
      return add(move, seen, facts);
    case 'catching_up':
      return catchUp(move, seen, facts);
    case 'switching':
      return change(move, seen, facts);
    case 'aborting':
      return rollBack(move, seen);
    case 'planned':
    case 'done':
    case 'aborted':
      return null;
  }
}

/**
 * A user-facing reason why a planned move can't start now, or null if it can. Pass null for `nodes` if the target
 * nodes' state doesn't matter.
 */
export function obstacleTo(
  move: Move,
  members: GroupMembers,
  nodes: readonly MetaNode[] | null,
  isAlive: MoveFacts['isAlive'],
): string | null {
  if (move.add.some(({ node }) => !isAlive(node))) return downNote(move, { isAlive });
  if (move.add.length === 0 && !isSafeToShrink(stayingOf(move, members), { isAlive })) return UNSAFE_NOTE;
  const unavailable = nodes?.find(
    ({ id, state }) => state !== 'up' && move.add.some(({ node }) => node === id),
  );
  return unavailable === undefined
    ? null
    : `node ${unavailable.id} is ${unavailable.state}, so it can't get replicas`;
}

/** A planned move's first step. New replicas get ids above any that the group has ever used. */
export function beginning({ add }: Move, { highestId }: GroupMembers): Step {
  if (add.length === 0) return advance('switching');
  return advance(
    'adding',
    add.map((_, i) => highestId + 1 + i),
  );
}

function add(move: Move, { members }: OrderResponse, facts: MoveFacts): Step {
  const missing = move.add.filter((placement) => !isMember(members, placement));
  if (missing.length === 0) return advance('catching_up');
  const lost = deadTarget(move, facts) ?? takenTarget(missing, members);
  if (lost !== null) return lost;
  if (missing.some(({ replica }) => replica <= members.highestId)) return withFreshIds(move, members);
  return order('add', { add: missing });
}

function catchUp(move: Move, seen: OrderResponse, facts: MoveFacts): Step {
  const { members, learners } = seen;
  if (move.add.some((placement) => !isMember(members, placement))) return withFreshIds(move, members);
  const lost = deadTarget(move, facts);
  if (lost !== null) return lost;
  const rejected = rejectedBy(move, learners);
  if (rejected !== null) return advance('aborting', [], rejected);
  const isClose = move.add.every(({ replica }) => {
    // The learner may have become a voter some other way.
    if (members.replicas.some((member) => member.replica === replica && !member.isLearner)) return true;
    const learner = learners.find((known) => known.replica === replica);
    return learner !== undefined && learner.isReplicating && learner.entriesBehind <= CLOSE_ENTRIES;
  });
  if (!isClose || seen.isJoint) return order('observe');
  return advance(move.staysLearner ? 'done' : 'switching');
}

/**
 * The next step in the `switching` phase. If the leader is one of the replicas to remove, leadership is transferred
 * first. A single membership change then swaps all the replicas.
 */
function change(move: Move, { members, isJoint, leader }: OrderResponse, facts: MoveFacts): Step | null {
  const leaving = move.drop.filter((placement) => isMember(members, placement));
  const waiting = addedLearners(move, members);
  if (isJoint) return order('observe');
  const isLost = move.add.some((placement) => !isMember(members, placement));
  // While a replica to remove is still a member, the membership change is yet to happen. Once all are gone, it has
  // happened, even if a new replica has left the group since then.
  const isUnchanged = leaving.length > 0 || move.drop.length === 0;
  if (isLost && isUnchanged) return facts.isAborting ? advance('aborting') : withFreshIds(move, members);
  // The meta group must learn of the change before the move advances. Otherwise, the planner would see the old members
  // and no open move, and would plan the same move again.
  if (leaving.length === 0 && waiting.length === 0)
    return facts.reportedVersion < members.configurationVersion ? null : advance('cleaning');
  // Nothing has changed yet, so the move can be aborted if a target is down.
  if (waiting.length > 0 && deadTarget(move, facts) !== null)
    return advance('aborting', [], downNote(move, facts));
  const staying = stayingOf(move, members);
  if (waiting.length === 0 && !isSafeToShrink(staying, facts)) {
    // If the move only removes replicas, abort it. It hasn't changed anything yet, and a new plan may pick a better
    // replica to remove.
    return move.add.length === 0 ? advance('aborting', [], UNSAFE_NOTE) : order('observe');
  }
  const remove = leaving.map(({ replica }) => replica);
  if (leaving.some(({ node }) => node === leader) && staying.length > 0) {
    const hasChanged = leaving.length < move.drop.length || waiting.length < move.add.length;
    return facts.isAborting && !hasChanged ? advance('aborting') : order('transfer_leader', { remove });
  }
  return order('change', { promote: waiting.map(({ replica }) => replica), remove });
}

/** Voters that the move does not remove. */
function stayingOf({ drop }: Move, { replicas }: GroupMembers): readonly MetaReplica[] {
  return replicas.filter(
    ({ replica, node, isLearner }) =>
      !isLearner && !drop.some((placement) => placement.replica === replica && placement.node === node),
  );
}

/**
 * Whether a majority of the remaining replicas is alive. A move that removes replicas without adding any requires this.
 */
function isSafeToShrink(staying: readonly MetaReplica[], { isAlive }: Pick<MoveFacts, 'isAlive'>): boolean {
  return staying.filter(({ node }) => isAlive(node)).length > staying.length / 2;
}

function rollBack(move: Move, { members, isJoint }: OrderResponse): Step {
  if (isJoint) return order('observe');
  const remove = addedLearners(move, members).map(({ replica }) => replica);
  return remove.length === 0 ? advance('aborted', [], move.note) : order('change', { remove });
}

export function cleanUp(move: Move, { gone, isAlive, isOverdue }: MoveFacts): Step {
  const placement = move.drop.find(({ node }) => !gone.has(node) && isAlive(node));
  if (placement !== undefined && !isOverdue) return { kind: 'ask_gone', placement };
  const left = move.drop.filter(({ node }) => !gone.has(node)).map(({ node }) => node);
  const note =
    left.length === 0
      ? ''
      : `${numbered('node', left)} will delete ${left.length === 1 ? 'its copy' : 'their copies'} later`;
  return advance('done', [], note);
}

/**
 * Assigns new ids to the move's new replicas that aren't in the group. A replica can be missing because its id was used
 * for something else, or because it became suspect (it may have lost data) and was replaced. The target node may
 * already have a learner, for example the replacement of a suspect one. The move then uses that learner, because a node
 * can have only one replica per group.
 */
function withFreshIds(move: Move, members: GroupMembers): Step {
  let next = members.highestId;
  const successorOn = (node: NodeId): ReplicaId | undefined =>
    members.replicas.findLast((member) => member.isLearner && member.node === node)?.replica;
  return advance(
    'adding',
    move.add.map((placement) =>
      isMember(members, placement) ? placement.replica : (successorOn(placement.node) ?? ++next),
    ),
  );
}

function deadTarget(move: Move, facts: MoveFacts): Step | null {
  if (!facts.isOverdue || move.add.every(({ node }) => facts.isAlive(node))) return null;
  return advance('aborting', [], downNote(move, facts));
}

/**
 * Aborts the move if a target has acquired a replica of the group some other way, because a node can have only one
 * replica per group.
 */
function takenTarget(missing: readonly ReplicaPlacement[], { replicas }: GroupMembers): Step | null {
  const taken = replicas.find(
    ({ node, isLearner }) => !isLearner && missing.some((placement) => placement.node === node),
  );
  return taken === undefined
    ? null
    : advance('aborting', [], `node ${taken.node} now has a replica of the group`);
}

/** Why a target rejected the group's data, or null if none did. The usual cause is low disk space. */
function rejectedBy({ add }: Move, learners: readonly CatchUp[]): string | null {
  for (const { node, replica } of add) {
    const rejection = learners.find((learner) => learner.replica === replica)?.rejection ?? '';
    if (rejection !== '') return `node ${node} rejected the data: ${rejection}`;
  }
  return null;
}

function downNote({ add }: Move, { isAlive }: Pick<MoveFacts, 'isAlive'>): string {
  const down = add.filter(({ node }) => !isAlive(node)).map(({ node }) => node);
  return `${numbered('node', down)} ${down.length === 1 ? "isn't" : "aren't"} responding`;
}

/** Also compares the node, because the id may have been given to a replica on another node. */
function isMember({ replicas }: GroupMembers, placement: ReplicaPlacement): boolean {
  return replicas.some(({ replica, node }) => replica === placement.replica && node === placement.node);
}

/** Replicas that the move has added and that aren't voters yet. */
function addedLearners({ add }: Move, { replicas }: GroupMembers): readonly MetaReplica[] {
  return replicas.filter(
    ({ replica, node, isLearner }) =>
      isLearner && add.some((placement) => placement.replica === replica && placement.node === node),
  );
}

export function advance(to: MovePhase, replicas: readonly ReplicaId[] = [], note = ''): Step {
  return { kind: 'advance', to, replicas, note };
}

interface OrderParts {
  readonly add?: readonly ReplicaPlacement[];
  readonly promote?: readonly ReplicaId[];
  readonly remove?: readonly ReplicaId[];
}

function order(action: OrderAction, { add = [], promote = [], remove = [] }: OrderParts = {}): Step {
  return { kind: 'order', action, add, promote, remove };
}

/**
 * A recovery's first step, which picks the successor's id. For `history`, see `historyOf` in
 * cluster/meta/recoveries.ts.
 */
export function beginningOfRecovery({ highestId }: GroupMembers, history: number): Step {
  return advance('switching', [successorId(highestId, history)]);
}

/** A recovery's next step, or null if there is nothing to do now. `members` comes from the meta group's state. */
export function nextOfRecovery(move: Move, members: GroupMembers, facts: MoveFacts): Step | null {
  if (move.phase === 'cleaning') return cleanUp(move, facts);
  if (move.phase === 'aborting') return advance('aborted', [], 'aborted by an operator');
  if (move.phase !== 'switching') return null;
  const placement = must(move.add[0], 'a successor');
  if (members.replicas.some(({ replica }) => replica === placement.replica)) return advance('cleaning');
  // A recovery is aborted if the surviving replica's node is lost too. That node may have created the successor
  // already, which is harmless, because the next recovery's successor gets a higher id.
  if (facts.isAborting) return advance('aborting');
  const from = must(
    move.drop.find(({ node }) => node === placement.node),
    'the replica to replace',
  );
  return {
    kind: 'create_successor',
    placement,
    from: from.replica,
    version: members.configurationVersion + 1,
  };
}
