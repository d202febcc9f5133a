/**
 * The allowed differences between Redis and Quorate replies. They are defined only in the "Differential testing" tables
 * of `docs/internals/redis-differences.md`. Every other reply must match byte for byte.
 */
import { readFileSync } from 'node:fs';

import { formatDouble } from '../../src/shard/compute/index.js';
import { withoutEmptyNackedCount } from '../support/clients/stream-replies.js';
import { withoutHelpDescriptions } from '../support/clients/help-replies.js';
import { DUMP_AND_RESTORE } from './collection-streams.js';
import type { Command } from './raw-client.js';
import { elementsOf } from './raw-client.js';

/** How the two replies to a command compare. */
export const Verdict = {
  same: 'same',
  /** The replies may differ, and later replies may depend on the difference. */
  ends: 'ends',
  different: 'different',
} as const;
export type Verdict = (typeof Verdict)[keyof typeof Verdict];

/** A command, and what the two servers replied. */
export interface Exchange {
  readonly command: Command;
  readonly redis: string;
  readonly quorate: string;
  /** The time from just before the stream's first command until these replies arrived. */
  readonly elapsedMs: number;
}

/**
 * The valid values in the second column of the table of differences. Each decides whether two unequal replies are
 * allowed.
 */
const COMPARISONS = {
  'allowing for elapsed time': sameTime,
  'in any order': (exchange: Exchange) => sameElements(exchange, 1),
  'as pairs in any order': (exchange: Exchange) => sameElements(exchange, 2),
  'in any order, unless sorted': sameSearch,
  'by their length': sameLength,
  'by their length, until they differ': sameLength,
  'in any order, if both scans finish': sameScan,
  'ignoring the sign of zero': ({ redis, quorate }: Exchange) =>
    withoutNegativeZero(redis) === withoutNegativeZero(quorate),
  'ignoring times and tree sizes': sameStreamFacts,
  'unless Redis checks the key first': ({ redis, quorate }: Exchange) =>
    ((NOTHING.test(redis) || redis.startsWith('-BUSYKEY ')) && isError(quorate)) ||
    (redis.startsWith('-WRONGTYPE ') && INVALID_ARGUMENT.test(quorate)),
  'unless Redis checks the name first': ({ redis, quorate }: Exchange) =>
    /^-ERR Library '\w+' already exists/.test(redis) && INVALID_LIBRARY.test(quorate),
  'until Redis rejects NX or XX': ({ redis }: Exchange) => /^-ERR unknown argument: [NX]X\s/i.test(redis),
  'until ACKED trims more': ({ command, redis, quorate }: Exchange) =>
    command.includes('MAXLEN') &&
    command.includes('ACKED') &&
    Number(quorate.slice(1)) > Number(redis.slice(1)),
  'unless only Redis aborts': ({ redis }: Exchange) => NOTHING.test(redis),
  'ignoring idle times': sameStreamRead,
  'unless the condition is invalid': ({ redis, quorate }: Exchange) =>
    (NOTHING.test(redis) || isError(redis)) && /^-(ERR syntax error|WRONGTYPE)/.test(quorate),
  'until floats differ': (exchange: Exchange) =>
    exchange.command.includes('BYFLOAT') && bothSucceed(exchange) && /\d{16}/.test(exchange.redis),
  'ignoring the descriptions': ({ redis, quorate }: Exchange) =>
    withoutHelpDescriptions(redis) === withoutHelpDescriptions(quorate),
  'errors only': bothSucceed,
  'ignoring the error text': ({ redis, quorate }: Exchange) => isError(redis) && isError(quorate),
  'until they differ': bothSucceed,
  'not at all': () => true,
} as const;
type Comparison = keyof typeof COMPARISONS;

/**
 * The valid values in the second column of the table of rejected commands, and the error that Quorate returns for each.
 */
const REJECTIONS = {
  'with several shards': {
    error: /^-CROSSSLOT a transaction cannot (both use all keys|have a SWAPDB)/,
    needsScript: false,
    needsShards: true,
  },
  'in transactions': {
    error: /^-ERR a transaction can't call a function after/,
    needsScript: false,
    needsShards: false,
  },
  'in scripts': {
    error: /^-ERR This Redis command is not allowed from script/,
    needsScript: true,
    needsShards: false,
  },
  'in scripts, with several shards': {
    error: /^-ERR '\w+' in a script would miss the keys of other shards/,
    needsScript: true,
    needsShards: true,
  },
  'in scripts, between shards': {
    error: /^-CROSSSLOT (in the other database this key|a script that runs across shards cannot use MOVE)/,
    needsScript: true,
    needsShards: true,
  },
} as const;
type Rejection = keyof typeof REJECTIONS;

