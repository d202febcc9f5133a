/** `quorate shard`: shows where shards are and which nodes lead them, and operates on individual shards. */
import { InvalidArgumentError, type Command } from 'commander';

import { QuorateError } from '../../foundation/base/errors/index.js';
import { unlessInterrupted } from '../../operations/cluster.js';
import { shardsWithSlots } from '../../operations/health.js';
import { parseStatus } from '../../operations/node-status.js';
import { count, rangesText } from '../../operations/text.js';
import type {
  CheckpointResponse,
  CheckpointRow,
  ReplicaVerdict,
  ShardInfo,
  VerifyResponse,
} from '../../foundation/ports/index.js';
import { describeShards } from '../output/cluster-text.js';
import { alignColumns, indent } from '../output/tables.js';
import { countBetween, idNumber } from '../runtime/arguments.js';
import type { CommandRun } from '../runtime/command-run.js';
import type { ClusterCommands, CommandSetup } from '../runtime/command-setup.js';
import { EXIT, OTHER_EXITS_HELP } from '../runtime/exit-codes.js';
import { requestPlan } from '../runtime/plans.js';
import { ShardProgress } from '../runtime/progress.js';
import { defineSlotMigrations } from './slot-migrations.js';

const TEMPORARY_TRANSFER =
  'the leadership will return to the preferred leader: a transfer lasts only while balance.load is off, and within leader.zones';

/** The node waits up to `--timeout` for the replicas. The CLI waits this much longer for the node's response. */
const REPLY_MS = 2_000;

const EACH_SHARD = { timeoutMs: 60_000, timeoutHelp: 'how long to wait for each shard' };

/** Parses a shard id. Ids are never reused, so they can exceed the number of shards. */
const shardNumber = idNumber;

function shardOrAll(text: string): number | 'all' {
  if (text === 'all') return 'all';
  if (!/^\d+$/.test(text)) throw new InvalidArgumentError('Expected a shard id, or all.');
  return shardNumber(text);
}

/** Resolves `which` to shard ids. `all` means the shards that the queried node knows, so no coordinator is needed. */
async function shardsOf(run: CommandRun, which: number | 'all'): Promise<number[]> {
  if (which !== 'all') return [which];
  const { shards = [] } = parseStatus(await run.call('status', {})) as { shards?: { id: number }[] };
  if (shards.length === 0)
    throw new QuorateError('NOT_INITIALIZED', "the node doesn't know about any shards yet");
  return shards.map(({ id }) => id);
}

