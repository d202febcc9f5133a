/** Combines the nodes' limits (limit-meter.ts), and orders them by when they will be reached. Pure. */
import { machineOf } from '../../foundation/base/index.js';
import type { MetaState } from '../../cluster/meta/index.js';
import type { LimitUsage } from '../../foundation/ports/index.js';

const HOUR_SECONDS = 3600;
/** A slot that will be full within this time is a problem, and raises an alert. */
export const SLOT_HORIZON_SECONDS = 24 * HOUR_SECONDS;
/** Usage stops growing at the limit. From this fraction on, a limit therefore ranks as if an hour were left. */
const NEARLY_FULL_RATIO = 0.9;

export function withTimeLeft(limit: LimitUsage): LimitUsage {
  const { used, max, growthPerHour } = limit;
  if (growthPerHour === 0) return limit;
  const secondsLeft = Math.ceil((HOUR_SECONDS * Math.max(0, max - used)) / growthPerHour);
  return { ...limit, secondsLeft: Math.min(secondsLeft, 0xffff_ffff) };
}

/** Returns each limit once. Those with the least time left come first, followed by the fullest. */
export function rankLimits(
  reported: readonly LimitUsage[],
  { profiles }: Pick<MetaState, 'profiles'>,
): LimitUsage[] {
  const machines = new Map(profiles.map(({ node, labels }) => [node, machineOf(labels, node)]));
  const limits = new Map<string, LimitUsage>();
  for (const limit of reported.toSorted((a, b) => a.node - b.node)) {
    const { kind, node, shard, slot, used, max, growthPerHour } = limit;
    // In an empty cluster, one shard out of thousands would otherwise be the fullest limit.
    if (kind === 'shards' && growthPerHour === 0 && used < max / 2) continue;
    // A server's processes share these limits.
    const isShared = kind === 'memory' || kind === 'keys';
    const name = `${kind} ${isShared ? (machines.get(node) ?? node) : kind === 'disk' ? node : `${shard} ${slot}`}`;
    const other = limits.get(name);
    if (other !== undefined && isShared)
      limits.set(
        name,
        withTimeLeft({
          ...other,
          used: other.used + used,
          growthPerHour: other.growthPerHour + growthPerHour,
        }),
      );
    else if (other === undefined || soonerFirst(limit, other) < 0) limits.set(name, limit);
  }
  return [...limits.values()].sort(soonerFirst);
}

function soonerFirst(a: LimitUsage, b: LimitUsage): number {
  const rankOf = ({ used, max, secondsLeft }: LimitUsage): number =>
    used >= max ? 0 : (secondsLeft ?? (used >= max * NEARLY_FULL_RATIO ? HOUR_SECONDS : Number.MAX_VALUE));
  return rankOf(a) - rankOf(b) || b.used / b.max - a.used / a.max;
}