/** After these differences the servers may have different data. */
const ENDING: readonly Comparison[] = [
  'until they differ',
  'until floats differ',
  'until Redis rejects NX or XX',
  'until ACKED trims more',
  'by their length, until they differ',
  'unless only Redis aborts',
];

/** Redis' reply when a key is missing or a watched key has changed: null, 0 or -1. */
const NOTHING = /^([$*]-1|_|:0|:-1)\r/;

const INVALID_ARGUMENT = /^-ERR (syntax error|value is not an integer|invalid expire time)/;
const INVALID_LIBRARY = /^-ERR (No functions registered|Error (compiling|registering) function)/;
const HAS_DOUBLES = /^(b?z|geo)/;
const QUOTED_BYTES_MAX = 128;

/** The servers round times, and read their clocks once for many commands. */
const ROUNDING_MS = 1000;

/** A script that runs the command in its arguments. */
const CALL = /^return redis\.p?call\(unpack\(ARGV\)\)$/;
const LOADS_SCRIPTS = /^(script|eval|eval_ro)$/i;
/** The error for a script that used an undeclared key in another shard. */
const KEY_OF_OTHER_SHARD =
  /^-ERR (Script attempted to access a non local key|a script whose keys are in several shards|the keys that SORT reads)/;
/** What such a script gets instead, once, if its keys are placed after later commands of its pipeline have run. */
const OVERTAKEN = /^-TRYAGAIN .*nothing was applied .*had to be moved into one shard/;

export class AllowedDifferences {
  private readonly comparisons = new Map<string, Comparison>();
  private readonly rejections = new Map<string, Rejection>();

