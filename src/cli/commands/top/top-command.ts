/** `quorate top`: rates and latencies of all nodes, from what their metrics grew by between two looks. */
import type { Command } from 'commander';

import type { NodeId } from '../../../base/index.js';
import type { ClusterResponse } from '../../../ports/index.js';
import { isOver, planData, progressLine } from '../../output/plan-text.js';
import { problemsOf } from '../../../operations/problems.js';
import { count } from '../../../operations/text.js';
import { countBetween } from '../../runtime/arguments.js';
import type { CommandRun } from '../../runtime/command-run.js';
import type { CommandSetup } from '../../runtime/command-setup.js';
import { MetricsPage } from '../../../operations/metrics-page.js';
import { repeat } from '../../runtime/run-on-cluster.js';
import { describeLoads, loadOf, type PageAt } from './load.js';
import { showTopKeys } from './top-keys.js';

const HELP = `
ops/s: commands of clients that the node answered. p50, p99: their latency, as the upper bound of its bucket.
leads: groups that it leads. lag: log entries that the slowest replica is behind a leader here. log p99: time to
write and fsync the log. cold: keys and values on disk, if a rule has --max-disk. cold reads/s: reads that found them.

With --keys: hot keys are estimated from a sample of the last minute, of all protocols, scripts and transactions. Big
keys are searched in small steps while you look. Keys that you may not read are shown as (hidden).`;

interface TopOptions {
  readonly keys?: boolean;
  readonly limit: number;
  readonly once?: boolean;
}

export function define(top: Command, { cluster }: CommandSetup): void {
  top
    .option('--keys', 'show hot keys and big keys instead of nodes')
    .option('--limit <COUNT>', 'with --keys: so many of each', countBetween(1, 100), 10)
    .option('--once', 'look once, and end');
  cluster
    .define(top, watch, {
      examples: [
        'quorate top                                                   # until Ctrl-C',
        'quorate top --keys                                            # the hottest and the biggest keys',
        "quorate top --json | jq -c '[.nodes[].operationsPerSecond]'   # a line a second, for programs",
      ],
    })
    .addHelpText('after', HELP);
}

const EVERY_MS = 1_000;

/** Resolves to the exit code, after Ctrl-C. */
async function watch(run: CommandRun, { keys, limit, once = false }: TopOptions): Promise<number | void> {
  const look = keys === true ? (frame: CommandRun) => showTopKeys(frame, limit, once) : await beginLoads(run);
  return once ? look(run) : repeat(run, EVERY_MS, look);
}

/** Reads the first pages, and returns the function that shows the loads since its last call. */
async function beginLoads(run: CommandRun): Promise<(frame: CommandRun) => Promise<void>> {
  let before = await readPages(run, await run.call('cluster', { forwarded: false }));
  await run.deps.tty.sleep(EVERY_MS);
  return async (frame) => {
    const answer = await frame.call('cluster', { forwarded: false });
    const now = await readPages(frame, answer);
    show(frame, answer, before, now);
    before = now;
  };
}

type Pages = ReadonlyMap<NodeId, PageAt>;

async function readPages({ deps }: CommandRun, { nodes }: ClusterResponse): Promise<Pages> {
  const pages = new Map<NodeId, PageAt>();
  const read = async (id: NodeId, address: string): Promise<void> => {
    const page = await deps.readPage(address, '/metrics');
    if (page !== null) pages.set(id, { atMs: deps.tty.monoMs(), metrics: new MetricsPage(page) });
  };
  const living = nodes.filter(({ isAlive, state }) => isAlive && state !== 'removed');
  await Promise.all(living.map(({ id, addresses }) => read(id, addresses.http)));
  return pages;
}

function show(run: CommandRun, answer: ClusterResponse, before: Pages, now: Pages): void {
  const loads = [...now].map(([id, page]) => loadOf(id, before.get(id) ?? page, page));
  loads.sort((a, b) => a.id - b.id);
  const ids = answer.nodes.filter(({ state }) => state !== 'removed').map(({ id }) => id);
  const plans = answer.plans.filter((plan) => !isOver(plan));
  const problems = problemsOf(answer);
  const rate = loads.reduce((sum, load) => sum + load.operationsPerSecond, 0);
  run.print({ clusterId: answer.clusterId, nodes: loads, plans: plans.map(planData), troubles: problems }, [
    `${rate} ops/s, ${count(ids.length, 'node')}, ${count(plans.length, 'plan')} running`,
    ...problems.map((problem) => `! ${problem}`),
    ...describeLoads(ids, loads),
    ...plans.map((plan) => progressLine(plan, { columns: run.deps.tty.width })),
  ]);
}
