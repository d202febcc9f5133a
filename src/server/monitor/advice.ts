/**
 * Turns the nodes' measurements into advice for `quorate doctor` and the console. Pure. There is no advice based on
 * fewer than `READS_MIN` reads, or for gains too small to notice.
 */
import { describeByteSize, describeDurationMs } from '../../foundation/base/units/index.js';
import {
  count,
  isSdkKey,
  decodeUtf8,
  describeLink,
  describePlaced,
  EMPTY_BYTES,
  encodeUtf8,
  must,
  SLOT_COUNT,
  slotCountOf,
  placeCommandOf,
  placeCommandsOf,
  placementProblem,
  segmentOf,
  widestLink,
  type LinkedKeys,
} from '../../foundation/base/index.js';
import { MEMORY_FACTORS, sumByPrefix, type PrefixCounts } from '../../shard/kv/index.js';
import { SHARD_BYTES_MAX } from '../../shard/store/index.js';
import { placementsOf, shardWithId, wantedReplicas, type MetaState } from '../../cluster/meta/index.js';
import type {
  Advice,
  AdviceResponse,
  LimitUsage,
  ShardUsage,
  UsageResponse,
} from '../../foundation/ports/index.js';
import {
  clusterSettingsOf,
  describeRule,
  rulesOf,
  type PrefixRule,
} from '../../foundation/settings/index.js';
import {
  SMALLER_PERCENT_MIN,
  withLink,
  SPREAD_BYTES_RATIO,
  SPREAD_LOAD_RATIO,
  tooLargeBytes,
} from '../../cluster/coordinator/index.js';
import { rankLimits, SLOT_HORIZON_SECONDS } from './forecasts.js';
import { shardAdvice } from './shard-advice.js';
import { mostConflicts } from './transaction-watch.js';

const READS_MIN = 1000;
/** More memory is recommended only if it would turn at least this fraction of all reads into hits. */
const GAIN_MIN = 0.01;
/** A prefix's misses are reported only if at least this fraction of its reads miss for a known cause. */
const MISSES_MIN = 0.1;
/** A longer TTL is recommended only if at least this fraction of a prefix's reads miss because the key has expired. */
const EXPIRED_MIN = 0.05;
/**
 * The extra hits are estimated for several memory sizes (`MEMORY_FACTORS`). The advice recommends the smallest size
 * that gains at least this fraction of the hits that the best size gains.
 */
const ENOUGH_GAIN = 0.8;
/**
 * A TTL is too short if multiplying it by `TTL_FACTOR` would avoid at least `TTL_SAVING_MIN` of the misses that are
 * caused by expiration.
 */
const TTL_FACTOR = 4;
const TTL_SAVING_MIN = 0.5;
/** Evictions are worth advice only if they cause this many misses, and `GAIN_MIN` of the prefix's reads. */
const EVICTED_MISSES_MIN = 100;
/** A prefix that evicts keys to stay within its limit uses at least this part of it. */
const REACHED_RATIO = 3 / 4;
/** Lock conflicts below this total or this rate aren't worth mentioning. */
const CONFLICTS_MIN = 100;
const CONFLICTS_PER_SECOND_MIN = 1;
const PREFIXES_NAMED_MAX = 3;
const SHARDS_NAMED_MAX = 5;
const DISK_HORIZON_SECONDS = 7 * 86_400;

interface Facts {
  readonly nodes: readonly UsageResponse[];
  readonly state: MetaState;
  readonly prefixes: readonly PrefixCounts[];
  readonly rules: readonly PrefixRule[];
  readonly windowMs: number;
  readonly limits: readonly LimitUsage[];
}

export function adviceFor(
  nodes: readonly UsageResponse[],
  state: MetaState,
): Omit<AdviceResponse, 'silentNodes'> {
  const prefixes = sumByPrefix(nodes.flatMap((node) => node.prefixes));
  const windowMs = Math.max(0, ...nodes.map((node) => node.windowMs));
  const limits = rankLimits(
    nodes.flatMap((node) => node.limits),
    state,
  );
  const facts = { nodes, limits, state, prefixes, rules: rulesOf(state.settings), windowMs };
  const advisers = [
    fillingSlots,
    unsplitShards,
    splitsAndMerges,
    mostConflicting,
    fillingDisks,
    moreMemory,
    mostMisses,
    shortTtls,
    mostEvicted,
  ];
  return { advice: advisers.flatMap((advise) => advise(facts)), windowMs, firstLimit: limits[0] };
}

