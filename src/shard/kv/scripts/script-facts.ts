/**
 * What a script needs to know that isn't in the shard's state. The client's node puts these facts into the request, so
 * every replica reads the same ones (docs/design/data.md#facts-for-scripts).
 *
 *   (u8 kind | u64 number | u64 version | value name)…
 *
 * The name of a `channels` fact is a list. It has hashes, so that it stays small with thousands of channels:
 *
 *   (u32 hash | u32 hash | u32 subscribers)…
 */
import {
  ByteReader,
  ByteWriter,
  EMPTY_BYTES,
  equalBytes,
  Glob,
  readU32,
} from '../../../foundation/base/index.js';
import { malformed, putValue, rejectOverLimit } from '../../protocol/index.js';
import { Digest, type StoredItem } from '../../store/index.js';
import { stepsForBytes, type WorkBudget } from '../../compute/index.js';

export const Fact = {
  /** The subscribers of one node's channels and shard channels. */
  channels: 0,
  /** The number counts the pattern's subscribers on one node. */
  pattern: 1,
  /** The number is the idle time, in seconds, of the key with this name and version. */
  idleTime: 4,
  /** For these two, the number is the ID of a client that wants to know which keys the script reads, or writes. */
  readsTracked: 5,
  writesTracked: 6,
  /** The subscriber counts are complete only for the `counted` channels. The number is an `Uncounted`. */
  uncounted: 7,
  counted: 8,
  /** The script came through a listener for Redis Cluster clients. */
  clusterMode: 9,
} as const;
export type Fact = (typeof Fact)[keyof typeof Fact];

/** Why some subscribers weren't counted. */
export const Uncounted = { tooMany: 0, timedOut: 1, otherApi: 2 } as const;
const UNCOUNTED_ERRORS = [
  "ERR there are too many subscriptions to count this channel's for a script, so nothing was applied. Pass the channel as an argument, or don't use the result of PUBLISH",
  "TRYAGAIN a node didn't count its subscribers in time, so nothing was applied",
  "ERR over gRPC and HTTP, a script can't use the result of PUBLISH, so nothing was applied. Call it as a statement",
] as const;

const FACTS_BYTES_MAX = 1024 * 1024;
const CHANNEL_BYTES = 12;
/** A match can't pause, so a longer channel can't be matched with patterns. */
const MATCHED_CHANNEL_BYTES_MAX = 1024;

export function putFact(w: ByteWriter, kind: Fact, number: number, name: Uint8Array, version = 0): void {
  w.u8(kind);
  w.u64(number);
  w.u64(version);
  putValue(w, name);
}

const digest = new Digest();

function hashChannel(channel: Uint8Array, isShardChannel: boolean): Digest {
  digest.begin();
  digest.word(Number(isShardChannel));
  digest.bytes(channel, 0, channel.length);
  digest.forget();
  return digest;
}

/** Appends a channel to the list of a `channels` fact. */
export function putChannel(w: ByteWriter, channel: Uint8Array, isShardChannel: boolean, count: number): void {
  const { a, b } = hashChannel(channel, isShardChannel);
  w.u32(a >>> 0);
  w.u32(b >>> 0);
  w.u32(count);
}

/** The facts that say that no subscribers were counted, and why. */
export function uncountedFact(why: number): Uint8Array {
  const w = new ByteWriter(32);
  putFact(w, Fact.uncounted, why, EMPTY_BYTES);
  return w.view();
}

interface Entry {
  readonly kind: number;
  readonly number: number;
  readonly version: number;
  readonly name: Uint8Array;
}

export class ScriptFacts {
  private readonly entries: Entry[] = [];
  private readonly searchSteps: number;

  /** @throws ShortBytesError */
  constructor(
    bytes: Uint8Array,
    private readonly work: WorkBudget,
  ) {
    if (bytes.length > FACTS_BYTES_MAX) throw malformed('too many facts');
    for (const r = new ByteReader(bytes); r.remaining > 0;)
      this.entries.push({ kind: r.u8(), number: r.u64(), version: r.u64(), name: r.view(r.u32()) });
    const listBytes = this.entries.reduce(
      (sum, { kind, name }) => sum + (kind === Fact.channels ? name.length : 0),
      0,
    );
    this.searchSteps = this.entries.length + stepsForBytes(bytes.length - listBytes);
  }

  /**
   * Scripts drop a waiter or a session that seems to have no subscriber, so an unknown count fails the request.
   * @throws LimitError
   */
  subscribersOf(channel: Uint8Array, isShardChannel: boolean): number {
    const why = this.numberOf(Fact.uncounted);
    if (why !== undefined && !this.ofKind(Fact.counted).some(({ name }) => equalBytes(name, channel)))
      rejectOverLimit(UNCOUNTED_ERRORS[why] ?? UNCOUNTED_ERRORS[Uncounted.tooMany]);
    let count = 0;
    const { a, b } = hashChannel(channel, isShardChannel);
    for (const { name: list } of this.ofKind(Fact.channels)) {
      this.work.charge(stepsForBytes(list.length));
      for (let at = 0; at + CHANNEL_BYTES <= list.length; at += CHANNEL_BYTES)
        if (readU32(list, at) === a >>> 0 && readU32(list, at + 4) === b >>> 0)
          count += readU32(list, at + 8);
    }
    if (isShardChannel) return count;
    for (const { name, number } of this.ofKind(Fact.pattern)) {
      if (channel.length > MATCHED_CHANNEL_BYTES_MAX) rejectOverLimit(UNCOUNTED_ERRORS[Uncounted.tooMany]);
      const glob = new Glob(name);
      if (glob.matches(channel)) count += number >>> 0;
      this.work.charge(glob.steps);
    }
    return count;
  }

  /** A key with another version has been written since its idle time was read. */
  idleSecondsOf({ keyBytes, keyStart, keyEnd, version }: StoredItem): number | undefined {
    const entry = this.ofKind(Fact.idleTime).find(({ name }) => equalBytes(keyBytes, name, keyStart, keyEnd));
    return entry && (entry.version === version ? entry.number : 0);
  }

  numberOf(kind: Fact): number | undefined {
    return this.ofKind(kind)[0]?.number;
  }

  private ofKind(kind: Fact): Entry[] {
    this.work.charge(this.searchSteps);
    return this.entries.filter((entry) => entry.kind === kind);
  }
}
