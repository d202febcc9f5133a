/**
 * `quorate top`: shows every node's throughput and latency, computed from two reads of its metrics, or the cluster's
 * hot and big keys, or its key prefixes.
 */
import { Option, type Command } from 'commander';

import type { NodeId } from '../../foundation/base/index.js';
import { fieldOf, lineOf } from '../../operations/bytes-text.js';
import { problemsKnownTo } from '../../operations/doctor.js';
import { shardCounterOf } from '../../operations/health.js';
import { MetricsPage } from '../../operations/metrics-page.js';
import { metricsPageAt } from '../../operations/node-status.js';
import { isOver } from '../../operations/plans.js';
import { bytesText, count, durationText } from '../../operations/text.js';
import type { BigKey, ClusterResponse, HotKey, TopKeysResponse } from '../../foundation/ports/index.js';
import { planData, progressLine } from '../output/cluster-text.js';
import { describePrefixes } from '../output/prefix-text.js';
import { alignColumns, silentNodeLines } from '../output/tables.js';
import { countBetween } from '../runtime/arguments.js';
import { repeat, type CommandRun } from '../runtime/command-run.js';
import type { CommandSetup } from '../runtime/command-setup.js';

const HELP = `
Columns:
  ops/s         client commands that the node answered
  p50, p99      their latency, as the upper bound of the histogram bucket
  leads         shards that the node leads
  lag           how many log entries the slowest follower is behind, in the groups that the node leads
  cpu           CPU time as a percentage of one core; a node is saturated at about 100%
  memory        the process's resident memory, and the limit that it should stay below
  data          size of the keys and values in memory
  log p99       time to write and fsync the log
  cold          size of the keys and values on disk, if a prefix has a rule with --max-disk (see quorate rules)
  cold reads/s  reads that were served from disk
With --keys, hot keys are estimated from a sample of the last minute's commands, including scripts and transactions. Big
keys are found by an incremental scan while the command runs. Keys that you aren't allowed to read are shown as (hidden).
With --prefixes, a prefix is the start of a key up to its first colon, and needs no rule. Sizes are estimated from a
sample, and count each key once, not once per replica. Reads and evictions cover up to the last 20 minutes.`;

interface TopOptions {
  readonly keys?: boolean;
  readonly prefixes?: boolean;
  readonly limit: number;
  readonly once?: boolean;
}

export function define(top: Command, { cluster }: CommandSetup): void {
  top
    .option('--keys', 'show hot keys and big keys instead of nodes')
    .addOption(
      new Option(
        '--prefixes',
        'show the memory, hit rate and evictions of key prefixes instead of nodes',
      ).conflicts('keys'),
    )
    .option(
      '--limit <COUNT>',
      'with --keys or --prefixes: how many of each to show',
      countBetween(1, 100),
      10,
    )
    .option('--once', 'print once and exit');
  cluster
    .define(top, watch, {
      examples: [
        'quorate top                                                   # until Ctrl-C',
        'quorate top --keys                                            # the hottest and biggest keys',
        'quorate top --prefixes --once                                 # what uses the memory',
        "quorate top --json | jq -c '[.nodes[].operationsPerSecond]'   # one line per second, for scripts",
      ],
    })
    .addHelpText('after', HELP);
}

const EVERY_MS = 1_000;
/** Each refresh waits for all nodes, so one that doesn't respond must not take the command's whole timeout. */
const PAGE_MS_MAX = 2_000;

/** Resolves to the exit code, after Ctrl-C. */
async function watch(
  run: CommandRun,
  { keys, prefixes, limit, once = false }: TopOptions,
): Promise<number | void> {
  let look: (frame: CommandRun) => Promise<void>;
  if (keys === true) look = (frame) => showTopKeys(frame, limit, once);
  else if (prefixes === true) look = (frame) => showPrefixes(frame, limit);
  else look = await beginLoads(run);
  return once ? look(run) : repeat(run, EVERY_MS, look);
}

