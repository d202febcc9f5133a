/**
 * Handles split, merge and slot move requests on the coordinator, and describes the resulting hand-overs (transfers of
 * keys between shards). The source shard's leader reports how its keys are distributed over its slots, which determines
 * the split point and the estimates.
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
  type NodeId,
  type SlotRange,
} from '../../base/index.js';
import {
  planHandOvers,
  sourceOf,
  type Coordinator,
  type HandOverRequest,
  type Refusal,
  type SlotHandOver,
  type SlotWeights,
} from '../../coordinator/index.js';
import { SLOTS_PER_RANGE } from '../../kv/index.js';
import {
  encodeBeginHandOver,
  handOverProblem,
  isPlanFinished,
  placementsOf,
  shardWithId,
  whyHandOversWait,
  type HandOverPlan,
  type MetaState,
} from '../../meta/index.js';
import type { HandOverInfo, PlanInfo, SlotUsageResponse } from '../../ports/index.js';
import type { NodePorts } from '../api.js';
import type { Answered, NodeCalls } from '../cluster/node-calls.js';
import type { HandOverMemory } from '../replicas/copy-memory.js';
import { NOT_COORDINATOR, type Coordination } from './coordination.js';

const USAGE_MS = 3000;
/** Below these thresholds, there is too little data or load to predict how the shard will be used. */
const SIGNIFICANT_BYTES_MIN = 1024 * 1024;
const SIGNIFICANT_USES_MIN = 10_000;
/** A copy's total size is extrapolated only after this fraction of the source shard has been scanned. */
const SIGNIFICANT_RATIO_MIN = 0.001;

export interface HandOverCallsDeps {
  readonly ports: Pick<NodePorts, 'clock' | 'logger'>;
  readonly calls: NodeCalls;
  readonly coordination: Coordination;
  /** Handles `slotUsage` on this node. */
  readonly slotUsage: (group: GroupId, reply: Answered<'slotUsage'>) => void;
  readonly whyCopyDoesNotFit: HandOverMemory['whyDoesNotFit'];
}

export function answerHandOver(
  deps: HandOverCallsDeps,
  state: MetaState,
  request: HandOverRequest & { readonly dryRun: boolean },
  reply: Answered<'manage'>,
): void {
  const { ports, coordination } = deps;
  const decide = (current: MetaState, weightOf: SlotWeights): ReturnType<typeof planHandOvers> =>
    planHandOvers(current, coordination.coordinator.factsAt(ports.clock.monoMs()), request, weightOf);
  const checked = decide(state, () => 1);
  if ('refusal' in checked) return reply(checked.refusal, null);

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
      return reply({ code: 'REFUSED', message: 'the shards changed during the request; try again' }, null);
    const decision = decide(current, weightsOf(usage, source));
    if ('refusal' in decision) return reply(decision.refusal, null);

    const wanted = must(decision.handOvers[0], 'hand-over');
    const [first, ...later] = decision.handOvers.map((each) => previewOf(current, each, usage));
    const refusals = refusalsOf(current, decision.handOvers, usage);
    const noRoom = deps.whyCopyDoesNotFit(current, wanted, ratioOf(usage, wanted.slots));
    if (noRoom !== null) refusals.push({ code: 'REFUSED', message: noRoom });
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
      handOver: first,
    };
    if (request.dryRun)
      return reply(null, {
        plan: draft,
        problems: [],
        later,
        refusals: refusals.map(({ message }) => message),
      });
    if (refusals[0] !== undefined) return reply(refusals[0], null);
    coordination.propose(encodeBeginHandOver(wanted), (refusal, id) => {
      if (refusal !== null) return reply(refusal, null);
      const fields = { correlationId: correlationIdOf(request), plan: id, kind, note };
      ports.logger.child({ component: 'coordinator' }).info('plan started', fields);
      reply(null, { plan: { ...draft, id, begunMs: Math.floor(ports.clock.wallMs()) }, problems: [], later });
      coordination.wake();
    });
  });
}

