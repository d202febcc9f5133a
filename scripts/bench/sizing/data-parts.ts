/** The parts of the `sizing` suite that fill one node. `scale` multiplies the amount of data. */
import { randomBytes } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';

import type { BenchContext } from '../bench-context.js';
import { residentBytesOf } from '../fill/node-memory.js';
import { cpuSecondsOf, until } from '../processes/children.js';
import type { Figures } from '../results/targets.js';
import type { Words } from './client.js';
import { diskBytesOf, MIB, peakResidentBytesOf, withNode, withRedis, type Server } from './servers.js';
import { elementsOf, SHAPES, textOf } from './shapes.js';

/** An idle node collects its garbage within this time. */
const SETTLE_MS = 4000;
/** How long a node gets to give back memory and disk space. */
const SHRINK_MS = 20_000;
const STEP_MS_MAX = 1_800_000;
const KEYS_PER_COMMAND = 500;

/** Runs `measure` on Quorate and Redis, and prefixes the names of the figures. Neither waits for the other to settle. */
async function compare(
  context: BenchContext,
  measure: (server: Server) => Promise<Figures>,
  flags: string[] = [],
): Promise<Figures> {
  const named = async (server: Server) =>
    Object.entries(await measure(server)).map(([name, value]) => [`${server.name}.${name}`, value] as const);
  const both = await Promise.all([withNode(context, named, flags), withRedis(context, named)]);
  return Object.fromEntries(both.flat());
}

/** Bytes per element. Each shape is loaded twice, and only the second load counts, which leaves out the fixed costs. */
export async function measureShapes(context: BenchContext, scale: number): Promise<Figures> {
  const figures: Record<string, number> = {};
  for (const [name, { commands, elements, commandOf }] of Object.entries(SHAPES)) {
    const count = Math.ceil(scale * commands);
    const measure = async ({ client, pid }: Server): Promise<Figures> => {
      const load = async (from: number): Promise<[counted: number, resident: number]> => {
        await client.callEach(from, from + count, commandOf);
        // A node frees the buffers of its last checkpoint only after 10 s or so. They are as large as the data here.
        await sleep(SHRINK_MS);
        return [await client.info('memory', 'used_memory'), residentBytesOf(pid)];
      };
      const [before, after] = [await load(0), await load(count)];
      return {
        [`${name}.counted`]: (after[0] - before[0]) / (count * elements),
        [`${name}.resident`]: (after[1] - before[1]) / (count * elements),
      };
    };
    Object.assign(figures, await compare(context, measure));
  }
  return figures;
}

/** Returns a function that makes values which LZ4 can't compress. */
function randomValues(): (n: number, bytes: number) => string {
  const pool = randomBytes(8 * MIB).toString('latin1');
  return (n, bytes) => {
    const start = (n * bytes) % (pool.length - bytes);
    return pool.slice(start, start + bytes);
  };
}

/** Memory and disk space in MiB, as large values give way to smaller ones and are then deleted. */
export function measureHistory(context: BenchContext, scale: number): Promise<Figures> {
  const maxMib = Math.max(64, Math.round(384 * scale));
  const valueOf = randomValues();
  const measure = async ({ client, pid, directory }: Server): Promise<Figures> => {
    const figures: Record<string, number> = { max: maxMib };
    const note = async (step: string, waitMs: number): Promise<void> => {
      await sleep(waitMs);
      figures[`${step}.counted`] = (await client.info('memory', 'used_memory')) / MIB;
      figures[`${step}.resident`] = residentBytesOf(pid) / MIB;
      figures[`${step}.disk`] = diskBytesOf(directory) / MIB;
    };
    const write = async (prefix: string, bytes: number, share: number): Promise<number> => {
      const count = Math.floor((share * maxMib * MIB) / bytes);
      await client.callEach(0, count, (n) => ['SET', prefix + n, valueOf(n, bytes)]);
      return count;
    };
    await note('empty', 0);
    const count = await write('large', 20_000, 0.8);
    await note('large', SETTLE_MS);
    await client.callEach(0, count, (n) => [n % 10 === 0 ? 'EXISTS' : 'DEL', `large${n}`]);
    await note('deleted', SHRINK_MS);
    await write('small', 4000, 0.7);
    await note('small', SETTLE_MS);
    await client.call('FLUSHALL');
    await note('flushed', SHRINK_MS);
    return { ...figures, peak: peakResidentBytesOf(pid) / MIB };
  };
  return compare(context, measure, ['--memory-max', `${maxMib}mb`]);
}

