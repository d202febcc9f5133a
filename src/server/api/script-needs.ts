/**
 * Guesses from a script's text which facts it needs (shard/kv/scripts/script-facts.ts), so that other scripts don't pay
 * for them. A wrong guess can't make replicas differ.
 */
import { COMMANDS } from '../../shard/kv/index.js';

/** A string, or an element of KEYS or ARGV, counted from 1. */
export type ChannelPart = string | { readonly isKey: boolean; readonly index: number };

export interface ScriptNeeds {
  /** Whether it uses the result of PUBLISH. `ifNamed` means only if one of its arguments names that command. */
  readonly subscribers: boolean | 'ifNamed';
  /** Its short strings, which may be channels or parts of them. Empty unless it may need subscriber counts. */
  readonly strings: readonly string[];
  /** The channels that it builds from strings, keys and arguments alone. Empty unless it may need subscriber counts. */
  readonly channels: readonly (readonly ChannelPart[])[];
  /** Whether it may also publish to other channels, such as one that it reads from a key. */
  readonly hasOtherChannels: boolean;
  readonly idleTimes: boolean;
  /** False if it certainly calls no read-only command. */
  readonly mayRead: boolean;
  /** False if it certainly calls no command that differs on a listener for Redis Cluster clients. */
  readonly mayDependOnMode: boolean;
}

