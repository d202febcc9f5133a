/** Changes only the white space of JSON. Parsing and printing it would round numbers, reorder keys and rewrite escapes. */

export interface JsonLayout {
  readonly indent: string;
  readonly afterComma: string;
  readonly afterColon: string;
}

export const INDENTED: JsonLayout = { indent: '  ', afterComma: '', afterColon: ' ' };
/** The one-line layouts that most libraries write, and that Python writes. */
export const ONE_LINE_LAYOUTS: readonly JsonLayout[] = [
  { indent: '', afterComma: '', afterColon: '' },
  { indent: '', afterComma: ' ', afterColon: ' ' },
];

/** Deeper levels aren't indented further, so that the output stays proportional to the input. */
const DEPTH_MAX = 16;

export function isJsonContainer(text: string): boolean {
  if (!/^\s*[[{]/.test(text)) return false;
  try {
    JSON.parse(text);
    return true;
  } catch {
    return false;
  }
}

/** `json` must be valid. */
export function layOutJson(json: string, { indent, afterComma, afterColon }: JsonLayout): string {
  const breaks = Array.from({ length: DEPTH_MAX + 1 }, (_, depth) => indent && `\n${indent.repeat(depth)}`);
  const lineBreak = (depth: number): string => breaks[Math.min(depth, DEPTH_MAX)] as string;
  const token = /"|[[{]\s*[\]}]|[[\]{},:]|[^\s"[\]{},:]+/g;
  const pieces: string[] = [];
  let depth = 0;
  for (let match = token.exec(json); match !== null; match = token.exec(json)) {
    const [text] = match;
    if (text === '"')
      pieces.push(json.slice(match.index, (token.lastIndex = endOfString(json, match.index))));
    else if (text === '[' || text === '{') pieces.push(text + lineBreak(++depth));
    else if (text === ']' || text === '}') pieces.push(lineBreak(--depth) + text);
    else if (text === ',') pieces.push(text + afterComma + lineBreak(depth));
    else if (text === ':') pieces.push(text + afterColon);
    else pieces.push(text.replace(/\s+/, ''));
  }
  return pieces.join('');
}

/** The position after the string that starts at `start`. A regular expression would overflow the stack on a long string. */
export function endOfString(json: string, start: number): number {
  let at = start + 1;
  while (at < json.length && json[at] !== '"') at += json[at] === '\\' ? 2 : 1;
  return at + 1;
}
