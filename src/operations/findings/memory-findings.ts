/**
 * Findings about full memory and evictions. Only the operator knows which keys may be lost, so a command that turns
 * eviction on or off is never among those that can be run as is. The text has it, after its condition.
 * None of these findings advises `--evict never`, because keys that are evicted didn't fit, and would fill the memory.
 */
import { decodeUtf8, encodeUtf8, isSdkKey, numbered } from '../../foundation/base/index.js';
import {
  concernsShards,
  emptyRule,
  patternProblem,
  type PrefixRule,
  type RuleReport,
} from '../../foundation/settings/rules/index.js';
import { ruleArguments, ruleReportsOf, usageOf } from '../node-status.js';
import { bytesText, count } from '../text.js';
import { nodesText, reportOf, type Facts, type NodeFacts, type ReachedLimit } from './facts.js';
import { notice, problem, type Finding, type FindingKind } from './finding.js';

export const SHOW_PREFIXES = 'quorate top --prefixes --once';
const MORE_MEMORY = 'restart the nodes with a higher --memory-max, or add nodes with --join';
/** A rule or prefix with less than this part of the data isn't why memory is full. */
const HOLDER_RATIO_MIN = 1 / 10;
const HOLDERS_NAMED_MAX = 3;
/** The rest of `memory.max` is for the tables' overhead. */
const DATA_RATIO = 7 / 8;

export function* findFullMemory(facts: Facts): Iterable<Finding> {
  const all = facts.nodes.flatMap((node) =>
    (reportOf(node).fullShards ?? []).map((shard) => ({ ...shard, node: node.id })),
  );
  const shardsOf = (full: typeof all): number[] =>
    [...new Set(full.map(({ shard }) => shard))].sort((a, b) => a - b);
  const { size = [], memory = [] } = Object.groupBy(all, ({ limit }) =>
    limit === 'size' ? limit : 'memory',
  );
  if (size.length > 0) {
    const shards = shardsOf(size);
    yield problem(
      'memory_full',
      `the cluster is rejecting writes: ${numbered('shard', shards)} reached the size limit of 3.5 GiB`,
      "more memory doesn't help. Delete keys, turn on eviction for those that are only cached, or split (docs/operations/scaling.md#shard-too-large)",
      ...shards.map((shard) => `quorate shard split ${shard}`),
    );
  }
  if (memory.length === 0) return;
  const holders = holdersOf(facts);
  // A leader may reject writes because of a follower's memory.
  const causes = memory.some(({ isNodeFull }) => isNodeFull)
    ? memory.filter(({ isNodeFull }) => isNodeFull)
    : memory;
  const where = nodesText([...new Set(causes.map(({ node }) => node))]);
  const what = [
    `the cluster is rejecting writes: memory is full in ${count(shardsOf(memory).length, 'shard')}, on ${where}`,
    ...holders.map(({ text }) => text),
  ].join('; ');
  yield lackOfMemory('memory_full', what, `${evictionAdvice(holders, facts)}. Otherwise delete keys`, causes);
}

/** A problem that a higher limit cures. `first` is the advice that needs no more memory. */
export function lackOfMemory(
  kind: FindingKind,
  what: string,
  first: string,
  causes: readonly ReachedLimit[],
): Finding {
  const limits = [...new Set(causes.map(({ limit }) => limit))];
  // A reset doesn't help a node whose own limit is as low.
  if (causes.every(({ isClusterLimit }) => isClusterLimit)) {
    const next = `${first}, or raise the cluster's ${limits.join(' and ')}. To use the nodes' own limits instead`;
    return problem(kind, what, next, ...limits.map((name) => `quorate config reset ${name}`));
  }
  const flags = limits.map((name) => (name === 'memory.max' ? '--memory-max' : '--memory-max-items'));
  const next = `${first}, restart the nodes with a higher ${flags.join(' and ')}, or add nodes with --join. To see what uses the memory`;
  return problem(kind, what, next, SHOW_PREFIXES);
}

/** A rule or prefix that has a large part of the data. */
interface Holder {
  readonly bytes: number;
  readonly text: string;
  /** The rule with which its keys could be evicted, or null if that can't be advised. */
  readonly evicting: PrefixRule | null;
}

/** Largest first. */
function holdersOf(facts: Facts): Holder[] {
  const { prefixes = [] } = facts;
  const rules = rulesIn(facts);
  const protecting = rules.filter(({ evict }) => evict === 'never');
  const ofRules = protecting.map((rule) => ({
    bytes: rule.usedBytes,
    text: `the rule ${ruleArguments(rule)} holds ${bytesText(rule.usedBytes)}`,
    evicting: evictingRule(rule.pattern, rules),
  }));
  const ofPrefixes = prefixes.flatMap(({ prefix, memoryBytes: bytes }) => {
    const pattern = `${decodeUtf8(prefix)}*`;
    const isNamed = prefix.length > 0 && patternProblem(pattern) === null && !pattern.includes('\ufffd');
    if (!isNamed) return [];
    const isProtected = (rule: RuleReport): boolean =>
      covers(rule.pattern, pattern) || (covers(pattern, rule.pattern) && rule.usedBytes > bytes / 2);
    if (protecting.some(isProtected)) return [];
    return {
      bytes,
      text: `${pattern} holds about ${bytesText(bytes)}`,
      evicting: evictingRule(pattern, rules),
    };
  });
  const totalBytes = prefixes.reduce((sum, { memoryBytes }) => sum + memoryBytes, 0);
  return [...ofRules, ...ofPrefixes]
    .filter(({ bytes }) => bytes > HOLDER_RATIO_MIN * totalBytes)
    .sort((a, b) => b.bytes - a.bytes)
    .slice(0, HOLDERS_NAMED_MAX);
}

