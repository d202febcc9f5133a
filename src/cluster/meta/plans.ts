/**
 * The coordinator's plans and their progress (docs/design/cluster.md#the-coordinator). A plan is a list of moves. A move
 * changes one group's members in several phases. Each phase is committed in the meta group before it is executed.
 *
 *   plan: u32 id | u8 kind | u8 state | u32 node | u64 begun ms | u64 ended ms | string16 note | u32 count | move…
 *         | u8 has slot migration
 *         | [wanted | u8 phase | u64 since ms | u64 epoch | u32 attempts | u8 is committed | string16 note]
 *   wanted: u32 source | u32 target | slots | u32 count | u32 node… | u8 flags | u8 has placements | [placements]
 *   move: u32 group | u8 phase | u8 stays learner | u64 since ms | string16 note | replicas to add | replicas to drop
 *   replicas: u32 count | (u32 node | u32 replica)…
 */
import {
  putPlacements,
  putSlots,
  readPlacements,
  readSlots,
  type ByteReader,
  type ByteWriter,
  type GroupId,
  type KeyPlacements,
  type MapVersion,
  type NodeId,
  type ReplicaId,
  type SlotRange,
  type WallMs,
} from '../../foundation/base/index.js';

/** A value's position in these lists is its number on disk, so only ever append. */
export const PLAN_KINDS = [
  'migrate',
  'rebalance',
  'drain',
  'remove',
  'replicas',
  'repair',
  'meta',
  'recover',
  'split',
  'merge',
  'move-slots',
  'place',
] as const;
export type PlanKind = (typeof PLAN_KINDS)[number];

export const PLAN_STATES = ['running', 'paused', 'aborting', 'done', 'aborted'] as const;
export type PlanState = (typeof PLAN_STATES)[number];

export const MOVE_PHASES = [
  'planned',
  'adding',
  'catching_up',
  'switching',
  'cleaning',
  'done',
  'aborting',
  'aborted',
] as const;
export type MovePhase = (typeof MOVE_PHASES)[number];

/**
 * The phases that may follow each phase. A move enters `adding` again, with new replica ids, if other replicas took
 * the ids that the move had chosen, or if the new replica was lost.
 *
 * A move in `switching` returns to `adding` or goes to `aborting` if a node is lost or the plan is aborted, but only
 * while the group's voters are still unchanged.
 */
const NEXT: Readonly<Record<MovePhase, readonly MovePhase[]>> = {
  planned: ['adding', 'switching', 'aborted'],
  adding: ['adding', 'catching_up', 'aborting'],
  catching_up: ['adding', 'switching', 'done', 'aborting'],
  switching: ['cleaning', 'adding', 'aborting'],
  cleaning: ['done'],
  done: [],
  aborting: ['aborted'],
  aborted: [],
};

/** A replica and its node. The id of a replica to add is 0 until the move reaches `adding`. */
export interface ReplicaPlacement {
  readonly node: NodeId;
  readonly replica: ReplicaId;
}

export interface NewMove {
  readonly group: GroupId;
  readonly add: readonly ReplicaPlacement[];
  readonly drop: readonly ReplicaPlacement[];
  /** The added replicas stay learners, which never vote. */
  readonly staysLearner: boolean;
}

export interface Move extends NewMove {
  readonly phase: MovePhase;
  /** The log time at which the move entered this phase. */
  readonly sinceMs: WallMs;
  /** A human-readable reason why the move is in this phase. May be empty. */
  readonly note: string;
}

export interface Plan {
  /** 1, 2, 3…, never reused. */
  readonly id: number;
  readonly kind: PlanKind;
  readonly state: PlanState;
  /** The node that the plan is about, or 0. */
  readonly node: NodeId;
  readonly begunMs: WallMs;
  /** 0 until the plan has finished. */
  readonly endedMs: WallMs;
  /** A human-readable reason for the plan. */
  readonly note: string;
  readonly moves: readonly Move[];
  /** Set if the plan changes which shard owns some keys. Such a plan has no moves. */
  readonly slotMigration?: SlotMigration;
}