/** Defines `quorate shard` and its subcommands. */
export function define(shard: Command, { cluster }: CommandSetup): void {
  cluster.define(
    shard.command('list').description('show all shards with their leaders and replicas'),
    async (run) => {
      const { shards, plans } = await run.call('cluster', { forwarded: false });
      run.print({ shards }, describeShards({ shards, plans }));
    },
    { examples: ['quorate shard list --watch'], watches: true },
  );
  cluster
    .define(shard.command('show').description('show one shard'), showShard, {
      examples: ['quorate shard show 5'],
      watches: true,
    })
    .argument('<SHARD>', "the shard's id", shardNumber);
  defineSlotMigrations(shard, cluster);
  cluster
    .define(
      shard.command('migrate').description('move a replica from one node to another without downtime'),
      (run, group: number, { from, to, dryRun }: { from: number; to: number; dryRun?: boolean }) =>
        requestPlan(run, { action: 'migrate', group, from, to }, { follows: true, dryRun }),
      { examples: ['quorate shard migrate 5 --from 1 --to 4'], waits: 'by default' },
    )
    .argument('<SHARD>', "the shard's id", shardNumber)
    .requiredOption('--from <NODE>', 'the node that has the replica', idNumber)
    .requiredOption('--to <NODE>', 'the node to move it to', idNumber)
    .option('--dry-run', 'only show what would be moved');
  cluster
    .define(
      shard.command('transfer').description("transfer a shard's leadership to another replica"),
      async (run, group: number, { to = 0 }: { to?: number }) => {
        const reply = await run.call('transfer', { group, node: to, forwarded: false });
        run.print(reply, [
          `node ${reply.leader} now leads shard ${group} (took ${reply.tookMs} ms)`,
          ...(reply.isTemporary ? [TEMPORARY_TRANSFER] : []),
        ]);
      },
      { examples: ['quorate shard transfer 5 --to 2'] },
    )
    .argument('<SHARD>', "the shard's id", shardNumber)
    .option('--to <NODE>', 'the new leader (default: the node with the longest log)', idNumber);
  cluster
    .define(
      shard
        .command('recover')
        .description('recover a shard from one replica after it has permanently lost quorum'),
      (run, group: number, { from, dryRun }: { from: number; dryRun?: boolean }) =>
        requestPlan(run, { action: 'recover', group, replica: from }, { follows: true, dryRun }),
      {
        examples: ['quorate shard recover 5 --from 2 --dry-run', 'quorate shard recover 5 --from 2'],
        asks: true,
        waits: 'by default',
      },
    )
    .argument('<SHARD>', "the shard's id", shardNumber)
    .requiredOption('--from <REPLICA>', 'the replica to recover from (see quorate shard show)', idNumber)
    .option('--dry-run', 'only show which replicas respond and what would be lost');
  defineSkip(shard.command('skip'), cluster);
  defineVerify(shard.command('verify'), cluster);
  defineCheckpoint(shard.command('checkpoint'), cluster);
}

async function showShard(run: CommandRun, id: number): Promise<void> {
  const { shards } = await run.call('cluster', { forwarded: false });
  const found = shards.find((other) => other.id === id);
  if (found === undefined) {
    const known = rangesText(
      shardsWithSlots({ shards })
        .map((shard) => shard.id)
        .sort((a, b) => a - b),
    );
    throw new QuorateError('INVALID_ARGUMENT', `there is no shard ${id}; known shards: ${known}`);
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
    `shard ${id}: ${firstSlot > lastSlot ? 'no slots' : `slots ${firstSlot} to ${lastSlot}`}, configuration version ${configurationVersion}`,
    ...alignColumns([['replica', 'node', 'role'], ...rows]),
  ];
}

const SKIP_HELP = `
Use this when a bug makes every replica of a shard halt at the same request. \`quorate doctor\` prints the
full command. The skipped request has no effect, and the other requests in its log entry run normally. The command is
rejected if any replica has applied the request, or may have applied it.
If the replicas halted right after an upgrade, roll back to the old build instead. That build may have applied and
acknowledged the request, and skipping the request would then undo an acknowledged write.`;

interface SkipOptions {
  readonly entry: number;
  readonly request: number;
  readonly withoutNode?: readonly number[];
  readonly dryRun?: boolean;
}

/** `quorate shard skip`: turns a request that no replica can apply into an error. */
function defineSkip(skip: Command, cluster: ClusterCommands): void {
  skip.description("skip a request that halts all of a shard's replicas");
  cluster
    .define(
      skip,
      (run, group: number, { entry, request, withoutNode = [], dryRun }: SkipOptions) =>
        requestPlan(
          run,
          { action: 'skip', group, index: entry, position: request, withoutNodes: withoutNode },
          { follows: false, dryRun, nothingToMove: `shard ${group} continues without the request` },
        ),
      { examples: ['quorate shard skip 5 --entry 1234 --request 0'], asks: true },
    )
    .argument('<SHARD>', "the shard's id", shardNumber)
    .requiredOption('--entry <INDEX>', 'index of the log entry', countBetween(1, Number.MAX_SAFE_INTEGER))
    .requiredOption(
      '--request <POSITION>',
      "the request's position in the entry, starting at 0",
      countBetween(0, 2 ** 32 - 1),
    )
    .option('--without-node <NODES>', 'abandon the replicas on these lost nodes (example: 2,3)', (text) =>
      text.split(',').map(idNumber),
    )
    .option('--dry-run', 'only check whether the request can be skipped')
    .addHelpText('after', SKIP_HELP);
}