async function showPrefixes(run: CommandRun, limit: number): Promise<void> {
  const reply = await run.call('prefixes', { forwarded: false, assignedShards: [] });
  const prefixes = reply.prefixes.map(({ prefix, ...row }) => ({ ...fieldOf('prefix', prefix), ...row }));
  run.print({ ...reply, prefixes }, describePrefixes(reply, limit));
}

/** Reads the initial metrics, and returns a function that shows the load since its previous call. */
async function beginLoads(run: CommandRun): Promise<(frame: CommandRun) => Promise<void>> {
  let before = await readPages(run, await run.call('cluster', { forwarded: false, noWait: true }));
  await run.deps.tty.sleep(EVERY_MS);
  return async (frame) => {
    const reply = await frame.call('cluster', { forwarded: false, noWait: true });
    const now = await readPages(frame, reply);
    show(frame, reply, before, now);
    before = now;
  };
}

type Pages = ReadonlyMap<NodeId, PageAt>;

async function readPages(run: CommandRun, { nodes }: ClusterResponse): Promise<Pages> {
  const pages = new Map<NodeId, PageAt>();
  const read = async (id: NodeId, address: string): Promise<void> => {
    const page = await metricsPageAt(run, address, PAGE_MS_MAX);
    if (page !== null) pages.set(id, { atMs: run.deps.tty.monoMs(), metrics: new MetricsPage(page) });
  };
  const living = nodes.filter(({ isAlive, state }) => isAlive && state !== 'removed');
  await Promise.all(living.map(({ id, addresses }) => read(id, addresses.grpc)));
  return pages;
}

function show(run: CommandRun, reply: ClusterResponse, before: Pages, now: Pages): void {
  const countsOf = shardCounterOf(reply);
  const loads = [...now].map(([id, page]) => loadOf(id, countsOf(id).leaders, before.get(id) ?? page, page));
  loads.sort((a, b) => a.id - b.id);
  const ids = reply.nodes.filter(({ state }) => state !== 'removed').map(({ id }) => id);
  const plans = reply.plans.filter((plan) => !isOver(plan));
  const problems = problemsKnownTo(reply).map(({ what }) => what);
  const rate = loads.reduce((sum, load) => sum + load.operationsPerSecond, 0);
  run.print({ clusterId: reply.clusterId, nodes: loads, plans: plans.map(planData), problems }, [
    `${rate} ops/s, ${count(ids.length, 'node')}, ${count(plans.length, 'plan')} running`,
    ...problems.map((problem) => `! ${problem}`),
    ...describeLoads(ids, loads),
    ...plans.map((plan) => progressLine(plan, { columns: run.deps.tty.width })),
  ]);
}

export interface PageAt {
  readonly atMs: number;
  readonly metrics: MetricsPage;
}

export interface NodeLoad {
  readonly id: NodeId;
  readonly operationsPerSecond: number;
  readonly readsPerSecond: number;
  readonly writesPerSecond: number;
  /** Client command latency, as the upper bound of its histogram bucket. 0 if there were no commands. */
  readonly p50Ms: number;
  readonly p99Ms: number;
  readonly leaders: number;
  /** The largest replication lag, in log entries, among the shards that this node leads. */
  readonly lagEntries: number;
  /** CPU seconds per second. Like the next two, it is null for an embedded node. */
  readonly cpuCores: number | null;
  readonly residentBytes: number | null;
  readonly residentLimitBytes: number | null;
  /** Keys, values and the key tables' overhead, which is what `memory.max` limits. */
  readonly dataBytes: number;
  /** How much larger that would be without compression. */
  readonly savedBytes: number;
  /** Bytes of keys and values in the cold tier, and reads that found their key there. */
  readonly coldBytes: number;
  readonly coldReadsPerSecond: number;
  /** Time to write and fsync the log, as p99. */
  readonly logWriteMs: number;
}

