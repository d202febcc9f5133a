/** Job queues for the simulator that use keys the way BullMQ and Celery do. */
import {
  itemsOf,
  multi,
  script,
  UnexpectedReply,
  type Outcome,
  type RespRequest,
  type Round,
} from '../../../chaos/workloads/workload.js';
import type { SimWorkload } from '../transactions/client.js';

/** Each script builds the job's key from the prefix in ARGV[1], and doesn't declare it. */
const ADD = `local id = redis.call('INCR', KEYS[1])
  redis.call('HSET', ARGV[1] .. id, 'data', ARGV[2]) redis.call('LPUSH', KEYS[2], id) redis.call('ZADD', KEYS[3], 0, 0)`;
const TAKE = `local id = redis.call('RPOPLPUSH', KEYS[1], KEYS[2])
  if id then return {id, redis.call('HGET', ARGV[1] .. id, 'data')} end`;
const FINISH = "return {redis.call('LREM', KEYS[1], 0, ARGV[2]), redis.call('DEL', ARGV[1] .. ARGV[2])}";
/** How long a worker blocks, in seconds. */
const BLOCK = '1';

/** The clients use the proxy, so an unknown outcome is an error. A rejected request is sent again. */
function* send(request: RespRequest): Round<Outcome['reply']> {
  for (let attempt = 0; attempt < 3; attempt++) {
    const [{ status, reply }] = (yield [request]) as [Outcome];
    if (status === 'ok') return reply;
    if (status === 'unknown') break;
  }
  throw new UnexpectedReply(`${JSON.stringify(request)} didn't succeed`);
}

export abstract class SimQueue {
  added = 0;
  /** The numbers of the finished jobs, in order. */
  readonly finished: number[] = [];

  constructor(
    readonly name: string,
    private readonly database: number,
  ) {}

  get producer(): SimWorkload {
    return this.workloadOf(() => send(this.add(String(this.added++))));
  }

  get worker(): SimWorkload {
    return this.workloadOf(() => this.work());
  }

  protected abstract add(job: string): RespRequest;
  protected abstract work(): Round;

  /** The request must remove the job from two keys. */
  protected *finish(job: string, request: RespRequest): Round {
    const counts = JSON.stringify(yield* send(request));
    if (counts !== '[1,1]')
      throw new UnexpectedReply(`finishing job ${job} of ${this.name} returned ${counts}`);
    this.finished.push(Number(job));
  }

  private workloadOf(round: () => Round<unknown>): SimWorkload {
    return {
      name: this.name,
      database: this.database,
      *round() {
        yield* round();
      },
      *audit() {
        return (yield* send([['PING']])) === 'PONG';
      },
    };
  }
}

/** Like BullMQ. The name is the prefix of its keys. */
export class ScriptQueue extends SimQueue {
  protected add(job: string): RespRequest {
    return this.call(ADD, ['id', 'wait', 'marker'], job);
  }

  protected *work(): Round {
    yield* send([['BZPOPMIN', `${this.name}marker`, BLOCK]]);
    for (let taken; (taken = yield* send(this.call(TAKE, ['wait', 'active']))) !== null;) {
      const [id, job] = itemsOf(taken) as [string, string];
      yield* this.finish(job, this.call(FINISH, ['active'], id));
    }
  }

  private call(text: string, keys: readonly string[], ...args: string[]): RespRequest {
    return [
      script(
        text,
        keys.map((key) => this.name + key),
        this.name,
        ...args,
      ),
    ];
  }
}

/** Like Celery, whose keys are declared and have no common prefix. */
export class TransactionQueue extends SimQueue {
  protected add(job: string): RespRequest {
    return [['LPUSH', this.name, job]];
  }

  protected *work(): Round {
    const popped = yield* send([['BRPOP', this.name, `${this.name}3`, `${this.name}6`, BLOCK]]);
    const [, job] = itemsOf(popped ?? []) as string[];
    if (job === undefined) return;
    yield* send(multi(['ZADD', 'unacked_index', '0', job], ['HSET', 'unacked', job, job]));
    yield* this.finish(job, multi(['ZREM', 'unacked_index', job], ['HDEL', 'unacked', job]));
  }
}
