/**
 * Advice to split or merge shards when the cluster doesn't do it automatically (docs/operations/scaling.md). This code
 * has no side effects.
 */
import { EMPTY_BYTES, SLOT_COUNT, slotCountOf } from '../../foundation/base/index.js';
import {
  SMALLER_PERCENT_MIN,
  SPREAD_BYTES_RATIO,
  SPREAD_LOAD_RATIO,
  tooLargeBytes,
} from '../../cluster/coordinator/index.js';
import {
  SPLIT_PARTS_MAX,
  type Advice,
  type ShardUsage,
  type UsageResponse,
} from '../../foundation/ports/index.js';
import type { ClusterSettings } from '../../foundation/settings/index.js';

const SHARDS_NAMED_MAX = 3;
/** With this many shards per node or fewer, merging isn't worthwhile. */
const SHARDS_PER_NODE_MAX = 4;
/** Two shards are worth merging if together they stay below this fraction of the split thresholds. */
const SMALL_RATIO = 1 / 4;
/** No merge is recommended until key accesses have been sampled for this long, so a new cluster has time to fill. */
const MEASURED_MS_MIN = 600_000;

export interface ShardFacts {
  readonly nodes: readonly UsageResponse[];
  readonly settings: ClusterSettings;
  readonly replicas: number;
  readonly windowMs: number;
  /** Whether the balancer may merge this shard into the one before it. */
  readonly mergesAutomatically: (shard: number) => boolean;
  readonly sizeText: (bytes: number) => string;
}

export function shardAdvice(facts: ShardFacts): Advice[] {
  const shards = facts.nodes.flatMap((node) => node.shards).sort((a, b) => a.firstSlot - b.firstSlot);
  const splits = facts.settings.splitsAutomatically
    ? []
    : shards.flatMap((shard) => splitAdvice(shard, facts));
  return [...splits.slice(0, SHARDS_NAMED_MAX), ...mergeAdvice(shards, facts)];
}

/** Skips shards that can't be split or are far too large, because advice.ts covers them. */
function splitAdvice(usage: ShardUsage, { nodes, settings, replicas, sizeText }: ShardFacts): Advice[] {
  const { shard, bytes, load, bySize, byLoad, links } = usage;
  const { splitBytes, splitLoad } = settings;
  if ((links.length > 0 && !settings.placesAutomatically) || bytes >= tooLargeBytes(settings)) return [];
  const divides = (point: ShardUsage['bySize']): boolean =>
    (point?.smallerPercent ?? 0) >= SMALLER_PERCENT_MIN;
  const [subject, split] = [`shard ${shard}`, `quorate shard split ${shard}`];
  if (bytes >= splitBytes && divides(bySize)) {
    const what = `it holds ${sizeText(bytes)}; smaller shards are faster to move and to repair`;
    return [advice('split_shard', subject, what, 'split it', split)];
  }
  if (load >= splitLoad && divides(byLoad) && nodes.length > 1) {
    const what = `it serves ${load} key operations per second on a single core`;
    return [
      advice('split_shard', subject, what, 'split it to spread the load', `${split} --at ${byLoad?.slot}`),
    ];
  }
  const isUsed = bytes >= splitBytes * SPREAD_BYTES_RATIO || load >= splitLoad * SPREAD_LOAD_RATIO;
  if (slotCountOf(usage) < SLOT_COUNT || nodes.length <= replicas || !isUsed) return [];
  const what = `it is the only shard, so only ${replicas} of the ${nodes.length} nodes ${replicas === 1 ? 'holds' : 'hold'} data`;
  const parts = Math.min(SPLIT_PARTS_MAX, Math.ceil(nodes.length / replicas));
  return [advice('one_shard', subject, what, 'split it to use all nodes', `${split} --into ${parts}`)];
}

/** `shards` must be sorted by slot. */
function mergeAdvice(shards: readonly ShardUsage[], facts: ShardFacts): Advice[] {
  const { nodes, settings, windowMs } = facts;
  if (shards.length <= SHARDS_PER_NODE_MAX * nodes.length || windowMs < MEASURED_MS_MIN) return [];
  const areSmall = (a: ShardUsage, b: ShardUsage): boolean =>
    a.isMeasured &&
    b.isMeasured &&
    a.bytes + b.bytes < settings.splitBytes * SMALL_RATIO &&
    a.load + b.load < settings.splitLoad * SMALL_RATIO;
  for (const [i, upper] of shards.entries()) {
    const lower = shards[i - 1];
    if (lower?.lastSlot !== upper.firstSlot - 1 || !areSmall(lower, upper)) continue;
    if (facts.mergesAutomatically(upper.shard)) continue;
    const [kept, merged] = lower.bytes >= upper.bytes ? [lower, upper] : [upper, lower];
    const what = `they are small and nearly idle, and the cluster has more than ${SHARDS_PER_NODE_MAX} shards per node`;
    const next = 'merge them, because writes batch better with fewer shards';
    const command = `quorate shard merge ${kept.shard} ${merged.shard}`;
    return [advice('merge_shards', `shards ${lower.shard} and ${upper.shard}`, what, next, command)];
  }
  return [];
}

function advice(kind: string, subject: string, what: string, next: string, command: string): Advice {
  return { kind, prefix: EMPTY_BYTES, isHidden: false, subject, what, next, commands: [command] };
}
