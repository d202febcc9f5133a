/** Arguments and options of the commands that handle one shard after the other. */
import { InvalidArgumentError } from 'commander';

import { QuorateError } from '../../../base/errors/index.js';
import { parseStatus } from '../../../operations/node-status.js';
import { countBetween } from '../../runtime/arguments.js';
import type { CommandRun } from '../../runtime/command-run.js';

const SHARD_MAX = 16_384;
/** The node waits `--timeout` for the replicas; the command waits this much longer for the node's answer. */
export const ANSWER_MS = 2_000;

export const EACH_SHARD = { timeoutMs: 60_000, timeoutHelp: 'how long each shard may take' };

export const shardNumber = countBetween(1, SHARD_MAX);

export function shardOrAll(text: string): number | 'all' {
  if (text === 'all') return 'all';
  if (!/^\d+$/.test(text)) throw new InvalidArgumentError('Expected the number of a shard, or all.');
  return shardNumber(text);
}

/** Numbers of the shards. All of them are those that the asked node knows: that works without a coordinator. */
export async function shardsOf(run: CommandRun, which: number | 'all'): Promise<number[]> {
  if (which !== 'all') return [which];
  const { shards = [] } = parseStatus(await run.call('status', {})) as { shards?: { id: number }[] };
  if (shards.length === 0) throw new QuorateError('NOT_INITIALISED', 'the node knows no shards yet');
  return shards.map(({ id }) => id);
}
