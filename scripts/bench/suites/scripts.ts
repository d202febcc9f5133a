/** `npm run bench -- scripts`: what a script call costs, and how long the longest requests block the event loop. */
import { createHash } from 'node:crypto';
import path from 'node:path';
import { parseArgs } from 'node:util';
import { Redis } from 'ioredis';

import { numberOption, print, UsageError, type BenchContext } from '../bench-context.js';
import { buildCommit } from '../guard/base-build.js';
import { LIMITER } from '../load/resp-connection.js';
import { cpuSecondsOf } from '../processes/children.js';
import { rotate } from '../results/rows.js';
import { spreadOf } from '../results/statistics.js';
import { withCluster, type RunningQuorate } from '../systems/quorate.js';
import { LONG_REQUESTS } from '../load/long-requests.js';
import { measureLong, send } from '../load/measure-long.js';

export const HELP = `npm run bench -- scripts [options]

Runs two parts on three-node clusters:
  calls   the nodes' CPU time for an EVALSHA of a rate limiter, with and without 40 KB of extra text
  long    the longest requests of each kind: their duration, the longest PING latency during them, and elections

  --only PART           calls or long (default: both)
  --base COMMIT         also measure calls on that commit, in alternating rounds
  --base-program FILE   like --base, but with a prebuilt quorate.js
  --rounds N            number of rounds for calls (default 7)

Exit codes: 0 no election occurred; 1 otherwise; 2 usage error.`;

const CALLS = 40_000;
const CALLS_IN_FLIGHT = 500;
const TEXTS = { short: LIMITER, long: `-- ${'x'.repeat(40_000)}\n${LIMITER}` };

export async function run(context: BenchContext, args: string[]): Promise<number> {
  const { values } = parseArgs({
    args,
    options: {
      only: { type: 'string' },
      base: { type: 'string' },
      'base-program': { type: 'string' },
      rounds: { type: 'string', default: '7' },
    },
  });
  const { only, base, 'base-program': given } = values;
  if (only !== undefined && only !== 'calls' && only !== 'long')
    throw new UsageError('--only: expected calls or long');
  const rounds = numberOption('rounds', values.rounds, 1, 100);
  if (only !== 'long') {
    const baseProgram =
      given === undefined ? base && (await buildCommit(context, base)) : path.resolve(given);
    await withCluster(context, (ours) =>
      baseProgram === undefined
        ? compareCalls(ours, null, rounds)
        : withCluster({ ...context, program: baseProgram }, (theirs) => compareCalls(ours, theirs, rounds)),
    );
  }
  if (only === 'calls') return 0;
  return withCluster(
    context,
    async (cluster) => {
      let elections = 0;
      for (const request of LONG_REQUESTS) elections += await measureLong(cluster, request);
      return elections === 0 ? 0 : 1;
    },
    2,
  );
}

async function compareCalls(
  ours: RunningQuorate,
  base: RunningQuorate | null,
  rounds: number,
): Promise<void> {
  const short = { name: 'limiter', cluster: ours, text: TEXTS.short, cpuUs: [] as number[] };
  const long = { name: 'limiter with 40 KB of text', cluster: ours, text: TEXTS.long, cpuUs: [] as number[] };
  const old = base && {
    name: 'limiter on the base',
    cluster: base,
    text: TEXTS.short,
    cpuUs: [] as number[],
  };
  const cases = old === null ? [short, long] : [short, long, old];
  // Two rounds warm the nodes up.
  for (let round = 0; round < rounds + 2; round++) {
    for (const { cluster, text, cpuUs } of rotate(cases, round)) {
      const measured = await cpuUsPerCall(cluster, text);
      if (round >= 2) cpuUs.push(measured);
    }
  }
  const describe = (values: number[], digits: number): string => {
    const { median, low, high } = spreadOf(values);
    return `${median.toFixed(digits)} (${low.toFixed(digits)} to ${high.toFixed(digits)})`;
  };
  const ratios = (a: number[], b: number[]): string =>
    describe(
      a.map((value, i) => value / (b[i] as number)),
      2,
    );
  for (const { name, cpuUs } of cases) print(`${name}: ${describe(cpuUs, 1)} us of CPU per call`);
  print(`with 40 KB of text relative to without: ${ratios(long.cpuUs, short.cpuUs)} x`);
  if (old !== null) print(`this checkout relative to the base: ${ratios(short.cpuUs, old.cpuUs)} x`);
}

async function cpuUsPerCall(cluster: RunningQuorate, text: string): Promise<number> {
  const client = new Redis(cluster.forwardPorts[0] as number, '127.0.0.1');
  const digest = createHash('sha1').update(text).digest('hex');
  await client.script('LOAD', text);
  const cpuBefore = cpuSecondsOf(cluster.pids);
  for (let sent = 0; sent < CALLS; sent += CALLS_IN_FLIGHT) {
    const calls = Array.from({ length: CALLS_IN_FLIGHT }, (_, i) => [
      'EVALSHA',
      digest,
      1,
      `limit:${sent + i}`,
      60_000,
    ]);
    const error = (await send(client, calls)).find((reply) => reply instanceof Error);
    if (error !== undefined) throw error;
  }
  client.disconnect();
  return (1e6 * (cpuSecondsOf(cluster.pids) - cpuBefore)) / CALLS;
}
