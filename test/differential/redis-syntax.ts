/**
 * Builds random command generators from Redis' argument descriptions (COMMAND DOCS), so that newly supported commands
 * are tested automatically.
 */
import { createHash } from 'node:crypto';
import * as fc from 'fast-check';

import type { Reply, RespClient } from '../../chaos/clients/resp-client.js';
import { SCRIPTS } from './scripts.js';

/** An argument, or a group of arguments. */
interface Argument {
  readonly name: string;
  readonly type: string;
  /** A keyword that precedes the argument. */
  readonly token?: string;
  readonly flags?: readonly string[];
  readonly arguments?: readonly Argument[];
}

/** Generates the words for one or more arguments. */
type Words = fc.Arbitrary<readonly string[]>;

export const KEYS = ['a', 'b', 'c', '{t}1', '{t}2', ''];
const INTEGERS = [
  '0',
  '1',
  '-1',
  '2',
  '3',
  '7',
  '31',
  '100',
  '-100',
  '9223372036854775807',
  '-9223372036854775808',
];
const NO_INTEGERS = ['9223372036854775808', '01', '+1', ' 1', '1.0', '', 'x'];
const NUMBERS = ['0', '1.5', '-2.25', '1e3', '100', '.5', 'inf', 'nan', 'x'];
const BOUNDS = [...INTEGERS, '1.5', 'x'];
const STRINGS = ['', '0', '10', '-5', '1.5', 'text', 'hello world', '\xff\r\n', 'x'.repeat(100)];
/** Not used in arguments that errors quote, because Redis truncates them at a zero byte. */
const BINARY = '\x00\x01\x80';
const PATTERNS = ['*', 'a*', '?', '[a-c]', '\\*', '{t}*', '[^a]'];
/** Only a few scripts, so that a script is often loaded before it is called by its hash. */
const KNOWN_SCRIPTS = SCRIPTS.slice(0, 5);
/** Each has one function, because Redis lists a library's functions in any order. */
export const LIBRARIES = [
  "#!lua name=a\nredis.register_function('write', function(k, a) return k[1] ~= '' and redis.call('APPEND', k[1], #a) end)",
  "#!lua name=a\nredis.register_function('read', function(k, a) return {k, a} end)",
  "#!lua name=b\nredis.register_function{function_name = 'read', flags = {'no-writes'}, callback = function(k) return #k end}",
  '#!lua name=b\n',
];
/** Expiry times are either in the past or so far away that the key still exists on both servers. */
const ENDS_IN = ['1000000', '5000000', '0', '-1', '9223372036854775808', 'x'];
const ENDS_AT = ['4102444800', '4102444800000', '0', '-1', '9223372036854775808', 'x'];

/** Values for arguments that accept only a few values, or that could make a server allocate hundreds of megabytes. */
const BY_NAME: Readonly<Record<string, readonly string[]>> = {
  seconds: ENDS_IN,
  milliseconds: ENDS_IN,
  ttl: ENDS_IN,
  encoding: ['u8', 'i8', 'u1', 'i64', 'u63', 'u64', 'i0', 'x'],
  offset: ['0', '1', '7', '8', '#2', '100', '-1', '4294967296', 'x'],
  operation: ['AND', 'or', 'XOR', 'NOT', 'NAND'],
  index: ['0', '1', '2', '15', '16', '-1', 'x'],
  'destination-db': ['0', '1', '2', '16', 'x'],
  db: ['0', '1', '2', '16', 'x'],
  lowerbound: BOUNDS,
  upperbound: BOUNDS,
  bit: ['0', '1', '2'],
  cursor: ['0', 'x'],
  value: [...STRINGS, BINARY],
  script: [...SCRIPTS, ...KNOWN_SCRIPTS, ...KNOWN_SCRIPTS, ...KNOWN_SCRIPTS],
  function: ['read', 'READ', 'write', 'x'],
  'function-code': LIBRARIES,
  'library-name': ['a', 'b', 'x'],
  sha1: [...KNOWN_SCRIPTS.map(sha1Of), 'x'],
  numkeys: ['0', '0', '1', '2', '-1', 'x'],
};