/** Reports shards that should be split but can't be, and shards that are too large even though they can be split. */
function unsplitShards({ nodes, state }: Facts): Advice[] {
  const settings = clusterSettingsOf(state);
  const { splitsAutomatically, splitBytes, splitLoad } = settings;
  // With automatic splits, also report shards that haven't reached `splitBytes` or `splitLoad`, because the balancer
  // splits smaller shards too, to fill empty nodes.
  const bytesMin = splitBytes * (splitsAutomatically ? SPREAD_BYTES_RATIO : 1);
  const loadMin = splitLoad * (splitsAutomatically ? SPREAD_LOAD_RATIO : 1);
  const needsOperator = (link: LinkedKeys): boolean =>
    !settings.placesAutomatically || typeof withLink(placementsOf(state), link, link.usedMs) === 'string';
  const adviseOn = ({ shard, bytes, load, bySize, links }: ShardUsage): Advice[] => {
    const isTooLarge = bytes >= tooLargeBytes(settings);
    const kind = isTooLarge ? 'shard_too_large' : 'split_blocked';
    const figures = isTooLarge
      ? `it holds ${sizeText(bytes)} and will reject writes at 3.5 GiB`
      : `it holds ${sizeText(bytes)} and serves ${load} key operations per second`;
    const link = widestLink(links.filter(needsOperator));
    if (bytes >= splitBytes && bySize !== undefined && bySize.smallerPercent < SMALLER_PERCENT_MIN) {
      const what = `${figures}. A split can't help, because nearly all of its data is in one slot`;
      const next = 'delete keys, or spread them over more hash tags or placements. To see the keys';
      return [about(kind, `shard ${shard}`, what, next, ['quorate top --keys --once'])];
    }
    if (link !== undefined && (bytes >= bytesMin || load >= loadMin)) {
      const what = `${figures}. It can't be split, because scripts use these keys without declaring them`;
      const next =
        'give these keys hash tags, or place them in one slot so that the rest of the shard can be split';
      const advice = about(kind, `shard ${shard}, ${describeLink(link)}`, what, next, placeCommandsOf(link));
      return [{ ...advice, prefix: encodeUtf8(segmentOf(link)) }];
    }
    return isTooLarge
      ? [about(kind, `shard ${shard}`, figures, 'split it', [`quorate shard split ${shard}`])]
      : [];
  };
  const largestFirst = nodes.flatMap(({ shards }) => shards).sort((a, b) => b.bytes - a.bytes);
  return largestFirst.flatMap(adviseOn).slice(0, SHARDS_NAMED_MAX);
}

function splitsAndMerges({ nodes, state, windowMs }: Facts): Advice[] {
  const settings = clusterSettingsOf(state);
  return shardAdvice({
    nodes,
    settings,
    mergesAutomatically: (id) => settings.splitsAutomatically && shardWithId(state, id)?.isAutomatic === true,
    replicas: wantedReplicas(state),
    windowMs,
    sizeText,
  });
}

/**
 * Recommends placing the prefix with the most lock conflicts in one shard. Single-shard transactions take no locks, so
 * this eliminates the conflicts of transactions that stay within the prefix.
 */
function mostConflicting({ nodes, state }: Facts): Advice[] {
  const usages = nodes.flatMap(({ conflicts }) => conflicts ?? []);
  const total = usages.reduce((all, usage) => all + usage.total, 0);
  const windowMs = Math.max(0, ...usages.map((usage) => usage.windowMs));
  const [most] = mostConflicts(
    usages.flatMap(({ prefixes }) => prefixes),
    ({ prefix }) => prefix,
  );
  const conflictsMin = Math.max(CONFLICTS_MIN, (CONFLICTS_PER_SECOND_MIN * windowMs) / 1000);
  if (most === undefined || most.conflicts < conflictsMin || most.conflicts <= total / 2) return [];
  const prefix = encodeUtf8(most.prefix);
  const isPlaceable = placementProblem({ prefix: most.prefix }) === null && isApplicationPrefix(prefix);
  if (!isPlaceable || placementsOf(state).list.some((placed) => placed.prefix === most.prefix)) return [];
  const what =
    `in the last ${timeText(windowMs)}, about ${most.conflicts} commands found these keys locked by a cross-shard transaction, ` +
    `which is ${percent(most.conflicts, total)} of all lock conflicts`;
  const next =
    "single-shard transactions take no locks. If these keys and their load fit in one shard, place them together; otherwise, give each transaction's keys a common hash tag";
  const advice = about('prefix_conflicts', patternOf(prefix), what, next, [placeCommandOf(most.prefix, 0)]);
  return [{ ...advice, prefix }];
}

