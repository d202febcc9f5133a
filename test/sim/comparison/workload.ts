/** Generates commands, with the replies that they get if none of them fails. */
import type { Prng } from '../../../src/foundation/base/index.js';

const KEYS = 3;
export const COUNTER = 'counter';
export const QUEUES = ['urgent', 'jobs'];

/** A command names one of these as `RUN name`. Its connection sends EVAL or EVALSHA for it, as ioredis does. */
export const SCRIPTS: Readonly<Record<string, string>> = {
  incrementTwo: "return{redis.call('incr',KEYS[1]),redis.call('incr',KEYS[2])}",
  incrementAndFail: "redis.call('incr',KEYS[1]);return(redis.call('incr',KEYS[2]))",
  drain: "return{redis.call('lrange',KEYS[1],0,-1),redis.call('del',KEYS[1])}",
  append: "return(redis.call('append',KEYS[1],ARGV[1]))",
};

export interface Step {
  readonly command: string;
  /** The keys whose shards the command needs. A transaction's keys are those of its EXEC. */
  readonly keys: readonly string[];
  readonly expected: string | RegExp;
  /** True if the reply depends on other clients or on the node, so that the twins' replies may differ. */
  readonly varies?: boolean;
  /** The timeout of a blocking command. */
  readonly blockMs?: number;
  /** The command appends its number to each of these keys, which shows afterward whether it ran. */
  readonly entry?: { readonly number: number; readonly journals: readonly string[] };
  /** What the command adds to a queue, or publishes. */
  readonly job?: string;
  readonly message?: string;
}

export interface Sizes {
  readonly elementBytes: number;
  readonly largeBytes: number;
}

export function step(command: string, keys: readonly string[], expected: string | number | RegExp): Step {
  return { command, keys, expected: typeof expected === 'number' ? String(expected) : expected };
}

export function isShared(key: string): boolean {
  return key === COUNTER || QUEUES.includes(key);
}

/** The keys of one client. They begin with `name`, which no other model has. */
export class Model {
  private readonly counts = new Map<string, number>();
  private readonly lists = new Map<string, string[]>();
  private readonly journals = new Map<string, string>();
  private lastNumber = 0;

  constructor(
    private readonly name: string,
    private readonly prng: Prng,
    private readonly sizes: Sizes,
    /** The share of commands that do more than use one key. */
    private readonly complexChance: number,
  ) {}

  pipeline(lengthMax = 16): Step[] {
    const { prng } = this;
    return Array.from({ length: 1 + prng.below(lengthMax) }, () =>
      prng.chance(this.complexChance) ? this.complex() : this.simple(),
    ).flat();
  }

  readAll(): Step[] {
    return [
      ...[...this.counts.keys()].map((key) => this.get(key)),
      ...[...this.lists.keys()].map((key) => this.range(key)),
    ];
  }

  private simple(mayAppend = true): Step[] {
    const [counter, key] = [this.key('n'), this.key('l')];
    const list = this.listOf(key);
    const element = `${++this.lastNumber}`.padEnd(this.sizes.elementBytes, '.');
    const push = (): Step[] => [step(`RPUSH ${key} ${element}`, [key], list.push(element))];
    return this.prng.pick<() => Step[]>([
      push,
      push,
      () => [this.incr(counter)],
      () => [this.get(counter), this.incr(counter)],
      () => [step(`LPOP ${key}`, [key], list.shift() ?? '(nil)')],
      () => [this.range(key), step(`DEL ${key}`, [key], Math.sign(list.splice(0).length))],
      () => [mayAppend ? this.append(this.key('j'), this.lastNumber) : this.incr(counter)],
    ])();
  }

