/**
 * Handles split, merge and slot move requests on the coordinator, and describes the resulting slot migrations. The
 * source shard's leader reports how its keys are distributed over its slots, which determines the split point and the
 * estimates.
 */
import {
  containsSlots,
  correlationIdOf,
  hasSlot,
  must,
  separatedLinks,
  separationText,
  widestLink,
  type GroupId,
  type MonoMs,
  type NodeId,
  type SlotRange,
} from '../../foundation/base/index.js';
import {
  copySizeOf,
  planSlotMigrations,
  sourceOf,
  type Coordinator,
  type KeyPlacer,
  type SlotMigrationMemory,
  type SlotMigrationRequest,
  type Rejection,
  type SlotRangeMigration,
  type SlotWeights,
} from '../../cluster/coordinator/index.js';
import { SLOTS_PER_RANGE } from '../../shard/kv/index.js';
import {
  encodeBeginSlotMigration,
  slotMigrationProblem,
  isPlanFinished,
  openSlotMigration,
  placementsOf,
  shardWithId,
  whySlotMigrationsWait,
  type SlotMigrationPlan,
  type MetaState,
} from '../../cluster/meta/index.js';
import type {
  NodePorts,
  PlanInfo,
  SlotMigrationInfo,
  SlotUsageResponse,
} from '../../foundation/ports/index.js';
import type { Replied, NodeCalls } from '../../cluster/membership/index.js';
import { NOT_COORDINATOR, type Coordination } from './coordination.js';

const USAGE_MS = 3000;
/** How long a request waits for the automatic placements that must precede it, and how often it checks on them. */
const PLACING_MS_MAX = 6000;
const PLACING_POLL_MS = 100;
/** Below these thresholds, there is too little data or load to predict how the shard will be used. */
const SIGNIFICANT_BYTES_MIN = 1024 * 1024;
const SIGNIFICANT_USES_MIN = 10_000;
/** A copy's total size is extrapolated only after this fraction of the source shard has been scanned. */
const SIGNIFICANT_RATIO_MIN = 0.001;

const STILL_PLACING: Rejection = {
  code: 'REJECTED',
  message:
    'keys that are used together are being moved into one slot first; see quorate plan list, and then try again',
};

export interface SlotMigrationCallsDeps {
  readonly ports: Pick<NodePorts, 'clock' | 'logger' | 'timers'>;
  readonly calls: NodeCalls;
  readonly coordination: Coordination;
  readonly placer: KeyPlacer;
  /** Handles `slotUsage` on this node. */
  readonly slotUsage: (group: GroupId, reply: Replied<'slotUsage'>) => void;
  readonly whyCopyDoesNotFit: SlotMigrationMemory['whyDoesNotFit'];
}