/** Disk space while every key is written four times, beyond that of the empty node. */
export function measureDisk(context: BenchContext, scale: number): Promise<Figures> {
  const [keyBytes, valueBytes] = [16, 1000];
  const count = Math.ceil(scale * 128_000);
  const valueOf = randomValues();
  return withNode(context, async ({ client, directory }) => {
    const emptyBytes = diskBytesOf(directory);
    const dataBytes = count * (keyBytes + valueBytes);
    const ratio = (): number => (diskBytesOf(directory) - emptyBytes) / dataBytes;
    let peak = 0;
    const sampling = setInterval(() => (peak = Math.max(peak, ratio())), 100);
    try {
      await client.callEach(0, 4 * count, (n) => [
        'SET',
        textOf(n % count, keyBytes),
        valueOf(n, valueBytes),
      ]);
      await sleep(SETTLE_MS);
    } finally {
      clearInterval(sampling);
    }
    const last = ratio();
    return { data: dataBytes / MIB, empty: emptyBytes / MIB, peak: Math.max(peak, last), last };
  });
}

function smallPairs(n: number): Words {
  return elementsOf(n, KEYS_PER_COMMAND, (i) => [`key:${i}`, textOf(i, 20)]);
}

/** CPU seconds from the start of the process until it serves all keys. */
export function measureRestart(context: BenchContext, scale: number): Promise<Figures> {
  const commands = Math.ceil(scale * 4000);
  const keys = commands * KEYS_PER_COMMAND;
  return compare(context, async (server) => {
    await server.client.callEach(0, commands, (n) => ['MSET', ...smallPairs(n)]);
    await sleep(SETTLE_MS);
    await server.restart();
    const isLoaded = async (): Promise<boolean> => (await server.client.info('persistence', 'loading')) === 0;
    await until(isLoaded, 'the keys are loaded', STEP_MS_MAX);
    const found = await server.client.call('DBSIZE');
    if (found !== keys) throw new Error(`${server.name} restarted with ${String(found)} of ${keys} keys`);
    return { keys, seconds: cpuSecondsOf([server.pid]) };
  });
}

/** CPU seconds to write keys that all expire at one moment, and to remove them. */
export function measureExpiry(context: BenchContext, scale: number): Promise<Figures> {
  const commands = Math.ceil(scale * 2000);
  const keys = commands * KEYS_PER_COMMAND;
  return withNode(context, async ({ client, pid }) => {
    const write = (count: number, atMs: number): Promise<void> =>
      client.callEach(0, count, (n) => ['MSETEX', KEYS_PER_COMMAND, ...smallPairs(n), 'PXAT', atMs]);
    // A tenth of the keys shows how long the writes will take.
    const startMs = Date.now();
    await write(Math.ceil(commands / 10), startMs + STEP_MS_MAX);
    const atMs = Date.now() + 15 * (Date.now() - startMs) + SETTLE_MS;
    await client.call('FLUSHALL');
    const beforeWriting = cpuSecondsOf([pid]);
    await write(commands, atMs);
    const writing = cpuSecondsOf([pid]) - beforeWriting;
    if (Date.now() >= atMs)
      throw new Error('the keys expired before all were written; the machine is too busy');
    await sleep(atMs - Date.now());
    const beforeExpiring = cpuSecondsOf([pid]);
    while ((await client.info('stats', 'expired_keys')) < keys) {
      if (Date.now() > atMs + STEP_MS_MAX) throw new Error('the expired keys were not removed');
      await sleep(250);
    }
    return { keys, writing, expiring: cpuSecondsOf([pid]) - beforeExpiring };
  });
}