/** See docs/design/moving-keys.md#slot-migrations. */
export const SLOT_MIGRATION_PHASES = ['waiting', 'creating', 'copying', 'cleaning', 'over'] as const;
export type SlotMigrationPhase = (typeof SLOT_MIGRATION_PHASES)[number];

/**
 * A request to move keys between shards. Either slots move from `source` to `target`, or the cluster gets new
 * `placements`, which are rules that keep a prefix or database in one shard.
 */
export interface WantedSlotMigration {
  readonly source: GroupId;
  /** For a split, 0 until the new shard is created. */
  readonly target: GroupId;
  readonly slots: SlotRange;
  /** For a split, the new shard's nodes, with the preferred leader first. */
  readonly nodes: readonly NodeId[];
  readonly placements: KeyPlacements | null;
  /** Allows the slot migration to separate keys that a transaction or another atomic request has used together. */
  readonly isForced: boolean;
  /** True for a split that the balancer started. The balancer may merge the shards again later. */
  readonly isAutomatic?: boolean;
}

export interface SlotMigration extends WantedSlotMigration {
  readonly phase: SlotMigrationPhase;
  /** The log time at which the slot migration entered this phase. */
  readonly sinceMs: WallMs;
  /**
   * The shard map's version when an attempt to copy the keys last started, committed or was aborted. The source and
   * target shards use it to reject commands from older attempts. 0 before the first attempt.
   */
  readonly epoch: MapVersion;
  /** The part of `slots` that is being copied, or that was copied last (docs/design/moving-keys.md#slices). */
  readonly slice: SlotRange;
  /** How many of the `slots` the target owns already. An abort doesn't move them back. */
  readonly movedSlotCount: number;
  /** The number of attempts at the current slice. */
  readonly attempts: number;
  /** True once the last slice has committed. */
  readonly isCommitted: boolean;
  /** Why the last attempt or the plan was abandoned. May be empty. */
  readonly note: string;
}

export const NOTE_MAX = 256;
/** Limits what a malformed count can allocate. */
export const MOVES_MAX = 65_536;
const PLACEMENTS_MAX = 16;

export function isPlanFinished({ state }: Plan): boolean {
  return state === 'done' || state === 'aborted';
}

export function isMoveFinished({ phase }: Move): boolean {
  return phase === 'done' || phase === 'aborted';
}

/**
 * Whether the move can be aborted directly. From `switching` on, the group may have changed, so the coordinator has to
 * check first.
 */
export function isAbortable({ phase }: Move): boolean {
  return phase === 'planned' || phase === 'adding' || phase === 'catching_up';
}

export function mayFollow(from: MovePhase, to: MovePhase): boolean {
  return NEXT[from].includes(to);
}

export function encodePlan(w: ByteWriter, plan: Plan): void {
  w.u32(plan.id);
  w.u8(PLAN_KINDS.indexOf(plan.kind));
  w.u8(PLAN_STATES.indexOf(plan.state));
  w.u32(plan.node);
  w.u64(plan.begunMs);
  w.u64(plan.endedMs);
  w.string16(plan.note);
  w.u32(plan.moves.length);
  for (const move of plan.moves) {
    w.u32(move.group);
    w.u8(MOVE_PHASES.indexOf(move.phase));
    w.u8(move.staysLearner ? 1 : 0);
    w.u64(move.sinceMs);
    w.string16(move.note);
    encodePlacements(w, move.add);
    encodePlacements(w, move.drop);
  }
  const { slotMigration } = plan;
  w.u8(slotMigration === undefined ? 0 : 1);
  if (slotMigration === undefined) return;
  encodeWantedSlotMigration(w, slotMigration);
  w.u8(SLOT_MIGRATION_PHASES.indexOf(slotMigration.phase));
  w.u64(slotMigration.sinceMs);
  w.u64(slotMigration.epoch);
  putSlots(w, slotMigration.slice);
  w.u16(slotMigration.movedSlotCount);
  w.u32(slotMigration.attempts);
  w.u8(slotMigration.isCommitted ? 1 : 0);
  w.string16(slotMigration.note);
}

