/**
 * The commands that split and merge shards, move slots, and place keys (docs/design/moving-keys.md#slot-migrations). To
 * place keys is to keep all keys of a prefix or database in one shard. Each command raises the map version, so that
 * every node learns of it. The routing version is the map version at which a key last changed its shard or slot.
 *
 *   beginSlotMigration:  u8 kind | string16 note | u64 routing version | wanted (plans.ts)
 *   slotMigrationStep:   u32 plan | u8 step | u64 epoch | u16 slots in the slice | string16 note
 *   place:               u64 routing version | placements (foundation/base/key-placements.ts)       when no key changes its shard
 *   retire:              u32 shard
 *
 * A slot migration transfers keys in slices, each of which may take several attempts. Its epoch is raised whenever an
 * attempt starts, commits or is aborted. The coordinator (the meta group's leader) includes the epoch that it saw in
 * each step, and the step is rejected if the epoch has changed. An attempt therefore commits only if no later attempt
 * has started and nobody has aborted it.
 */
import {
  areSameSlots,
  assert,
  ByteWriter,
  containsSlots,
  hasSlots,
  isSlotRange,
  NO_SLOTS,
  putPlacements,
  readPlacements,
  SLOT_COUNT,
  slotCountOf,
  type ByteReader,
  type ErrorReason,
  type GroupId,
  type KeyPlacements,
  type MapVersion,
  type NodeId,
  type SlotRange,
  type WallMs,
} from '../../foundation/base/index.js';
import { holdsOf, isOwnershipUnconfirmed, UNCONFIRMED } from './holds.js';
import { CommandKind, rejected, type MetaOutcome } from './outcome.js';
import {
  hasMoreSlices,
  keysAfter,
  nextShardIdOf,
  nextSlice,
  openSlotMigration,
  placementsOf,
  shardWithId,
  takesPart,
  type SlotMigrationPlan,
} from './ownership.js';
import {
  decodeWantedSlotMigration,
  encodeWantedSlotMigration,
  isMoveFinished,
  nameOf,
  NOTE_MAX,
  type SlotMigration,
  type Plan,
  type WantedSlotMigration,
} from './plans.js';
import { firstMembers, type MetaShard, type MetaState } from './state.js';

/** The maximum number of shards that have slots. */
export const SHARDS_MAX = 4096;

export const SLOT_MIGRATION_KINDS = ['split', 'merge', 'move-slots', 'place'] as const;
export type SlotMigrationKind = (typeof SLOT_MIGRATION_KINDS)[number];

export interface NewSlotMigration extends Partial<WantedSlotMigration> {
  readonly kind: SlotMigrationKind;
  /** A human-readable reason for the plan. */
  readonly note: string;
  /** Used only with `placements`. The routing version of the state that the placements were derived from. */
  readonly routingVersion?: MapVersion;
}

/** `start` leaves the `waiting` phase, `attempt` starts an attempt at a slice, and `cleaned` finishes the last phase. */
const STEPS = ['start', 'attempt', 'commit', 'abort', 'cleaned'] as const;
export type SlotMigrationStep = (typeof STEPS)[number];

function wantedOf(request: Partial<WantedSlotMigration>): WantedSlotMigration {
  const {
    source = 0,
    target = 0,
    slots = NO_SLOTS,
    nodes = [],
    placements = null,
    isForced = false,
    isAutomatic = false,
  } = request;
  return { source, target, slots, nodes, placements, isForced, isAutomatic };
}

/** Call `slotMigrationProblem` first, because slots that don't exist can't be encoded. */
export function encodeBeginSlotMigration(request: NewSlotMigration): Uint8Array {
  const w = new ByteWriter(256);
  w.u8(CommandKind.beginSlotMigration);
  w.u8(SLOT_MIGRATION_KINDS.indexOf(request.kind));
  w.string16(request.note.slice(0, NOTE_MAX));
  w.u64(request.routingVersion ?? 0);
  encodeWantedSlotMigration(w, wantedOf(request));
  return w.take();
}

/** `note` explains why an attempt or the plan is abandoned. `sliceSlotCount` applies to `start` and `attempt`. */
export function encodeSlotMigrationStep(
  { id, slotMigration }: SlotMigrationPlan,
  step: SlotMigrationStep,
  note = '',
  sliceSlotCount: number = SLOT_COUNT,
): Uint8Array {
  const w = new ByteWriter(64);
  w.u8(CommandKind.slotMigrationStep);
  w.u32(id);
  w.u8(STEPS.indexOf(step));
  w.u64(slotMigration.epoch);
  w.u16(sliceSlotCount);
  w.string16(note.slice(0, NOTE_MAX));
  return w.take();
}