const STRINGS_MAX = 32;
/** A call of `redis.call`, `redis.pcall` or an alias such as `rcall`, with the command if that is a literal. */
const CALL = /call\s{0,80}\(\s{0,80}(?:['"](\w{1,32})['"])?/gi;
/** Every way to reach `redis.call`, with the command if it is a plain call. */
const LIBRARY_USE =
  /\b(?:redis|server|_G|load|loadstring)\b(?:\.p?call\( ?['"](\w{1,32})['"] ?[,)]|(\.(?!p?call)\w))?/g;
const CHANNELS_MAX = 8;
/** Up to eight strings, variables and their elements, joined with `..`. */
const TERM = /'[^'\\\n]{0,128}'|"[^"\\\n]{0,128}"|\w{1,64}(?:\[\d{1,4}\])?/g;
const JOINED = `(?:${TERM.source})(?: {0,8}\\.\\. {0,8}(?:${TERM.source})){0,7}`;
const PUBLISH = new RegExp(`['"]s?publish['"](?:\\s{0,80},\\s{0,80}(${JOINED})\\s{0,80},)?`, 'gi');
/** A call whose command is a variable, with its first argument if that could be a channel. */
const UNKNOWN_CALL = new RegExp(
  `call\\s{0,80}\\((?!\\s{0,80}['"])(?:\\s{0,80}(?:${TERM.source})\\s{0,80},\\s{0,80}(${JOINED})\\s{0,80},)?`,
  'gi',
);
const STATEMENT_END = '[;\\r\\n](?!\\s{0,80}(?:[+*/%.:([]|-(?!-)|(?:and|or)\\b))';
const ASSIGNMENT = new RegExp(
  `\\b(\\w{1,64})(\\[\\w{1,64}\\])? {0,8}=(?!=)(?: {0,8}(${JOINED}) {0,8}${STATEMENT_END})?`,
  'g',
);
/** The other ways in which a variable gets or changes its value. */
const BINDING =
  /\bfunction\b[\w.: ]{0,80}\([^)]{0,400}|\bfor\b[\w, ]{0,80}|\b\w{1,64} {0,8},[\w, ]{0,80}=|\btable\.(?:remove|insert|sort) ?\( ?\w{1,64}/g;
const PARTS_MAX = 16;
const BEFORE_EXPRESSION = /(?:[-=(,{[<>+*/%^]|\.\.|\b(?:return|if|elseif|while|until|and|or|not))$/;
const NOT_READS = new Set(
  COMMANDS.filter(({ flags, subcommands }) => !flags.includes('readonly') && subcommands.length === 0).map(
    ({ name }) => name,
  ),
);

const SAME_IN_ALL_MODES = new Set(
  COMMANDS.filter(
    ({ name, definition }) =>
      !['asking', 'cluster', 'info', 'readonly', 'readwrite', 'select'].includes(name) &&
      !definition?.clusterModeError,
  ).map(({ name }) => name),
);

export function needsOf(text: string): ScriptNeeds {
  const subscribers = subscriberNeedOf(text);
  const strings =
    subscribers === false
      ? []
      : Array.from(text.matchAll(/'[^'\n]{0,128}'|"[^"\n]{0,128}"/g), ([all]) => all.slice(1, -1));
  const channels = subscribers === false ? [] : channelsOf(text);
  return {
    subscribers,
    channels: channels.filter((parts) => parts !== null),
    hasOtherChannels: channels.length === 0 || channels.includes(null),
    strings: [...new Set(strings)].filter((each) => !NOT_READS.has(each.toLowerCase())).slice(0, STRINGS_MAX),
    idleTimes: /['"]idletime['"]/i.test(text),
    mayRead: mayCallOtherThan(NOT_READS, text),
    mayDependOnMode: mayCallOtherThan(SAME_IN_ALL_MODES, text),
  };
}

/** The channel of each PUBLISH, or null where it takes more than joining strings, keys and arguments. */
function channelsOf(text: string): (ChannelPart[] | null)[] {
  const values = new Map<string, string | undefined>();
  for (const [, name = '', element, value] of text.matchAll(ASSIGNMENT))
    values.set(name, values.has(name) || element !== undefined ? undefined : value);
  // A function of a library gets its keys and arguments as parameters.
  const lists = text.includes('register_function')
    ? /^(keys|argv|args)\[(\d+)\]$/i
    : /^(KEYS|ARGV)\[(\d+)\]$/;
  for (const [binding] of text.matchAll(BINDING))
    for (const name of binding.split(/\W+/))
      if (!binding.startsWith('function') || !lists.test(`${name}[1]`)) values.set(name, undefined);
  const partsOf = (expression: string | undefined): ChannelPart[] | null => {
    const terms = [...(expression?.match(TERM) ?? [])];
    const parts: ChannelPart[] = [];
    for (let steps = 0; terms.length > 0 && steps < PARTS_MAX; steps++) {
      const term = terms.shift() as string;
      const [, list, index] = lists.exec(term) ?? [];
      const value = values.get(term);
      if (/^['"]/.test(term)) parts.push(term.slice(1, -1));
      else if (list !== undefined && !values.has(list))
        parts.push({ isKey: /^k/i.test(list), index: Number(index) });
      else if (value !== undefined) terms.unshift(...(value.match(TERM) ?? []));
      else return null;
    }
    return terms.length === 0 && parts.length > 0 ? parts : null;
  };
  const unknownCalls = [...text.matchAll(UNKNOWN_CALL)].filter(({ index }) => isInExpression(text, index));
  const calls = [...text.matchAll(PUBLISH), ...unknownCalls];
  const expressions = [...new Set(calls.map(([, expression]) => expression))];
  return expressions.slice(0, CHANNELS_MAX + 1).map((each, i) => (i < CHANNELS_MAX ? partsOf(each) : null));
}

function mayCallOtherThan(commands: ReadonlySet<string>, text: string): boolean {
  for (const [, command = '', otherField] of text.matchAll(LIBRARY_USE))
    if (otherField === undefined && !commands.has(command.toLowerCase())) return true;
  return false;
}

function subscriberNeedOf(text: string): ScriptNeeds['subscribers'] {
  let unexplained = text.match(/['"]s?publish['"]/gi)?.length ?? 0;
  let usesUnknownCall = false;
  for (const { 1: command, index } of text.matchAll(CALL)) {
    if (command === undefined) usesUnknownCall ||= isInExpression(text, index);
    else if (/^s?publish$/i.test(command) && !isInExpression(text, index)) unexplained--;
  }
  return unexplained > 0 || (usesUnknownCall && 'ifNamed');
}

/** Whether the call whose function name includes position `at` is anything but a statement. */
function isInExpression(text: string, at: number): boolean {
  while (/[\w.]/.test(text.charAt(at - 1)) && !text.endsWith('..', at)) at--;
  while (/\s/.test(text.charAt(at - 1))) at--;
  return BEFORE_EXPRESSION.test(text.slice(Math.max(0, at - 8), at));
}
