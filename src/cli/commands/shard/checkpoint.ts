/** `quorate shard checkpoint`: lets every replica of a shard write its state to disk now. */
import type { Command } from 'commander';

import { QuorateError } from '../../../base/errors/index.js';
import type { CheckpointResponse, CheckpointRow } from '../../../ports/index.js';
import { alignColumns, indent } from '../../../operations/text.js';
import type { ClusterCommands } from '../../runtime/cluster-commands.js';
import { EXIT } from '../../runtime/exit-codes.js';
import { ShardProgress } from '../../runtime/progress.js';
import { ANSWER_MS, EACH_SHARD, shardOrAll, shardsOf } from './shard-arguments.js';

const HELP = `
Every replica of the shard, learners too, writes a checkpoint of its state, beside its other work and one at a
time on a node. A restart then replays only the log behind it, and the log before the older of two checkpoints
can be deleted. Outcomes:
  written      a new checkpoint is on disk
  current      the newest one held everything already
  empty        nothing was ever applied: there is nothing to write
  refused      the replica can't write one; the last column says why
  unreachable  it did not answer in time; it may still be writing
Exit codes: 0 no replica refused or was unreachable; 1 one did or was.`;

export function defineCheckpoint(checkpoint: Command, cluster: ClusterCommands): void {
  checkpoint.description('let all replicas of a shard write a checkpoint now');
  cluster
    .define(
      checkpoint,
      async (run, which: number | 'all') => {
        const { timeoutMs } = run;
        const answers: CheckpointResponse[] = [];
        const shards = await shardsOf(run, which);
        const progress = new ShardProgress(run, shards.length);
        for (const group of shards) {
          const answer = await progress.next(
            run.call('checkpoint', { group, timeoutMs }, timeoutMs + ANSWER_MS, () => interrupted(group)),
          );
          answers.push(answer);
          run.printLines(describeCheckpoints(answer));
        }
        const isDone = answers.every(({ replicas }) => replicas.every(isGood));
        run.printData({
          done: isDone,
          shards: answers.map(({ group, ...rest }) => ({ id: group, ...rest })),
        });
        return isDone ? EXIT.done : EXIT.failed;
      },
      {
        ...EACH_SHARD,
        examples: ['quorate shard checkpoint all  # before all nodes are stopped: they start sooner'],
      },
    )
    .argument('<SHARD>', 'number of the shard, or all', shardOrAll)
    .addHelpText('after', HELP);
}

function interrupted(group: number): QuorateError {
  const what = `interrupted: the nodes finish the checkpoints of shard ${group}, and begin none of another shard`;
  return new QuorateError('OUTCOME_UNKNOWN', what, {
    next: `\`quorate shard checkpoint ${group}\` shows whether they are written`,
  });
}

function isGood({ outcome }: CheckpointRow): boolean {
  return outcome !== 'refused' && outcome !== 'unreachable';
}

function describeCheckpoints({ group, replicas }: CheckpointResponse): string[] {
  const good = replicas.filter(isGood).length;
  const rows = replicas.map((row) => [
    String(row.replica),
    String(row.node),
    row.isLearner ? 'learner' : 'voter',
    row.outcome,
    row.index === 0 ? '-' : String(row.index),
    row.bytes === 0 ? '-' : String(row.bytes),
    row.outcome === 'written' ? `${row.tookMs} ms` : '-',
    row.detail,
  ]);
  const header = ['replica', 'node', 'role', 'checkpoint', 'index', 'bytes', 'took', ''];
  return [
    `shard ${group}: ${good} of ${replicas.length} replicas`,
    ...indent(alignColumns([header, ...rows])),
  ];
}
