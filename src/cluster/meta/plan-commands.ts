/**
 * Commands that change plans (docs/design/cluster.md#the-coordinator). A plan is a recorded change to the cluster, such as
 * draining a node. Each of its moves adds or drops replicas of one group.
 *
 * Whether a step is allowed is decided when the command is applied, from the state in the log. Concurrent
 * administrators or a stale coordinator therefore can't leave anything half done.
 *
 *   begin:   u32 plan (0 for a new plan) | u8 kind | u32 node | string16 note | moves
 *            (With a plan id, the moves are added to that plan. Draining a node that is already being drained returns
 *            the running plan. A recovery has one move, which only identifies the shard and the node to recover it
 *            from; see recoveries.ts.)
 *   advance: u32 plan | u32 move | u8 from | u8 to | u32 count | u32 replica… | string16 note
 *            (The ids of the replicas that the move adds, in order. An empty list leaves them unchanged.)
 *   action:  u32 plan | u8 action
 *   prefer:  u32 count | (u32 group | u32 node)…
 *            (Sets preferred leaders by moving the node's replica to the front of the group's list.)
 */
import type { ByteReader } from '../../foundation/base/index.js';
import {
  ByteWriter,
  META_GROUP,
  type GroupId,
  type NodeId,
  type WallMs,
} from '../../foundation/base/index.js';
import { abortSlotMigration, SLOT_MIGRATION_KINDS } from './slot-migrations.js';
import { isOwnershipUnconfirmed, UNCONFIRMED } from './holds.js';
import { CommandKind, rejected, type MetaOutcome } from './outcome.js';
import { rejectionToLeave, withNodeState } from './node-states.js';
import {
  decodeNewMoves,
  encodeNewMoves,
  isAbortable,
  isMoveFinished,
  isPlanFinished,
  listOf,
  mayFollow,
  MOVE_PHASES,
  MOVES_MAX,
  nameOf,
  NOTE_MAX,
  PLAN_KINDS,
  type Move,
  type MovePhase,
  type NewMove,
  type Plan,
  type PlanKind,
} from './plans.js';
import { recordSuccessor, prepareRecovery } from './recoveries.js';
import { membersOf, type GroupMembers, type MetaState } from './state.js';

const PLANS_NAMED_MAX = 5;

/** The maximum number of finished plans to keep. */
export const ENDED_PLANS_MAX = 32;

export const PLAN_ACTIONS = ['pause', 'resume', 'abort', 'end'] as const;
/** The coordinator sends `end` once all of the plan's moves have finished. */
export type PlanAction = (typeof PLAN_ACTIONS)[number];

export interface NewPlan {
  /** 0 for a new plan, or the id of the plan to add moves to. */
  readonly id: number;
  readonly kind: PlanKind;
  /** 0 if the plan isn't about a node. */
  readonly node: NodeId;
  readonly note: string;
  readonly moves: readonly NewMove[];
}

export interface Advance {
  readonly plan: number;
  /** The move's index in the plan. */
  readonly move: number;
  readonly from: MovePhase;
  readonly to: MovePhase;
  /** The ids of the replicas that the move adds, in order. Empty leaves them unchanged. */
  readonly replicas: readonly number[];
  readonly note: string;
}

export interface Preference {
  readonly group: GroupId;
  readonly node: NodeId;
}

export function encodeBeginPlan({ id, kind, node, note, moves }: NewPlan): Uint8Array {
  const w = new ByteWriter(64 + 64 * moves.length);
  w.u8(CommandKind.beginPlan);
  w.u32(id);
  w.u8(PLAN_KINDS.indexOf(kind));
  w.u32(node);
  w.string16(note.slice(0, NOTE_MAX));
  encodeNewMoves(w, moves);
  return w.take();
}

export function encodeAdvance({ plan, move, from, to, replicas, note }: Advance): Uint8Array {
  const w = new ByteWriter(64);
  w.u8(CommandKind.advance);
  w.u32(plan);
  w.u32(move);
  w.u8(MOVE_PHASES.indexOf(from));
  w.u8(MOVE_PHASES.indexOf(to));
  w.u32(replicas.length);
  for (const replica of replicas) w.u32(replica);
  w.string16(note.slice(0, NOTE_MAX));
  return w.take();
}

