/**
 * `quorate shard split`, `merge` and `move-slots`: the commands that migrate slots from one shard to another
 * (docs/operations/scaling.md).
 */
import { InvalidArgumentError, Option, type Command } from 'commander';

import { QuorateError } from '../../foundation/base/errors/index.js';
import { SLOT_COUNT, type SlotRange } from '../../foundation/base/index.js';
import { usageError } from '../../operations/cluster.js';
import {
  SPLIT_PARTS_MAX,
  type AdminRequest,
  type ManageResponse,
  type PlanInfo,
} from '../../foundation/ports/index.js';
import { describePlan, outcomeLine, planData, previewLine } from '../output/cluster-text.js';
import { countBetween, idNumber } from '../runtime/arguments.js';
import type { CommandRun } from '../runtime/command-run.js';
import type { ClusterCommands } from '../runtime/command-setup.js';
import { EXIT } from '../runtime/exit-codes.js';
import { followPlan } from '../runtime/plans.js';

type SlotMigrationRequest = Extract<AdminRequest, { action: 'split' | 'merge' | 'moveSlots' }>;

interface SlotMigrationFlags {
  readonly force?: true;
  readonly dryRun?: true;
}

interface SplitFlags extends SlotMigrationFlags {
  readonly at?: number;
  readonly into?: number;
  readonly nodes?: readonly number[];
}

const COMMON_HELP = `
Clients keep reading and writing while the keys are copied. When the copy ends, commands on those keys wait briefly.
Only one split, merge or slot move runs at a time. \`quorate plan\` shows, pauses and aborts it.
With --dry-run, the exit code is 3 if the cluster would reject the command. See docs/operations/scaling.md.`;

const SPLIT_HELP = `
The shard keeps its lower slots, and a new shard gets the rest. If a script uses keys without declaring them, those keys
must stay in one shard, so group them first with hash tags or \`quorate place\`.`;

export function defineSlotMigrations(shard: Command, cluster: ClusterCommands): void {
  const withCommonFlags = (command: Command): Command =>
    command
      .option('--force', 'continue even if this separates keys that are used together')
      .option('--dry-run', 'only show what would be moved, and what would prevent it')
      .addHelpText('after', COMMON_HELP);
  withCommonFlags(
    cluster
      .define(shard.command('split').description('split a shard without downtime'), split, {
        examples: [
          'quorate shard split 1 --dry-run',
          'quorate shard split 1 --into 4',
          'quorate shard split 1 --at 8192 --nodes 4,5,6',
        ],
        waits: 'by default',
      })
      .argument('<SHARD>', "the shard's id", idNumber)
      .option(
        '--at <SLOT>',
        "the new shard's first slot (default: the slot that halves the data)",
        countBetween(1, SLOT_COUNT - 1),
      )
      .addOption(
        new Option('--into <N>', 'split into this many equal shards, one split at a time (default: 2)')
          .argParser(countBetween(2, SPLIT_PARTS_MAX))
          .conflicts('at'),
      )
      .option('--nodes <NODES>', "the new shard's nodes, such as 4,5,6 (default: the least loaded)", (text) =>
        text.split(',').map(idNumber),
      )
      .addHelpText('after', SPLIT_HELP),
  );
  withCommonFlags(
    cluster
      .define(
        shard.command('merge').description('merge two neighboring shards without downtime'),
        (run, group: number, source: number, flags: SlotMigrationFlags) =>
          slotMigration(run, { action: 'merge', group, source, force: flags.force === true }, flags),
        { examples: ['quorate shard merge 1 2  # shard 1 gets the keys of shard 2'], waits: 'by default' },
      )
      .argument('<SHARD>', 'the shard that remains', idNumber)
      .argument('<NEIGHBOR>', 'the shard whose keys are moved, and which is then deleted', idNumber),
  );
  withCommonFlags(
    cluster
      .define(
        shard.command('move-slots').description('move the boundary between two shards without downtime'),
        (run, slots: SlotRange, flags: SlotMigrationFlags & { readonly to: number }) =>
          slotMigration(
            run,
            { action: 'moveSlots', ...slots, to: flags.to, force: flags.force === true },
            flags,
          ),
        { examples: ['quorate shard move-slots 6000-8191 --to 2'], waits: 'by default' },
      )
      .argument(
        '<FIRST-LAST>',
        'the slot or range of slots to move; it must be at the start or end of a shard',
        slotRange,
      )
      .requiredOption('--to <SHARD>', 'the neighboring shard that receives the slots', idNumber),
  );
}

function slotRange(text: string): SlotRange {
  const [, first = NaN, last = first] = /^(\d+)(?:-(\d+))?$/.exec(text) ?? [];
  const range = { firstSlot: Number(first), lastSlot: Number(last) };
  if (range.firstSlot <= range.lastSlot && range.lastSlot < SLOT_COUNT) return range;
  throw new InvalidArgumentError(`Expected a range such as 100-199, within 0-${SLOT_COUNT - 1}.`);
}

function split(run: CommandRun, group: number, flags: SplitFlags): Promise<number> {
  const { at = 0, into: parts = 0, nodes = [], force = false } = flags;
  if (parts > 2 && run.options.wait === false && flags.dryRun !== true)
    throw usageError(
      '--into has to wait for each split to finish before it starts the next one',
      'omit --no-wait',
    );
  return slotMigration(run, { action: 'split', group, at, parts, nodes, force }, flags);
}

async function slotMigration(
  run: CommandRun,
  request: SlotMigrationRequest,
  flags: SlotMigrationFlags,
): Promise<number> {
  const reply = await ask(run, request, flags.dryRun === true);
  const { plan, problems, rejections = [], later = [] } = reply;
  if (flags.dryRun === true) {
    run.print({ plan: planData(plan), later, problems, rejections }, [
      ...describePlan(plan),
      ...later.map((each) => previewLine(plan.kind, each)),
      ...rejections.map((rejection) => `would be rejected: ${rejection}`),
    ]);
    return rejections.length === 0 ? EXIT.done : EXIT.rejected;
  }
  if (run.options.wait === false) {
    run.print({ plan: planData(plan), problems }, describePlan(plan));
    return EXIT.done;
  }
  const plans: PlanInfo[] = [];
  let ended = plan;
  const follow = async (begun: PlanInfo): Promise<void> => {
    ended = await followPlan(run, begun);
    plans.push(ended);
    run.printLines([outcomeLine(ended)]);
  };
  try {
    await follow(plan);
    for (const { firstSlot: at } of later) {
      if (ended.state !== 'done' || request.action !== 'split') break;
      await follow((await ask(run, { ...request, at, parts: 0 }, false)).plan);
    }
  } catch (error) {
    if (!QuorateError.is(error) || later.length === 0) throw error;
    const message = `${error.message}; ${plans.length} of ${later.length + 1} splits finished, and the rest won't be started`;
    throw new QuorateError(error.code, message, { next: '`quorate shard list` shows the shards' });
  }
  run.printData({ plan: planData(ended), plans: plans.map(planData), problems });
  return ended.state === 'done' ? EXIT.done : EXIT.failed;
}

async function ask(
  run: CommandRun,
  request: SlotMigrationRequest,
  dryRun: boolean,
): Promise<ManageResponse & { readonly plan: PlanInfo }> {
  const { plan, ...rest } = await run.call('manage', { ...request, dryRun, forwarded: false });
  if (plan !== null) return { ...rest, plan };
  throw new QuorateError('OUTCOME_UNKNOWN', 'the coordinator changed after the plan started', {
    next: '`quorate plan list` shows its progress',
  });
}
