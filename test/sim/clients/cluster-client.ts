/**
 * A Redis Cluster client, which routes each command by its copy of CLUSTER SLOTS. It reads and increments counters that
 * nobody else uses, one command at a time, and checks each reply against what its earlier commands may have done.
 */
import assert from 'node:assert/strict';

import { encodeUtf8, slotOfKey, type Prng } from '../../../src/foundation/base/index.js';
import { WORLD } from '../world/loop.js';
import type { PlainWorld } from '../worlds/plain-world.js';
import { show } from './resp-call.js';
import { Connection } from './resp-connection.js';
import type { RespReply } from './resp-replies.js';

const KEYS = 8;
const PAUSE_MS_MAX = 60;
/** Longer than the nodes' request timeout. */
const REPLY_MS_MAX = 3_000;
/** The default of ioredis and node-redis. */
const REDIRECTS_MAX = 16;
const REJECTIONS = /^(TRYAGAIN|CLUSTERDOWN|LOADING) /;

/** After a redirect, ioredis goes to the node that it names, and node-redis asks the same node for a new map. */
export type RedirectStyle = 'follows' | 'rediscovers';

export interface ListedRange {
  readonly firstSlot: number;
  readonly lastSlot: number;
  readonly address: string;
}

interface Counter {
  readonly key: string;
  /** The value in the last reply. */
  seen: number;
  /** The number of increments that were acknowledged, or whose outcome is unknown. */
  possible: number;
}

/** Parses a reply to CLUSTER SLOTS. */
export function listedRanges(reply: RespReply): ListedRange[] {
  const itemsOf = (list: RespReply | undefined): readonly RespReply[] =>
    list?.kind === 'array' ? list.items : [];
  return itemsOf(reply).map((range) => {
    const [firstSlot = -1, lastSlot = -1] = itemsOf(range).slice(0, 2).map(show).map(Number);
    return { firstSlot, lastSlot, address: itemsOf(itemsOf(range)[2]).slice(0, 2).map(show).join(':') };
  });
}

export function addressOfSlot(ranges: readonly ListedRange[], slot: number): string | undefined {
  return ranges.find(({ firstSlot, lastSlot }) => firstSlot <= slot && slot <= lastSlot)?.address;
}

export class ClusterClient {
  redirects = 0;
  /** What the application has seen since these were last cleared. */
  readonly failures: string[] = [];
  readonly servedKeys = new Set<string>();
  readonly counters: readonly Counter[];
  private ranges: readonly ListedRange[] = [];
  private readonly connections = new Map<string, Connection>();

  constructor(
    private readonly world: PlainWorld,
    private readonly prng: Prng,
    private readonly seeds: readonly string[],
    private readonly style: RedirectStyle,
  ) {
    this.counters = Array.from({ length: KEYS }, (_, i) => ({ key: `${style}:${i}`, seen: 0, possible: 0 }));
    this.discover(prng.pick(seeds), () => this.next());
  }

  private next(): void {
    this.world.loop.schedule(WORLD, this.prng.below(PAUSE_MS_MAX), () => {
      const counter = this.prng.pick(this.counters);
      this.attempt(counter, this.prng.chance(0.6), this.addressOf(counter), 0);
    });
  }

  private attempt(counter: Counter, isWrite: boolean, address: string, redirects: number): void {
    const command = `${isWrite ? 'INCR' : 'GET'} ${counter.key}`;
    this.call(address, command, (reply) => {
      if (reply !== null && reply.kind !== 'error') return this.accept(counter, isWrite, reply);
      const text = reply?.text ?? 'no reply';
      const [, slot, target] = /^MOVED (\d+) (\S+)$/.exec(text) ?? [];
      if (target === undefined) {
        const isUnknown = reply === null || text.startsWith('OUTCOMEUNKNOWN');
        assert.ok(isUnknown || REJECTIONS.test(text), `${command}: ${text}`);
        if (isUnknown && isWrite) counter.possible++;
        return this.fail(`${command}: ${text}`);
      }
      assert.equal(Number(slot), slotOfKey(encodeUtf8(counter.key)));
      assert.ok(this.seeds.includes(target) && target !== address, `${address} replied ${text}`);
      this.redirects++;
      if (redirects === REDIRECTS_MAX) return this.fail(`${command}: too many redirects`);
      const retry = (to: string): void => this.attempt(counter, isWrite, to, redirects + 1);
      if (this.style === 'rediscovers') return this.discover(address, () => retry(this.addressOf(counter)));
      this.ranges = [{ firstSlot: Number(slot), lastSlot: Number(slot), address: target }, ...this.ranges];
      retry(target);
    });
  }

  private accept(counter: Counter, isWrite: boolean, reply: RespReply): void {
    const value = reply.kind === 'bulk' && reply.text === null ? 0 : Number(show(reply));
    if (isWrite) counter.possible++;
    const least = counter.seen + Number(isWrite);
    const { key, possible } = counter;
    assert.ok(
      least <= value && value <= possible,
      `${key} is ${value}, and not from ${least} to ${possible}`,
    );
    counter.seen = value;
    this.servedKeys.add(key);
    this.next();
  }

  private fail(why: string): void {
    this.failures.push(why);
    this.discover(this.prng.pick(this.seeds), () => this.next());
  }

  private discover(address: string, done: () => void): void {
    this.call(address, 'CLUSTER SLOTS', (reply) => {
      if (reply?.kind === 'array') this.ranges = listedRanges(reply);
      done();
    });
  }

  private addressOf({ key }: Counter): string {
    return addressOfSlot(this.ranges, slotOfKey(encodeUtf8(key))) ?? this.prng.pick(this.seeds);
  }

  /** `done` gets null if the connection closes, or if there is no reply in time. */
  private call(address: string, command: string, done: (reply: RespReply | null) => void): void {
    const known = this.connections.get(address);
    const connection = known?.isClosed === false ? known : new Connection(this.world, address);
    this.connections.set(address, connection);
    const cancel = this.world.loop.schedule(WORLD, REPLY_MS_MAX, () => connection.close());
    const end = (reply: RespReply | null): void => {
      cancel();
      connection.onClose = () => undefined;
      done(reply);
    };
    connection.onClose = () => end(null);
    connection.send([command], end);
  }
}
