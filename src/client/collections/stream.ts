/** `cache.stream(key)`: the methods for a Redis stream and its consumer groups. */
import { QuorateError } from '../../foundation/base/index.js';
import type { DecodedReply } from '../../foundation/cache-codec/index.js';
import { invalidArgument, parseDuration, readFlag, readInteger, type Duration } from '../arguments.js';
import type { CallOptions, ReadOptions } from '../client-options.js';
import type { CommandArgument } from '../keys/command-calls.js';
import {
  inPairs,
  isPositive,
  itemsOf,
  nonEmpty,
  numberOf,
  optionalCount,
  pairOf,
  textOf,
  type CollectionKey,
  type PublicPart,
  type WaitOptions,
} from './collection-key.js';

/** One entry of a stream. */
export interface StreamEntry<T> {
  /** Milliseconds and a sequence number, such as `'1700000000000-0'`. */
  readonly id: string;
  /** Empty for a pending entry that was removed from the stream. */
  readonly fields: Record<string, T>;
}

/** The options of `Stream.add`. */
export interface StreamAddOptions extends CallOptions {
  /** Must be higher than all earlier IDs. Default: generated from the shard's time. */
  readonly id?: string;
  /** Removes the oldest entries beyond this number. */
  readonly maxLength?: number;
}

/** The options of `Stream.range`. */
export interface StreamRangeOptions extends ReadOptions {
  /** The lowest ID. It is inclusive unless it starts with `(`. Default: the oldest entry. */
  readonly start?: string;
  /** The highest ID, in the same form as `start`. Default: the newest entry. */
  readonly end?: string;
  /** The maximum number of entries to return. Default: all. */
  readonly limit?: number;
  /** Returns the newest entry first. */
  readonly reverse?: boolean;
}

/** The options of `Stream.createGroup`. */
export interface CreateGroupOptions extends CallOptions {
  /**
   * The group receives the entries after this ID. Use `'0'` for all entries. Default: only entries that are added
   * later.
   */
  readonly after?: string;
}

/** The options of `Stream.read`. */
export interface StreamReadOptions extends WaitOptions {
  /** The maximum number of entries to return. Default: 100. */
  readonly limit?: number;
}

/** The options of `Stream.readGroup`. */
export interface ReadGroupOptions extends WaitOptions {
  /** The maximum number of entries to return. Default: 100. */
  readonly limit?: number;
  /** Returns this consumer's unacknowledged entries after this ID, instead of new entries. Start with `'0'`. */
  readonly pendingAfter?: string;
}

/** The options of `Stream.claim`. */
export interface ClaimOptions extends CallOptions {
  /** The maximum number of entries to return. Default: 100. */
  readonly limit?: number;
  /** The `cursor` of the previous call. */
  readonly cursor?: string;
}

/** The result of `Stream.claim`. */
export interface ClaimedEntries<T> {
  /** The entries that are now pending for this consumer. */
  readonly entries: StreamEntry<T>[];
  /** Pass this as `cursor` in the next call. It is null once all pending entries have been checked. */
  readonly cursor: string | null;
}

const LIMIT_DEFAULT = 100;
const ID_FORM = /^\d+(-(\d+|\*))?$/;

/**
 * Fields are strings, and values have the type `T`.
 *
 * @interface
 */
export type Stream<T> = PublicPart<StreamMethods<T>>;

export class StreamMethods<T> {
  constructor(private readonly at: CollectionKey<T>) {}

  /** XADD. Returns the entry's ID. */
  add(fields: Readonly<Record<string, T>>, options?: StreamAddOptions): Promise<string> {
    const { at } = this;
    return at.write({
      method: 'stream.add',
      options,
      ownOptions: ['id', 'maxLength'],
      words: () => [
        'XADD',
        at.key,
        ...optionalCount('MAXLEN', 'maxLength', options?.maxLength, 0),
        options?.id === undefined ? '*' : readId('id', options.id),
        ...at.encodeFields(fields),
      ],
      result: textOf,
    });
  }

  /** XRANGE. Returns the entries in a range of IDs, oldest first. */
  range(options?: StreamRangeOptions): Promise<StreamEntry<T>[]> {
    const { at } = this;
    const [start, end] = [options?.start ?? '-', options?.end ?? '+'];
    return at.read({
      method: 'stream.range',
      options,
      ownOptions: ['start', 'end', 'limit', 'reverse'],
      words: () => {
        const count = optionalCount('COUNT', 'limit', options?.limit);
        return readFlag('reverse', options?.reverse, false)
          ? ['XREVRANGE', at.key, end, start, ...count]
          : ['XRANGE', at.key, start, end, ...count];
      },
      result: this.entriesOf,
    });
  }

  /** XREAD. Returns the entries after this ID. Use `'0'` to start at the oldest entry. */
  read(after: string, options?: StreamReadOptions): Promise<StreamEntry<T>[]> {
    const { at } = this;
    const command = { method: 'stream.read', ownOptions: ['limit', 'wait'], result: this.entriesOfRead };
    const args = (): CommandArgument[] => this.readArguments(options, readId('after', after));
    return options?.wait === undefined
      ? at.read({ ...command, options, words: () => ['XREAD', ...args()] })
      : at.wait({ ...command, options, words: (waitMs) => ['XREAD', 'BLOCK', waitMs, ...args()] });
  }

