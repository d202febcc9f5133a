/**
 * A workload of requests that read data and remove it, as queue workers and log shippers do. It is shared by the
 * simulator and the differential test, which both run it with tiny limits and slow readers, and without faults.
 *
 * Every element contains a unique number. Afterward, each number must be either in exactly one reply, or still stored.
 */
import assert from 'node:assert/strict';

import type { Prng } from '../../src/foundation/base/index.js';

export type Command = readonly string[];

/** `limits.outputBytesMax` for this workload. A single take often returns more than this. */
export const OUTPUT_BYTES_MAX = 16 * 1024;

const KEYS_PER_TYPE = 3;
const ELEMENTS_PER_KEY = 60;
const ELEMENT_SIZES = [20, 300, 2500];
const COUNTS = [1, 2, 5, 12, 40];
const TYPES = ['list', 'set', 'zset', 'hash', 'stream', 'string'] as const;
type Type = (typeof TYPES)[number];

const TRIM_SCRIPT =
  "local batch = redis.call('LRANGE', KEYS[1], 0, ARGV[1] - 1) redis.call('LTRIM', KEYS[1], ARGV[1], -1) return batch";
/** On Redis, the read can't fail, so a script has no reason to check its result. */
const CARELESS_SCRIPT = "local all = redis.pcall('HGETALL', KEYS[1]) redis.call('DEL', KEYS[1]) return all";
const TWO_KEYS_SCRIPT =
  "return {redis.call('LPOP', KEYS[1], ARGV[1]) or 0, redis.call('SPOP', KEYS[2], ARGV[1])}";

const multi = (...commands: Command[]): Command[] => [['MULTI'], ...commands, ['EXEC']];

export class DrainWorkload {
  /** The commands that create the data. */
  readonly setUp: Command[] = [];
  /** Commands with small replies, which together return every element that is still stored. */
  readonly leftovers: Command[] = [];
  private elementCount = 0;
  /** How many replies contained each element. */
  private readonly seen = new Map<number, number>();

  /** `prefix` keeps the keys of different runs apart. */
  constructor(
    private readonly prng: Prng,
    private readonly prefix: string,
  ) {
    for (const type of TYPES)
      for (let i = 0; i < KEYS_PER_TYPE; i++) this.addKey(type, `${prefix}${type}${i}`);
  }

  private addKey(type: Type, key: string): void {
    const sizeMax = this.prng.pick(ELEMENT_SIZES);
    if (type === 'stream') this.setUp.push(['XGROUP', 'CREATE', key, 'g', '0', 'MKSTREAM']);
    for (let i = 0; i < ELEMENTS_PER_KEY; i++) {
      const element = this.newElement(this.prng.between(sizeMax / 2, sizeMax));
      const commands: Record<Type, readonly [add: Command, read: Command]> = {
        list: [
          ['RPUSH', key, element],
          ['LINDEX', key, `${i}`],
        ],
        set: [
          ['SADD', key, element],
          ['SPOP', key],
        ],
        zset: [
          ['ZADD', key, `${i}`, element],
          ['ZRANGE', key, `${i}`, `${i}`],
        ],
        hash: [
          ['HSET', key, `${i}`, element],
          ['HGET', key, `${i}`],
        ],
        stream: [['XADD', key, '*', 'f', element], readGroup(1, key)],
        string: [
          ['SET', `${key}:${i}`, element],
          ['GET', `${key}:${i}`],
        ],
      };
      this.setUp.push(commands[type][0]);
      this.leftovers.push(commands[type][1]);
    }
  }

  private newElement(bytes: number): string {
    return `<${this.elementCount++}>`.padEnd(bytes, '.');
  }

  private key(type: Type): string {
    const key = `${this.prefix}${type}${this.prng.below(KEYS_PER_TYPE)}`;
    return type === 'string' ? `${key}:${this.prng.below(ELEMENTS_PER_KEY)}` : key;
  }