export function encodePlanAction(plan: number, steer: PlanAction): Uint8Array {
  const w = new ByteWriter(8);
  w.u8(CommandKind.planAction);
  w.u32(plan);
  w.u8(PLAN_ACTIONS.indexOf(steer));
  return w.take();
}

export function encodePrefer(preferences: readonly Preference[]): Uint8Array {
  const w = new ByteWriter(8 + 8 * preferences.length);
  w.u8(CommandKind.prefer);
  w.u32(preferences.length);
  for (const { group, node } of preferences) {
    w.u32(group);
    w.u32(node);
  }
  return w.take();
}

// ---- begin -------------------------------------------------------------------------------------------------------

export function applyBeginPlan(state: MetaState, r: ByteReader, nowMs: WallMs): MetaOutcome {
  const id = r.u32();
  const kind = nameOf(PLAN_KINDS, r.u8());
  const node = r.u32();
  const note = r.string16();
  const moves = decodeNewMoves(r);
  if (SLOT_MIGRATION_KINDS.some((each) => each === kind)) throw new RangeError(`a ${kind} has no moves`);
  if (kind === 'recover') {
    const prepared = prepareRecovery(state, moves, nowMs);
    if ('reply' in prepared) return prepared.reply;
    const { ready, move } = prepared;
    return begin(
      ready,
      { kind, node, note, moves: [{ ...move, phase: 'planned', sinceMs: nowMs, note: '' }] },
      nowMs,
    );
  }
  for (const move of moves) {
    const problem = problemOf(state, move);
    if (problem !== null) return rejected(state, 'REJECTED', problem);
  }
  const begun = moves.map((move): Move => ({ ...move, phase: 'planned', sinceMs: nowMs, note: '' }));
  if (id !== 0) return extend(state, id, begun);
  if (kind !== 'drain' && kind !== 'remove') return begin(state, { kind, node, note, moves: begun }, nowMs);
  const running = state.plans.find(
    (plan) => plan.kind === kind && plan.node === node && !isPlanFinished(plan),
  );
  if (running !== undefined) return { state, nodeId: 0, planId: running.id };
  const problem = rejectionToLeave(state, node);
  if (problem !== null) return rejected(state, 'REJECTED', problem);
  const draining = withNodeState(state, node, 'draining');
  return begin(draining, { kind, node, note, moves: begun }, nowMs);
}

function begin(
  state: MetaState,
  plan: Pick<Plan, 'kind' | 'node' | 'note' | 'moves'>,
  nowMs: WallMs,
): MetaOutcome {
  const id = state.nextPlanId;
  const begun: Plan = { ...plan, id, state: 'running', begunMs: nowMs, endedMs: 0 };
  return { state: { ...state, nextPlanId: id + 1, plans: [...state.plans, begun] }, nodeId: 0, planId: id };
}

function extend(state: MetaState, id: number, moves: readonly Move[]): MetaOutcome {
  const plan = state.plans.find((known) => known.id === id);
  if (plan === undefined) return rejected(state, 'INVALID_ARGUMENT', noSuchPlan(state, id));
  if (
    plan.state !== 'running' ||
    plan.slotMigration !== undefined ||
    plan.moves.length + moves.length > MOVES_MAX
  )
    return rejected(state, 'REJECTED', `plan ${id} is ${plan.state}, so no moves can be added to it`);
  return { state: withPlan(state, { ...plan, moves: [...plan.moves, ...moves] }), nodeId: 0, planId: id };
}

/** Why this change to a group isn't possible now, or null if it is. */
function problemOf(state: MetaState, { group, add, drop }: NewMove): string | null {
  const known = membersOf(state, group);
  if (known === null) return `there is no shard ${group}`;
  const name = group === META_GROUP ? 'the meta group' : `shard ${group}`;
  if (add.length + drop.length === 0) return `${name}: nothing to change`;
  const busy = state.plans.find((plan) =>
    plan.moves.some((move) => move.group === group && !isMoveFinished(move)),
  );
  if (busy !== undefined) return `${name} is already being changed by plan ${busy.id}`;
  for (const { node } of add) {
    const target = state.nodes.find(({ id }) => id === node);
    if (target === undefined) return `there is no node ${node}`;
    if (target.state !== 'up') return `node ${node} is ${target.state}, so it can't get replicas`;
    if (
      known.replicas.some(
        (member) => member.node === node && !drop.some((placement) => placement.node === node),
      )
    )
      return `node ${node} already has a replica of ${name}`;
  }
  for (const { node, replica } of drop) {
    if (!known.replicas.some((member) => member.node === node && member.replica === replica))
      return `node ${node} has no replica ${replica} of ${name}`;
  }
  return null;
}

