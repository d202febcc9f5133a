/** Checks the change feed readers' findings. A feed that was never read to the end and compared proves nothing. */
import type { FeedFindings } from '../feeds/feed-readers.js';
import { firstFew, type Check } from './check.js';

export function checkFeeds(found: FeedFindings): Check {
  const { events, moves, resyncs, compared, uncompared, violations } = found;
  const problems = [...violations];
  if (events === 0) problems.push('no event was read');
  for (const shard of uncompared) problems.push(`no replica of shard ${shard} was compared with a copy`);
  return {
    name: 'feeds',
    holds:
      `${events} events arrived in order and without gaps, across ${moves} node switches; ${resyncs} times, a reader fell ` +
      `behind and reloaded the full state; the copies match ${compared} replicas`,
    problems: firstFew(problems),
  };
}