  /** Returns a command that every front end can run. */
  singleTake(): Command {
    const count = this.prng.pick(COUNTS);
    return this.prng.pick<() => Command>([
      () => ['LPOP', this.key('list'), `${count}`],
      () => ['RPOP', this.key('list')],
      () => ['SPOP', this.key('set'), `${count}`],
      () => ['ZPOPMIN', this.key('zset'), `${count}`],
      () => ['GETDEL', this.key('string')],
      () => ['GETSET', this.key('string'), 'taken'],
      () => ['SET', this.key('string'), 'taken', 'GET'],
      () => readGroup(count, this.key('stream')),
    ])();
  }

  /** Returns the commands of one request for a Redis client. Its keys may be in different shards. */
  take(): Command[] {
    const count = this.prng.pick(COUNTS);
    const [list, set, zset, hash] = [this.key('list'), this.key('set'), this.key('zset'), this.key('hash')];
    const strings = Array.from({ length: count }, () => this.key('string'));
    return this.prng.pick<() => Command[]>([
      () => [this.singleTake()],
      () => [this.singleTake()],
      () => multi(this.singleTake(), this.singleTake(), this.singleTake()),
      () => multi(['LRANGE', list, '0', `${count - 1}`], ['LTRIM', list, `${count}`, '-1']),
      () => multi(['ZRANGE', zset, '0', `${count - 1}`], ['ZREMRANGEBYRANK', zset, '0', `${count - 1}`]),
      () => multi(['SMEMBERS', set], ['DEL', set]),
      () => multi(['MGET', ...new Set(strings)], ['DEL', ...strings]),
      () => [['EVAL', TRIM_SCRIPT, '1', list, `${count}`]],
      () => [['EVAL', CARELESS_SCRIPT, '1', hash]],
      () => [['EVAL', TWO_KEYS_SCRIPT, '2', list, set, `${count}`]],
      () => [['LMPOP', '2', list, this.key('list'), 'LEFT', 'COUNT', `${count}`]],
    ])();
  }

  /**
   * Adds two strings that fit in a reply of `replyBytesMax` separately, but not together. Returns a transaction that
   * reads and deletes both.
   */
  oversizedTake(replyBytesMax: number): Command[] {
    const keys = ['a', 'b'].map((name) => `{${this.prefix}large}${name}`);
    for (const key of keys) {
      this.setUp.push(['SET', key, this.newElement(0)], ['SETRANGE', key, `${replyBytesMax / 2}`, '.']);
      this.leftovers.push(['GETRANGE', key, '0', '20']);
    }
    return multi(...keys.map((key) => ['GET', key]), ['DEL', ...keys]);
  }

  /** Records a reply, in any text form. */
  onReply(text: string): void {
    assert.ok(
      !/OUTCOME_?UNKNOWN/.test(text),
      `an outcome is unknown, although there was no fault: ${text.slice(0, 300)}`,
    );
    for (const [, number] of text.matchAll(/<(\d+)>/g))
      this.seen.set(Number(number), (this.seen.get(Number(number)) ?? 0) + 1);
  }

  /** Call this after passing the replies to all takes and to `leftovers` to `onReply`. */
  check(): void {
    const counts = Array.from({ length: this.elementCount }, (_, number) => this.seen.get(number) ?? 0);
    const lost = counts.filter((count) => count === 0).length;
    const doubled = counts.filter((count) => count > 1).length;
    assert.ok(lost === 0, `${lost} of ${counts.length} elements are neither delivered nor stored`);
    assert.ok(
      doubled === 0,
      `${doubled} elements were delivered twice, or were delivered and are still stored`,
    );
  }
}

function readGroup(count: number, key: string): Command {
  return ['XREADGROUP', 'GROUP', 'g', 'c', 'COUNT', `${count}`, 'NOACK', 'STREAMS', key, '>'];
}
