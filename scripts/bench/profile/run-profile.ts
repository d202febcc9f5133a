/**
 * The `profile` suite measures a command's cost in each stage, on a cluster whose nodes write CPU profiles.
 *
 * A profile includes time that a thread spent waiting for a core. So the profile provides only each stage's share, and
 * the total that is divided up is the CPU time reported by the OS.
 */
import { mkdirSync, readdirSync, readFileSync } from 'node:fs';
import path from 'node:path';

import type { BenchContext } from '../bench-context.js';
import { cpuSecondsOf } from '../processes/children.js';
import { sumOfMetric } from '../../../chaos/processes/parse-metrics.js';
import { parseProcStat } from '../processes/parse-output.js';
import type { Row } from '../results/rows.js';
import { Results } from '../results/samples.js';
import { startCluster, type RunningQuorate } from '../systems/quorate.js';
import { measureCluster, measureClusterRow, type Round } from '../turns.js';
import { describeProfile, summarizeProfiles, type CpuProfile } from './cpu-profile.js';
import { describeCosts, sharesOfStages } from './stages.js';

export const DEFAULT_PROFILE_ROWS = ['writes', 'reads'].flatMap((load) =>
  ['1x1', '64x1', '256x1', '64x16'].map((shape) => `map.${load}.${shape}`),
);
const COSTS_SHOWN = 20;
const SAMPLING_US = 1_000;

/** Counters summed over all nodes. */
interface Reading {
  /** The time, on the clock that V8's profiles use. */
  readonly atUs: number;
  readonly commands: number;
  readonly cpuSeconds: number;
  readonly mainThreadSeconds: number;
}

/** Returns true if there are results. For a single row, it also prints the modules and functions. */
export async function runProfile(
  context: BenchContext,
  rows: readonly Row[],
  print: (line: string) => void,
): Promise<boolean> {
  const profilesDirectory = path.join(context.scratch, 'profiles');
  const directory = path.join(context.scratch, 'profiled');
  mkdirSync(profilesDirectory, { recursive: true });
  mkdirSync(directory, { recursive: true });
  const nodeArgs = [
    '--cpu-prof',
    '--cpu-prof-dir',
    profilesDirectory,
    '--cpu-prof-interval',
    `${SAMPLING_US}`,
  ];
  const cluster = await startCluster({ ...context, nodeArgs }, directory);
  const round: Round = { context, number: 0, results: new Results(), print, hasTime: () => true };
  const windows: { name: string; from: Reading; to: Reading }[] = [];
  try {
    print('warming up: running every row once without measuring it');
    await measureCluster({ ...round, print: () => undefined }, rows, cluster);
    for (const row of rows) {
      const from = await readingOf(cluster);
      const { perSecond } = await measureClusterRow(round, row, cluster);
      windows.push({ name: row.id, from, to: await readingOf(cluster) });
      print(`${row.id}: ${Math.round(perSecond).toLocaleString('en')}/s`);
    }
  } finally {
    await cluster.stop(); // a node writes its profile on graceful shutdown
  }
  const profiles = readdirSync(profilesDirectory)
    .filter((name) => name.endsWith('.cpuprofile'))
    .map((name) => JSON.parse(readFileSync(path.join(profilesDirectory, name), 'utf8')) as CpuProfile);
  if (profiles.length !== cluster.pids.length) {
    print(`only ${profiles.length} of ${cluster.pids.length} nodes wrote a profile`);
    return false;
  }
  const costs = windows.map(({ name, from, to }) => {
    const mainThreadSeconds = to.mainThreadSeconds - from.mainThreadSeconds;
    return {
      name,
      commands: to.commands - from.commands,
      mainThreadSeconds,
      otherThreadSeconds: to.cpuSeconds - from.cpuSeconds - mainThreadSeconds,
      shares: sharesOfStages(profiles, from.atUs, to.atUs),
    };
  });
  print(`\nCPU time summed over all ${profiles.length} nodes\n\n${describeCosts(costs)}`);
  const [only] = windows;
  if (only !== undefined && windows.length === 1)
    print(`\n${describeProfile(summarizeProfiles(profiles, only.from.atUs, only.to.atUs), COSTS_SHOWN)}`);
  return true;
}

async function readingOf(cluster: RunningQuorate): Promise<Reading> {
  const { pids } = cluster;
  const pages = await cluster.metrics();
  const mainThreads = pids.map((pid) => parseProcStat(readFileSync(`/proc/${pid}/task/${pid}/stat`, 'utf8')));
  return {
    atUs: Number(process.hrtime.bigint() / 1000n),
    commands: sumOfMetric(pages.join('\n'), 'quorate_requests_total') ?? 0,
    cpuSeconds: cpuSecondsOf(pids),
    mainThreadSeconds: mainThreads.reduce((sum, { own }) => sum + own, 0),
  };
}