  /** XDEL. Returns how many of the entries existed. */
  remove(ids: readonly string[], options?: CallOptions): Promise<number> {
    const { at } = this;
    return at.write({
      method: 'stream.remove',
      options,
      words: () => ['XDEL', at.key, ...nonEmpty('ids', ids)],
      result: numberOf,
    });
  }

  /** XTRIM. Keeps the newest `maxLength` entries, or the entries starting at `minId`. Returns the number removed. */
  trim(
    keep: { readonly maxLength: number } | { readonly minId: string },
    options?: CallOptions,
  ): Promise<number> {
    const { at } = this;
    return at.write({
      method: 'stream.trim',
      options,
      words: () => {
        const { maxLength, minId }: { maxLength?: number; minId?: string } = keep ?? {};
        if ((maxLength === undefined) === (minId === undefined))
          throw invalidArgument('keep', keep, 'an object with either maxLength or minId');
        return minId === undefined
          ? ['XTRIM', at.key, 'MAXLEN', readInteger('maxLength', maxLength, 0)]
          : ['XTRIM', at.key, 'MINID', readId('minId', minId)];
      },
      result: numberOf,
    });
  }

  /** XLEN. Returns the number of entries. */
  size(options?: ReadOptions): Promise<number> {
    const { at } = this;
    return at.read({ method: 'stream.size', options, words: () => ['XLEN', at.key], result: numberOf });
  }

  /** XGROUP CREATE, which also creates the stream. Returns false, and changes nothing, if the group exists. */
  createGroup(group: string, options?: CreateGroupOptions): Promise<boolean> {
    const { at } = this;
    const created = at.write({
      method: 'stream.createGroup',
      options,
      ownOptions: ['after'],
      words: () => ['XGROUP', 'CREATE', at.key, group, options?.after ?? '$', 'MKSTREAM'],
      result: () => true,
    });
    return created.catch((error: unknown) => {
      if (QuorateError.is(error) && error.message.startsWith('BUSYGROUP ')) return false;
      throw error;
    });
  }

  /** XGROUP DESTROY. Returns whether the group existed. */
  deleteGroup(group: string, options?: CallOptions): Promise<boolean> {
    const { at } = this;
    return at.write({
      method: 'stream.deleteGroup',
      options,
      words: () => ['XGROUP', 'DESTROY', at.key, group],
      result: isPositive,
    });
  }

  /**
   * XREADGROUP. Returns entries that haven't been delivered to the group yet. They stay pending until `acknowledge`.
   * If a waiting read is aborted or its node fails, entries that it doesn't return may be pending.
   */
  readGroup(group: string, consumer: string, options?: ReadGroupOptions): Promise<StreamEntry<T>[]> {
    const { at } = this;
    const command = {
      method: 'stream.readGroup',
      ownOptions: ['limit', 'pendingAfter', 'wait'],
      result: this.entriesOfRead,
    };
    const words = (...block: CommandArgument[]): [string, ...CommandArgument[]] => [
      'XREADGROUP',
      'GROUP',
      group,
      consumer,
      ...block,
      ...this.readArguments(options, options?.pendingAfter ?? '>'),
    ];
    return options?.wait === undefined
      ? at.write({ ...command, options, words })
      : at.wait({ ...command, options, words: (waitMs) => words('BLOCK', waitMs) });
  }

  /** XACK. Returns how many of the entries were pending. */
  acknowledge(group: string, ids: readonly string[], options?: CallOptions): Promise<number> {
    const { at } = this;
    return at.write({
      method: 'stream.acknowledge',
      options,
      words: () => ['XACK', at.key, group, ...nonEmpty('ids', ids)],
      result: numberOf,
    });
  }

  /** XAUTOCLAIM. Takes over pending entries that were delivered at least `minIdle` ago. */
  claim(
    group: string,
    consumer: string,
    minIdle: Duration,
    options?: ClaimOptions,
  ): Promise<ClaimedEntries<T>> {
    const { at } = this;
    return at.write({
      method: 'stream.claim',
      options,
      ownOptions: ['limit', 'cursor'],
      words: () => [
        'XAUTOCLAIM',
        at.key,
        group,
        consumer,
        minIdle === 0 ? 0 : parseDuration('minIdle', minIdle),
        options?.cursor ?? '0',
        'COUNT',
        readInteger('limit', options?.limit ?? LIMIT_DEFAULT, 1),
      ],
      result: (reply) => {
        const [next, entries] = pairOf(reply);
        return { entries: this.entriesOf(entries), cursor: textOf(next) === '0-0' ? null : textOf(next) };
      },
    });
  }

  private readArguments(options: StreamReadOptions | undefined, id: string): CommandArgument[] {
    return ['COUNT', readInteger('limit', options?.limit ?? LIMIT_DEFAULT, 1), 'STREAMS', this.at.key, id];
  }

  private readonly entriesOfRead = (reply: DecodedReply): StreamEntry<T>[] =>
    inPairs(reply).flatMap(([, entries]) => this.entriesOf(entries));

  private readonly entriesOf = (reply: DecodedReply): StreamEntry<T>[] =>
    itemsOf(reply)
      .map(pairOf)
      .map(([id, fields]) => ({ id: textOf(id), fields: this.at.recordOf(fields) }));
}

/** Accepts only entry IDs, because the server could mistake any other string for a command option. */
function readId(name: string, given: unknown): string {
  if (typeof given === 'string' && ID_FORM.test(given)) return given;
  throw invalidArgument(name, given, "an entry ID such as '1700000000000-0'");
}
