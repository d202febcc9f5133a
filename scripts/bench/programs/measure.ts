/** Starts the servers of the `programs` suite, and measures programs on them in rotating order. */
import { mkdtempSync, readFileSync } from 'node:fs';
import path from 'node:path';

import { freePorts } from '../../../chaos/processes/own-ports.js';
import { print, UsageError, type BenchContext } from '../bench-context.js';
import { cpuSecondsOf, until } from '../processes/children.js';
import { warmSecondsOf } from '../processes/drivers.js';
import { PROGRAM_NAMES, type ProgramName, type Setup } from '../results/program-figures.js';
import { rotate } from '../results/rows.js';
import { EMPTY_SAMPLE, type Results, type Sample } from '../results/samples.js';
import { planCount } from '../results/statistics.js';
import { fetchSlotMap } from '../load/slot-map.js';
import { leaderPortOf, startCluster, startSingle } from '../systems/quorate.js';
import { startRedis, startValkey, type RunningRespServer } from '../systems/single-process.js';
import { CALLERS, PROGRAMS, type ProgramClient } from './programs.js';

/** A server, and where its samples go. A row's id is `SETUP.PROGRAM`. */
export interface ProgramServer extends RunningRespServer {
  readonly setup: Setup;
  readonly results: Results;
}

const PROCESSES = 2;
const BALANCE_MS_MAX = 120_000;
/** Redis and Valkey need no warm-up, but the client does, and the rate has to be estimated. */
const PEER_WARM_SECONDS = 1;

/** Parses a list of setups and programs. If it names none of one kind, all of that kind are selected. */
export function selectPrograms(
  list: string,
  offered: readonly Setup[],
): { setups: Setup[]; programs: ProgramName[] } {
  const words = list.split(',').filter((word) => word !== '');
  const known: string[] = [...offered, ...PROGRAM_NAMES];
  const unknown = words.find((word) => !known.includes(word));
  if (unknown !== undefined) throw new UsageError(`"${unknown}" is not one of ${known.join(', ')}`);
  const pick = <T extends string>(all: readonly T[]): T[] => {
    const named = all.filter((name) => words.includes(name));
    return named.length > 0 ? named : [...all];
  };
  return { setups: pick(offered), programs: pick(PROGRAM_NAMES) };
}

export async function startServer(
  context: BenchContext,
  setup: Setup,
  results: Results,
): Promise<ProgramServer> {
  const directory = mkdtempSync(path.join(context.scratch, `${setup}-`));
  return { ...(await STARTS[setup](context, directory)), setup, results };
}

const STARTS: Record<Setup, (context: BenchContext, directory: string) => Promise<RunningRespServer>> = {
  redis: startRedis,
  valkey: startValkey,
  async single(context, directory) {
    const node = await startSingle(context, directory, 1);
    return { ...node, port: node.forwardPorts[0] as number };
  },
  async processes(context, directory) {
    const [firstPort] = await freePorts(10 * PROCESSES);
    const flags = ['--processes', String(PROCESSES), '--process-ports', String(firstPort)];
    const server = await startSingle(context, directory, PROCESSES, flags);
    const [pid = 0] = server.pids;
    const isBalanced = async (): Promise<boolean> =>
      new Set((await fetchSlotMap(`127.0.0.1:${server.movedPorts[0]}`, '')).ownerOf).size === PROCESSES;
    await until(() => isBalanced().catch(() => false), 'each process leads a shard', BALANCE_MS_MAX);
    const nodes = readFileSync(`/proc/${pid}/task/${pid}/children`, 'utf8').trim().split(' ').map(Number);
    return { ...server, pids: [pid, ...nodes], port: server.forwardPorts[0] as number };
  },
  async cluster(context, directory) {
    const cluster = await startCluster(context, directory, 1);
    const port = await leaderPortOf(cluster);
    return { ...cluster, pids: rotate(cluster.pids, cluster.forwardPorts.indexOf(port)), port };
  },
};

/** The first program compiles most of a server's code, so the others get a third of the warm-up. */
export async function measurePrograms(
  context: BenchContext,
  programs: readonly ProgramName[],
  servers: readonly ProgramServer[],
): Promise<void> {
  for (const [i, program] of programs.entries())
    await measureProgram(context, program, servers, context.options.warmSeconds / (i === 0 ? 1 : 3));
}

/** Warms each server up, and then measures all rounds. If a row has no sample, its results say why. */
async function measureProgram(
  context: BenchContext,
  program: ProgramName,
  servers: readonly ProgramServer[],
  warmSeconds: number,
): Promise<void> {
  const { rounds, seconds } = context.options;
  const whyMissing = PROGRAMS[program].whyMissing();
  const rates = new Map<ProgramServer, number>();
  for (let round = -1; round < rounds && !context.children.isClosed; round++) {
    for (const server of rotate(servers, round + 1)) {
      const { setup, port, pids, results } = server;
      const id = `${setup}.${program}`;
      if (results.whyNot(id).length > 0) continue;
      let client: ProgramClient | undefined;
      try {
        if (whyMissing !== null) throw new Error(`the program is missing; ${whyMissing}`);
        client = await PROGRAMS[program].open(context, port, `${program}-${port}-${round + 1}`);
        const isPeer = setup === 'redis' || setup === 'valkey';
        const countFor = (time: number): number => planCount(rates.get(server) ?? 0, time, CALLERS);
        // The server has been idle since its last round, and V8 may have dropped some optimized code.
        if (round >= 0 && !isPeer) await client.run(countFor(warmSecondsOf(context)));
        const sample = await (round < 0
          ? warmUp(client, pids, isPeer ? Math.min(warmSeconds, PEER_WARM_SECONDS) : warmSeconds)
          : sampleOf(client, pids, countFor(seconds)));
        rates.set(server, sample.perSecond);
        if (round >= 0) results.add(id, round, sample);
        print(`${id}, ${round < 0 ? 'warm-up' : `round ${round + 1}`}: ${Math.round(sample.perSecond)}/s`);
      } catch (error) {
        results.reject(id, String(error));
        print(`${id}: INVALID, ${String(error)}`);
      } finally {
        await client?.close();
      }
    }
  }
}

/** Returns the last sample. */
async function warmUp(client: ProgramClient, pids: readonly number[], seconds: number): Promise<Sample> {
  const endMs = performance.now() + 1000 * seconds;
  let sample = await sampleOf(client, pids, CALLERS);
  while (performance.now() < endMs)
    sample = await sampleOf(client, pids, planCount(sample.perSecond, 0.5, CALLERS));
  return sample;
}

async function sampleOf(client: ProgramClient, pids: readonly number[], count: number): Promise<Sample> {
  const first = pids.slice(0, 1);
  const before = { ms: performance.now(), all: cpuSecondsOf(pids), first: cpuSecondsOf(first) };
  const operations = await client.run(count);
  const seconds = (performance.now() - before.ms) / 1000;
  return {
    ...EMPTY_SAMPLE,
    operations,
    seconds,
    perSecond: operations / seconds,
    serverCpuSeconds: cpuSecondsOf(pids) - before.all,
    leaderCpuSeconds: cpuSecondsOf(first) - before.first,
  };
}
