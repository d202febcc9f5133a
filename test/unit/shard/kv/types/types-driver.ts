/** A shard for collection tests, with a shorthand for commands. */
import { ByteWriter } from '../../../../../src/foundation/base/index.js';
import {
  encodeSetBudget,
  EventName,
  FEED_START,
  FeedEvents,
  type Kv,
} from '../../../../../src/shard/kv/index.js';
import type { ShardState } from '../../../../../src/shard/kv/state/shard-state.js';
import { blockCounts } from '../../../../../src/shard/store/table/blocks.js';
import { reclaimPages } from '../../../../../src/shard/store/table/pages.js';
import { callWith } from '../../../../support/loop/commands.js';
import { latin1, type Argument, type Shown } from '../kv-driver.js';
import { encoded, RuleDriver } from '../rules/rule-driver.js';

/** Encodes a command from the words of `text` followed by `more`, as in `command('rpush k', ['a', 'b'])`. */
export function command(text: string, more: readonly Argument[] = []): Uint8Array {
  const [name = '', ...words] = text.split(' ');
  return callWith(name === 'xgroup' || name === 'xinfo' ? `${name}|${words[0]}` : name, [...words, ...more]);
}

export function range<T>(count: number, make: (i: number) => T): T[] {
  return Array.from({ length: count }, (_, i) => make(i));
}

/** Frees all garbage, and returns the number of blocks used by all trees in the process. */
export function liveBlocks(): number {
  while (reclaimPages(1000));
  return blockCounts.live;
}

export function stateOf(kv: Kv): ShardState {
  return (kv as unknown as { readonly state: ShardState }).state;
}

export function isCorrupt(kv: Kv): boolean {
  const rehash = kv.rehash();
  while (rehash.step());
  return rehash.isCorrupt;
}

const NAMES = new Map<number, string>(Object.entries(EventName).map(([name, number]) => [number, name]));

export class TypesDriver extends RuleDriver {
  do(text: string, more: readonly Argument[] = []): Shown {
    return this.run(command(text, more));
  }

  /** Gives the key a collection of this type with `count` elements. */
  fill(type: 'list' | 'hash' | 'set' | 'zset', key: string, count: number): void {
    const name = { list: 'rpush', hash: 'hset', set: 'sadd', zset: 'zadd' }[type];
    const elementOf = (i: number): Argument[] =>
      type === 'hash' ? [`m${i}`, i] : type === 'zset' ? [i, `m${i}`] : [`m${i}`];
    for (let from = 0; from < count; from += 10_000)
      this.do(`${name} ${key}`, range(Math.min(10_000, count - from), (i) => elementOf(from + i)).flat());
  }

  setBudget(bytesMax: number): void {
    this.run(
      encoded((w) => encodeSetBudget(w, { version: this.kv.budget.version + 1, bytesMax, itemsMax: 0 })),
    );
  }

  /** The events of the change feed after this version, as `name key`. */
  eventsAfter(version: number): string[] {
    const w = new ByteWriter();
    this.kv.feed.read(FEED_START, Infinity, w);
    const events: string[] = [];
    for (const event = new FeedEvents().reset(w.view()); event.next();) {
      const key = latin1(event.keyBytes.subarray(event.keyStart, event.keyEnd));
      if (event.version > version) events.push(`${NAMES.get(event.name)} ${key}`);
    }
    return events;
  }
}
