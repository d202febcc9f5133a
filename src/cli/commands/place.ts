/** `quorate place`: keeps the keys of a prefix, a database or a job queue in one shard (docs/guides/placement.md). */
import { Argument, InvalidArgumentError, type Command } from 'commander';

import { QuorateError } from '../../foundation/base/errors/index.js';
import {
  areSameKeys,
  describeAutomatic,
  describePlaced,
  PLACEMENT_PRESETS,
  type PlacedKeys,
} from '../../foundation/base/index.js';
import { ruleArguments } from '../../operations/node-status.js';
import { place, protectQueue } from '../../operations/placements.js';
import type { PlaceRequest, PlaceResponse } from '../../foundation/ports/index.js';
import { outcomeLine } from '../output/cluster-text.js';
import { alignColumns } from '../output/tables.js';
import type { CommandRun } from '../runtime/command-run.js';
import type { CommandSetup } from '../runtime/command-setup.js';
import { followPlanWithId } from '../runtime/plans.js';

interface PlaceOptions {
  readonly shard?: number;
  readonly database?: number;
  readonly prefix?: string;
}

/** The timeout is long because the cluster reads the names of all keys to choose a shard. */
const CHANGE = { timeoutMs: 600_000 };
const SHARD_HELP =
  'the shard to use (default: the shard that has most of the keys, or else one with few placements)';
const GROUP_HELP = `
A placement keeps all keys with a prefix, or all keys of a database, in one shard. Scripts that use keys without declaring
them, such as BullMQ's, require this, and the cluster places their keys automatically. Transactions and multi-key commands
work across shards, but are faster within one. Existing keys are moved while clients keep writing, and the command shows
the progress. It is safe to run the command again. See docs/guides/placement.md.`;

export function define(group: Command, { cluster }: CommandSetup): void {
  group.addHelpText('after', GROUP_HELP);
  for (const [name, preset] of Object.entries(PLACEMENT_PRESETS)) {
    const command = group
      .command(name)
      .description(
        `set up ${preset.title}: place ${describePlaced(preset)}, never evict its keys, and redeliver jobs`,
      );
    const ofDatabase = preset.database !== undefined;
    cluster.define(
      command,
      (run, options: PlaceOptions) => addQueue(run, keysOfPreset(preset, options), options),
      {
        ...CHANGE,
        examples: [
          `quorate place ${name} ${ofDatabase ? '--database 1' : '--prefix jobs:'}`,
          `quorate place ${name}`,
        ],
      },
    );
    if (ofDatabase)
      command.option('--database <N>', `the database that ${preset.title} uses (default: 0)`, number);
    else command.option('--prefix <PREFIX>', `the queue's key prefix (default: ${preset.prefix})`, prefixOf);
    command.option('--shard <ID>', SHARD_HELP, number);
  }
  cluster
    .define(
      group.command('prefix').description('keep all keys with a prefix in one shard, in every database'),
      (run, prefix: string, options: PlaceOptions) => add(run, { prefix }, options),
      {
        ...CHANGE,
        examples: ['quorate place prefix limiter: --shard 3', 'quorate place prefix spring:session:'],
      },
    )
    .argument('<PREFIX>', 'the key prefix', prefixOf)
    .option('--shard <ID>', SHARD_HELP, number);
  cluster
    .define(
      group.command('database').description('keep all keys of a database in one shard'),
      (run, database: number, options: PlaceOptions) => add(run, { database, prefix: '' }, options),
      { ...CHANGE, examples: ['quorate place database 1'] },
    )
    .argument('<N>', 'the database number that clients pass to SELECT, from 0 to 15', number)
    .option('--shard <ID>', SHARD_HELP, number);
  cluster.define(group.command('list').description('show all placements and their shards'), list, {
    examples: ['quorate place list'],
    watches: true,
  });
  cluster
    .define(
      group.command('remove').description('remove a placement and spread its keys over all shards again'),
      remove,
      {
        ...CHANGE,
        examples: [
          'quorate place remove bullmq',
          'quorate place remove database 1',
          'quorate place remove prefix jobs:',
        ],
      },
    )
    .addArgument(
      new Argument('<KIND>', 'the kind of placement').choices([
        'prefix',
        'database',
        'key',
        ...Object.keys(PLACEMENT_PRESETS),
      ]),
    )
    .argument('[VALUE]', 'the prefix, the database number or the key');
}