/** `seen` is the state that the placements were derived from. */
export function encodePlace(seen: MetaState, placements: KeyPlacements): Uint8Array {
  const w = new ByteWriter(256);
  w.u8(CommandKind.place);
  w.u64(seen.routingVersion ?? 0);
  putPlacements(w, placements);
  return w.take();
}

export function encodeRetire(shard: GroupId): Uint8Array {
  const w = new ByteWriter(8);
  w.u8(CommandKind.retire);
  w.u32(shard);
  return w.take();
}

// ---- begin

export interface SlotMigrationProblem {
  readonly code: ErrorReason;
  readonly message: string;
}

/** Why the meta group would reject the slot migration, or null if it wouldn't. */
export function slotMigrationProblem(
  state: MetaState,
  request: Omit<NewSlotMigration, 'note'>,
): SlotMigrationProblem | null {
  const wanted = wantedOf(request);
  const invalid = request.kind === 'place' ? placeProblem(wanted) : slotsProblem(state, request.kind, wanted);
  if (invalid !== null) return { code: 'INVALID_ARGUMENT', message: invalid };
  const message =
    busyProblem(state) ??
    (request.kind === 'split' ? newShardProblem(state, wanted.nodes) : null) ??
    (request.kind === 'place' ? changedProblem(state, request.routingVersion ?? 0) : null);
  return message === null ? null : { code: 'REJECTED', message };
}

function placeProblem({ source, target, slots, nodes, placements }: WantedSlotMigration): string | null {
  const isPlain = source === 0 && target === 0 && !hasSlots(slots) && nodes.length === 0;
  return isPlain && placements !== null
    ? placedSlotProblem(placements)
    : "a placement change can't specify shards or slots";
}

/** Rejects placements in a slot that doesn't exist, because no shard would own their keys. */
function placedSlotProblem({ list }: KeyPlacements): string | null {
  const lost = list.find(({ slot }) => slot >= SLOT_COUNT);
  return lost === undefined ? null : `there is no slot ${lost.slot}`;
}

function slotsProblem(state: MetaState, kind: string, wanted: WantedSlotMigration): string | null {
  const { slots, nodes } = wanted;
  const [source, target] = [shardWithId(state, wanted.source), shardWithId(state, wanted.target)];
  if (source === undefined || !hasSlots(source)) return `there is no shard ${wanted.source}`;
  const has = `shard ${source.id} has ${describeSlots(source)}`;
  if (wanted.placements !== null || !hasSlots(slots) || !isSlotRange(slots) || !containsSlots(source, slots))
    return `${has}, so it can't migrate ${describeSlots(slots)}`;
  if (slots.firstSlot !== source.firstSlot && slots.lastSlot !== source.lastSlot)
    return `a shard's slots must be one range, so only slots at its start or end can move; ${has}`;
  if (areSameSlots(slots, source) !== (kind === 'merge'))
    return kind === 'merge' ? `a merge must move all slots, and ${has}` : `${has} and must keep at least one`;
  if (kind === 'split')
    return wanted.target === 0 && nodes.length > 0
      ? null
      : "a split creates a new shard, so it must specify that shard's nodes and no target shard";
  if (target === undefined || !hasSlots(target)) return `there is no shard ${wanted.target}`;
  if (target === source || nodes.length > 0) return 'slots can move only between two existing shards';
  if (target.lastSlot + 1 === slots.firstSlot || slots.lastSlot + 1 === target.firstSlot) return null;
  return `a shard's slots must be one range, but shard ${target.id} has ${describeSlots(target)}, which isn't next to ${describeSlots(slots)}`;
}

export function describeSlots({ firstSlot, lastSlot }: SlotRange): string {
  return firstSlot === lastSlot ? `slot ${firstSlot}` : `slots ${firstSlot}-${lastSlot}`;
}

function busyProblem(state: MetaState): string | null {
  if (isOwnershipUnconfirmed(state)) return `${UNCONFIRMED}; see quorate doctor`;
  const open = openSlotMigration(state);
  if (open === undefined) return null;
  const next = open.state === 'paused' ? 'it is paused, so resume it' : 'wait for it';
  return `plan ${open.id} (${open.kind}) is migrating keys, and only one plan can do that at a time; ${next}, or abort it`;
}

