/** Random command streams: single commands, transactions, scripts, and keys that expire during the stream. */
import * as fc from 'fast-check';

import { ByteWriter } from '../../src/foundation/base/index.js';
import * as kv from '../../src/shard/kv/index.js';
import * as protocol from '../../src/shard/protocol/index.js';
import { FUTURE_KEY, LEX_KEY, withShortTimeout } from '../support/collection-commands.js';
import type { Command } from './raw-client.js';
import { ANY_WORD, KEYS, LIBRARIES } from './redis-syntax.js';

/** Commands that are sent at once. */
export interface Batch {
  readonly commands: readonly Command[];
  /** Keys that expire before the next batch. */
  readonly ending: readonly string[];
}

export interface Stream {
  readonly version: 2 | 3;
  readonly batches: readonly Batch[];
  /** Whether keyspace notifications are compared too. */
  readonly comparesEvents?: boolean;
}

/** Commands with an expiry in argument 2, and the options that precede an expiry. */
const ENDS_KEY = /^(p?setex|h?p?expire(at)?|restore)$/i;
const BEFORE_END = /^(ex|px)(at)?$/i;
/**
 * Expiry times that are so short that a key may expire between compared commands, or so late that Quorate rejects them.
 */
const SOON = /^[+ ]?0*[1-9]\d{0,4}$/;
const LATE = '9223372036854775807';
const LATER = '1000000';
/** The valid TTLs. */
const FAR = /^[15]000000$/;

const DIGEST_OF_EMPTY = '2d06800538d394c2';

