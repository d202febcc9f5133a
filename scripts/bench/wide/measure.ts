/** Times a group of rows beside Redis. */
import { cpuSecondsOf } from '../processes/children.js';
import type { Options } from '../options.js';
import { rotate } from '../results/rows.js';
import { median } from '../results/statistics.js';
import type { Interface, Operation } from './case.js';
import type { Servers } from './clients.js';
import { times } from './data.js';
import type { RowGroup } from './rows.js';

export interface Rate {
  readonly perSecond: number;
  /** The CPU time of one operation. The client's leaves out the CLI, which is a process of its own. */
  readonly serverUs: number;
  readonly clientUs: number;
}

export type Outcome =
  | {
      readonly quorate: Rate;
      readonly redis: Rate;
      readonly share: number;
      readonly shares: readonly number[];
    }
  | { readonly failure: string };

export interface RowResult {
  readonly name: string;
  readonly via: Interface;
  readonly callers: number;
  readonly outcome: Outcome;
}

type Timing = Pick<Options, 'rounds' | 'seconds' | 'warmSeconds'>;

/** Redis, or one row. After its first failure, it isn't measured again. */
class Contender {
  readonly samples: Rate[] = [];
  failure: string | null = null;
  private operation: Operation | null = null;

  constructor(
    private readonly prepare: () => Operation | Promise<Operation>,
    private readonly pids: readonly number[],
  ) {}

  async run(callers: number, seconds: number): Promise<void> {
    if (this.failure !== null) return;
    try {
      this.operation ??= await this.prepare();
      this.samples.push(await timeOperation(this.operation, callers, seconds, this.pids));
    } catch (error) {
      this.failure = (error as Error).message;
    }
  }
}

export async function measureGroup(servers: Servers, group: RowGroup, timing: Timing): Promise<RowResult[]> {
  const { clients, redisPids, quoratePids } = servers;
  const { callers, size, rows } = group;
  await Promise.all([clients.redis.flushall(), clients.resp.flushall()]);
  using opened = new DisposableStack();
  clients.opened = opened;
  const redis = new Contender(() => group.redis(clients, size), redisPids);
  const ours = rows.map(({ prepare }) => new Contender(() => prepare(clients, size), quoratePids));
  const all = [redis, ...ours];
  for (const each of all) {
    await each.run(callers, each === redis ? timing.seconds : timing.warmSeconds);
    each.samples.length = 0;
  }
  for (let round = 0; round < timing.rounds; round++)
    for (const each of rotate(all, round)) await each.run(callers, timing.seconds);
  return rows.map(({ name, via }, i) => ({
    name,
    via,
    callers,
    outcome: outcomeOf(ours[i] as Contender, redis),
  }));
}

function outcomeOf(quorate: Contender, redis: Contender): Outcome {
  if (redis.failure !== null) return { failure: `Redis: ${redis.failure}` };
  if (quorate.failure !== null) return { failure: quorate.failure };
  const shares = quorate.samples.map(({ perSecond }, i) => perSecond / (redis.samples[i] as Rate).perSecond);
  return {
    quorate: medianOf(quorate.samples),
    redis: medianOf(redis.samples),
    share: median(shares),
    shares,
  };
}

function medianOf(samples: readonly Rate[]): Rate {
  const of = (field: keyof Rate): number => median(samples.map((sample) => sample[field]));
  return { perSecond: of('perSecond'), serverUs: of('serverUs'), clientUs: of('clientUs') };
}

/** Every caller completes at least one operation. */
async function timeOperation(
  operation: Operation,
  callers: number,
  seconds: number,
  pids: readonly number[],
): Promise<Rate> {
  const [serverBefore, clientBefore, beganMs] = [cpuSecondsOf(pids), process.cpuUsage(), performance.now()];
  let count = 0;
  const keepCalling = async (): Promise<void> => {
    do {
      const result = await operation();
      const first: unknown = Array.isArray(result) ? result[0] : result;
      if (first === null || first === undefined) throw new Error('the result is empty');
      count++;
    } while (performance.now() - beganMs < 1000 * seconds);
  };
  // No caller may still be running when the next row starts.
  for (const ended of await Promise.allSettled(times(callers, keepCalling)))
    if (ended.status === 'rejected') throw ended.reason;
  const { user, system } = process.cpuUsage(clientBefore);
  return {
    perSecond: (1000 * count) / (performance.now() - beganMs),
    serverUs: (1e6 * (cpuSecondsOf(pids) - serverBefore)) / count,
    clientUs: (user + system) / count,
  };
}