function covers(pattern: string, other: string): boolean {
  return other.startsWith(pattern.slice(0, -1));
}

/** `quorate rules set` replaces the whole rule, so this keeps its other options. */
function evictingRule(pattern: string, rules: readonly PrefixRule[]): PrefixRule | null {
  const bytes = encodeUtf8(pattern);
  // The SDK decides which of its own keys may go. A dash would start an option, and a backtick would end the command.
  if (isSdkKey(bytes, 0, bytes.length) || /^-|`/.test(pattern)) return null;
  const rule = rules.find((each) => each.pattern === pattern) ?? emptyRule(pattern);
  // A rule that redelivers is for queues.
  return rule.redeliver || rule.evict === 'lfu' || rule.evict === 'lru' ? null : { ...rule, evict: 'lfu' };
}

function evictionAdvice(holders: readonly Holder[], facts: Facts): string {
  const rule = holders.find(({ evicting }) => evicting !== null)?.evicting;
  if (rule) return evictionOf(rule);
  const isOff = facts.settings.get('eviction.policy') === 'none' && !rulesIn(facts).some(concernsShards);
  return isOff && holders.length === 0
    ? 'if all keys are only cached, turn on eviction with `quorate config set eviction.policy lfu`'
    : 'if some keys are only cached, turn on eviction for their prefix (docs/guides/rules.md#choose-an-eviction-policy)';
}

function evictionOf(rule: PrefixRule): string {
  return `if the keys of ${rule.pattern} are only cached, turn on eviction for them with \`quorate rules set ${ruleArguments(rule)}\``;
}

/** Each rule, with its usage across the cluster. */
export function rulesIn({ nodes }: Facts): RuleReport[] {
  const reports = ruleReportsOf(nodes.map(({ status }) => status));
  return [...new Map(reports.map((rule) => [rule.pattern, rule])).values()].map((rule) =>
    usageOf(rule, reports),
  );
}

export function findEvictions({ nodes }: Facts): Finding[] {
  const evictedOn = (node: NodeFacts): number => reportOf(node).recent?.evictedKeys ?? 0;
  const evicting = nodes.filter((node) => evictedOn(node) > 0);
  if (evicting.length === 0) return [];
  const total = evicting.reduce((sum, node) => sum + evictedOn(node), 0);
  return [
    notice(
      'keys_evicted',
      `${nodesText(evicting.map(({ id }) => id))}: ${count(total, 'key')} evicted in the last minute to free memory`,
      `a cache needs no action. To keep more keys, raise the cluster's memory limits if it has any, ${MORE_MEMORY}. To see which prefixes are evicted`,
      SHOW_PREFIXES,
    ),
  ];
}

/** Finds prefixes that have reached their rule's memory limit. */
export function findFullPrefixes(facts: Facts): Finding[] {
  const rules = rulesIn(facts);
  return rules.flatMap((rule) => {
    const { pattern, maxMemoryBytes, maxDiskBytes, usedBytes, diskBytes, fullShards } = rule;
    if (fullShards === 0 || maxMemoryBytes === null) return [];
    const limitBytes = maxMemoryBytes + (maxDiskBytes ?? 0);
    const what =
      `writes to ${pattern} are being rejected: the prefix is full in ${count(fullShards, 'shard')}, ` +
      `and uses ${bytesText(usedBytes + diskBytes)} of ${bytesText(limitBytes)} in total`;
    const evicting = evictingRule(pattern, rules);
    const first = `the limit is divided among the shards. Delete keys with this prefix${evicting === null ? '' : `; ${evictionOf(evicting)}`}`;
    return lackOfPrefixLimit('prefix_full', what, first, facts, rule, rule.fullestShardRatio);
  });
}

/** Like `lackOfMemory`, if more than `ratio` times a rule's limit cures the problem. */
export function lackOfPrefixLimit(
  kind: FindingKind,
  what: string,
  first: string,
  facts: Facts,
  rule: RuleReport,
  ratio: number,
): Finding {
  const { maxDiskBytes, usedBytes } = rule;
  const maxMemoryBytes = rule.maxMemoryBytes ?? 0;
  const raisedBytes = (maxMemoryBytes + (maxDiskBytes ?? 0)) * Math.max(2, Math.floor(ratio) + 1);
  const raised =
    maxDiskBytes === null
      ? { ...rule, maxMemoryBytes: raisedBytes }
      : { ...rule, maxDiskBytes: raisedBytes - maxMemoryBytes };
  if (maxDiskBytes !== null || hasMemoryFor(facts, (dataBytes) => dataBytes - usedBytes + raisedBytes))
    return problem(kind, what, `${first}. Or raise the limit`, `quorate rules set ${ruleArguments(raised)}`);
  const next = `${first}. A higher limit would take memory that other keys use, so add memory before you raise it. To see those keys`;
  return problem(kind, what, next, SHOW_PREFIXES);
}

/** Whether the nodes could hold the data if one copy of it grew like this. It is also true if they have no known limit. */
export function hasMemoryFor({ nodes, cluster }: Facts, grow: (dataBytes: number) => number): boolean {
  const valuesOf = (name: string): number[] => nodes.map(({ metrics }) => metrics?.sum(name) ?? 0);
  const sum = (values: readonly number[]): number => values.reduce((all, value) => all + value, 0);
  const limits = valuesOf('cache_memory_limit_bytes');
  if (cluster === null || limits.includes(0)) return true;
  const copies = Math.min(cluster.replicas, nodes.length);
  return copies * grow(sum(valuesOf('cache_bytes')) / copies) <= DATA_RATIO * sum(limits);
}