// ---- advance -----------------------------------------------------------------------------------------------------

export function applyAdvance(state: MetaState, r: ByteReader, nowMs: WallMs): MetaOutcome {
  const [id, index] = [r.u32(), r.u32()];
  const [from, to] = [nameOf(MOVE_PHASES, r.u8()), nameOf(MOVE_PHASES, r.u8())];
  const replicas = listOf(r, MOVES_MAX, () => r.u32());
  const note = r.string16();
  const plan = state.plans.find((known) => known.id === id);
  const move = plan?.moves[index];
  if (plan === undefined || move === undefined)
    return rejected(state, 'REJECTED', `plan ${id} has no move ${index}`);
  if (
    move.phase !== from ||
    !mayFollow(from, to) ||
    (replicas.length > 0 && replicas.length !== move.add.length)
  )
    return rejected(state, 'REJECTED', `move ${index} of plan ${id} can't go from ${move.phase} to ${to}`);
  const isForward = to === 'adding' || to === 'switching';
  if (plan.state === 'aborting' && isForward)
    return rejected(state, 'REJECTED', `plan ${id} is being aborted`);
  if (plan.state === 'paused' && isForward) return rejected(state, 'REJECTED', `plan ${id} is paused`);
  const add = move.add.map((placement, i) => ({ ...placement, replica: replicas[i] ?? placement.replica }));
  const next: Move = { ...move, add, phase: to, sinceMs: nowMs, note };
  const moves = plan.moves.map((known, i) => (i === index ? next : known));
  const advanced = withPlan(state, { ...plan, moves });
  const isSucceeded = plan.kind === 'recover' && to === 'switching';
  const after = isSucceeded ? recordSuccessor(advanced, move.group, replicas[0] ?? 0) : advanced;
  return { state: after, nodeId: 0, planId: id };
}

/** Old plans are eventually removed, so the message lists the most recent ones. */
function noSuchPlan({ plans }: MetaState, id: number): string {
  const known = plans.map((plan) => plan.id).slice(-PLANS_NAMED_MAX);
  return `there is no plan ${id}; ${known.length === 0 ? 'there are no plans' : `the most recent plans are ${known.join(', ')}`}`;
}

// ---- pause, resume, abort and end --------------------------------------------------------------------------------

export function applyPlanAction(state: MetaState, r: ByteReader, nowMs: WallMs): MetaOutcome {
  const id = r.u32();
  const steer = nameOf(PLAN_ACTIONS, r.u8());
  const plan = state.plans.find((known) => known.id === id);
  if (plan === undefined) return rejected(state, 'INVALID_ARGUMENT', noSuchPlan(state, id));
  if (isPlanFinished(plan)) {
    if (steer === 'end') return { state, nodeId: 0, planId: id };
    return rejected(state, 'REJECTED', `plan ${id} is already ${plan.state}`);
  }
  switch (steer) {
    case 'pause':
    case 'resume':
      if (plan.state === 'aborting') return rejected(state, 'REJECTED', `plan ${id} is being aborted`);
      return {
        state: withPlan(state, { ...plan, state: steer === 'pause' ? 'paused' : 'running' }),
        nodeId: 0,
        planId: id,
      };
    case 'abort':
      if (plan.slotMigration?.isCommitted === true)
        return rejected(
          state,
          'REJECTED',
          `plan ${id} has already migrated its keys and is only cleaning up`,
        );
      if (plan.slotMigration !== undefined && isOwnershipUnconfirmed(state))
        return rejected(state, 'REJECTED', `plan ${id} may have already migrated its keys: ${UNCONFIRMED}`);
      return { state: abort(state, plan, nowMs), nodeId: 0, planId: id };
    case 'end':
      return end(state, plan, nowMs);
  }
}

/**
 * Aborts a plan. Moves that haven't started are aborted immediately, moves that can be undone are rolled back, and the
 * rest finish as planned.
 */