function fillingSlots({ limits }: Facts): Advice[] {
  const adviseOn = (limit: LimitUsage): Advice[] => {
    const { kind, shard, slot, prefix, database, used, max, growthPerHour, secondsLeft = Infinity } = limit;
    if (kind !== 'slot' || secondsLeft >= SLOT_HORIZON_SECONDS) return [];
    const isPlaced = prefix !== '' || database !== undefined;
    const isMemory = max < SHARD_BYTES_MAX;
    const what =
      `it will fill ${isMemory ? `the memory of node ${limit.node}` : 'its shard'} in about ${timeText(1000 * Math.max(1, secondsLeft))}, and writes will then be rejected. ` +
      `Slot ${slot} in shard ${shard} holds ${sizeText(used)} of at most ${sizeText(max)}, and grows by ${sizeText(growthPerHour)} per hour. No split can divide a slot`;
    const spread = isPlaced
      ? 'replace the placement with narrower ones, such as one per queue'
      : 'spread the data over more keys or hash tags';
    const next = `if it is a queue, check its workers. Otherwise delete data, ${isMemory ? 'raise memory.max, ' : ''}or ${spread}. To see the largest keys`;
    const subject = isPlaced
      ? `the placement of ${prefix === '' ? describePlaced(limit) : patternOf(encodeUtf8(prefix))}`
      : `slot ${slot}`;
    return [
      {
        ...about('slot_filling', subject, what, next, ['quorate top --keys --once']),
        prefix: encodeUtf8(prefix),
      },
    ];
  };
  return limits.flatMap(adviseOn).slice(0, SHARDS_NAMED_MAX);
}

function fillingDisks({ limits, state }: Facts): Advice[] {
  const filling = new Set(limits.filter(isDiskFilling).map(({ node }) => node));
  // If the other disks are filling too, the moved replicas would only fill them sooner.
  const others = state.nodes.filter(({ id, state }) => state === 'up' && !filling.has(id));
  const canDrain = others.length >= wantedReplicas(state);
  return limits.filter(isDiskFilling).map(({ node, used, max, growthPerHour, secondsLeft = 0 }) => {
    const what =
      `its disk will be full in about ${timeText(1000 * secondsLeft)}, and it will then reject writes: ` +
      `${sizeText(max - used)} left, filling at ${sizeText(growthPerHour)} per hour`;
    const next = `free up or add disk space, or ${canDrain ? 'move its replicas to other nodes' : 'add nodes with --join'}`;
    return about('disk_filling', `node ${node}`, what, next, canDrain ? [`quorate node drain ${node}`] : []);
  });
}

function isDiskFilling({ kind, secondsLeft = 0 }: LimitUsage): boolean {
  return kind === 'disk' && secondsLeft > 0 && secondsLeft < DISK_HORIZON_SECONDS;
}

function moreMemory(facts: Facts): Advice[] {
  // The estimate assumes that a larger cache keeps the keys in use. It is close for `lru`, and tends to be low for `lfu`.
  // `volatile-ttl` ignores their use, and gains less.
  if (clusterSettingsOf(facts.state).evictionPolicy === 'volatile-ttl') return [];
  const { prefixes } = facts;
  const reads = sum(prefixes, (row) => row.reads);
  const hits = reads - sum(prefixes, (row) => row.misses);
  // More node memory doesn't help a prefix that is limited by its own rule.
  const helped = prefixes.filter((row) => evictingRuleOf(row, facts) === undefined);
  const gains = MEMORY_FACTORS.map((_, at) =>
    sum(helped, (row) => Math.min(row.misses, row.savedMisses[at] ?? 0)),
  );
  const most = Math.max(...gains);
  if (reads < READS_MIN || most < GAIN_MIN * reads) return [];
  const rates = gains.map((gain, at) => `${percent(hits + gain, reads)} with ${MEMORY_FACTORS[at]} times`);
  const what = `the hit rate is ${percent(hits, reads)}; it would be about ${rates.join(', ')} the memory`;
  const factor = MEMORY_FACTORS[gains.findIndex((gain) => gain >= ENOUGH_GAIN * most)] as number;
  return [about('more_memory', 'the cluster', what, ...raiseMemory(facts, factor))];
}