  private complex(): Step[] {
    const [a, b, from, to] = [this.key('n'), this.key('n'), this.key('l'), this.key('l')];
    const list = this.listOf(from);
    const id = `${this.name}${++this.lastNumber}`;
    const queue = this.prng.pick(QUEUES);
    const move = (command: string): Step => {
      const element = list.shift() as string;
      this.listOf(to).push(element);
      return step(command, [from, to], element);
    };
    const always: (() => Step[])[] = [
      () => transaction([...this.simple(false), ...this.simple(false)]),
      () => this.appendTwice(),
      () => this.appendTwice(),
      () => this.watch(a, b, id),
      () => {
        const reply = new RegExp(`^\\[\\d+ ${this.increment(a)}]$`);
        const queued = [`INCR ${COUNTER}`, `INCR ${a}`].map((command) => step(command, [], ''));
        return transaction(queued, { keys: [COUNTER, a], expected: reply, varies: true });
      },
      () => [{ ...step(`INCR ${COUNTER}`, [COUNTER], /^\d+$/), varies: true }],
      () => [step(`RUN incrementTwo 2 ${a} ${b}`, [a, b], `[${this.increment(a)} ${this.increment(b)}]`)],
      () => [
        step(`RUN drain 1 ${from}`, [from], `[[${list.join(' ')}] ${Math.sign(list.splice(0).length)}]`),
      ],
      () => [step(`MGET ${a} ${b}`, [a, b], `[${this.valueOf(a)} ${this.valueOf(b)}]`)],
      () => [{ ...step(`RPUSH ${queue} job:${id}`, [queue], /^\d+$/), varies: true, job: `job:${id}` }],
      () => [publish(id)],
      () => [step(this.prng.pick(['NOPE', `INCRBY ${a} x`, 'GET']), [a], /^ERR/)],
    ];
    const withElements: (() => Step[])[] = [
      () => [move(`LMOVE ${from} ${to} LEFT RIGHT`)],
      () => [{ ...move(`BLMOVE ${from} ${to} LEFT RIGHT 0`), blockMs: Infinity }],
      () => [{ ...step(`BLPOP ${from} 0`, [from], `[${from} ${list.shift()}]`), blockMs: Infinity }],
      () => [step(`MSETNX ${a} 0 ${from} 0`, [a, from], 0)],
      () => [step(`RUN incrementAndFail 2 ${from} ${a}`, [from, a], /WRONGTYPE/)],
    ];
    return this.prng.pick(list.length === 0 ? always : [...always, ...withElements])();
  }

  /** A command and a script in one transaction. If the script is missing, the journals differ. */
  private appendTwice(): Step[] {
    const number = this.lastNumber;
    const journals = [this.key('j'), this.key('k')] as const;
    const [first, second] = [this.append(journals[0], number), this.append(journals[1], number)];
    const script = { ...second, command: `RUN append 1 ${journals[1]} ${number},` };
    return transaction([first, script], { entry: { number, journals } });
  }

  /** Large replies and a message between WATCH and EXEC, which aborts only if the client itself changes the key. */
  private watch(watched: string, other: string, id: string): Step[] {
    const { prng } = this;
    const { largeBytes } = this.sizes;
    const large = this.key('v');
    const read = step(`GET ${large}`, [large], `${'\0'.repeat(largeBytes - 1)}x`);
    const steps = [
      step(`SETRANGE ${large} ${largeBytes - 1} x`, [large], largeBytes),
      step(`WATCH ${watched}`, [watched], 'OK'),
      ...Array<Step>(prng.below(7)).fill(read),
      publish(id),
    ];
    const keys = [watched, other];
    if (prng.chance(0.7)) return [...steps, ...transaction([this.incr(other)], { keys })];
    const aborted = transaction([step(`INCR ${other}`, [], '')], { keys, expected: '[]' });
    return [...steps, this.incr(watched), ...aborted];
  }

  private key(type: string): string {
    return `${this.name}${this.prng.below(KEYS)}${type}`;
  }

  private listOf(key: string): string[] {
    if (!this.lists.has(key)) this.lists.set(key, []);
    return this.lists.get(key) as string[];
  }

  private increment(key: string): number {
    return this.counts.set(key, (this.counts.get(key) ?? 0) + 1).get(key) as number;
  }

  private valueOf(key: string): string {
    return `${this.counts.get(key) ?? '(nil)'}`;
  }

  private incr(key: string): Step {
    return step(`INCR ${key}`, [key], this.increment(key));
  }

  private get(key: string): Step {
    return step(`GET ${key}`, [key], this.valueOf(key));
  }

  private range(key: string): Step {
    return step(`LRANGE ${key} 0 -1`, [key], `[${this.listOf(key).join(' ')}]`);
  }

  private append(key: string, number: number): Step {
    const text = `${this.journals.get(key) ?? ''}${number},`;
    this.journals.set(key, text);
    return { ...step(`APPEND ${key} ${number},`, [key], text.length), entry: { number, journals: [key] } };
  }
}

/** Its connection replaces CHANNEL. */
function publish(message: string): Step {
  return { ...step(`PUBLISH CHANNEL ${message}`, [], /^\d+$/), varies: true, message };
}

/** `exec` overrides what the queued steps imply for EXEC. */
function transaction(queued: readonly Step[], exec: Partial<Step> = {}): Step[] {
  const replies = `[${queued.map(({ expected }) => expected).join(' ')}]`;
  const keys = queued.flatMap(({ keys }) => keys);
  return [
    step('MULTI', [], 'OK'),
    ...queued.map(({ command }) => step(command, [], 'QUEUED')),
    { ...step('EXEC', keys, replies), ...exec },
  ];
}
