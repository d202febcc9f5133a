/**
 * Shared code for lists, hashes, sets, sorted sets and streams. It converts elements and replies, and sends each
 * command as a name and arguments, as `cache.call` does (docs/design/clients.md#the-generic-call). Unlike `cache.call`, a
 * collection's methods know each command's keys and whether it writes. So their reads are retried like any other read,
 * and each call stays in order with all other calls on its keys.
 */
import { decodeExactUtf8, equalBytes, isBytes, must, QuorateError } from '../../foundation/base/index.js';
import type { DecodedReply } from '../../foundation/cache-codec/index.js';
import {
  checkOptions,
  invalidArgument,
  parseDuration,
  readChoice,
  readInteger,
  type Duration,
} from '../arguments.js';
import type { BlockingCalls } from '../blocking/blocking-calls.js';
import { blockingCommandOf } from '../blocking/blocking-commands.js';
import type { CallRunner } from '../calls/call-runner.js';
import type { Call } from '../calls/call.js';
import {
  CALL_OPTIONS,
  DEADLINE_MS_MAX,
  readConsistency,
  readMaxStaleness,
  type CallOptions,
  type ReadOptions,
} from '../client-options.js';
import { decodeValue, encodeKey, isPlainObject, type Key } from '../keys-and-values.js';
import { encodeArgument, knownCall, resultOfWrite, type CommandArgument } from '../keys/command-calls.js';
import { encodeBare } from '../value-forms.js';

type ElementForm = 'string' | 'bytes' | 'json';

export interface CollectionOptions {
  /** The format of the elements. Default `'string'`. */
  readonly as?: ElementForm;
}

/** The options of a call that can wait for an element. */
export interface WaitOptions extends CallOptions {
  /**
   * How long to wait for an element if there is none: at most 1 day, or Infinity. Default: no wait. The client's default
   * `deadline` doesn't apply to a call that waits, and an outage doesn't end the wait. If a waiting pop rejects or is
   * aborted, any element that it has taken is requeued. The exception is an element that can't be decoded, which is in the
   * error's `details.reply`.
   */
  readonly wait?: Duration;
}

/** The options of a collection's `scan`. */
export interface ElementScanOptions extends ReadOptions {
  /** Returns only the fields or members that match this glob-style pattern. */
  readonly match?: string;
}

/**
 * Drops private members, so that a type from one copy of the SDK is compatible with the same type from another copy.
 */
export type PublicPart<Class> = Pick<Class, keyof Class>;

/** Called before and after a command that may change these keys. */
export type WriteListener = (keys: readonly Uint8Array[], isDone: boolean) => void;

export interface CollectionCommand<Result> {
  /** The method's name, for traces and events. */
  readonly method: string;
  /** Returns the command's name and arguments. If it throws, the call rejects. */
  readonly words: () => readonly [string, ...CommandArgument[]];
  /** The reply's bytes are only lent, so the result must not include views of them. */
  readonly result: (reply: DecodedReply) => Result;
  readonly options: CallOptions | undefined;
  /** This method's additional options. */
  readonly ownOptions?: readonly string[];
  /** A second key that the command changes. */
  readonly otherKey?: Key;
}

const READ_OPTIONS = [...CALL_OPTIONS, 'consistency', 'maxStaleness'];
const SCAN_PAGE_ELEMENTS = 500;

export class CollectionKey<T> {
  readonly key: Uint8Array;
  private readonly form: ElementForm;

  /** Throws INVALID_ARGUMENT. */
  constructor(
    private readonly runner: CallRunner,
    private readonly blocking: BlockingCalls,
    private readonly onWrite: WriteListener,
    key: Key,
    options: CollectionOptions | undefined,
  ) {
    checkOptions(options, ['as']);
    this.key = encodeKey(key);
    this.form = readChoice('as', options?.as, ['string', 'bytes', 'json']);
  }

  read<Result>(command: CollectionCommand<Result> & { options: ReadOptions | undefined }): Promise<Result> {
    const { method, options, result } = command;
    return this.runner.run(method, options, () => {
      const call = this.callOf(command, READ_OPTIONS).map(result);
      call.isReadCommand = true;
      call.consistency = readConsistency(options?.consistency);
      call.maxStalenessMs = readMaxStaleness(options?.maxStaleness, call.consistency);
      return call;
    });
  }

