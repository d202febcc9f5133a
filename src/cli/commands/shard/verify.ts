/**
 * `quorate shard verify`: checks that the replicas of a shard have the same state, and that their memory is
 * sound.
 */
import type { Command } from 'commander';

import { QuorateError } from '../../../base/errors/index.js';
import type { ReplicaVerdict, VerifyResponse } from '../../../ports/index.js';
import { alignColumns, indent } from '../../../operations/text.js';
import type { ClusterCommands } from '../../runtime/cluster-commands.js';
import type { CommandRun } from '../../runtime/command-run.js';
import { EXIT } from '../../runtime/exit-codes.js';
import { unlessInterrupted } from '../../../operations/interrupt.js';
import { ShardProgress } from '../../runtime/progress.js';
import { ANSWER_MS, EACH_SHARD, shardOrAll, shardsOf } from './shard-arguments.js';

const HELP = `
The shard's leader appends a mark to its log. Every replica, learners too, reports the hash of its state at the
mark, and hashes all its items again from memory, in small slices beside its other work. Verdicts on replicas:
  equal        the same state as most replicas, and its memory is sound
  differs      another state than most replicas have
  rotten       its memory does not hold what was written there
  unreachable  it did not answer in time: nothing is known of it
Exit codes: 0 every replica is equal; 1 a replica differs or is rotten, or a shard could not be asked; 5 all
replicas that answered are equal, and others did not answer.`;

export function defineVerify(verify: Command, cluster: ClusterCommands): void {
  verify.description('compare the replicas of a shard, and check their memory');
  cluster
    .define(
      verify,
      async (run, which: number | 'all') => {
        const answers: VerifyResponse[] = [];
        const shards = await shardsOf(run, which);
        const progress = new ShardProgress(run, shards.length);
        for (const group of shards) {
          const asked = verifyOne(run, group, which === 'all');
          const answer = await progress.next(
            unlessInterrupted(run.deps.tty, asked, () => interrupted(group)),
          );
          if (typeof answer === 'string') run.printNote(answer);
          else {
            answers.push(answer);
            run.printLines(describeVerified(answer));
          }
        }
        const isAsked = answers.length === shards.length;
        const isGood = isAsked && answers.every(isEqual);
        run.printData({
          equal: isGood,
          complete: isAsked && answers.every(({ replicas }) => replicas.every(hasAnswered)),
          shards: answers.map(({ group, ...rest }) => ({ id: group, ...rest })),
        });
        if (isGood) return EXIT.done;
        return isAsked && !answers.some(isUnequal) ? EXIT.unreachable : EXIT.failed;
      },
      { ...EACH_SHARD, examples: ['quorate shard verify 5', 'quorate shard verify all --json'] },
    )
    .argument('[SHARD]', 'number of the shard, or all', shardOrAll, 'all')
    .addHelpText('after', HELP);
}

/**
 * With `isOneOfAll` a shard that can't be verified, for want of a leader, gives a line that says so instead of
 * an error.
 */
async function verifyOne(
  run: CommandRun,
  group: number,
  isOneOfAll: boolean,
): Promise<VerifyResponse | string> {
  const { timeoutMs } = run;
  try {
    return await run.call('verify', { group, timeoutMs }, timeoutMs + ANSWER_MS);
  } catch (error) {
    if (!isOneOfAll || !QuorateError.is(error)) throw error;
    return `shard ${group}: not verified: ${error.message} (${error.code})`;
  }
}

function interrupted(group: number): QuorateError {
  const what = `interrupted: the replicas of shard ${group} finish the comparison by themselves, which changes nothing`;
  return new QuorateError('OUTCOME_UNKNOWN', what, {
    next: `\`quorate shard verify ${group}\` compares them again`,
  });
}

function isEqual({ replicas }: VerifyResponse): boolean {
  return replicas.every(({ verdict }) => verdict === 'equal');
}

/** A replica that answered differs or is rotten. */
function isUnequal({ replicas }: VerifyResponse): boolean {
  return replicas.some((replica) => hasAnswered(replica) && replica.verdict !== 'equal');
}

function hasAnswered({ verdict }: ReplicaVerdict): boolean {
  return verdict !== 'unreachable';
}

/** `equal at index 77` or `NOT equal at index 77`, and which replicas did not answer. */
function summaryOf(answer: VerifyResponse): string {
  const { index, differsFrom, replicas } = answer;
  const silent = replicas.filter((replica) => !hasAnswered(replica));
  const since = differsFrom === 0 ? '' : `, different from index ${differsFrom} on`;
  const compared = `${isUnequal(answer) ? 'NOT equal' : 'equal'} at index ${index}${since}`;
  if (silent.length === 0) return compared;
  const number = silent.length === 1 ? 'one replica' : `${silent.length} replicas`;
  const names = silent.map(({ replica, node }) => `replica ${replica} on node ${node}`).join(', ');
  const others = silent.length === replicas.length ? 'nothing was compared' : `the others are ${compared}`;
  return `${number} did not answer (${names}); ${others}`;
}

function describeVerified(answer: VerifyResponse): string[] {
  const { group, replicas } = answer;
  const rows = replicas.map((row) => [
    String(row.replica),
    String(row.node),
    row.isLearner ? 'learner' : 'voter',
    row.verdict,
    row.hash === '' ? '-' : row.hash,
    row.rehashedIndex === 0 ? '-' : String(row.items),
    row.detail,
  ]);
  const header = ['replica', 'node', 'role', 'verdict', 'hash', 'items', ''];
  return [`shard ${group}: ${summaryOf(answer)}`, ...indent(alignColumns([header, ...rows]))];
}
