/** Reports `MULTI` transactions that spanned several shards, since their clients probably expect them to be atomic. */
import { count } from '../text.js';
import type { Facts } from './facts.js';
import { notice, type Finding } from './finding.js';

export function findCrossShardTransactions({ nodes }: Facts): Finding[] {
  const total = nodes.reduce(
    (sum, { metrics }) => sum + (metrics?.sum('cross_shard_transactions_total') ?? 0),
    0,
  );
  if (total === 0) return [];
  const what =
    `${count(total, 'MULTI transaction')} spanned several shards since the nodes started. These are not atomic: ` +
    'other clients and backups can see a part of one';
  const next =
    'give the keys of a transaction a common hash tag, as in {user1}:name, or reject such transactions with ' +
    'the listener option transactions=strict (docs/redis.md)';
  return [notice('transactions_cross_shard', what, next)];
}
