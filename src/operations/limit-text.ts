/** Describes the limit that the cluster will reach first, for `quorate status` and the console. Pure. */
import { describePlaced } from '../foundation/base/index.js';
import type { LimitUsage } from '../foundation/ports/index.js';
import { bytesText, durationText } from './text.js';

const DAY_SECONDS = 86_400;

export function describeLimit(limit: LimitUsage): string {
  const { secondsLeft } = limit;
  if (secondsLeft === undefined || secondsLeft === 0) return describeUsage(limit);
  const time =
    secondsLeft < 2 * DAY_SECONDS
      ? durationText(1000 * secondsLeft)
      : `${Math.round(secondsLeft / DAY_SECONDS)} days`;
  return `${describeUsage(limit)}, reached in about ${time}`;
}

function describeUsage(limit: LimitUsage): string {
  const { kind, node, shard, slot, prefix, database, used, max } = limit;
  const bytes = `${bytesText(used)} of ${bytesText(max)}`;
  switch (kind) {
    case 'memory':
      return `the data limit of node ${node} (${bytes}, not counting evictable keys)`;
    case 'keys':
      return `the number of keys on node ${node} (${used} of ${max}, not counting evictable keys)`;
    case 'disk':
      return `the disk of node ${node} (${bytesText(max - used)} left)`;
    case 'shard':
      return `the size of shard ${shard}, which isn't split automatically (${bytes})`;
    case 'slot': {
      const placed = prefix === '' && database === undefined ? '' : `${describePlaced(limit)} in `;
      return `the size of ${placed}slot ${slot}, which can't be split (${bytes})`;
    }
    default:
      return `the number of ${kind} (${used} of ${max})`;
  }
}
