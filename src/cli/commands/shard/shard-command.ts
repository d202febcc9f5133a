/** `quorate shard`: where the shards are, who leads them, and what can be done with a single one. */
import type { Command } from 'commander';

import { QuorateError } from '../../../base/errors/index.js';
import type { ShardInfo } from '../../../ports/index.js';
import { describeShards } from '../../output/cluster-text.js';
import { alignColumns } from '../../../operations/text.js';
import { idNumber } from '../../runtime/arguments.js';
import type { CommandRun } from '../../runtime/command-run.js';
import type { CommandSetup } from '../../runtime/command-setup.js';
import { requestPlan } from '../../runtime/plans/request-plan.js';
import { defineCheckpoint } from './checkpoint.js';
import { shardNumber } from './shard-arguments.js';
import { defineSkip } from './skip.js';
import { defineVerify } from './verify.js';

export function define(shard: Command, { cluster }: CommandSetup): void {
  cluster.define(
    shard.command('list').description('show all shards: their leaders, and where their replicas are'),
    async (run) => {
      const { shards } = await run.call('cluster', { forwarded: false });
      run.print({ shards }, describeShards(shards));
    },
    { examples: ['quorate shard list --watch'], watches: true },
  );
  cluster
    .define(shard.command('show').description('show one shard'), showShard, {
      examples: ['quorate shard show 5'],
      watches: true,
    })
    .argument('<SHARD>', 'number of the shard', shardNumber);
  cluster
    .define(
      shard.command('migrate').description('move a replica from one node to another, while clients write'),
      (run, group: number, { from, to, dryRun }: { from: number; to: number; dryRun?: boolean }) =>
        requestPlan(run, { action: 'migrate', group, from, to }, { follows: true, dryRun }),
      { examples: ['quorate shard migrate 5 --from 1 --to 4'], waits: 'by default' },
    )
    .argument('<SHARD>', 'number of the shard', shardNumber)
    .requiredOption('--from <NODE>', 'the node that has the replica', idNumber)
    .requiredOption('--to <NODE>', 'the node that gets it', idNumber)
    .option('--dry-run', 'only show what would be moved');
  cluster
    .define(
      shard.command('transfer').description('transfer the leadership to another replica'),
      async (run, group: number, { to = 0 }: { to?: number }) => {
        const answer = await run.call('transfer', { group, node: to, forwarded: false });
        run.print(answer, [`node ${answer.leader} leads shard ${group}, after ${answer.tookMs} ms`]);
      },
      { examples: ['quorate shard transfer 5 --to 2'] },
    )
    .argument('<SHARD>', 'number of the shard', shardNumber)
    .option('--to <NODE>', 'the node that is to lead (default: the one whose log is longest)', idNumber);
  cluster
    .define(
      shard
        .command('recover')
        .description('continue from one replica, when most of the others are lost for good'),
      (run, group: number, { from, dryRun }: { from: number; dryRun?: boolean }) =>
        requestPlan(run, { action: 'recover', group, replica: from }, { follows: true, dryRun }),
      {
        examples: ['quorate shard recover 5 --from 2 --dry-run', 'quorate shard recover 5 --from 2'],
        asks: true,
        waits: 'by default',
      },
    )
    .argument('<SHARD>', 'number of the shard', shardNumber)
    .requiredOption('--from <REPLICA>', 'the replica to continue from: quorate shard show', idNumber)
    .option('--dry-run', 'only show which replicas answer, and what would be lost');
  defineSkip(shard.command('skip'), cluster);
  defineVerify(shard.command('verify'), cluster);
  defineCheckpoint(shard.command('checkpoint'), cluster);
}

async function showShard(run: CommandRun, id: number): Promise<void> {
  const { shards } = await run.call('cluster', { forwarded: false });
  const found = shards.find((other) => other.id === id);
  if (found === undefined) {
    const last = shards.at(-1)?.id ?? 0;
    throw new QuorateError('INVALID_ARGUMENT', `there is no shard ${id}: there are 1 to ${last}`);
  }
  run.print(found, describeShard(found));
}

function describeShard({
  id,
  firstSlot,
  lastSlot,
  leader,
  configurationVersion,
  replicas,
}: ShardInfo): string[] {
  const rows = replicas.map(({ replica, node, isLearner }) => [
    String(replica),
    String(node),
    isLearner ? 'learner' : node === leader ? 'leader' : 'voter',
  ]);
  return [
    `shard ${id}: slots ${firstSlot} to ${lastSlot}, configuration ${configurationVersion}`,
    ...alignColumns([['replica', 'node', 'role'], ...rows]),
  ];
}