/** Timeouts that Redis rejects. */
const NO_TIMEOUT = /^(-[1-9]|[a-z{]|$)/i;

/** Generates streams of these commands. The streams depend only on the seed, not on the order of the commands. */
export function streamsOf(commands: ReadonlyMap<string, fc.Arbitrary<Command>>): fc.Arbitrary<Stream> {
  // Redis lists its commands in a different order on each start.
  const sorted = [...commands].sort(([a], [b]) => (a < b ? -1 : 1)).map(([, command]) => command);
  const several = commandListsOf(fc.oneof(...sorted), commands.has('eval'), commands.has('multi'));
  // By chance alone, a function would hardly ever be called after it was loaded.
  const functionCall = fc
    .tuple(fc.constantFrom(...LIBRARIES), fc.constantFrom(...KEYS))
    .map(([code, key]): Command[] => [
      ['FUNCTION', 'LOAD', 'REPLACE', code],
      ...['FCALL', 'FCALL_RO'].flatMap((call) => ['read', 'write'].map((name) => [call, name, '1', key])),
    ]);
  const list = fc.oneof(
    { weight: 30, arbitrary: several },
    { weight: commands.has('fcall') ? 1 : 0, arbitrary: functionCall },
  );
  const batch = fc.record({
    commands: fc.array(list, { minLength: 1, maxLength: 40 }).map((lists) => lists.flat()),
    ending: fc.oneof(
      { weight: 9, arbitrary: fc.constant([]) },
      { weight: 1, arbitrary: fc.constant(['a', '{t}1']) },
    ),
  });
  return fc.record({
    version: fc.constantFrom(2, 3),
    batches: fc.array(batch, { minLength: 1, maxLength: 2 }).map(withDistinctEnds),
  });
}

/**
 * Generates a command (unchanged, with an invalid word, or inside a script), or a transaction of such commands. Most
 * scripts declare their keys.
 */
export function commandListsOf(
  given: fc.Arbitrary<Command>,
  hasScripts: boolean,
  hasTransactions: boolean,
  isKey = (word: string): boolean => KEYS.includes(word) || word === LEX_KEY,
): fc.Arbitrary<Command[]> {
  const one = given.map(withFirmReply);
  const changed = fc
    .tuple(one, fc.nat(), fc.constantFrom('drop', 'add', 'replace'), ANY_WORD)
    .map(([words, at, change, word]) => withFirmReply(changeWord(words, at, change, word)));
  const script = fc.tuple(fc.constantFrom('call', 'pcall'), one, fc.nat(7)).map(([call, words, die]) => {
    const positions = keyPositionsOf(words);
    const keys = die === 0 ? [] : words.filter((word, at) => isKey(word) || positions.has(at));
    return ['EVAL', `return redis.${call}(unpack(ARGV))`, String(keys.length), ...keys, ...words];
  });
  const plain = fc.oneof(
    { weight: 12, arbitrary: one },
    { weight: 2, arbitrary: changed },
    { weight: hasScripts ? 1 : 0, arbitrary: script },
  );
  const transaction = fc
    .tuple(fc.array(plain, { maxLength: 4 }), fc.constantFrom('EXEC', 'EXEC', 'EXEC', 'DISCARD'))
    .map(([inner, end]): Command[] => [['MULTI'], ...inner, [end]]);
  return fc.oneof(
    { weight: 12, arbitrary: plain.map((command) => [command]) },
    { weight: hasTransactions ? 1 : 0, arbitrary: transaction },
  );
}

/** The positions that the command treats as keys. Any word can be there, such as `WEIGHTS` in `ZINTER 2 a WEIGHTS`. */
function keyPositionsOf(words: Command): Set<number> {
  const w = new ByteWriter();
  for (const word of words) protocol.putValue(w, Buffer.from(word, 'latin1'));
  const args = protocol.argumentsFrom(new protocol.EncodedArguments().read(w.buffer, 0, w.length), 1);
  const positions = new Set<number>();
  for (const spec of kv.COMMANDS[kv.findCommandIndex(args)]?.resolve(args).keys ?? [])
    for (let at = kv.firstKeyAt(spec, args); at <= kv.lastKeyAt(spec, args); at += spec.step)
      positions.add(at);
  return positions;
}

/**
 * GT and LT compare two expiry times. If both came from the same TTL, the reply would depend on whether the clock had
 * advanced. So each such command gets a slightly longer TTL than the previous one.
 */
function withDistinctEnds(batches: readonly Batch[]): Batch[] {
  let added = 0;
  const lengthen = (words: Command): Command =>
    words.includes('GT') || words.includes('LT')
      ? words.map((word) => (FAR.test(word) ? String(Number(word) + ++added) : word))
      : words;
  return batches.map(({ commands, ending }) => ({ commands: commands.map(lengthen), ending }));
}

function changeWord(words: Command, at: number, change: string, word: string): Command {
  const place = 1 + (at % words.length);
  if (change === 'add') return [...words.slice(0, place), word, ...words.slice(place)];
  if (change === 'drop') return words.filter((_, i) => i !== place);
  return words.map((old, i) => (i === place ? word : old));
}

/** A key that expires within seconds may exist on one server and be gone on the other. */
function withFirmEnds(words: Command): Command {
  return words.map((word, i) => {
    const isEnd = (i === 2 && ENDS_KEY.test(words[0] ?? '')) || BEFORE_END.test(words[i - 1] ?? '');
    return isEnd && (SOON.test(word) || word === LATE) ? LATER : word;
  });
}

/** Replaces arguments that would make the reply depend on the time, or on behavior that Redis leaves undefined. */
function withFirmReply(given: Command): Command {
  const [name = ''] = given;
  // Redis' PFCOUNT changes a value's bytes, so HyperLogLogs don't share the keys that GET reads.
  if (/^pf/i.test(name)) return given.map((word) => (KEYS.includes(word) ? `${word}:hll` : word));
  // Redis 8.8 quotes an unknown argument with its line breaks, which isn't a valid reply.
  if (/^function list /i.test(given.join(' '))) return given.map((word) => word.replace(/[\r\n]/g, ''));
  if (/^sort/i.test(name)) return withFirmOrder(given);
  const isLex = /lex/i.test(name) || given.includes('BYLEX');
  return withShortTimeout(withFirmEnds(given), NO_TIMEOUT).map((word, i, words) => {
    if (isLex && i === (/store/i.test(name) ? 2 : 1)) return LEX_KEY;
    // Redis 8.8 may send two replies for a malformed digest, and accepts NX and XX only after a comparison.
    if (/^IFD/.test(words[i - 1] ?? '')) return word.length > 1 ? DIGEST_OF_EMPTY : '0'.repeat(16);
    if (/^[NX]X$/.test(word) && words.some((other) => /^IFD?(EQ|NE)$/.test(other))) return 'GET';
    // In a small list, Redis cuts this index to 32 bits, and so replaces an element instead of rejecting it.
    if (i === 2 && /^lset$/i.test(name) && /^-?\d{19}$/.test(word)) return LATER;
    // That key may hold only a sorted set with equal scores.
    if (word === LEX_KEY) return 'a';
    return /^x/i.test(name) ? firmStreamWord(words, i) : word;
  });
}

/** The order is undefined for equal weights with ALPHA, and for a set that isn't sorted. */
function withFirmOrder(words: Command): Command {
  if (!words.includes('BY')) return words;
  const isOrdered = /list|zset/.test(words[1] ?? '');
  return words
    .filter((word) => word !== 'ALPHA')
    .map((word, at, kept) =>
      kept[at - 1] === 'BY' && !isOrdered && !word.includes('*') ? `${word}*` : word,
    );
}

function firmStreamWord(words: Command, at: number): string {
  const [name = ''] = words;
  const word = words[at] as string;
  const before = words[at - 1] ?? '';
  const isIdleMs = /^(IDLE|TIME)$/.test(before) || (at === 4 && /claim/i.test(name));
  if (isIdleMs && /^[1-9]\d{0,4}$/.test(word)) return before === 'IDLE' && /claim/i.test(name) ? '0' : LATER;
  // The order of entries that were delivered at almost the same time depends on the clock.
  if (before === 'CLAIM' && /^\d{1,5}$/.test(word)) return LATER;
  if (word === '*' && words[1] === FUTURE_KEY && words[2] === 'NOMKSTREAM') return word;
  // Quorate's counters are limited to 2^53 - 1.
  if (word === LATE && /^(ENTRIESADDED|ENTRIESREAD|RETRYCOUNT)$/.test(before)) return LATER;
  // With `~`, what Redis trims depends on earlier deletions. For `*`, it takes an ID from its clock.
  return word === '~' ? '=' : word === '*' ? '7-*' : word;
}