export function loadOf(id: NodeId, leaders: number, before: PageAt, now: PageAt): NodeLoad {
  const seconds = (now.atMs - before.atMs) / 1000;
  // Counters reset to 0 when a node restarts.
  const rate = (name: string): number =>
    seconds <= 0 ? 0 : Math.max(0, Math.round((now.metrics.sum(name) - before.metrics.sum(name)) / seconds));
  const latencyMs = (name: string, part: number): number =>
    now.metrics.quantile(name, part, before.metrics) * 1000;
  const [cpuBefore, cpuNow] = [before, now].map(
    ({ metrics }) => metrics.values('process_cpu_seconds_total')[0],
  );
  const hasCpu = cpuBefore !== undefined && cpuNow !== undefined && cpuNow >= cpuBefore && seconds > 0;
  return {
    id,
    operationsPerSecond: rate('requests_total'),
    readsPerSecond: rate('cache_get_total'),
    writesPerSecond: rate('cache_put_total'),
    p50Ms: latencyMs('request_duration_seconds', 0.5),
    p99Ms: latencyMs('request_duration_seconds', 0.99),
    leaders,
    lagEntries: now.metrics.max('raft_replication_lag_entries'),
    cpuCores: hasCpu ? Number(((cpuNow - cpuBefore) / seconds).toFixed(2)) : null,
    residentBytes: now.metrics.values('process_resident_memory_bytes')[0] ?? null,
    residentLimitBytes: now.metrics.values('resident_memory_limit_bytes')[0] ?? null,
    dataBytes: now.metrics.sum('cache_bytes') + now.metrics.sum('cache_overhead_bytes'),
    savedBytes: now.metrics.sum('cache_compression_saved_bytes'),
    coldBytes: now.metrics.sum('cold_bytes'),
    coldReadsPerSecond: rate('cold_hits_total'),
    logWriteMs: latencyMs('log_fsync_seconds', 0.99),
  };
}

const HEADER = [
  'node',
  'ops/s',
  'p99',
  'leads',
  'lag',
  'cpu',
  'memory',
  'log p99',
  'data',
  'p50',
  'reads/s',
  'writes/s',
];
/** These columns are shown only while there are keys in the cold tier. */
const COLD_HEADER = ['cold', 'cold reads/s'];

/** The most important columns come first, because a narrow terminal truncates the rest. */
export function describeLoads(ids: readonly NodeId[], loads: readonly NodeLoad[]): string[] {
  const hasCold = loads.some(({ coldBytes }) => coldBytes > 0);
  const hasSaving = loads.some(({ savedBytes }) => savedBytes > 0);
  const rows = ids.map((id) => {
    const load = loads.find((other) => other.id === id);
    if (load === undefined) return [String(id), 'no response'];
    return [
      String(id),
      String(load.operationsPerSecond),
      msText(load.p99Ms),
      String(load.leaders),
      String(load.lagEntries),
      load.cpuCores === null ? '-' : `${Math.round(100 * load.cpuCores)}%`,
      memoryText(load),
      msText(load.logWriteMs),
      bytesText(load.dataBytes),
      msText(load.p50Ms),
      String(load.readsPerSecond),
      String(load.writesPerSecond),
      ...(hasSaving ? [bytesText(load.savedBytes)] : []),
      ...(hasCold ? [bytesText(load.coldBytes), String(load.coldReadsPerSecond)] : []),
    ];
  });
  return alignColumns([
    [...HEADER, ...(hasSaving ? ['saved'] : []), ...(hasCold ? COLD_HEADER : [])],
    ...rows,
  ]);
}

function memoryText({ residentBytes, residentLimitBytes }: NodeLoad): string {
  if (residentBytes === null) return '-';
  return (
    bytesText(residentBytes) + (residentLimitBytes === null ? '' : ` of ${bytesText(residentLimitBytes)}`)
  );
}