export function decodePlan(r: ByteReader): Plan {
  const id = r.u32();
  const kind = nameOf(PLAN_KINDS, r.u8());
  const state = nameOf(PLAN_STATES, r.u8());
  const node = r.u32();
  const [begunMs, endedMs] = [r.u64(), r.u64()];
  const note = r.string16();
  const moves = listOf(r, MOVES_MAX, (): Move => {
    const group = r.u32();
    const phase = nameOf(MOVE_PHASES, r.u8());
    const staysLearner = r.u8() === 1;
    const sinceMs = r.u64();
    return {
      group,
      phase,
      staysLearner,
      sinceMs,
      note: r.string16(),
      add: decodePlacements(r),
      // A recovery drops all of a group's members, which may be more than a command can list.
      drop: decodePlacements(r, MOVES_MAX),
    };
  });
  const plan = { id, kind, state, node, begunMs, endedMs, note, moves };
  if (r.u8() === 0) return plan;
  const slotMigration = {
    ...decodeWantedSlotMigration(r),
    phase: nameOf(SLOT_MIGRATION_PHASES, r.u8()),
    sinceMs: r.u64(),
    epoch: r.u64(),
    slice: readSlots(r),
    movedSlotCount: r.u16(),
    attempts: r.u32(),
    isCommitted: r.u8() === 1,
    note: r.string16(),
  };
  return { ...plan, slotMigration };
}

const FORCED = 1;
const AUTOMATIC = 2;

export function encodeWantedSlotMigration(w: ByteWriter, wanted: WantedSlotMigration): void {
  w.u32(wanted.source);
  w.u32(wanted.target);
  putSlots(w, wanted.slots);
  w.u32(wanted.nodes.length);
  for (const node of wanted.nodes) w.u32(node);
  w.u8((wanted.isForced ? FORCED : 0) | (wanted.isAutomatic === true ? AUTOMATIC : 0));
  w.u8(wanted.placements === null ? 0 : 1);
  if (wanted.placements !== null) putPlacements(w, wanted.placements);
}

export function decodeWantedSlotMigration(r: ByteReader): WantedSlotMigration {
  const [source, target, slots] = [r.u32(), r.u32(), readSlots(r)];
  const nodes = listOf(r, PLACEMENTS_MAX, () => r.u32());
  const flags = r.u8();
  return {
    source,
    target,
    slots,
    nodes,
    isForced: (flags & FORCED) !== 0,
    ...((flags & AUTOMATIC) !== 0 && { isAutomatic: true }),
    placements: r.u8() === 0 ? null : readPlacements(r),
  };
}

/** Encodes moves for a command, without their progress. */
export function encodeNewMoves(w: ByteWriter, moves: readonly NewMove[]): void {
  w.u32(moves.length);
  for (const { group, staysLearner, add, drop } of moves) {
    w.u32(group);
    w.u8(staysLearner ? 1 : 0);
    encodePlacements(w, add);
    encodePlacements(w, drop);
  }
}

export function decodeNewMoves(r: ByteReader): NewMove[] {
  return listOf(r, MOVES_MAX, () => ({
    group: r.u32(),
    staysLearner: r.u8() === 1,
    add: decodePlacements(r),
    drop: decodePlacements(r),
  }));
}

function encodePlacements(w: ByteWriter, placements: readonly ReplicaPlacement[]): void {
  w.u32(placements.length);
  for (const { node, replica } of placements) {
    w.u32(node);
    w.u32(replica);
  }
}

function decodePlacements(r: ByteReader, countMax = PLACEMENTS_MAX): ReplicaPlacement[] {
  return listOf(r, countMax, () => ({ node: r.u32(), replica: r.u32() }));
}

export function listOf<T>(r: ByteReader, max: number, item: () => T): T[] {
  const count = r.u32();
  if (count > max) throw new RangeError(`the meta state has a list with too many items: ${count}`);
  const items: T[] = [];
  for (let i = 0; i < count; i++) items.push(item());
  return items;
}

/** Throws `RangeError` for a number that this build doesn't know. */
export function nameOf<T extends string>(names: readonly T[], number: number): T {
  const name = names[number];
  if (name === undefined) throw new RangeError(`${number} isn't a valid index into ${names.join(', ')}`);
  return name;
}