function changedProblem({ routingVersion = 0 }: MetaState, seen: MapVersion): string | null {
  return seen === routingVersion ? null : 'the shards or placements changed during the request; try again';
}

/**
 * Why a new shard can't be created on these nodes, or null if it can. The message can end up in the replicated state as
 * a plan's note, so changing its wording requires a new cluster version.
 */
function newShardProblem(state: MetaState, nodes: readonly NodeId[]): string | null {
  if (state.shards.filter(hasSlots).length >= SHARDS_MAX) return `a cluster has at most ${SHARDS_MAX} shards`;
  if (new Set(nodes).size < nodes.length) return 'a node can have only one replica of a shard';
  for (const id of nodes) {
    const node = state.nodes.find((each) => each.id === id);
    if (node?.state !== 'up')
      return node === undefined
        ? `there is no node ${id}`
        : `node ${id} is ${node.state}: it gets no replicas`;
  }
  return null;
}

/** Why a slot migration must stay in the `waiting` phase, or null if it can start. */
export function whySlotMigrationsWait(state: MetaState): string | null {
  if (isOwnershipUnconfirmed(state)) return UNCONFIRMED;
  const [hold] = holdsOf(state);
  return hold === undefined ? null : `a ${hold.purpose} is running`;
}

export function applyBeginSlotMigration(state: MetaState, r: ByteReader, nowMs: WallMs): MetaOutcome {
  const kind = nameOf(SLOT_MIGRATION_KINDS, r.u8());
  const [note, routingVersion, wanted] = [r.string16(), r.u64(), decodeWantedSlotMigration(r)];
  const problem = slotMigrationProblem(state, { ...wanted, kind, routingVersion });
  if (problem !== null) return rejected(state, problem.code, problem.message);
  const id = state.nextPlanId;
  const progress = {
    phase: 'waiting',
    sinceMs: nowMs,
    epoch: 0,
    slice: NO_SLOTS,
    movedSlotCount: 0,
    attempts: 0,
    isCommitted: false,
    note: '',
  } as const;
  const slotMigration = { ...wanted, ...progress };
  const plan: Plan = {
    id,
    kind,
    state: 'running',
    node: 0,
    begunMs: nowMs,
    endedMs: 0,
    note,
    moves: [],
    slotMigration,
  };
  const plans = [...state.plans, plan];
  return {
    state: { ...state, mapVersion: state.mapVersion + 1, nextPlanId: id + 1, plans },
    nodeId: 0,
    planId: id,
  };
}

// ---- steps

export function applySlotMigrationStep(state: MetaState, r: ByteReader, nowMs: WallMs): MetaOutcome {
  const [id, step, epoch] = [r.u32(), nameOf(STEPS, r.u8()), r.u64()];
  const taken = { step, sliceSlotCount: r.u16(), note: r.string16() };
  const plan = openSlotMigration(state);
  const after =
    plan?.id === id && plan.slotMigration.epoch === epoch ? takeStep(state, plan, taken, nowMs) : null;
  if (after === null)
    return rejected(state, 'REJECTED', `plan ${id} has changed, so it can't take the step "${step}"`);
  return { state: after, nodeId: 0, planId: id };
}

interface TakenStep {
  readonly step: SlotMigrationStep;
  readonly sliceSlotCount: number;
  readonly note: string;
}

/** Returns null if the step isn't valid in the current phase. */
function takeStep(
  state: MetaState,
  plan: SlotMigrationPlan,
  { step, sliceSlotCount, note }: TakenStep,
  nowMs: WallMs,
): MetaState | null {
  const { phase, nodes } = plan.slotMigration;
  if (step !== 'commit' && isOwnershipUnconfirmed(state)) return null;
  const slice = nextSlice(state, plan.slotMigration, sliceSlotCount);
  const isBetweenSlices = phase === 'cleaning' && hasMoreSlices(plan);
  switch (step) {
    case 'start': {
      if (phase !== 'waiting' || plan.state !== 'running' || whySlotMigrationsWait(state) !== null)
        return null;
      if (plan.kind !== 'split') return beginAttempt(state, plan, slice, '', nowMs);
      const problem = newShardProblem(state, nodes);
      return problem === null
        ? createTarget(state, plan, slice, nowMs)
        : abortSlotMigration(state, plan, problem, nowMs);
    }
    case 'attempt':
      return phase === 'creating' || phase === 'copying' || isBetweenSlices
        ? beginAttempt(state, plan, slice, note, nowMs)
        : null;
    case 'commit':
      return phase === 'copying' ? commit(state, plan, nowMs) : null;
    case 'abort':
      return phase === 'cleaning' || phase === 'over' ? null : abortSlotMigration(state, plan, note, nowMs);
    case 'cleaned':
      return phase === 'cleaning' && !isBetweenSlices
        ? withProgress(state, plan, { phase: 'over' }, nowMs)
        : null;
  }
}