/**
 * Describes how to raise the memory limit. The lower of the cluster's limit and a node's own limit applies, so either
 * or both may have to be raised.
 */
function raiseMemory({ nodes, state }: Facts, factor: number): [next: string, commands: string[]] {
  const settings = clusterSettingsOf(state);
  const limits = [
    { field: 'memoryBytesMax', name: 'memory.max', flag: '--memory-max', text: sizeText },
    { field: 'memoryItemsMax', name: 'memory.maxItems', flag: '--memory-max-items', text: String },
  ] as const;
  const commands: string[] = [];
  const flags: string[] = [];
  for (const { field, name, flag, text } of limits) {
    const ofCluster = settings[field] || Infinity;
    const ofNodes = Math.min(...nodes.map((node) => node[field] || Infinity));
    const wanted = Math.ceil(factor * Math.min(ofCluster, ofNodes));
    if (ofCluster < wanted) commands.push(`quorate config set ${name} ${text(wanted)}`);
    if (ofNodes < wanted) flags.push(`${flag} ${text(wanted)}`);
  }
  const how =
    flags.length === 0 ? '' : `: add nodes, or start each node with \`quorate server ${flags.join(' ')}\``;
  return [`give the cluster ${factor} times the memory${how}`, commands];
}

/** The known reasons why a prefix's reads miss, each with its remedy. */
const MISS_CAUSES: readonly {
  readonly text: string;
  readonly missesOf: (row: PrefixCounts) => number;
  readonly remedy: (row: PrefixCounts, facts: Facts) => [next: string, commands: string[]];
}[] = [
  { text: 'were evicted', missesOf: (row) => row.evictedMisses, remedy: keepFromEviction },
  {
    text: 'had expired',
    missesOf: (row) => row.expiredMisses + row.staleMisses,
    remedy: (row, facts) =>
      row.expiredMisses >= row.staleMisses ? lengthenTtl(row, facts) : [SERVE_STALE, []],
  },
  {
    text: 'had an invalidated tag',
    missesOf: (row) => row.invalidatedMisses,
    remedy: () => [NARROW_TAGS, []],
  },
  { text: 'were unreadable', missesOf: (row) => row.unreadableMisses, remedy: () => [SEPARATE_SHAPES, []] },
];
const SERVE_STALE =
  "if older values are acceptable, raise the namespace's `ttl` or `staleWhileRevalidate` in the application";
const NARROW_TAGS =
  'have the application invalidate less often, or use narrower tags, such as one for each record. ' +
  'If older values are acceptable during a reload, use `invalidateTag(tag, { soft: true })`';
const SEPARATE_SHAPES =
  "the values don't match the codec or schema of their reader, and the SDK's `unreadable` event says how. " +
  'If two releases share the namespace, give each shape its own `version`';

/**
 * Only misses with a known cause lead to advice. Many programs look for keys that needn't exist, such as sessions and
 * locks, and no setting would turn those reads into hits.
 */
function mostMisses(facts: Facts): Advice[] {
  const explained = (row: PrefixCounts): number =>
    MISS_CAUSES.reduce((all, { missesOf }) => all + missesOf(row), 0);
  // A read that waits for a load has the same cause as the miss that began the load.
  const firstMisses = (row: PrefixCounts): number =>
    Math.max(1, row.misses - row.loadingMisses, explained(row));
  const avoidable = (row: PrefixCounts): number => (row.misses * explained(row)) / firstMisses(row);
  const allMisses = sum(facts.prefixes, (row) => row.misses);
  const missing = facts.prefixes.filter(
    (row) => row.reads >= READS_MIN && avoidable(row) >= MISSES_MIN * row.reads,
  );
  return mostBy(missing, avoidable).map((row) => {
    const { reads, misses, prefix, tag, invalidatedMisses } = row;
    const whole = firstMisses(row);
    const causes = MISS_CAUSES.filter(({ missesOf }) => missesOf(row) > 0).sort(
      (a, b) => b.missesOf(row) - a.missesOf(row),
    );
    const main = must(causes[0], 'a cause');
    const shares = causes.map(({ text, missesOf }) => `${percent(missesOf(row), whole)} ${text}`);
    const what =
      `${percent(misses, reads)} of its reads miss, which is ${percent(misses, allMisses)} of all misses. ` +
      `Of the missed keys, ${shares.join(', ')}, and ${percent(whole - explained(row), whole)} were deleted or not written recently`;
    const advice = aboutPrefix('prefix_misses', row, what, ...main.remedy(row, facts));
    // Only the subject is hidden from a user who may not read the prefix, and only if there is a prefix.
    const namesTag = tag !== '' && prefix.length > 0 && main.missesOf(row) === invalidatedMisses;
    return namesTag
      ? { ...advice, subject: `${advice.subject}, with tags such as '${printable(tag)}'` }
      : advice;
  });
}

