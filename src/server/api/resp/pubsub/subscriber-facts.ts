/**
 * Counts the subscribers of all nodes for a script that uses the result of PUBLISH
 * (docs/design/data.md#facts-for-scripts).
 *
 *   subscriberFacts   u32 size limit for a list of all subscriptions | (u32 length + channel)…
 *   its reply         u8 coverage | facts (shard/kv/scripts/script-facts.ts)
 *
 * Invariant: the facts say which channels' counts are complete, so a script never gets a count that is too low.
 */
import { ByteWriter, EMPTY_BYTES, Glob, MatchBudget } from '../../../../foundation/base/index.js';
import {
  BusTopic,
  Interest,
  LINKED_REPLY_MS_MAX,
  type Interests,
  type MessageBus,
} from '../../../../cluster/bus/index.js';
import { Fact, putChannel, putFact, Uncounted, uncountedFact } from '../../../../shard/kv/index.js';
import { putValue } from '../../../../shard/protocol/index.js';
import { SUBSCRIPTION_LIST_BYTES_MAX } from '../limits.js';
import { bytesOfName, nameOfBytes, type Subscriptions } from './subscriptions.js';

const CHANNEL_KINDS = ['channel', 'shardChannel'] as const;
/** The channels that a node's facts count completely. These numbers are sent to other nodes. */
const Coverage = { all: 0, asked: 1, none: 2 } as const;
/** Facts go into the log with each call, so a long list is sent only for a script whose channels aren't known. */
const SHORT_LIST_BYTES = 2 * 1024;
/** The limit for all nodes together. */
const FACTS_BYTES_MAX = 768 * 1024;
/** Matching can't pause. */
const PATTERNS_MAX = 4096;
/** Nor can hashing, so very long names count toward a list's size limit too. */
const HASHED_BYTES_PER_LIST_BYTE = 16;

export class SubscriberFacts {
  constructor(
    private readonly bus: MessageBus,
    private readonly interests: Interests,
    private readonly subscriptions: Subscriptions,
  ) {
    bus.handle(BusTopic.subscriberFacts, (r, reply) => {
      const listBytesMax = Math.min(r.u32(), SUBSCRIPTION_LIST_BYTES_MAX);
      const channels: Uint8Array[] = [];
      while (r.remaining > 0) channels.push(r.view(r.u32()));
      const facts = new ByteWriter(64);
      const coverage = this.putOwn(facts, channels, listBytesMax);
      reply((w) => {
        w.u8(coverage);
        w.bytes(facts.view());
      });
    });
  }

  /** Passes the facts for a script that probably publishes to some of `names` to `done`, possibly inside this call. */
  collect(names: ReadonlySet<string>, needsAll: boolean, done: (facts: Uint8Array) => void): void {
    const { bus } = this;
    const channels = [...names].map(bytesOfName);
    const listBytesMax = needsAll ? SUBSCRIPTION_LIST_BYTES_MAX : SHORT_LIST_BYTES;
    const facts = new ByteWriter(64);
    let coverage = this.putOwn(facts, channels, listBytesMax);
    const finish = (): void => {
      if (coverage !== Coverage.all) {
        putFact(facts, Fact.uncounted, Uncounted.tooMany, EMPTY_BYTES);
        for (const channel of channels) putFact(facts, Fact.counted, 0, channel);
      }
      const isUsable = coverage < Coverage.none && facts.length <= FACTS_BYTES_MAX;
      done(isUsable ? facts.view() : uncountedFact(Uncounted.tooMany));
    };
    const nodes = this.interests.nodesWanting(Interest.messages);
    if (nodes.length === 0) return finish();
    const write = (w: ByteWriter): void => {
      w.u32(listBytesMax);
      for (const channel of channels) putValue(w, channel);
    };
    bus.request(nodes, BusTopic.subscriberFacts, write, {
      timeoutMs: LINKED_REPLY_MS_MAX,
      onReply: (r) => {
        coverage = Math.max(coverage, r.u8());
        facts.bytes(r.view(r.remaining));
      },
      done: (silent) =>
        silent.some((node) => bus.isUp(node)) ? done(uncountedFact(Uncounted.timedOut)) : finish(),
    });
  }

  /** Writes this node's facts into the empty `w`, and returns their `Coverage`. */
  private putOwn(w: ByteWriter, channels: readonly Uint8Array[], listBytesMax: number): number {
    if (this.putAll(w, listBytesMax)) return Coverage.all;
    w.reset();
    const names = channels.map((channel) => nameOfBytes(channel, 0, channel.length));
    this.putChannels(w, () => names, Infinity);
    const budget = new MatchBudget();
    let patternCount = 0;
    for (const pattern of this.subscriptions.names('pattern')) {
      const glob = new Glob(bytesOfName(pattern));
      if (channels.some((channel) => budget.matches(glob, channel))) this.putPattern(w, pattern);
      if (budget.isSpent || ++patternCount > PATTERNS_MAX || w.length > FACTS_BYTES_MAX) return Coverage.none;
    }
    return Coverage.asked;
  }

  private putAll(w: ByteWriter, bytesMax: number): boolean {
    const { subscriptions } = this;
    if (!this.putChannels(w, (kind) => subscriptions.names(kind), bytesMax)) return false;
    let patternCount = 0;
    for (const pattern of subscriptions.names('pattern')) {
      this.putPattern(w, pattern);
      if (w.length > bytesMax || ++patternCount > PATTERNS_MAX) return false;
    }
    return true;
  }

  private putChannels(
    w: ByteWriter,
    namesOf: (kind: 'channel' | 'shardChannel') => Iterable<string>,
    bytesMax: number,
  ): boolean {
    const list = new ByteWriter(64);
    let hashedBytes = 0;
    for (const kind of CHANNEL_KINDS) {
      for (const name of namesOf(kind)) {
        const count = this.subscriptions.subscriberCount(kind, name);
        if (count > 0) putChannel(list, bytesOfName(name), kind === 'shardChannel', count);
        if (list.length > bytesMax || (hashedBytes += name.length) > HASHED_BYTES_PER_LIST_BYTE * bytesMax)
          return false;
      }
    }
    if (list.length > 0) putFact(w, Fact.channels, 0, list.view());
    return true;
  }

  private putPattern(w: ByteWriter, pattern: string): void {
    putFact(w, Fact.pattern, this.subscriptions.subscriberCount('pattern', pattern), bytesOfName(pattern));
  }
}