/** The phases that may follow each phase. `copying` follows itself for another attempt, and `cleaning` for another slice. */
const NEXT_PHASES: Record<SlotMigration['phase'], readonly SlotMigration['phase'][]> = {
  waiting: ['creating', 'copying', 'over'],
  creating: ['copying', 'cleaning'],
  copying: ['copying', 'cleaning'],
  cleaning: ['copying', 'over'],
  over: [],
};

/** Every change of a slot migration goes through here. The callers reject any step that isn't valid in its phase. */
function withProgress(
  state: MetaState,
  plan: SlotMigrationPlan,
  change: Partial<SlotMigration> & Pick<SlotMigration, 'phase'>,
  nowMs: WallMs,
): MetaState {
  const { slotMigration } = plan;
  const { phase } = slotMigration;
  assert(NEXT_PHASES[phase].includes(change.phase), `plan ${plan.id} went from ${phase} to ${change.phase}`);
  assert(change.isCommitted !== true || phase === 'copying', `plan ${plan.id} committed while ${phase}`);
  // The shards tell attempts, commits and aborts apart only by their epochs.
  assert(
    (change.phase === 'copying' || change.phase === 'cleaning') === (change.epoch !== undefined),
    `plan ${plan.id} entered the phase ${change.phase} with the wrong epoch`,
  );
  const sinceMs = change.phase === phase ? slotMigration.sinceMs : nowMs;
  const changed = { ...plan, slotMigration: { ...slotMigration, ...change, sinceMs } };
  const plans = state.plans.map((each) => (each.id === plan.id ? changed : each));
  return { ...state, plans, mapVersion: state.mapVersion + 1 };
}

function createTarget(state: MetaState, plan: SlotMigrationPlan, slice: SlotRange, nowMs: WallMs): MetaState {
  const id = nextShardIdOf(state);
  const target: MetaShard = {
    id,
    ...NO_SLOTS,
    initialClusterVersion: state.clusterVersion,
    ...firstMembers(plan.slotMigration.nodes.map((node, i) => ({ replica: i + 1, node }))),
    epoch: state.mapVersion + 1,
    initialSlots: NO_SLOTS,
    ...(plan.slotMigration.isAutomatic === true && { isAutomatic: true }),
  };
  const created = { ...state, nextShardId: id + 1, shards: [...state.shards, target] };
  return withProgress(created, plan, { phase: 'creating', target: id, slice }, nowMs);
}

/** Sets the epoch of the shards that pass the test to the next map version. */
export function withNextEpoch(state: MetaState, test: (shard: MetaShard) => boolean): MetaState {
  const epoch = state.mapVersion + 1;
  return { ...state, shards: state.shards.map((shard) => (test(shard) ? { ...shard, epoch } : shard)) };
}

function beginAttempt(
  state: MetaState,
  plan: SlotMigrationPlan,
  slice: SlotRange,
  note: string,
  nowMs: WallMs,
): MetaState {
  const { slotMigration } = plan;
  const change = {
    phase: 'copying',
    epoch: state.mapVersion + 1,
    slice,
    attempts: slotMigration.phase === 'copying' ? slotMigration.attempts + 1 : 1,
    note,
  } as const;
  return withProgress(
    withNextEpoch(state, (shard) => takesPart(slotMigration, shard)),
    plan,
    change,
    nowMs,
  );
}

function commit(state: MetaState, plan: SlotMigrationPlan, nowMs: WallMs): MetaState {
  const { slotMigration } = plan;
  const epoch = state.mapVersion + 1;
  const withNewSlots = (shard: MetaShard): MetaShard => {
    if (!takesPart(slotMigration, shard)) return shard;
    const { firstSlot, lastSlot } = keysAfter(state, slotMigration, shard);
    const { initialSlots = { firstSlot: shard.firstSlot, lastSlot: shard.lastSlot } } = shard;
    const changed = { ...shard, firstSlot, lastSlot, epoch, initialSlots };
    return hasSlots(changed) ? changed : { ...changed, mergedAtMs: Math.max(1, nowMs) };
  };
  const committed =
    slotMigration.placements === null
      ? { ...withNewRouting(state), shards: state.shards.map(withNewSlots) }
      : withPlacements(state, slotMigration.placements);
  const movedSlotCount = slotMigration.movedSlotCount + slotCountOf(slotMigration.slice);
  const isCommitted = movedSlotCount === slotCountOf(slotMigration.slots);
  return withProgress(
    committed,
    plan,
    { phase: 'cleaning', epoch, movedSlotCount, isCommitted, note: '' },
    nowMs,
  );
}