export function handleSlotMigration(
  deps: SlotMigrationCallsDeps,
  state: MetaState,
  request: SlotMigrationRequest & { readonly dryRun: boolean },
  reply: Replied<'manage'>,
  placingSinceMs: MonoMs | null = null,
): void {
  const { ports, coordination, placer } = deps;
  const decide = (current: MetaState, weightOf: SlotWeights): ReturnType<typeof planSlotMigrations> =>
    planSlotMigrations(current, coordination.coordinator.factsAt(ports.clock.monoMs()), request, weightOf);
  const checked = decide(state, () => 1);
  if ('rejection' in checked) return reply(checked.rejection, null);

  const group = sourceOf(state, request);
  askSlotUsage(deps, group, (failure, usage) => {
    const current = coordination.state();
    if (current === null) return reply(NOT_COORDINATOR, null);
    if (usage === null) {
      const message = `nothing was started because shard ${group} didn't respond: ${failure?.message}`;
      return reply({ code: 'UNAVAILABLE', message }, null);
    }
    const source = shardWithId(current, group);
    if (source === undefined || sourceOf(current, request) !== group)
      return reply({ code: 'REJECTED', message: 'the shards changed during the request; try again' }, null);
    const decision = decide(current, weightsOf(usage, source));
    if ('rejection' in decision) return reply(decision.rejection, null);

    const wanted = must(decision.slotMigrations[0], 'slot migration');
    const [first, ...later] = decision.slotMigrations.map((each) => previewOf(current, each, usage));
    const keepsLinks = !wanted.isForced && wanted.kind !== 'merge';
    const placeable = keepsLinks ? usage.links.filter((link) => placer.whyNot(link) === null) : [];
    const rest = { ...usage, links: usage.links.filter((link) => !placeable.includes(link)) };
    const rejections = rejectionsOf(current, decision.slotMigrations, rest);
    const open = openSlotMigration(current);
    const isPlacing = open?.kind === 'place' && open.slotMigration.isAutomatic === true;
    if (!request.dryRun && (isPlacing || (placeable.length > 0 && rejections.length === 0))) {
      const sinceMs = placingSinceMs ?? ports.clock.monoMs();
      if (ports.clock.monoMs() - sinceMs >= PLACING_MS_MAX) return reply(STILL_PLACING, null);
      for (const link of placeable) placer.place(link);
      const retry = (): void => handleSlotMigration(deps, current, request, reply, sinceMs);
      return void ports.timers.after(PLACING_POLL_MS, retry);
    }
    const noRoom = deps.whyCopyDoesNotFit(current, wanted, copySizeOf(wanted, rest));
    if (noRoom !== null) rejections.push({ code: 'REJECTED', message: noRoom });
    const { kind, note } = wanted;
    const draft: PlanInfo = {
      id: 0,
      kind,
      state: 'running',
      node: 0,
      note,
      begunMs: 0,
      endedMs: 0,
      moves: [],
      slotMigration: first,
    };
    if (request.dryRun)
      return reply(null, {
        plan: draft,
        problems: [],
        later,
        rejections: rejections.map(({ message }) => message),
      });
    if (rejections[0] !== undefined) return reply(rejections[0], null);
    const isAutomatic = request.action === 'split' && request.isAutomatic === true;
    coordination.propose(encodeBeginSlotMigration({ ...wanted, isAutomatic }), (rejection, id) => {
      if (rejection !== null) return reply(rejection, null);
      const fields = { correlationId: correlationIdOf(request), plan: id, kind, note };
      ports.logger.child({ component: 'coordinator' }).info('plan started', fields);
      reply(null, { plan: { ...draft, id, begunMs: Math.floor(ports.clock.wallMs()) }, problems: [], later });
      coordination.wake();
    });
  });
}

/** Everything that would prevent these slot migrations now. */
function rejectionsOf(
  state: MetaState,
  slotMigrations: readonly SlotRangeMigration[],
  { links }: SlotUsageResponse,
): Rejection[] {
  const problem = slotMigrationProblem(state, must(slotMigrations[0], 'slot migration'));
  const separation = slotMigrations
    .map((each) => separationOf(state, each, links))
    .find((each) => each !== null);
  return [problem, separation].flatMap((rejection) => rejection ?? []);
}

/**
 * Returns the rejection for a slot migration that would separate linked keys (keys that requests use together). Returns
 * null if it separates none, or is forced.
 */
function separationOf(
  state: MetaState,
  { source, slots, isForced }: SlotRangeMigration,
  links: SlotUsageResponse['links'],
): Rejection | null {
  const owned = must(shardWithId(state, source), 'the source');
  if (isForced || containsSlots(slots, owned)) return null;
  // `separatedLinks` expects the slots that stay, but passing the slots that move gives the same result: linked keys
  // are separated if some of them are on each side.
  const link = widestLink(separatedLinks(links, placementsOf(state), slots));
  return link === undefined ? null : { code: 'REJECTED', message: separationText(link, source) };
}

