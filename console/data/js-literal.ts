/** Parses the text that `formatValue` writes (js-value.ts), so that a decoded value can be edited. Nothing is evaluated. */
import { endOfString } from './json-text.js';

const WORDS = new Map<string, unknown>([
  ['true', true],
  ['false', false],
  ['null', null],
  ['undefined', undefined],
  ['NaN', NaN],
  ['Infinity', Infinity],
  ['-Infinity', -Infinity],
]);

/** Throws an error that names the line if the text isn't one value. */
export function parseValue(text: string): unknown {
  let at = 0;

  const fail = (problem: string): never => {
    throw new Error(`line ${text.slice(0, at).split('\n').length}: ${problem}`);
  };

  /** `pattern` must be sticky. */
  const take = (pattern: RegExp): string | undefined => {
    while (/\s/.test(text.charAt(at))) at++;
    pattern.lastIndex = at;
    const found = pattern.exec(text)?.[0];
    at += found?.length ?? 0;
    return found;
  };

  const items = <T>(close: RegExp, item: () => T): T[] => {
    const all: T[] = [];
    while (take(close) === undefined) {
      if (all.length > 0 && take(/,/y) === undefined) fail('expected a comma or a closing bracket');
      all.push(item());
    }
    return all;
  };

  const string = (): string => {
    if (take(/(?=")/y) === undefined) fail('expected text in double quotes');
    const quoted = text.slice(at, endOfString(text, at));
    try {
      const parsed = JSON.parse(quoted) as string;
      at += quoted.length;
      return parsed;
    } catch {
      return fail('the text has no closing quote, or an invalid escape');
    }
  };

  const after = (separator: RegExp): unknown =>
    take(separator) === undefined ? fail(`expected ${separator.source}`) : value();

  const date = (): Date => {
    const written = take(/[^)]*\)/y)?.slice(0, -1) ?? '';
    const parsed = new Date(written);
    return parsed.toJSON() === written
      ? parsed
      : fail('expected a date such as Date(2030-12-31T23:59:00.000Z)');
  };

  const scalar = (): unknown => {
    const word = take(/[\w.+-]+/y) ?? '';
    if (WORDS.has(word)) return WORDS.get(word);
    if (/^-?\d+n$/.test(word)) return BigInt(word.slice(0, -1));
    if (!/^-?\d+(\.\d+)?(e[+-]?\d+)?$/i.test(word)) fail('expected a value');
    const number = Number(word);
    const isRounded =
      /^-?\d+$/.test(word) && number !== 0 && String(number) !== word.replace(/(?<=^-?)0+/, '');
    return isRounded || !Number.isFinite(number)
      ? fail(`${word} doesn't fit in a number; a big integer ends with n`)
      : number;
  };

  const value = (): unknown => {
    if (take(/(?=")/y) !== undefined) return string();
    if (take(/\[/y)) return items(/\]/y, value);
    if (take(/\{/y)) return Object.fromEntries(items(/\}/y, () => [string(), after(/:/y)] as const));
    if (take(/Map\s*\{/y)) return new Map(items(/\}/y, () => [value(), after(/=>/y)] as const));
    if (take(/Set\s*\{/y)) return new Set(items(/\}/y, value));
    return take(/Date\(/y) ? date() : scalar();
  };

  const root = value();
  return take(/$/y) === undefined ? fail('expected the end of the value') : root;
}