/**
 * Finds prefixes whose TTL is too short. A key lives for its TTL, and is then absent until the next read. Each such
 * cycle has one miss, so longer cycles mean fewer misses.
 */
function shortTtls(facts: Facts): Advice[] {
  const saving = ({ ttlMsSum, lateMsSum }: PrefixCounts): number =>
    1 - (ttlMsSum + lateMsSum) / (TTL_FACTOR * ttlMsSum + lateMsSum);
  const isShort = (row: PrefixCounts): boolean =>
    row.reads >= READS_MIN && row.expiredMisses >= EXPIRED_MIN * row.reads && saving(row) >= TTL_SAVING_MIN;
  return mostBy(facts.prefixes.filter(isShort), (row) => row.expiredMisses).map((row) => {
    const { reads, misses, expiredMisses, lateMsSum } = row;
    const expired = Math.min(misses, expiredMisses);
    const what =
      `${percent(expired, reads)} of its reads miss because the key has expired. The keys have a TTL of ${timeText(ttlMsOf(row))} ` +
      `and are read again ${timeText(lateMsSum / expiredMisses)} after they expire. ` +
      `With a TTL of ${timeText(TTL_FACTOR * ttlMsOf(row))}, about ${percent(expired * (1 - saving(row)), reads)} would miss`;
    return aboutPrefix('ttl_short', row, what, ...lengthenTtl(row, facts));
  });
}

function lengthenTtl(row: PrefixCounts, facts: Facts): [next: string, commands: string[]] {
  const ttlMs = ttlMsOf(row);
  const rule = rulesFor(row, facts).find((each) => each.ttlMs !== null && each.ttlMs <= 1.1 * ttlMs);
  const condition = 'if older values are acceptable';
  if (rule !== undefined && rule.ttlMs !== null) {
    const command = ruleCommand({ ...rule, ttlMs: TTL_FACTOR * rule.ttlMs });
    const cost = `${condition}, and there is memory for up to ${TTL_FACTOR} times the keys`;
    return rule.pattern.length < patternOf(row.prefix).length
      ? [
          `the rule for ${rule.pattern} sets this TTL for other keys too; ${cost} of all of them, raise it with \`${command}\``,
          [],
        ]
      : [`${cost}, raise the TTL in the prefix's rule`, [command]];
  }
  const seconds = Math.ceil((TTL_FACTOR * ttlMs) / 1000);
  return [`the application sets this TTL; ${condition}, have it write \`SET key value EX ${seconds}\``, []];
}

function mostEvicted(facts: Facts): Advice[] {
  const { prefixes, windowMs } = facts;
  const allBytes = sum(prefixes, (row) => row.evictedBytes);
  const evicted = prefixes.filter(
    ({ evictedKeys, evictedMisses, reads }) =>
      evictedKeys > 0 && evictedMisses >= Math.max(EVICTED_MISSES_MIN, GAIN_MIN * reads),
  );
  return mostBy(evicted, (row) => row.evictedBytes).map((row) => {
    const { evictedKeys, evictedBytes, evictedMisses } = row;
    const what =
      `about ${count(evictedKeys, 'key')} (${sizeText(evictedBytes)}) ${evictedKeys === 1 ? 'was' : 'were'} evicted in the last ${timeText(windowMs)}, ` +
      `which is ${percent(evictedBytes, allBytes)} of all evicted data. This caused about ${count(evictedMisses, 'miss', 'misses')}`;
    return aboutPrefix('prefix_evicted', row, what, ...keepFromEviction(row, facts));
  });
}

/** Never advises exempting the keys from eviction. They didn't fit, so they would fill the memory, and all writes would fail. */
function keepFromEviction(row: PrefixCounts, facts: Facts): [next: string, commands: string[]] {
  const limiting = evictingRuleOf(row, facts);
  if (limiting !== undefined) {
    const raised = { ...limiting, maxMemoryBytes: 2 * (limiting.maxMemoryBytes ?? 0) };
    return ["to keep more of these keys, raise their rule's memory limit", [ruleCommand(raised)]];
  }
  return raiseMemory(facts, 2);
}

