/** Measures how long the consistent cuts of a continuous archive pause writes. */
import { randomInt } from 'node:crypto';
import { readFileSync } from 'node:fs';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';

import { RespClient } from '../../../chaos/clients/resp-client.js';
import { table } from '../../docs/table.js';
import { print, type BenchContext } from '../bench-context.js';
import { until } from '../processes/children.js';
import { median } from '../results/statistics.js';
import type { RunningQuorate } from '../systems/quorate.js';
import { keyName } from './random.js';
import { SteadyWrites, type WriteFigures } from './steady-writes.js';

const PAUSE_MS_GOAL = 50;
const WRITES_PER_SECOND = 2_000;
const KEYS = 100_000;
const VALUE = 'x'.repeat(128);
const WARM_MS = 8_000;
const BACKUP_MS_MAX = 300_000;

/** Prints the results, and returns the errors that the client received. */
export async function measureCuts(
  { children, program, scratch }: BenchContext,
  { forwardPorts, grpcPorts }: RunningQuorate,
  seconds: number,
): Promise<string[]> {
  const client = await RespClient.connect(`127.0.0.1:${forwardPorts[0]}`);
  const writes = new SteadyWrites(client, WRITES_PER_SECOND, () => ['SET', keyName(randomInt(KEYS)), VALUE]);
  const measure = async (): Promise<WriteFigures> => {
    writes.takeFigures();
    await sleep(seconds * 1000);
    return writes.takeFigures();
  };
  const log = path.join(scratch, 'archiver.log');
  const pausesMs = (): number[] =>
    [...readFileSync(log, 'utf8').matchAll(/"pauseMs":([\d.]+)/g)].map((match) => Number(match[1]));
  try {
    await sleep(WARM_MS);
    const without = await measure();
    const args = ['backup', 'archive', 'archive', '--interval', '1s', '--json'];
    const command = [process.execPath, program, ...args, '--endpoint', `127.0.0.1:${grpcPorts[0]}`];
    const archiver = children.start('the archiver', command, log, scratch);
    await until(() => pausesMs().length > 0, 'the archive has its first backup', BACKUP_MS_MAX);
    const during = await measure();
    await archiver.stop();
    print(
      table(
        [
          `${WRITES_PER_SECOND} writes per second`,
          'p50 ms',
          'p99 ms',
          'longest time between two replies, ms',
        ],
        Object.entries({ 'no cuts': without, 'a cut every second': during }).map(([name, figures]) => [
          name,
          ...[figures.p50Ms, figures.p99Ms, figures.pauseMs].map((ms) => ms.toFixed(1)),
        ]),
      ),
    );
    const pauses = pausesMs();
    const longestMs = Math.max(...pauses);
    print(
      `${pauses.length} cuts: the median write pause was ${median(pauses)} ms, and the longest was ${longestMs} ms ` +
        `(goal: at most ${PAUSE_MS_GOAL}, ${longestMs <= PAUSE_MS_GOAL ? 'met' : 'MISSED'})`,
    );
  } finally {
    await writes.stop();
  }
  return writes.errors;
}