export function abort(state: MetaState, plan: Plan, nowMs: WallMs): MetaState {
  const { slotMigration } = plan;
  if (slotMigration !== undefined) return abortSlotMigration(state, { ...plan, slotMigration }, '', nowMs);
  const moves = plan.moves.map((move): Move => {
    if (!isAbortable(move)) return move;
    return { ...move, phase: move.phase === 'planned' ? 'aborted' : 'aborting', sinceMs: nowMs };
  });
  const aborted = withPlan(state, { ...plan, state: 'aborting', moves });
  const isLeaving = plan.kind === 'drain' || plan.kind === 'remove';
  const node = state.nodes.find(({ id }) => id === plan.node);
  return isLeaving && node?.state === 'draining' ? withNodeState(aborted, plan.node, 'up') : aborted;
}

function end(state: MetaState, plan: Plan, nowMs: WallMs): MetaOutcome {
  const open = plan.moves.find((move) => !isMoveFinished(move));
  if (open !== undefined)
    return rejected(
      state,
      'REJECTED',
      `plan ${plan.id} isn't finished: a move of shard ${open.group} is ${open.phase}`,
    );
  if (plan.slotMigration !== undefined && plan.slotMigration.phase !== 'over')
    return rejected(state, 'REJECTED', `plan ${plan.id} isn't finished: it is ${plan.slotMigration.phase}`);
  // A drain is done when the node has no replicas left, regardless of what happened to individual moves.
  const isAboutNode = plan.kind === 'drain' || plan.kind === 'remove';
  const isFailed = !isAboutNode && plan.moves.some(({ phase }) => phase === 'aborted');
  const isAborted = plan.state === 'aborting' || isFailed;
  let after = state;
  if (plan.kind === 'remove' && !isAborted) {
    const group = groupOn(state, plan.node);
    if (group !== null)
      return rejected(state, 'REJECTED', `node ${plan.node} still has a replica of group ${group}`);
    after = withNodeState(state, plan.node, 'removed');
  }
  // Nodes receive plans along with the shard map, so raise the map's version to tell them that the slot migration is
  // over.
  if (plan.slotMigration !== undefined) after = { ...state, mapVersion: state.mapVersion + 1 };
  const ended: Plan = { ...plan, state: isAborted ? 'aborted' : 'done', endedMs: nowMs };
  return { state: forgetOldest(withPlan(after, ended)), nodeId: 0, planId: plan.id };
}

/** Any group that has a replica on the node, or null if there is none. */
export function groupOn(state: MetaState, node: NodeId): GroupId | null {
  if (state.metaGroup.replicas.some((replica) => replica.node === node)) return META_GROUP;
  return state.shards.find((shard) => shard.replicas.some((replica) => replica.node === node))?.id ?? null;
}

function forgetOldest(state: MetaState): MetaState {
  const over = state.plans.filter(isPlanFinished);
  if (over.length <= ENDED_PLANS_MAX) return state;
  const oldest = over.reduce((a, b) => (b.endedMs < a.endedMs ? b : a));
  return { ...state, plans: state.plans.filter((plan) => plan !== oldest) };
}

// ---- prefer ------------------------------------------------------------------------------------------------------

export function applyPrefer(state: MetaState, r: ByteReader): MetaOutcome {
  const wanted = new Map(listOf(r, MOVES_MAX, () => [r.u32(), r.u32()] as const));
  let isChanged = false;
  const reordered = <T extends GroupMembers>(id: GroupId, group: T): T => {
    const first = group.replicas.find(({ node, isLearner }) => node === wanted.get(id) && !isLearner);
    if (first === undefined || first === group.replicas[0]) return group;
    isChanged = true;
    return { ...group, replicas: [first, ...group.replicas.filter((replica) => replica !== first)] };
  };
  const shards = state.shards.map((shard) => reordered(shard.id, shard));
  const metaGroup = reordered(META_GROUP, state.metaGroup);
  if (!isChanged) return { state, nodeId: 0 };
  return { state: { ...state, shards, metaGroup, mapVersion: state.mapVersion + 1 }, nodeId: 0 };
}

// ---- parts of the state ------------------------------------------------------------------------------------------

function withPlan(state: MetaState, plan: Plan): MetaState {
  return { ...state, plans: state.plans.map((known) => (known.id === plan.id ? plan : known)) };
}