/** The rules that apply to some or all of the prefix's keys. */
function rulesFor({ prefix }: PrefixCounts, { rules }: Facts): PrefixRule[] {
  const own = patternOf(prefix).slice(0, -1);
  return rules.filter(
    ({ pattern }) => own.startsWith(pattern.slice(0, -1)) || (own !== '' && pattern.startsWith(own)),
  );
}

/** The rule whose limit may be why the prefix's keys are evicted. Some shard must be large enough to have reached its share. */
function evictingRuleOf(row: PrefixCounts, facts: Facts): PrefixRule | undefined {
  const shards = facts.nodes.flatMap((node) => node.shards);
  const mayBeReached = (limitBytes: number): boolean =>
    shards.some((shard) => shard.bytes >= (REACHED_RATIO * limitBytes * slotCountOf(shard)) / SLOT_COUNT);
  return rulesFor(row, facts).find(
    ({ maxMemoryBytes, evict }) =>
      maxMemoryBytes !== null && evict !== null && evict !== 'never' && mayBeReached(maxMemoryBytes),
  );
}

function ttlMsOf({ ttlMsSum, expiredMisses }: PrefixCounts): number {
  return ttlMsSum / expiredMisses;
}

function about(kind: string, subject: string, what: string, next: string, commands: string[]): Advice {
  return { kind, prefix: EMPTY_BYTES, isHidden: false, subject, what, next, commands };
}

function aboutPrefix(
  kind: string,
  { prefix }: PrefixCounts,
  what: string,
  next: string,
  commands: string[],
): Advice {
  const subject = prefix.length === 0 ? 'keys without a common prefix' : patternOf(prefix);
  return { ...about(kind, subject, what, next, commands), prefix };
}

/** The SDK chooses the TTLs, eviction and slots of its own keys, such as tags and leases, so they get no advice. */
function isApplicationPrefix(prefix: Uint8Array): boolean {
  return !isSdkKey(prefix, 0, prefix.length);
}

function mostBy(rows: readonly PrefixCounts[], amountOf: (row: PrefixCounts) => number): PrefixCounts[] {
  return rows
    .filter(({ prefix }) => isApplicationPrefix(prefix))
    .sort((a, b) => amountOf(b) - amountOf(a))
    .slice(0, PREFIXES_NAMED_MAX);
}

function sum(rows: readonly PrefixCounts[], amountOf: (row: PrefixCounts) => number): number {
  return rows.reduce((total, row) => total + amountOf(row), 0);
}

// ---- advice text ------------------------------------------------------------------------------------------------
//
// Formats percentages, sizes, times and prefixes for advice. Sizes and times are rounded, and use the syntax that
// commands accept.

const BYTE_UNITS = [1024 ** 4, 1024 ** 3, 1024 ** 2, 1024, 1];
const TIME_UNITS_MS = [86_400_000, 3_600_000, 60_000, 1000, 1];

/** Capped at 100 percent, because an estimate may exceed the total. */
function percent(part: number, whole: number): string {
  return `${Math.round(100 * Math.min(1, whole === 0 ? 0 : part / whole))} %`;
}

/** Rounds up, using the largest unit that gives a number of at least four. */
function sizeText(bytes: number): string {
  const unit = BYTE_UNITS.find((size) => bytes >= 4 * size) ?? 1;
  const text = describeByteSize(Math.ceil(bytes / unit) * unit);
  return /\d$/.test(text) ? `${text}b` : text;
}

function timeText(ms: number): string {
  const unit = TIME_UNITS_MS.find((size) => ms >= 2 * size) ?? 1;
  return describeDurationMs(Math.max(1, Math.round(ms / unit)) * unit);
}

/** Formats a prefix as a pattern such as `user:*`. */
function patternOf(prefix: Uint8Array): string {
  return `${printable(decodeUtf8(prefix))}*`;
}

/** Replaces terminal control characters in text that a client has chosen. */
function printable(text: string): string {
  return text.replace(/[\p{C}\p{Zl}\p{Zp}\ufffd]/gu, '?');
}

function ruleCommand(rule: PrefixRule): string {
  return `quorate rules set '${rule.pattern}' ${describeRule(rule)
    .replace(/(\S+)=/g, '--$1 ')
    .replaceAll(' true', '')}`;
}
