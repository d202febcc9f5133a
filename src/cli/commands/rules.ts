/** `quorate rules`: sets, lists and removes rules by key prefix (docs/guides/rules.md). */
import type { Command } from 'commander';

import { QuorateError } from '../../foundation/base/errors/index.js';
import { describeDurationMs } from '../../foundation/base/units/index.js';
import { orFailure } from '../../operations/cluster.js';
import { shardsWithSlots } from '../../operations/health.js';
import { reportsOn, ruleArguments, ruleReportsOf, usageOf } from '../../operations/node-status.js';
import { bytesText, count } from '../../operations/text.js';
import type { StatusResponse } from '../../foundation/ports/index.js';
import {
  concernsShards,
  describeRule,
  readRule,
  RULE_SETTING,
  rulesOf,
  type PrefixRule,
  type RuleReport,
} from '../../foundation/settings/rules/index.js';
import { alignColumns } from '../output/tables.js';
import type { CommandRun } from '../runtime/command-run.js';
import type { CommandSetup } from '../runtime/command-setup.js';

interface SetOptions {
  readonly ttl?: string;
  readonly maxMemory?: string;
  readonly maxDisk?: string;
  readonly evict?: string;
  readonly redeliver?: true;
  readonly ordered?: true;
  readonly compress?: string;
}

const PATTERN_HELP = "a prefix followed by *, in quotes: 'session:*'";
const SET_HELP = `
A rule applies to new and existing keys in all databases. It completely replaces any rule with the same pattern.
--max-memory is divided among the shards. At that limit, writes are rejected unless --evict allows eviction.
With --max-disk, the least used keys move to disk when the prefix or the node runs out of memory, and move back when they
are accessed. Writes are then rejected, or keys evicted, only once the disk limit is reached too (docs/guides/cold-tier.md).
With --redeliver, a popped element is requeued if the client's node crashes before confirming that it sent the reply.
A job may then run twice, but a node failure can't lose it (docs/guides/rules.md).
With --compress off, values that are written from now on are stored uncompressed. Existing values stay as they are.`;

export function define(rules: Command, { cluster }: CommandSetup): void {
  cluster.define(
    rules.command('list').description('show all rules and how much memory their keys use'),
    list,
    {
      examples: ['quorate rules list'],
      watches: true,
    },
  );
  cluster
    .define(rules.command('set').description('create or replace the rule for a prefix'), set, {
      examples: [
        "quorate rules set 'tenant7:*' --max-memory 1gb",
        "quorate rules set 'session:*' --ttl 30m --max-memory 1gb --evict lru",
        "quorate rules set 'lock:*' --evict never",
        "quorate rules set 'queue:*' --evict never --redeliver",
        "quorate rules set 'event:*' --ordered",
        "quorate rules set 'secret:*' --compress off",
        "quorate rules set 'page:*' --max-memory 1gb --max-disk 20gb --evict lfu",
      ],
      asks: true,
    })
    .argument('<PATTERN>', PATTERN_HELP)
    .option('--ttl <TIME>', 'maximum TTL; also applies to keys written without a TTL')
    .option('--max-memory <SIZE>', 'memory limit for these keys across the cluster, not counting replication')
    .option(
      '--max-disk <SIZE>',
      'how much data can move to disk when memory is full, across the cluster, not counting replication',
    )
    .option('--evict <POLICY>', 'never, lfu, lru, or volatile-lru (lru among keys with a TTL)')
    .option('--redeliver', "requeue a popped element if the client's node crashes before it replies")
    .option('--ordered', 'index these keys for fast range scans, which takes extra memory')
    .option(
      '--compress <off>',
      "don't compress these keys' values, so that their size reveals less about secrets",
    )
    .addHelpText('after', SET_HELP);
  cluster
    .define(
      rules.command('remove').description('remove a rule; existing keys and their TTLs are kept'),
      remove,
      {
        examples: ["quorate rules remove 'session:*'"],
      },
    )
    .argument('<PATTERN>', PATTERN_HELP);
}

async function readRules(run: CommandRun): Promise<PrefixRule[]> {
  const { settings } = await run.call('config', { action: 'list', name: RULE_SETTING, value: '' });
  return rulesOf(settings);
}

async function set(
  run: CommandRun,
  pattern: string,
  { ttl, maxMemory, maxDisk, evict, redeliver, ordered, compress }: SetOptions,
): Promise<void> {
  const given = Object.entries({
    ttl,
    'max-memory': maxMemory,
    'max-disk': maxDisk,
    evict,
    redeliver,
    ordered,
    compress,
  }).filter(([, value]) => value !== undefined);
  const read = readRule(pattern, given.map((option) => option.join('=')).join(' '));
  if (!read.ok)
    throw new QuorateError('INVALID_ARGUMENT', read.problem, {
      next: '`quorate rules set --help` has examples',
    });
  const { rule } = read;
  const former = (await readRules(run)).find((other) => other.pattern === pattern);
  const losses = lossesOf(rule, former);
  if (losses.length > 0)
    await run.confirm(`keys that match ${pattern}, including existing keys, ${losses.join(' and ')}`);
  await run.call('config', { action: 'set', name: RULE_SETTING + pattern, value: describeRule(rule) });
  run.print(rule, [
    `set ${ruleArguments(rule)}`,
    ...(former === undefined ? [] : [`was ${ruleArguments(former)}`]),
  ]);
}

