/** Interprets the text of a search: as a pattern of `SCAN` if it has a wildcard, and otherwise as a prefix. */
import { Glob } from '../../src/foundation/base/index.js';
import { bytesOfText } from './bytes.js';

export interface KeySearch {
  /** The text that all matches start with. Only these keys are requested from the cluster. */
  readonly prefix: string;
  readonly matches: (key: Uint8Array) => boolean;
}

export function isPattern(text: string): boolean {
  return /[*?[]/.test(text);
}

export function searchOf(text: string): KeySearch {
  if (!isPattern(text)) return { prefix: text, matches: () => true };
  const glob = new Glob(bytesOfText(text));
  const [literal = ''] = /^(?:\\.|[^*?[\\])*/su.exec(text) ?? [];
  return { prefix: literal.replaceAll(/\\(.)/gsu, '$1'), matches: (key) => glob.matches(key) };
}

/** The pattern that finds the same names as this search. */
export function patternOf(text: string): string {
  return isPattern(text) ? text : `${escapePattern(text)}*`;
}

/** The search for exactly this prefix, even if it contains a wildcard. */
export function searchForPrefix(prefix: string): string {
  return isPattern(prefix) ? `${escapePattern(prefix)}*` : prefix;
}

function escapePattern(text: string): string {
  return text.replaceAll(/[*?[\\]/g, '\\$&');
}
