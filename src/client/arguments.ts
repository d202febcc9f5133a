/**
 * Validates and parses the public API's arguments. An INVALID_ARGUMENT error names the argument, what was expected, and
 * what was passed.
 */
import { QuorateError } from '../foundation/base/index.js';
import { parseDurationMs } from '../foundation/base/units/index.js';

export function invalidArgument(name: string, given: unknown, accepted: string): QuorateError {
  return new QuorateError('INVALID_ARGUMENT', `${name}: expected ${accepted}, got ${describe(given)}`, {
    argument: name,
  });
}

const SHOWN_MAX = 40;

function describe(given: unknown): string {
  switch (typeof given) {
    case 'string':
      return given.length > SHOWN_MAX ? `"${given.slice(0, SHOWN_MAX)}…"` : `"${given}"`;
    case 'number':
    case 'boolean':
    case 'undefined':
      return String(given);
    case 'bigint':
      return `${given}n`;
    case 'symbol':
    case 'function':
      return `a ${typeof given}`;
    case 'object':
      if (given === null) return 'null';
      if (Array.isArray(given)) return given.length === 0 ? 'an empty array' : 'an array';
      return `an instance of ${given.constructor?.name ?? 'Object'}`;
    default:
      return typeof given;
  }
}

/** Throws INVALID_ARGUMENT for an unknown option, so that a typo isn't silently ignored. */
export function checkOptions(options: unknown, known: readonly string[]): void {
  if (options === undefined) return;
  if (typeof options !== 'object' || options === null) {
    throw invalidArgument('options', options, `an object with any of ${known.join(', ')}`);
  }
  for (const name in options) {
    if (!known.includes(name) && Object.hasOwn(options, name))
      throw invalidArgument('options', name, `one of ${known.join(', ')}`);
  }
}

export function checkFunction(name: string, given: unknown): void {
  if (typeof given !== 'function') throw invalidArgument(name, given, 'a function');
}

/** Returns `given` if it is one of the choices, or the first choice if it is undefined. Throws INVALID_ARGUMENT. */
export function readChoice<const Choice extends string>(
  name: string,
  given: unknown,
  choices: readonly Choice[],
): Choice {
  const choice = choices[given === undefined ? 0 : choices.indexOf(given as Choice)];
  if (choice === undefined) throw invalidArgument(name, given, `one of '${choices.join("', '")}'`);
  return choice;
}

export function readFlag(name: string, given: unknown, byDefault: boolean): boolean {
  if (given !== undefined && typeof given !== 'boolean') throw invalidArgument(name, given, 'true or false');
  return given ?? byDefault;
}

export function readInteger(
  name: string,
  given: unknown,
  min: number,
  max = Number.MAX_SAFE_INTEGER,
): number {
  if (typeof given === 'number' && Number.isSafeInteger(given) && given >= min && given <= max) return given;
  throw invalidArgument(
    name,
    given,
    `an integer ${max === Number.MAX_SAFE_INTEGER ? `of at least ${min}` : `from ${min} to ${max}`}`,
  );
}

const NAME_LENGTH_MAX = 256;

/** Validates the name of a namespace, tag, codec or election candidate. */
export function readName(what: string, name: unknown): string {
  if (typeof name === 'string' && name !== '' && name.length <= NAME_LENGTH_MAX && name.isWellFormed())
    return name;
  throw invalidArgument(what, name, `a string of 1 to ${NAME_LENGTH_MAX} characters`);
}

export function listOf<T>(name: string, given: Iterable<T>): T[] {
  const isList = typeof given === 'object' && given !== null && Symbol.iterator in given;
  if (!isList) throw invalidArgument(name, given, 'an array or another iterable');
  return [...given];
}

/** A positive integer number of milliseconds, or a string such as `'500ms'`, `'30s'`, `'5m'`, `'2h'` or `'1d'`. */
export type Duration = number | `${number}${'ms' | 's' | 'm' | 'h' | 'd'}`;

/** The SDK takes only a whole number with one unit. It rejects `'5'`, which may be meant as seconds or as milliseconds. */
const DURATION_FORM = /^\d+(?:ms|s|m|h|d)$/;
const DURATION_ACCEPTED =
  "a positive integer of milliseconds, or a duration such as '500ms', '30s', '5m', '2h' or '1d'";

/** Returns milliseconds, from 1 to `maxMs`. Throws INVALID_ARGUMENT. */
export function parseDuration(name: string, given: unknown, maxMs = Number.MAX_SAFE_INTEGER): number {
  const ms = typeof given === 'string' && DURATION_FORM.test(given) ? parseDurationMs(given) : given;
  if (typeof ms !== 'number' || !Number.isSafeInteger(ms) || ms < 1) {
    throw invalidArgument(name, given, DURATION_ACCEPTED);
  }
  if (ms > maxMs) throw invalidArgument(name, given, `at most ${maxMs} ms`);
  return ms;
}