/** Describes how the new rule can delete keys that the previous rule kept, or compress those that it kept plain. */
function lossesOf(
  { ttlMs, maxMemoryBytes, maxDiskBytes, evict, ordered, compress }: PrefixRule,
  former: PrefixRule | undefined,
): string[] {
  const losses: string[] = [];
  if (ttlMs !== null && ttlMs < (former?.ttlMs ?? Infinity))
    losses.push(`will expire within ${describeDurationMs(ttlMs)}`);
  const isLower =
    (maxMemoryBytes ?? Infinity) < (former?.maxMemoryBytes ?? Infinity) ||
    (maxDiskBytes ?? 0) < (former?.maxDiskBytes ?? 0);
  const evictsMore = evict === null ? former?.evict === 'never' : evict !== former?.evict || isLower;
  if (evict !== 'never' && evictsMore) losses.push('may be evicted');
  if (ordered && former?.ordered !== true)
    losses.push(
      "will be indexed, which causes evictions or rejected writes if the index doesn't fit in memory",
    );
  if (compress === null && former?.compress === 'off')
    losses.push('may be compressed when they are next written');
  return losses;
}

async function remove(run: CommandRun, pattern: string): Promise<void> {
  const rule = (await readRules(run)).find((other) => other.pattern === pattern);
  if (rule === undefined)
    throw new QuorateError('INVALID_ARGUMENT', `there is no rule for "${pattern}"`, {
      next: '`quorate rules list` shows the rules',
    });
  await run.call('config', { action: 'reset', name: RULE_SETTING + pattern, value: '' });
  run.print(rule, [`removed ${ruleArguments(rule)}`]);
}

async function list(run: CommandRun): Promise<void> {
  const stored = await readRules(run);
  const cluster = await run.call('cluster', { forwarded: false });
  const shards = shardsWithSlots(cluster).length;
  if (stored.length === 0)
    return run.print({ shards, rules: [] }, [
      'there are no rules; create one with `quorate rules set`. `quorate top --prefixes` shows what uses the memory',
    ]);
  const nodes = cluster.nodes.filter(({ state, isAlive }) => isAlive && state !== 'removed');
  const reports = ruleReportsOf(
    await Promise.all(nodes.map(({ id, addresses }) => statusOf(run, id, addresses.grpc))),
  );
  const rules = stored.map((rule) => usageOf(rule, reports));
  const hasTier = rules.some(({ maxDiskBytes, coldKeys }) => maxDiskBytes !== null || coldKeys > 0);
  const ofTier = hasTier ? ['DISK LIMIT', 'ON DISK', 'COLD KEYS'] : [];
  const hasQueues = rules.some(({ redeliver }) => redeliver);
  const ofQueues = hasQueues ? ['REDELIVER'] : [];
  const hasIndexes = rules.some(({ ordered }) => ordered);
  const hasPlain = rules.some(({ compress }) => compress === 'off');
  const stateOf = (rule: RuleReport): string =>
    stateText(rule, shards, reportsOn(rule, reports).length, nodes.length);
  const head = [
    'PATTERN',
    'TTL',
    'EVICT',
    ...ofQueues,
    ...(hasIndexes ? ['INDEX'] : []),
    ...(hasPlain ? ['COMPRESS'] : []),
    'LIMIT',
    'USED',
    'KEYS',
    ...ofTier,
    'FULLEST SHARD',
    'STATE',
  ];
  run.print(
    { shards, rules: stored.map((rule, i) => (concernsShards(rule) ? rules[i] : rule)) },
    alignColumns([
      head,
      ...rules.map((rule) => [...rowOf(rule, { hasTier, hasQueues, hasIndexes, hasPlain }), stateOf(rule)]),
    ]),
  );
}

async function statusOf(run: CommandRun, id: number, address: string): Promise<StatusResponse | null> {
  const status = await orFailure(run.statusOfNode(id, address));
  if (!QuorateError.is(status)) return status;
  run.printNote(`shards led by node ${id} are not counted: ${status.message}`);
  return null;
}

function stateText(rule: RuleReport, shards: number, informedNodes: number, nodes: number): string {
  const { appliedShards, fullShards, indexingShards } = rule;
  if (fullShards > 0) return `full in ${count(fullShards, 'shard')}`;
  if (concernsShards(rule) && appliedShards < shards)
    return `active in ${appliedShards} of ${count(shards, 'shard')}`;
  if (rule.compress === 'off' && informedNodes < nodes)
    return `active on ${informedNodes} of ${count(nodes, 'node')}`;
  return indexingShards > 0 ? `indexing in ${count(indexingShards, 'shard')}` : 'active';
}

/** The columns that are shown only if a rule needs them. */
type OptionalColumns = Readonly<Record<'hasTier' | 'hasQueues' | 'hasIndexes' | 'hasPlain', boolean>>;

function rowOf(rule: RuleReport, { hasTier, hasQueues, hasIndexes, hasPlain }: OptionalColumns): string[] {
  const { ttlMs, maxMemoryBytes, maxDiskBytes } = rule;
  const counted = (text: string): string => (concernsShards(rule) ? text : '-');
  return [
    rule.pattern,
    ttlMs === null ? '-' : describeDurationMs(ttlMs),
    rule.evict ?? '-',
    ...(hasQueues ? [rule.redeliver ? 'yes' : '-'] : []),
    ...(hasIndexes ? [rule.ordered ? bytesText(rule.indexBytes) : '-'] : []),
    ...(hasPlain ? [rule.compress ?? '-'] : []),
    maxMemoryBytes === null ? '-' : bytesText(maxMemoryBytes),
    counted(bytesText(rule.usedBytes)),
    counted(String(rule.keys)),
    ...(hasTier
      ? [
          maxDiskBytes === null ? '-' : bytesText(maxDiskBytes),
          counted(bytesText(rule.diskBytes)),
          counted(String(rule.coldKeys)),
        ]
      : []),
    (maxMemoryBytes ?? maxDiskBytes) === null ? '-' : `${Math.round(100 * rule.fullestShardRatio)} %`,
  ];
}