/** Everything that would prevent these hand-overs now. */
function refusalsOf(
  state: MetaState,
  handOvers: readonly SlotHandOver[],
  { links }: SlotUsageResponse,
): Refusal[] {
  const problem = handOverProblem(state, must(handOvers[0], 'hand-over'));
  const separation = handOvers.map((each) => separationOf(state, each, links)).find((each) => each !== null);
  return [problem, separation].flatMap((refusal) => refusal ?? []);
}

/**
 * Returns the rejection for a hand-over that would separate linked keys (keys that requests use together). Returns null
 * if it separates none, or is forced.
 */
function separationOf(
  state: MetaState,
  { source, slots, isForced }: SlotHandOver,
  links: SlotUsageResponse['links'],
): Refusal | null {
  const owned = must(shardWithId(state, source), 'the source');
  if (isForced || containsSlots(slots, owned)) return null;
  // `separatedLinks` expects the slots that stay, but passing the slots that move gives the same result: linked keys
  // are separated if some of them are on each side.
  const link = widestLink(separatedLinks(links, placementsOf(state), slots));
  return link === undefined ? null : { code: 'REFUSED', message: separationText(link, source) };
}

/** The fraction of a shard's data that is in these slots. */
export function ratioOf({ slots }: SlotUsageResponse, range: SlotRange): number {
  const allBytes = slots.reduce((sum, { memoryBytes }) => sum + memoryBytes, 0);
  return allBytes === 0 ? 0 : sizeOf(slots, range).totalBytes / allBytes;
}

export function askSlotUsage(
  { calls, slotUsage }: Pick<HandOverCallsDeps, 'calls' | 'slotUsage'>,
  group: GroupId,
  done: Answered<'slotUsage'>,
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

/** Weights slots by data size if there is enough data, and otherwise by load. */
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
): Pick<HandOverInfo, 'totalKeys' | 'totalBytes'> {
  const inside = slots.filter(({ slot }) => hasSlot(range, slot));
  return {
    totalKeys: inside.reduce((sum, { keys }) => sum + keys, 0),
    totalBytes: inside.reduce((sum, { memoryBytes }) => sum + memoryBytes, 0),
  };
}

function previewOf(state: MetaState, wanted: SlotHandOver, usage: SlotUsageResponse): HandOverInfo {
  const { source, target, slots, isForced } = wanted;
  return {
    ...{ phase: 'waiting', source, target, ...slots, nodes: nodesOf(state, wanted), isForced },
    ...{ isCommitted: false, attempts: 0, note: whyHandOversWait(state) ?? '', pausedMs: 0, stalledMs: 0 },
    ...{ ...sizeOf(usage.slots, slots), sentKeys: 0, sentBytes: 0 },
  };
}

export function describeHandOver(
  state: MetaState,
  plan: HandOverPlan,
  coordinator: Coordinator,
): HandOverInfo {
  const { phase, source, target, slots, isCommitted, isForced, attempts, note } = plan.handOver;
  const { progress } = coordinator.handOvers;
  const { keys = 0, bytes = 0, ratio = 0, pausedMs = 0 } = progress?.plan === plan.id ? progress : {};
  const totalOf = (sent: number): number => (ratio < SIGNIFICANT_RATIO_MIN ? 0 : Math.round(sent / ratio));
  return {
    ...{
      phase,
      source,
      target,
      ...slots,
      nodes: nodesOf(state, plan.handOver),
      isCommitted,
      isForced,
      attempts,
    },
    note: phase === 'waiting' ? (whyHandOversWait(state) ?? '') : note,
    ...{ totalKeys: totalOf(keys), totalBytes: totalOf(bytes), sentKeys: keys, sentBytes: bytes, pausedMs },
    stalledMs: isPlanFinished(plan) ? 0 : coordinator.handOverMetrics.stalledMs,
  };
}

function nodesOf(
  state: MetaState,
  { target, nodes }: Pick<SlotHandOver, 'target' | 'nodes'>,
): readonly NodeId[] {
  return nodes.length > 0 ? nodes : (shardWithId(state, target)?.replicas.map(({ node }) => node) ?? []);
}