/** The caller raises the map version. */
function withPlacements(state: MetaState, placements: KeyPlacements): MetaState {
  const placementChanges = (state.placementChanges ?? 0) + 1;
  return { ...withNewRouting(withNextEpoch(state, () => true)), placements, placementChanges };
}

function withNewRouting(state: MetaState): MetaState {
  return { ...state, routingVersion: state.mapVersion + 1, routingChanges: (state.routingChanges ?? 0) + 1 };
}

/**
 * Aborts the slices that haven't committed. The shards may already be sealed, which means that they have stopped
 * serving the moving keys. The new epoch makes them serve those keys again. If a split's new shard has no slots yet, it has
 * never had a client, so it is retired immediately.
 */
export function abortSlotMigration(
  state: MetaState,
  plan: SlotMigrationPlan,
  note: string,
  nowMs: WallMs,
): MetaState {
  const { slotMigration } = plan;
  if (slotMigration.phase === 'over' || !hasMoreSlices(plan)) return state;
  const aborting = { ...plan, state: 'aborting' } as const;
  if (slotMigration.phase === 'cleaning') {
    const plans = state.plans.map((each) => (each.id === plan.id ? aborting : each));
    return { ...state, plans, mapVersion: state.mapVersion + 1 };
  }
  if (slotMigration.phase === 'waiting') return withProgress(state, aborting, { phase: 'over', note }, nowMs);
  const unsealed = withNextEpoch(state, (shard) => takesPart(slotMigration, shard));
  const rest =
    plan.kind === 'split' && slotMigration.movedSlotCount === 0
      ? withoutShard(unsealed, slotMigration.target, nowMs)
      : unsealed;
  return withProgress(rest, aborting, { phase: 'cleaning', epoch: state.mapVersion + 1, note }, nowMs);
}

// ---- placing and retiring

export function applyPlace(state: MetaState, r: ByteReader): MetaOutcome {
  const [seen, placements] = [r.u64(), readPlacements(r)];
  const problem =
    placedSlotProblem(placements) ??
    busyProblem(state) ??
    changedProblem(state, seen) ??
    (movesKeys(state, placements)
      ? 'this placement change moves keys between shards, so it needs a slot migration'
      : null);
  if (problem !== null) return rejected(state, 'REJECTED', problem);
  return { state: { ...withPlacements(state, placements), mapVersion: state.mapVersion + 1 }, nodeId: 0 };
}

/** Whether these placements could move any key to another shard. */
export function movesKeys(state: MetaState, placements: KeyPlacements): boolean {
  return state.shards.filter(hasSlots).length > 1 && !placements.hasSlotsOf(placementsOf(state));
}

export function applyRetire(state: MetaState, r: ByteReader, nowMs: WallMs): MetaOutcome {
  const id = r.u32();
  if (
    shardWithId(state, id)?.mergedAtMs === undefined ||
    openSlotMigration(state)?.slotMigration.source === id
  )
    return rejected(state, 'REJECTED', `shard ${id} is not a merged shard that can be retired`);
  return { state: { ...withoutShard(state, id, nowMs), mapVersion: state.mapVersion + 1 }, nodeId: 0 };
}

/** Removes a shard from the state. Its unfinished moves are aborted, because all of its replicas will be deleted. */
export function withoutShard(state: MetaState, id: GroupId, nowMs: WallMs): MetaState {
  const withoutMoves = (plan: Plan): Plan => {
    if (plan.moves.every((move) => move.group !== id || isMoveFinished(move))) return plan;
    const ended = { phase: 'aborted', sinceMs: nowMs, note: 'the shard was retired' } as const;
    const moves = plan.moves.map((move) =>
      move.group !== id || isMoveFinished(move) ? move : { ...move, ...ended },
    );
    return { ...plan, moves };
  };
  return {
    ...state,
    nextShardId: nextShardIdOf(state),
    shards: state.shards.filter((shard) => shard.id !== id),
    shares: state.shares.filter(({ group }) => group !== id),
    plans: state.plans.map(withoutMoves),
  };
}