const VERIFY_HELP = `
The shard's leader appends a marker to its log. Every replica, including learners, reports its state hash at that marker,
and rehashes all its items from memory in the background. Each replica gets one of these verdicts:
  equal        its state matches the majority's, and its memory is intact
  differs      its state differs from the majority's
  corrupt      its memory is corrupt: it no longer contains what was written
  unreachable  it didn't respond in time, so its state is unknown`;
const VERIFY_EXITS = `Exit codes: 0 every replica is equal; 1 a replica differs or is corrupt, or a shard couldn't be checked;
2 usage error; 3 rejected; 4 timed out; 5 the cluster is unreachable, or some replicas didn't respond and the rest are equal.`;

/** `quorate shard verify`: checks that a shard's replicas have the same state and that their memory is intact. */
function defineVerify(verify: Command, cluster: ClusterCommands): void {
  verify.description("compare a shard's replicas and check for memory corruption");
  cluster
    .define(
      verify,
      async (run, which: number | 'all') => {
        const replies: VerifyResponse[] = [];
        const shards = await shardsOf(run, which);
        const progress = new ShardProgress(run, shards.length);
        for (const group of shards) {
          const asked = verifyOne(run, group, which === 'all');
          const reply = await progress.next(
            unlessInterrupted(run.deps.tty, asked, () => verifyInterrupted(group)),
          );
          if (typeof reply === 'string') run.printNote(reply);
          else {
            replies.push(reply);
            run.printLines(describeVerified(reply));
          }
        }
        const isAsked = replies.length === shards.length;
        const isGood = isAsked && replies.every(isEqual);
        run.printData({
          equal: isGood,
          complete: isAsked && replies.every(({ replicas }) => replicas.every(hasReplied)),
          shards: replies.map(({ group, ...rest }) => ({ id: group, ...rest })),
        });
        if (isGood) return EXIT.done;
        return isAsked && !replies.some(isUnequal) ? EXIT.unreachable : EXIT.failed;
      },
      {
        ...EACH_SHARD,
        examples: ['quorate shard verify 5', 'quorate shard verify all --json'],
        exitHelp: VERIFY_EXITS,
      },
    )
    .argument('[SHARD]', "the shard's id, or all", shardOrAll, 'all')
    .addHelpText('after', VERIFY_HELP);
}

/**
 * Verifies one shard. With `isOneOfAll`, a failure (such as a missing leader) is returned as a message instead of
 * thrown, so that the remaining shards are still verified.
 */
async function verifyOne(
  run: CommandRun,
  group: number,
  isOneOfAll: boolean,
): Promise<VerifyResponse | string> {
  const { timeoutMs } = run;
  try {
    return await run.call('verify', { group, timeoutMs }, timeoutMs + REPLY_MS);
  } catch (error) {
    if (!isOneOfAll || !QuorateError.is(error)) throw error;
    return `shard ${group}: not verified: ${error.message} (${error.code})`;
  }
}

function verifyInterrupted(group: number): QuorateError {
  const what = `interrupted: the replicas of shard ${group} will finish the comparison on their own, which changes nothing`;
  return new QuorateError('OUTCOME_UNKNOWN', what, {
    next: `run \`quorate shard verify ${group}\` to compare them again`,
  });
}

function isEqual({ replicas }: VerifyResponse): boolean {
  return replicas.every(({ verdict }) => verdict === 'equal');
}

/** Whether any replica that responded differs from the others or is corrupt. */
function isUnequal({ replicas }: VerifyResponse): boolean {
  return replicas.some((replica) => hasReplied(replica) && replica.verdict !== 'equal');
}

