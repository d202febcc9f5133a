/**
 * Writers pipeline numbered steps over keys in several shards, directly and through the proxy, while nodes fail and keys move.
 * Step n stores n in key n % KEYS. Readers pipeline reads of those keys, and must never see a step without the earlier ones.
 * Only an error in one of the writer's replies excuses that, and a closed connection doesn't.
 */
import assert from 'node:assert/strict';

import { faultsExcusing } from '../../../chaos/verdict/excuses.js';
import { CLOSED, Connection, ERROR, ProgramRun, type Program } from './program-run.js';

const WRITERS = 2;
const READERS = 4;
const KEYS = 8;
const FAULTS = 3;
const REST_MS = [1, 10, 100, 300];
const SET = "return\tredis.call('set',KEYS[1],ARGV[1]).ok";
const NIL = '(nil)';

export interface OrderCounts {
  steps: number;
  /** The reads that followed a read of the same pipeline which had seen a new step. */
  races: number;
  batched: number;
}

/** What one connection of a writer has written. */
class Series {
  lastStep = 0;
  firstFailed = Infinity;

  constructor(private readonly prefix: string) {}

  keyOf(step: number): string {
    return `${this.prefix}${step % KEYS}`;
  }

  /** A list of steps, for readers to pop. */
  get queue(): string {
    return `${this.prefix}queue`;
  }

  /** A key that causes WRONGTYPE. */
  get set(): string {
    return `${this.prefix}set`;
  }
}

/** The last step up to `step` that has written this key, or 0. */
function lastStepIn(key: number, step: number): number {
  return Math.max(0, step - ((step - key + KEYS) % KEYS));
}

class Run extends ProgramRun {
  readonly counts: OrderCounts = { steps: 0, races: 0, batched: 0 };
  readonly gaps: { series: Series; seen: number; text: string }[] = [];
  private readonly series: Series[] = [];

  private connect(isDirect: boolean): Connection {
    const { prng, cluster } = this.world;
    return new Connection(this.world, isDirect ? prng.pick(cluster.addresses) : this.proxy.address);
  }

  /** Returns the commands of the next one or two steps, each with a pattern for its reply. */
  private nextCommands(series: Series): (readonly [string, string])[] {
    const { prng } = this.world;
    const step = ++series.lastStep;
    const key = series.keyOf(step);
    const set = [`SET ${key} ${step}`, 'OK'] as const;
    const other = prng.below(KEYS);
    switch (prng.pick(['set', 'set', 'set', 'mset', 'multi', 'script', 'get', 'error', 'push'] as const)) {
      case 'mset':
        return [[`MSET ${key} ${step} ${series.keyOf(++series.lastStep)} ${series.lastStep}`, 'OK']];
      case 'multi':
        return [
          ['MULTI', 'OK'],
          [set[0], 'QUEUED'],
          ['EXEC', '.OK.'],
        ];
      case 'script':
        return [[`EVAL ${SET} 1 ${key} ${step}`, 'OK']];
      case 'get':
        return [set, [`GET ${series.keyOf(other)}`, String(lastStepIn(other, step) || '.nil.')]];
      case 'error':
        return prng.chance(0.8) ? [set] : [set, [`INCR ${series.set}`, 'WRONGTYPE.*']];
      case 'push':
        return [set, [`LPUSH ${series.queue} ${step}`, '\\d+']];
      default:
        return [set];
    }
  }

  /** The first writer's keys have the prefix that `moveKeys` places. */
  *writer(number: number): Program {
    const { prng, loop } = this.world;
    const isDirect = number % 2 === 0;
    for (let generation = 0; !this.isStopping; generation++) {
      const connection = this.connect(isDirect);
      const series = (this.series[number] = new Series(`c${prng.below(3)}:${number}:${generation}:`));
      let isWorking = (yield connection.ask(`SADD ${series.set} a`))[0] === '1';
      while (isWorking && !this.isStopping) {
        const fromMs = loop.now();
        const commands = Array.from({ length: prng.pick([2, 5, 30]) }, () => {
          const step = series.lastStep + 1;
          return this.nextCommands(series).map(([text, pattern]) => ({ step, text, pattern }));
        }).flat();
        const replies: string[] = yield connection.ask(...commands.map(({ text }) => text));
        for (const [at, { step, text, pattern }] of commands.entries()) {
          const reply = replies[at] as string;
          if (new RegExp(`^${pattern}$`).test(reply)) continue;
          const isExcused = faultsExcusing(this.faults, { fromMs, untilMs: loop.now() }).length > 0;
          assert.ok(ERROR.test(reply) && isDirect && isExcused, `${text}: ${reply}`);
          if (reply !== CLOSED) series.firstFailed = step;
          isWorking = false;
          break;
        }
        this.counts.steps += commands.length;
        yield this.rest(REST_MS);
      }
      connection.close();
      yield this.rest(REST_MS);
    }
  }

  *reader(number: number): Program {
    const { prng } = this.world;
    const isDirect = number % 2 === 0;
    const lastSeen = new Map<Series, number>();
    let connection = this.connect(isDirect);
    while (!this.isStopping) {
      if (connection.isClosed) connection = this.connect(isDirect);
      const series = prng.pick(this.series);
      const hasWrites = prng.chance(0.4);
      const reads = Array.from({ length: prng.pick([2, 4, 12]) }, () => {
        const key = prng.below(KEYS);
        if (!hasWrites || prng.chance(0.6)) return { key, text: `GET ${series.keyOf(key)}` };
        if (prng.chance(0.3)) return { key: -1, text: `LPOP ${series.queue}` };
        return { key, text: `GETEX ${series.keyOf(key)} PERSIST` };
      });
      const replies: string[] = yield connection.ask(...reads.map(({ text }) => text));
      const seenBefore = lastSeen.get(series) ?? 0;
      let seen = seenBefore;
      for (const [at, { key, text }] of reads.entries()) {
        const reply = replies[at] as string;
        if (ERROR.test(reply)) break;
        const step = reply === NIL ? 0 : Number(reply);
        if (seen > seenBefore) this.counts.races++;
        if (key >= 0 && step < lastStepIn(key, seen))
          this.gaps.push({ series, seen, text: `after step ${seen} was seen, ${text} returned ${reply}` });
        seen = Math.max(seen, step);
      }
      lastSeen.set(series, seen);
      yield this.rest([1, 10, 100]);
    }
  }
}

export function runPipelines(seed: number): OrderCounts {
  const run = new Run(2 + (seed % 3), seed);
  for (let i = 0; i < WRITERS; i++) run.start(run.writer(i));
  for (let i = 0; i < READERS; i++) run.start(run.reader(i));
  run.playFaults(FAULTS);
  const gap = run.gaps.find(({ series, seen }) => seen < series.firstFailed);
  assert.equal(gap?.text, undefined);
  for (const { life } of run.world.cluster.machines)
    run.counts.batched += life?.metrics.sum('cross_shard_batched_total') ?? 0;
  return run.counts;
}