  write<Result>(command: CollectionCommand<Result>): Promise<Result> {
    const { method, options, result, otherKey } = command;
    const keys = [this.key];
    const reply = this.runner.run(method, options, () => {
      const call = this.callOf(command, CALL_OPTIONS).map((reply) => resultOfWrite(reply, result));
      if (otherKey !== undefined) keys.push(encodeKey(otherKey));
      call.otherKeys = keys.slice(1).filter((key) => !equalBytes(key, this.key));
      this.onWrite(keys, false);
      return call;
    });
    return reply.finally(() => this.onWrite(keys, true));
  }

  /** Runs a blocking command. `options.wait` must be set. `words` gets it in milliseconds, or 0 for no limit. */
  wait<Result>(
    command: Omit<CollectionCommand<Result>, 'words' | 'otherKey'> & {
      readonly options: WaitOptions;
      readonly words: (waitMs: number) => readonly [string, ...CommandArgument[]];
    },
  ): Promise<Result> {
    const { method, options, result, ownOptions = [] } = command;
    return this.runner.runApart(method, options, async (traceParent) => {
      checkOptions(options, [...CALL_OPTIONS, 'wait', ...ownOptions]);
      const { wait } = options;
      const [name, ...args] = command.words(
        wait === Infinity ? 0 : parseDuration('wait', wait, DEADLINE_MS_MAX),
      );
      const blocking = must(blockingCommandOf(name, args.map(encodeArgument)), 'a blocking command');
      if (blocking.effect === 'read') return result(await this.blocking.run(blocking, options, traceParent));
      this.onWrite(blocking.keys, false);
      try {
        return resultOfWrite(await this.blocking.run(blocking, options, traceParent), result);
      } finally {
        this.onWrite(blocking.keys, true);
      }
    });
  }

  /** Runs HSCAN, SSCAN or ZSCAN to completion. `itemsIn` converts the elements of one page. */
  async *scan<Item>(
    method: string,
    name: string,
    options: ElementScanOptions | undefined,
    itemsIn: (page: DecodedReply) => Item[],
  ): AsyncGenerator<Item, void> {
    let cursor = '0';
    do {
      const from = cursor;
      const [next, items] = await this.read({
        method,
        options,
        ownOptions: ['match'],
        words: () => [
          name,
          this.key,
          from,
          'COUNT',
          SCAN_PAGE_ELEMENTS,
          ...optional('MATCH', options?.match),
        ],
        result(reply) {
          const [next, page] = pairOf(reply);
          return [textOf(next), itemsIn(page)] as const;
        },
      });
      cursor = next;
      yield* items;
    } while (cursor !== '0');
  }

  /** Bytes aren't copied, because the command is encoded as soon as it has its `words`. Throws INVALID_ARGUMENT. */
  encode(name: string, element: T): Uint8Array {
    return this.form === 'bytes' && isBytes(element) ? element : encodeBare(element, this.form, name);
  }

  /** Throws INVALID_ARGUMENT. */
  encodeAll(name: string, elements: readonly T[]): Uint8Array[] {
    return nonEmpty(name, elements).map((element, i) => this.encode(`${name}[${i}]`, element));
  }

  /** Returns alternating fields and values. Throws INVALID_ARGUMENT. */
  encodeFields(fields: Readonly<Record<string, T>>): CommandArgument[] {
    const entries = isPlainObject(fields) ? Object.entries(fields) : [];
    if (entries.length === 0)
      throw invalidArgument('fields', fields, 'a plain object with at least one field');
    return entries.flatMap(([field, value]) => [field, this.encode(`fields.${field}`, value)]);
  }

  readonly elementOf = (reply: DecodedReply): T => decodeValue(bytesOf(reply), this.form) as T;

  readonly elementOrMissing = (reply: DecodedReply): T | undefined => orMissing(reply, this.elementOf);

  readonly elementsOf = (reply: DecodedReply): T[] => itemsOf(reply).map(this.elementOf);