function hasReplied({ verdict }: ReplicaVerdict): boolean {
  return verdict !== 'unreachable';
}

/** `equal at index 77` or `NOT equal at index 77`, plus the replicas that didn't respond. */
function summaryOf(reply: VerifyResponse): string {
  const { index, differsFrom, replicas } = reply;
  const silent = replicas.filter((replica) => !hasReplied(replica));
  const since = differsFrom === 0 ? '' : `, different since index ${differsFrom}`;
  const compared = `${isUnequal(reply) ? 'NOT equal' : 'equal'} at index ${index}${since}`;
  if (silent.length === 0) return compared;
  const number = silent.length === 1 ? 'one replica' : `${silent.length} replicas`;
  const names = silent.map(({ replica, node }) => `replica ${replica} on node ${node}`).join(', ');
  const others = silent.length === replicas.length ? 'nothing was compared' : `the others are ${compared}`;
  return `${number} did not respond (${names}); ${others}`;
}

function describeVerified(reply: VerifyResponse): string[] {
  const { group, replicas } = reply;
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
  return [`shard ${group}: ${summaryOf(reply)}`, ...indent(alignColumns([header, ...rows]))];
}

const CHECKPOINT_HELP = `
Every replica of the shard, including learners, writes a checkpoint of its state in the background. Each node writes one
checkpoint at a time. After that, a restart replays only the log entries after the checkpoint, and entries before the
second-newest checkpoint can be deleted. Outcomes:
  written      a new checkpoint is on disk
  current      the latest checkpoint was already up to date
  empty        the replica has never applied anything, so there is nothing to write
  rejected      the replica can't write a checkpoint; the last column shows why
  unreachable  the replica didn't respond in time; it may still be writing`;
const CHECKPOINT_EXITS = `Exit codes: 0 success; 1 at least one replica rejected or was unreachable;
${OTHER_EXITS_HELP}`;

/** `quorate shard checkpoint`: makes every replica of a shard write its state to disk now. */
function defineCheckpoint(checkpoint: Command, cluster: ClusterCommands): void {
  checkpoint.description('write a checkpoint on every replica of a shard now');
  cluster
    .define(
      checkpoint,
      async (run, which: number | 'all') => {
        const { timeoutMs } = run;
        const replies: CheckpointResponse[] = [];
        const shards = await shardsOf(run, which);
        const progress = new ShardProgress(run, shards.length);
        for (const group of shards) {
          const reply = await progress.next(
            run.call('checkpoint', { group, timeoutMs }, timeoutMs + REPLY_MS, () =>
              checkpointInterrupted(group),
            ),
          );
          replies.push(reply);
          run.printLines(describeCheckpoints(reply));
        }
        const isDone = replies.every(({ replicas }) => replicas.every(isGood));
        run.printData({
          done: isDone,
          shards: replies.map(({ group, ...rest }) => ({ id: group, ...rest })),
        });
        return isDone ? EXIT.done : EXIT.failed;
      },
      {
        ...EACH_SHARD,
        examples: ['quorate shard checkpoint all  # before stopping all nodes, so that they restart faster'],
        exitHelp: CHECKPOINT_EXITS,
      },
    )
    .argument('<SHARD>', "the shard's id, or all", shardOrAll)
    .addHelpText('after', CHECKPOINT_HELP);
}

function checkpointInterrupted(group: number): QuorateError {
  const what = `interrupted: the nodes will finish the checkpoints of shard ${group}, but won't start any for other shards`;
  return new QuorateError('OUTCOME_UNKNOWN', what, {
    next: `run \`quorate shard checkpoint ${group}\` to see whether they were written`,
  });
}

function isGood({ outcome }: CheckpointRow): boolean {
  return outcome !== 'rejected' && outcome !== 'unreachable';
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
    `shard ${group}: ${good} of ${count(replicas.length, 'replica')}`,
    ...indent(alignColumns([header, ...rows])),
  ];
}
