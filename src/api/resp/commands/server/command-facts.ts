/** The facts about a command that COMMAND shows: Redis' own, or those of its row for a command that Redis 7.0 doesn't have. */
import type { CommandSpec } from '../../dispatch/command-spec.js';
import { REDIS_COMMAND_LINES } from './redis-command-lines.js';

/** Which arguments are keys, and what a command does with them. */
export interface KeySpecification {
  readonly flags: readonly string[];
  readonly firstAt: number;
  /** Counted from the first key; negative: from the end of the command. */
  readonly last: number;
  readonly step: number;
  /** The argument at `firstAt` says how many keys follow. */
  readonly isCounted: boolean;
}

export interface CommandFacts {
  /** Of a subcommand: `container|name`. */
  readonly name: string;
  readonly arity: number;
  readonly flags: readonly string[];
  readonly categories: readonly string[];
  readonly tips: readonly string[];
  readonly keys: readonly KeySpecification[];
}

/** All ACL categories, in Redis' order. */
export const CATEGORIES: readonly string[] = (
  'keyspace read write set sortedset list hash string bitmap hyperloglog geo stream pubsub admin fast slow blocking ' +
  'dangerous connection transaction scripting'
).split(' ');

export function isCategory(name: string): boolean {
  return CATEGORIES.includes(name);
}

let known: ReadonlyMap<string, CommandFacts> | null = null;

/** `name` is in lower case. Null for a command that Redis 7.0 doesn't have. */
export function redisFactsOf(name: string): CommandFacts | null {
  known ??= new Map(REDIS_COMMAND_LINES.trim().split('\n').map(readLine));
  return known.get(name) ?? null;
}

/** The facts for a row of the command table. */
export function factsOf(row: CommandSpec): CommandFacts {
  const facts = redisFactsOf(row.name);
  if (facts !== null) return facts;
  const [first, last, step] = row.keys;
  const access = row.flags.includes('write') ? ['RW', 'access', 'update'] : ['RO', 'access'];
  const key = { flags: access, firstAt: first, last: last < 0 ? last : last - first, step, isCounted: false };
  return {
    name: row.name,
    arity: row.arity,
    flags: row.flags,
    categories: categoriesOf(row.flags, [row.group === 'generic' ? 'keyspace' : row.group]),
    tips: [],
    keys: first === 0 ? [] : [key],
  };
}

function readLine(line: string): [string, CommandFacts] {
  const [name = '', arity, ...columns] = line.split(' ');
  const [flags = [], categories = [], tips = [], keys = []] = columns.map((column) =>
    column === '-' ? [] : column.split(','),
  );
  const facts = { name, arity: Number(arity), flags, tips, keys: keys.map(readKey) };
  return [name, { ...facts, categories: categoriesOf(flags, categories) }];
}

function readKey(text: string): KeySpecification {
  const [flags = '', firstAt, last, step] = text.split(':');
  const isCounted = last === 'count';
  return {
    flags: flags.split('.'),
    firstAt: Number(firstAt),
    last: isCounted ? 0 : Number(last),
    step: isCounted ? 1 : Number(step),
    isCounted,
  };
}

/** Adds the categories that follow from the flags. */
function categoriesOf(flags: readonly string[], others: readonly string[]): string[] {
  const found = new Set(others);
  const has = (flag: string): boolean => flags.includes(flag);
  if (has('write')) found.add('write');
  if (has('readonly') && !found.has('scripting')) found.add('read');
  if (has('admin')) found.add('admin').add('dangerous');
  if (has('pubsub')) found.add('pubsub');
  if (has('blocking')) found.add('blocking');
  found.add(has('fast') ? 'fast' : 'slow');
  return CATEGORIES.filter((category) => found.has(category));
}

/** The first key, the last and the step, as clients of older versions ask for them; zeros for none. */
export function positionsOf({ keys }: CommandFacts): readonly [first: number, last: number, step: number] {
  const fixed = keys.filter(({ isCounted }) => !isCounted);
  const first = fixed[0];
  const last = fixed.at(-1);
  if (first === undefined || last === undefined) return [0, 0, 0];
  const lastAt = last.last < 0 ? last.last : last.firstAt + last.last;
  return [first.firstAt, lastAt, Math.max(...fixed.map(({ step }) => step))];
}