export function askSlotUsage(
  { calls, slotUsage }: Pick<SlotMigrationCallsDeps, 'calls' | 'slotUsage'>,
  group: GroupId,
  done: Replied<'slotUsage'>,
): void {
  slotUsage(group, (_, usage) => {
    if (usage !== null) done(null, usage);
    else
      calls.askLeader(
        { group, method: 'slotUsage', request: { group }, deadlineMs: USAGE_MS, here: null },
        done,
      );
  });
}

/** Weights slots by data size if there is enough data, and otherwise by load. An idle shard's slots weigh the same. */
function weightsOf({ slots, slotUses }: SlotUsageResponse, range: SlotRange): SlotWeights {
  if (sizeOf(slots, range).totalBytes >= SIGNIFICANT_BYTES_MIN) {
    const bytes = new Map(slots.map(({ slot, memoryBytes }) => [slot, memoryBytes]));
    return (slot) => bytes.get(slot) ?? 0;
  }
  const usesOf: SlotWeights = (slot) => (slotUses[Math.floor(slot / SLOTS_PER_RANGE)] ?? 0) / SLOTS_PER_RANGE;
  let uses = 0;
  for (let slot = range.firstSlot; slot <= range.lastSlot; slot++) uses += usesOf(slot);
  return uses >= SIGNIFICANT_USES_MIN ? usesOf : () => 1;
}

function sizeOf(
  slots: SlotUsageResponse['slots'],
  range: SlotRange,
): Pick<SlotMigrationInfo, 'totalKeys' | 'totalBytes'> {
  const inside = slots.filter(({ slot }) => hasSlot(range, slot));
  return {
    totalKeys: inside.reduce((sum, { keys }) => sum + keys, 0),
    totalBytes: inside.reduce((sum, { memoryBytes }) => sum + memoryBytes, 0),
  };
}

function previewOf(
  state: MetaState,
  wanted: SlotRangeMigration,
  usage: SlotUsageResponse,
): SlotMigrationInfo {
  const { source, target, slots, isForced } = wanted;
  return {
    ...{ phase: 'waiting', source, target, ...slots, nodes: nodesOf(state, wanted), isForced },
    ...{
      isCommitted: false,
      movedSlotCount: 0,
      attempts: 0,
      note: whySlotMigrationsWait(state) ?? '',
      pausedMs: 0,
      stalledMs: 0,
    },
    ...{ ...sizeOf(usage.slots, slots), sentKeys: 0, sentBytes: 0 },
  };
}

export function describeSlotMigration(
  state: MetaState,
  plan: SlotMigrationPlan,
  coordinator: Coordinator,
): SlotMigrationInfo {
  const { phase, source, target, slots, isCommitted, isForced, movedSlotCount, attempts, note } =
    plan.slotMigration;
  const { keys, bytes, ratio, pausedMs } = coordinator.slotMigrations.progressOf(plan);
  const totalOf = (sent: number): number => (ratio < SIGNIFICANT_RATIO_MIN ? 0 : Math.round(sent / ratio));
  return {
    ...{
      phase,
      source,
      target,
      ...slots,
      nodes: nodesOf(state, plan.slotMigration),
      isCommitted,
      isForced,
      movedSlotCount,
      attempts,
    },
    note: phase === 'waiting' ? (whySlotMigrationsWait(state) ?? '') : note,
    ...{ totalKeys: totalOf(keys), totalBytes: totalOf(bytes), sentKeys: keys, sentBytes: bytes, pausedMs },
    stalledMs: isPlanFinished(plan) ? 0 : coordinator.slotMigrationMetrics.stalledMs,
  };
}

function nodesOf(
  state: MetaState,
  { target, nodes }: Pick<SlotRangeMigration, 'target' | 'nodes'>,
): readonly NodeId[] {
  return nodes.length > 0 ? nodes : (shardWithId(state, target)?.replicas.map(({ node }) => node) ?? []);
}