  /** `shards` is the number of shards in Quorate. */
  constructor(
    readonly shards: number,
    page = readFileSync('docs/internals/redis-differences.md', 'utf8'),
  ) {
    const [, section = ''] = page.split('\n## Differential testing\n');
    for (const [, names = '', rule = ''] of section.matchAll(/^\| (`.+?) \| (.+?) \|/gm)) {
      for (const [, words = ''] of names.matchAll(/`(.+?)`/g)) {
        const name = words.toLowerCase().replace(' ', '|');
        if (isKeyOf(COMPARISONS, rule)) this.comparisons.set(name, rule);
        else if (isKeyOf(REJECTIONS, rule)) this.rejections.set(name, rule);
        else
          throw new Error(`docs/internals/redis-differences.md has an unknown rule for ${names}: "${rule}"`);
      }
    }
    if (this.comparisons.size === 0)
      throw new Error('docs/internals/redis-differences.md has no table of allowed differences');
  }

  /**
   * Whether the command may be sent at all. Some commands would stop a server, or change its replies to other commands.
   */
  isCompared(name: string): boolean {
    const [container = ''] = name.split('|');
    return [name, container].every((one) => this.comparisons.get(one) !== 'not at all');
  }

  /** `queued` holds the commands of the transaction that this command ends. */
  compare(exchange: Exchange, queued: readonly Command[] = [], isInScript = false): Verdict {
    const { command, redis, quorate } = exchange;
    const [name = '', subcommand = ''] = command.map((word) => word.toLowerCase());
    // Quorate loads and flushes the scripts of a transaction before it knows that a watched key has changed.
    if (redis === quorate) {
      const isAborted = name === 'exec' && NOTHING.test(redis);
      return isAborted && queued.some(([first = '']) => LOADS_SCRIPTS.test(first))
        ? Verdict.ends
        : Verdict.same;
    }
    if (KEY_OF_OTHER_SHARD.test(quorate) && this.shards > 1 && mayUseUndeclaredKeys(command))
      return Verdict.ends;
    const scripts = name === 'exec' ? queued : [command];
    if (OVERTAKEN.test(quorate) && this.shards > 1 && scripts.some(mayNeedPlacement)) return Verdict.ends;
    if (this.mayReject(name, subcommand, quorate, isInScript)) return Verdict.ends;
    if (
      name === 'exec' &&
      /^\*\d/.test(redis) &&
      queued.some((each) => this.mayFailTransaction(each, quorate))
    )
      return Verdict.ends;
    if (name === 'exec' && !NOTHING.test(redis)) return this.compareEach(exchange, queued);
    if (CALL.test(command[1] ?? ''))
      return this.compare({ ...exchange, command: command.slice(3 + Number(command[2])) }, [], true);
    if (rejectsOwnDump(exchange)) return Verdict.ends;
    if (quotesLess(exchange)) return Verdict.same;
    const shortest = HAS_DOUBLES.test(name) ? withShortestDoubles(redis) : redis;
    if (shortest !== redis) return this.compare({ ...exchange, redis: shortest });
    const comparison = this.comparisons.get(`${name}|${subcommand}`) ?? this.comparisons.get(name);
    if (comparison === undefined || !COMPARISONS[comparison](exchange)) return Verdict.different;
    if (comparison === 'by their length, until they differ' && sameElements(exchange, 1)) return Verdict.same;
    return ENDING.includes(comparison) ? Verdict.ends : Verdict.same;
  }

  /** A script that Quorate rejects fails its whole transaction with the error that it would get alone. */
  private mayFailTransaction(command: Command, reply: string): boolean {
    if (KEY_OF_OTHER_SHARD.test(reply)) return this.shards > 1 && mayUseUndeclaredKeys(command);
    if (!CALL.test(command[1] ?? '')) return false;
    const [name = '', subcommand = ''] = command
      .slice(3 + Number(command[2]))
      .map((word) => word.toLowerCase());
    return this.mayReject(name, subcommand, reply, true);
  }

  private mayReject(name: string, subcommand: string, reply: string, isInScript: boolean): boolean {
    const rejection = this.rejections.get(`${name}|${subcommand}`) ?? this.rejections.get(name);
    if (rejection === undefined) return false;
    const { error, needsScript, needsShards } = REJECTIONS[rejection];
    return error.test(reply) && (isInScript || !needsScript) && (this.shards > 1 || !needsShards);
  }

  private compareEach(exchange: Exchange, commands: readonly Command[]): Verdict {
    const [redis, quorate] = [elementsOf(exchange.redis), elementsOf(exchange.quorate)];
    if (redis.length !== commands.length || quorate.length !== commands.length) return Verdict.different;
    const verdicts = commands.map((command, i) =>
      this.compare({ ...exchange, command, redis: redis[i] ?? '', quorate: quorate[i] ?? '' }),
    );
    return verdicts.find((verdict) => verdict !== Verdict.same) ?? Verdict.same;
  }
}

/** A script that runs the command in its arguments declares all its keys or none. An empty key doesn't count as declared. */
function mayUseUndeclaredKeys([name = '', script = '', count, ...rest]: Command): boolean {
  const words = [name, count ?? '', ...rest];
  if (words.some((word) => /^sort/i.test(word)) && words.some((word) => word.includes('*'))) return true;
  return /^eval/i.test(name) && (!CALL.test(script) || count === '0' || rest.includes(''));
}

function mayNeedPlacement(command: Command): boolean {
  const called = CALL.test(command[1] ?? '') ? command[3 + Number(command[2])] : '';
  return mayUseUndeclaredKeys(command) || /^(keys|scan|randomkey|dbsize|move|copy)$/i.test(called ?? '');
}

function isKeyOf<T extends object>(table: T, text: string): text is string & keyof T {
  return Object.hasOwn(table, text);
}

function isError(reply: string): boolean {
  return reply.startsWith('-');
}

function bothSucceed({ redis, quorate }: Exchange): boolean {
  return !isError(redis) && !isError(quorate);
}

/** Negative replies aren't times. They mean that the key is missing or has no TTL. */
function sameTime({ command, redis, quorate, elapsedMs }: Exchange): boolean {
  if (isAggregate(redis) && headOf(redis) === headOf(quorate)) {
    const others = elementsOf(quorate);
    return elementsOf(redis).every(
      (each, i) =>
        each === others[i] || sameTime({ command, redis: each, quorate: others[i] ?? '', elapsedMs }),
    );
  }
  const timeOf = (reply: string): number => (/^:\d/.test(reply) ? Number(reply.slice(1)) : NaN);
  const unitMs = /^h?p/i.test(command[0] ?? '') ? 1 : 1000;
  return Math.abs(timeOf(redis) - timeOf(quorate)) * unitMs <= elapsedMs + ROUNDING_MS;
}

const isAggregate = (reply: string): boolean => /^[*~%]\d/.test(reply);
const headOf = (reply: string): string => reply.slice(0, reply.indexOf('\r'));

/** The elements of an aggregate in groups of `width`, sorted. */
function sortedGroups(elements: readonly string[], width: number): string {
  const groups = Array.from({ length: elements.length / width }, (_, i) =>
    elements.slice(i * width, (i + 1) * width).join(''),
  );
  return groups.sort().join('');
}

function sameElements({ redis, quorate }: Exchange, width: number): boolean {
  const sorted = (reply: string): string => headOf(reply) + sortedGroups(elementsOf(reply), width);
  return isAggregate(redis) && sorted(redis) === sorted(quorate);
}

/** Whether both replies are strings, or aggregates of the same kind and length. */
function sameLength({ redis, quorate }: Exchange): boolean {
  return isAggregate(redis)
    ? headOf(redis) === headOf(quorate)
    : [redis, quorate].every((reply) => /^\$\d/.test(reply));
}

function sameSearch(exchange: Exchange): boolean {
  const { command, redis, quorate } = exchange;
  if (isError(redis))
    return redis.replace(/GEOSEARCH\w*(?=\r| script)/, (name) => name.toLowerCase()) === quorate;
  if (command.includes('ANY')) return sameLength(exchange);
  return !command.some((word) => /^(ASC|DESC|COUNT)$/.test(word)) && sameElements(exchange, 1);
}

function sameScan(exchange: Exchange): boolean {
  if (!bothSucceed(exchange)) return false;
  const name = exchange.command[0]?.toLowerCase();
  const [redis, quorate] = [exchange.redis, exchange.quorate].map((reply) => {
    const [cursor, page = ''] = elementsOf(reply);
    const elements = elementsOf(withoutNegativeZero(page));
    return cursor === '$1\r\n0\r\n'
      ? sortedGroups(elements, name === 'sscan' || exchange.command.includes('NOVALUES') ? 1 : 2)
      : null;
  });
  // Only cursor 0 has the same meaning on both servers.
  return redis === null || quorate === null || redis === quorate || exchange.command[2] !== '0';
}

/** If XTRIM removes the entries that XDEL has left in a node, Redis keeps the empty node, and then can't load it. */
function rejectsOwnDump({ command, redis, quorate }: Exchange): boolean {
  return command[1] === DUMP_AND_RESTORE && redis.startsWith('-ERR Bad data format') && quorate === '+OK\r\n';
}

/** Whether two errors differ only in how much of a long argument they quote. */
function quotesLess({ command, redis, quorate }: Exchange): boolean {
  return (
    isError(redis) &&
    command.some((word) => redis.replace(word, () => word.slice(0, QUOTED_BYTES_MAX)) === quorate)
  );
}

/** For about one double in a thousand, Redis prints other last digits than necessary, or too many. */
export function withShortestDoubles(reply: string): string {
  return reply.replace(
    /(?:\$\d+\r\n|(,))(-?\d[\d.]{16,}(?:e[+-]\d+)?)(?=\r\n)/g,
    (whole, type: string | undefined, number: string) => {
      const text = formatDouble(Number(number));
      // Redis prints integers of up to 2^62 exactly, and pads the digits of larger ones with zeros.
      const isPadded = Math.abs(Number(number)) > 2 ** 62 && number.endsWith('00');
      if (Number.isNaN(Number(number)) || (/^-?\d{1,19}$/.test(number) && !isPadded)) return whole;
      return type === undefined ? `$${text.length}\r\n${text}` : `,${text}`;
    },
  );
}

function withoutNegativeZero(reply: string): string {
  return reply.replaceAll('$2\r\n-0\r\n', '$1\r\n0\r\n').replaceAll(',-0\r\n', ',0\r\n');
}

/** In Redis, XNACK SILENT lowers the highest delivery count too. */
const withSaturatedCounts = (reply: string): string =>
  reply.replace(/\n:92233720368547\d{5}\r/g, '\n:9223372036854775807\r');

function sameStreamRead({ redis, quorate }: Exchange): boolean {
  const masked = (reply: string): string => withSaturatedCounts(reply).replace(/\r\n:\d+(?=\r\n:)/g, '');
  return masked(redis) === masked(quorate);
}

function sameStreamFacts({ command, redis, quorate }: Exchange): boolean {
  const masked = (reply: string): string =>
    withoutEmptyNackedCount(withSaturatedCounts(reply))
      .replace(/(\n(?:radix-tree-keys|radix-tree-nodes|idle|inactive|seen-time)\r\n):\d+/g, '$1')
      // A payload of DUMP doesn't say that a consumer was never active.
      .replace(/(\nactive-time\r\n):-?\d+/g, '$1')
      // The time of a pending entry comes before its number of deliveries.
      .replace(
        /^xpending$/i.test(command[0] ?? '') ? /(?<!^\*4)\r\n:\d+(?=\r\n:)/g : /\r\n:\d{13,}(?=\r\n:)/g,
        '',
      );
  return masked(redis) === masked(quorate);
}