function msText(ms: number): string {
  if (ms === 0) return '-';
  return ms === Infinity ? '>10 s' : `${Number(ms.toPrecision(3))} ms`;
}

const KEY_LENGTH_MAX = 40;
/** The minimum time span for converting a hot key's counts to rates. A shorter span would inflate the rates. */
const WINDOW_MS_MIN = 1000;
const SEARCH_CALLS_MAX = 200;

/** With `waitsForSearch`, polls until the scan for big keys has covered all keys. */
async function showTopKeys(run: CommandRun, limit: number, waitsForSearch: boolean): Promise<void> {
  const ask = (): Promise<TopKeysResponse> =>
    run.call('topKeys', { limit, withBigKeys: true, forwarded: false });
  let reply = await ask();
  for (let calls = 1; waitsForSearch && isSearching(reply) && calls < SEARCH_CALLS_MAX; calls++) {
    run.printNote(searchText(reply));
    reply = await ask();
  }
  const named = ({ key, ...row }: HotKey | BigKey): object => ({ ...fieldOf('key', key), ...row });
  run.print({ ...reply, hot: reply.hot.map(named), big: reply.big.map(named) }, [
    ...describeHot(reply),
    '',
    ...describeBig(reply),
    ...silentNodeLines(reply.silentNodes),
  ]);
}

function describeHot({ isSampling, windowMs, reads, writes, hot }: TopKeysResponse): string[] {
  if (!isSampling)
    return ['hot keys: not measured; turn sampling on with `quorate config set keys.sampling on`'];
  if (reads + writes === 0) return ['hot keys: no keys were accessed in the last minute'];
  const spanMs = Math.max(windowMs, WINDOW_MS_MIN);
  const rate = (uses: number): string => {
    const perSecond = (1000 * uses) / spanMs;
    return perSecond.toFixed(perSecond > 0 && perSecond < 10 ? 2 : 0);
  };
  const title = `hot keys in the last ${durationText(spanMs)}, out of ${rate(reads)} reads/s and ${rate(writes)} writes/s`;
  if (hot.length === 0) return [`${title}: none stands out`];
  const rows = hot.map((row) => [
    keyText(row),
    `${((100 * (row.reads + row.writes)) / (reads + writes)).toFixed(1)} %`,
    ...[row.reads, row.writes, row.misses].map(rate),
    String(row.shard),
    bytesText(row.valueBytes),
  ]);
  return [
    title,
    ...alignColumns([['key', 'share', 'reads/s', 'writes/s', 'misses/s', 'shard', 'size'], ...rows]),
  ];
}

function describeBig(reply: TopKeysResponse): string[] {
  const { big, totalKeys } = reply;
  const title = isSearching(reply) ? searchText(reply) : `big keys, out of ${count(totalKeys, 'key')}`;
  const ttlText = (expiresMs: number): string =>
    expiresMs === 0 ? '-' : durationText(Math.max(0, expiresMs - Date.now()));
  const rows = big.map((row) => [
    keyText(row),
    row.type,
    bytesText(row.valueBytes),
    String(row.shard),
    ttlText(row.expiresMs),
  ]);
  return rows.length === 0
    ? [title]
    : [title, ...alignColumns([['key', 'type', 'size', 'shard', 'ttl'], ...rows])];
}

function isSearching({ searchedKeys, totalKeys }: TopKeysResponse): boolean {
  return searchedKeys < totalKeys;
}

function searchText({ searchedKeys, totalKeys }: TopKeysResponse): string {
  return `big keys: scanned ${searchedKeys} of ${count(totalKeys, 'key')}`;
}

function keyText({ key, isHidden, database }: HotKey | BigKey): string {
  const whole = isHidden ? '(hidden)' : lineOf(key);
  const shown = whole.length > KEY_LENGTH_MAX ? `${whole.slice(0, KEY_LENGTH_MAX - 1)}…` : whole;
  return database === 0 ? shown : `${shown} (database ${database})`;
}
