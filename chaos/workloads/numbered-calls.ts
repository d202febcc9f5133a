/**
 * Numbered INCR, LPUSH, MULTI and script calls, none of which is idempotent. A call increments a counter of its own, pushes
 * its number to a shared list, or does both. The data therefore shows how often each call ran, and what its reply had to be.
 */
import { encodeUtf8, QuorateError, SLOT_COUNT, slotOfKey } from '../../src/foundation/base/index.js';
import type { CacheClient } from '../../src/client/index.js';
import { ReplyError, type Reply } from '../clients/resp-client.js';
import type { Span } from '../report/outages.js';
import { multi, script, type Command, type RespRequest } from './workload.js';

export const NUMBERED_KEYS = 'numbered:';
const SCRIPT = "return {redis.call('INCR', KEYS[1]), redis.call('LPUSH', KEYS[2], ARGV[1])}";
const KINDS = ['incr', 'lpush', 'multi', 'script'] as const;
/** Each block of calls has new lists, so that they stay short and reach every shard. */
const BLOCK_CALLS = 1_000;
const BLOCK_LISTS = 7;
/** By default, one in this many transactions and scripts has its keys far apart. It is odd, so that both kinds get their turn. */
const CROSS_SLOT_EVERY = 9;

/** Returns the reply to the request's last command. It may throw an error or return it. */
export type SendCall = (request: RespRequest) => Promise<Reply>;

/** The SDK has no MULTI, so a script runs those commands. `call` sends it, and so has to find out where its keys are. */
export function sendWithSdk(cache: CacheClient): SendCall {
  return (request) => {
    const [name = '', ...words] = request[0] ?? [];
    if (name === 'EVAL')
      return cache.eval<Reply>(words[0] ?? '', { keys: words.slice(2, 4), args: words.slice(4) });
    if (request.length === 1) return cache.call<Reply>(name, ...words);
    const [[, counter = ''] = [], [, list = '', element = ''] = []] = request.slice(1, -1);
    return cache.call<Reply>('EVAL', SCRIPT, 2, counter, list, element);
  };
}

export interface CallCounts {
  readonly client: string;
  readonly calls: number;
  /** Calls that ran more than once. */
  duplicated: number;
  /** Calls that were acknowledged and didn't run, or that ran only in part. */
  lost: number;
  /** Calls that ran once, and whose reply doesn't match the data. */
  wrongReplies: number;
  readonly failures: FailedCall[];
}

/** The span is the time from the call to its error. */
export interface FailedCall extends Span {
  readonly text: string;
}

export class NumberedCalls {
  started = 0;
  finished = 0;
  private readonly replies: Reply[] = [];
  private readonly failures: FailedCall[] = [];

  /** `crossesSlots` selects the calls whose keys are in different halves of the slots. The others stay in one slot. */
  constructor(
    readonly client: string,
    private readonly crossesSlots = (number: number): boolean => number % CROSS_SLOT_EVERY === 0,
  ) {}

  /** Makes the next call, and never retries it. Returns whether it succeeded. `nowMs` dates a failure. */
  async call(send: SendCall, nowMs = (): number => performance.now()): Promise<boolean> {
    const number = this.started++;
    const fromMs = nowMs();
    const reply = await send(this.requestOf(number)).catch((error: unknown) => new ReplyError(textOf(error)));
    this.replies[number] = reply;
    this.finished++;
    if (reply instanceof ReplyError) this.failures.push({ text: reply.text, fromMs, untilMs: nowMs() });
    return !(reply instanceof ReplyError);
  }

  /** Compares the replies with the data. No call may be in flight. */
  async audit(read: (command: Command) => Promise<Reply>): Promise<CallCounts> {
    const { client, started: calls, failures } = this;
    const counts: CallCounts = { client, calls, duplicated: 0, lost: 0, wrongReplies: 0, failures };
    for (let first = 0; first < calls; first += BLOCK_CALLS) {
      const numbers = Array.from({ length: Math.min(BLOCK_CALLS, calls - first) }, (_, i) => first + i);
      const reads = new Map<string, Command>();
      for (const [name, key = ''] of numbers.flatMap((number) => this.writesOf(number)))
        reads.set(key, name === 'INCR' ? ['GET', key] : ['LRANGE', key, '0', '-1']);
      const values = await Promise.all([...reads.values()].map((command) => read(command)));
      for (const value of values)
        if (value instanceof ReplyError) throw new Error(`the audit failed: ${value.text}`);
      const data = new Map([...reads.keys()].map((key, i) => [key, values[i] ?? null]));
      for (const number of numbers) this.count(number, data, counts);
    }
    return counts;
  }

  /** The slots of a call's keys. */
  slotsOf(number: number): number[] {
    return this.writesOf(number).map(([, key = '']) => slotOfKey(encodeUtf8(key)));
  }

  private count(number: number, data: ReadonlyMap<string, Reply>, counts: CallCounts): void {
    const reply = this.replies[number];
    const effects = this.writesOf(number).map(([, key = '', element = '']) => {
      const value = data.get(key);
      if (!Array.isArray(value)) return { runs: Number(value), result: 1 };
      return {
        runs: value.filter((each) => each === element).length,
        result: value.length - value.indexOf(element),
      };
    });
    const hasFailed = reply instanceof ReplyError;
    const missing = effects.filter(({ runs }) => runs === 0).length;
    if (effects.some(({ runs }) => runs > 1)) counts.duplicated++;
    else if (missing > 0 && (!hasFailed || missing < effects.length)) counts.lost++;
    else if (!hasFailed && String(reply) !== effects.map(({ result }) => result).join())
      counts.wrongReplies++;
  }

  private writesOf(number: number): Command[] {
    const prefix = `${NUMBERED_KEYS}${this.client}:`;
    const list = `${prefix}{${Math.floor(number / BLOCK_CALLS)}.${number % BLOCK_LISTS}}`;
    let counter = `${list}${number}`;
    // The colon keeps the added digits from turning one call's counter into another's.
    if (this.crossesSlots(number))
      for (counter = `${prefix}${number}:`; halfOf(counter) === halfOf(list);)
        counter += String(counter.length);
    const increment = ['INCR', counter];
    const push = ['LPUSH', list, String(number)];
    const kind = KINDS[number % KINDS.length];
    if (kind === 'incr') return [increment];
    return kind === 'lpush' ? [push] : [increment, push];
  }

  private requestOf(number: number): RespRequest {
    const writes = this.writesOf(number);
    const kind = KINDS[number % KINDS.length];
    if (kind !== 'script') return kind === 'multi' ? multi(...writes) : writes;
    const keys = writes.map(([, key = '']) => key);
    return [script(SCRIPT, keys, String(number))];
  }
}

function textOf(error: unknown): string {
  return QuorateError.is(error) ? `${error.code} ${error.message}` : String(error);
}

function halfOf(key: string): number {
  return Math.floor((2 * slotOfKey(encodeUtf8(key))) / SLOT_COUNT);
}