function number(text: string): number {
  if (!/^\d{1,9}$/.test(text)) throw new InvalidArgumentError('expected a whole number');
  return Number(text);
}

/** In rules, a prefix is written with a trailing `*`, so accept that form too. */
function prefixOf(text: string): string {
  return text.replace(/\*$/, '');
}

function keysOfPreset(
  preset: PlacedKeys,
  { database = preset.database, prefix = preset.prefix }: PlaceOptions,
): PlacedKeys {
  return { database, prefix };
}

/** Changes a placement, and shows the progress while existing keys are moved. */
async function change(run: CommandRun, request: PlaceRequest): Promise<PlaceResponse> {
  const begun = await place(run, { ...request, noWait: true });
  if (begun.plan === undefined) return begun;
  const ended = await followPlanWithId(run, begun.plan, 'place');
  if (ended.state !== 'done')
    throw new QuorateError('REJECTED', outcomeLine(ended), {
      next: 'fix the cause, and run the command again',
    });
  // Repeating the request changes nothing, but it returns only once every reachable node has seen the change.
  return { ...(await place(run, request)), isChanged: true };
}

async function add(run: CommandRun, keys: PlacedKeys, { shard }: PlaceOptions): Promise<void> {
  const response = await change(run, { action: 'add', ...keys, shard });
  const { result, line } = outcomeOf(response, keys);
  run.print(result, [line]);
}

async function addQueue(run: CommandRun, keys: PlacedKeys, { shard }: PlaceOptions): Promise<void> {
  const isQueue = keys.database !== undefined;
  const { result, line } = outcomeOf(await change(run, { action: 'add', ...keys, shard, isQueue }), keys);
  const rule = isQueue ? null : await protectQueue(run, keys.prefix);
  const source = rule === null ? '' : ` (rule ${ruleArguments(rule)})`;
  run.print({ ...result, rule }, [line, `its keys are never evicted, and jobs are redelivered${source}`]);
}

function outcomeOf(
  { placements, isChanged }: PlaceResponse,
  keys: PlacedKeys,
): { result: object; line: string } {
  const placement = placements.find((each) => areSameKeys(each, keys));
  if (placement === undefined)
    throw new QuorateError(
      'REJECTED',
      `the placement of ${describePlaced(keys)} was removed by a concurrent request`,
    );
  const line = `${describePlaced(keys)} ${isChanged ? 'is now' : 'was already'} placed in shard ${placement.shard}`;
  return { result: { ...placement, isChanged }, line };
}

async function remove(run: CommandRun, kind: string, value: string | undefined): Promise<void> {
  const preset = PLACEMENT_PRESETS[kind];
  const isValid =
    preset === undefined
      ? value !== undefined && (kind !== 'database' || /^\d{1,9}$/.test(value))
      : value === undefined;
  if (!isValid)
    throw new QuorateError(
      'INVALID_ARGUMENT',
      'expected `prefix PREFIX`, `database N`, `key KEY`, or the name of a job queue',
      {
        next: '`quorate place list` shows the placements',
      },
    );
  const keys: PlacedKeys =
    kind === 'key'
      ? { prefix: value ?? '', isExact: true }
      : keysOfPreset(
          preset ??
            (kind === 'prefix' ? { prefix: prefixOf(value ?? '') } : { database: Number(value), prefix: '' }),
          {},
        );
  const { isChanged } = await change(run, { action: 'remove', ...keys });
  const hasRule = preset !== undefined && keys.database === undefined;
  run.print({ ...keys, isChanged }, [
    `${describePlaced(keys)} ${isChanged ? 'is no longer' : 'was not'} placed`,
    ...(hasRule ? [`its rule was kept; to remove that too: quorate rules remove '${keys.prefix}*'`] : []),
  ]);
}

async function list(run: CommandRun): Promise<void> {
  const { placements } = await run.call('place', { action: 'list', prefix: '' });
  if (placements.length === 0)
    return run.print({ placements }, [
      'there are no placements: `quorate place --help` shows how to add one',
    ]);
  const rows = placements.map((each) => [
    describePlaced(each),
    String(each.shard),
    String(each.slot),
    each.isQueue
      ? 'keys are never evicted, jobs are redelivered'
      : each.automatic === undefined
        ? '-'
        : describeAutomatic(each.automatic),
  ]);
  run.print({ placements }, alignColumns([['KEYS', 'SHARD', 'SLOT', 'OPTIONS'], ...rows]));
}