const BY_TYPE: Readonly<Record<string, readonly string[]>> = {
  key: KEYS,
  integer: [...INTEGERS, ...NO_INTEGERS],
  double: NUMBERS,
  pattern: PATTERNS,
  'unix-time': ENDS_AT,
};

function sha1Of(script: string): string {
  return createHash('sha1').update(script, 'latin1').digest('hex');
}

/** Returns generators of syntactically valid commands, by name. A subcommand's name is `container|name`. */
export async function readSyntax(redis: RespClient): Promise<ReadonlyMap<string, Words>> {
  const found = new Map<string, Words>();
  const read = (docs: Reply | undefined): void => {
    for (const [name, doc] of Object.entries(toRecord(docs))) {
      const { arguments: args, subcommands } = toRecord(doc);
      if (subcommands !== undefined) read(subcommands);
      else found.set(name, commandOf(name, toArguments(args)));
    }
  };
  read(await redis.call('COMMAND', 'DOCS'));
  return found;
}

/** Returns each top-level command's group, and the version that added it. */
export async function readVersions(
  redis: RespClient,
): Promise<Map<string, { group: string; since: string }>> {
  return new Map(
    Object.entries(toRecord(await redis.call('COMMAND', 'DOCS'))).map(([name, doc]) => {
      const { group, since } = toRecord(doc);
      return [name, { group: String(group), since: String(since) }];
    }),
  );
}

function commandOf(name: string, args: readonly Argument[]): Words {
  return joined([fc.constant(name.split('|')), ...args.map(wordsOf)]);
}

function wordsOf(argument: Argument): Words {
  const { flags = [], token } = argument;
  let words = oneOf(argument);
  if (token !== undefined && argument.type !== 'pure-token') {
    words = joined([fc.constant([token]), words]);
  }
  if (flags.includes('multiple')) {
    words = fc.array(words, { minLength: 1, maxLength: 3 }).map((times) => times.flat());
  }
  return flags.includes('optional') ? fc.oneof(fc.constant([]), words) : words;
}

function oneOf({ name, type, token = '', arguments: parts = [] }: Argument): Words {
  if (type === 'pure-token') return fc.constant([token]);
  if (type === 'oneof') return fc.oneof(...parts.map(wordsOf));
  if (type === 'block') return joined(parts.map(wordsOf));
  return fc.constantFrom(...(BY_NAME[name] ?? BY_TYPE[type] ?? STRINGS)).map((word) => [word]);
}

function joined(parts: readonly Words[]): Words {
  return fc.tuple(...parts).map((words) => words.flat());
}

/** Any word that can appear in a command. */
export const ANY_WORD = fc.constantFrom(
  ...KEYS,
  ...INTEGERS,
  ...NO_INTEGERS,
  ...STRINGS,
  'NX',
  'XX',
  'GET',
  'PERSIST',
);

function toRecord(reply: Reply | undefined): Readonly<Record<string, Reply>> {
  if (!Array.isArray(reply)) return {};
  const record: Record<string, Reply> = {};
  for (let i = 0; i < reply.length; i += 2) record[String(reply[i])] = reply[i + 1] ?? null;
  return record;
}

function toArguments(reply: Reply | undefined): Argument[] {
  if (!Array.isArray(reply)) return [];
  return reply.map((one) => {
    const { name, type, token, flags, arguments: parts } = toRecord(one);
    return {
      name: String(name),
      type: String(type),
      ...(token === undefined ? {} : { token: String(token) }),
      ...(Array.isArray(flags) ? { flags: flags.map(String) } : {}),
      ...(parts === undefined ? {} : { arguments: toArguments(parts) }),
    };
  });
}