  /** Converts a reply of alternating fields and values. */
  readonly fieldsOf = (reply: DecodedReply): [string, T][] =>
    inPairs(reply).map(([field, value]) => [fieldOf(field), this.elementOf(value)]);

  /** Like `fieldsOf`, but returns an object. Throws WRONG_TYPE for a repeated field, which a stream entry can have. */
  readonly recordOf = (reply: DecodedReply): Record<string, T> => {
    const fields = this.fieldsOf(reply);
    const record = Object.fromEntries(fields);
    if (Object.keys(record).length === fields.length) return record;
    throw new QuorateError('WRONG_TYPE', 'an entry has a repeated field; read it with `cache.call`');
  };

  private callOf(command: CollectionCommand<unknown>, usualOptions: readonly string[]): Call<DecodedReply> {
    checkOptions(command.options, [...usualOptions, ...(command.ownOptions ?? [])]);
    const [name, ...args] = command.words();
    const call = knownCall(this.key, name, args.map(encodeArgument));
    call.listsAllKeys = true;
    return call;
  }
}

// Argument helpers. These throw INVALID_ARGUMENT.

export function nonEmpty<Item>(name: string, given: readonly Item[]): readonly Item[] {
  if (Array.isArray(given) && given.length > 0) return given as readonly Item[];
  throw invalidArgument(name, given, 'a non-empty array');
}

/** Validates an index into a list or sorted set. Negative indexes count from the end. */
export function readIndex(name: string, given: unknown): number {
  return readInteger(name, given, Number.MIN_SAFE_INTEGER);
}

/** Returns a Redis command option with its value, or nothing if the value is undefined. */
export function optional(word: string, value: CommandArgument | undefined): CommandArgument[] {
  return value === undefined ? [] : [word, value];
}

/** Like `optional`, for a count. */
export function optionalCount(word: string, name: string, given: unknown, min = 1): CommandArgument[] {
  return given === undefined ? [] : [word, readInteger(name, given, min)];
}

// Reply helpers.

function unexpected({ type }: DecodedReply): never {
  throw new QuorateError('INTERNAL', `the reply has the unexpected type ${type}`);
}

function bytesOf(reply: DecodedReply): Uint8Array {
  return reply.type === 'string' ? reply.bytes : unexpected(reply);
}

function fieldOf(reply: DecodedReply): string {
  const text = decodeExactUtf8(bytesOf(reply));
  if (text !== null) return text;
  throw new QuorateError(
    'WRONG_TYPE',
    "a field's name is not valid UTF-8; read it with `cache.call` and the option `as: 'bytes'`",
  );
}

export function textOf(reply: DecodedReply): string {
  return decodeValue(bytesOf(reply), 'string') as string;
}

/** Converts a reply that holds an integer or a score. ZSCAN returns scores as strings. */
export function numberOf(reply: DecodedReply): number {
  return Number('number' in reply ? reply.number : textOf(reply).replace('inf', 'Infinity'));
}

export function isPositive(reply: DecodedReply): boolean {
  return numberOf(reply) > 0;
}

export function orMissing<Result>(
  reply: DecodedReply,
  result: (reply: DecodedReply) => Result,
): Result | undefined {
  return reply.type === 'nil' ? undefined : result(reply);
}

/** Returns a reply's items. Nil counts as empty, and a map yields alternating keys and values. */
export function itemsOf(reply: DecodedReply): readonly DecodedReply[] {
  return reply.type === 'nil' ? [] : 'items' in reply ? reply.items : unexpected(reply);
}

/** Returns a reply's first two items. */
export function pairOf(reply: DecodedReply): [DecodedReply, DecodedReply] {
  const [first = unexpected(reply), second = unexpected(reply)] = itemsOf(reply);
  return [first, second];
}

export function inPairs(reply: DecodedReply): [DecodedReply, DecodedReply][] {
  const items = itemsOf(reply);
  const pairs: [DecodedReply, DecodedReply][] = [];
  for (let i = 1; i < items.length; i += 2)
    pairs.push([items[i - 1] as DecodedReply, items[i] as DecodedReply]);
  return pairs;
}

export function ignore(): void {
  // The reply is always OK.
}
