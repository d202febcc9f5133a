/** Tables and their cells, fitted to the width of the terminal. */
import type { NodeId, WallMs } from '../../foundation/base/index.js';
import { lineOf } from '../../operations/bytes-text.js';

export function alignColumns(rows: readonly (readonly string[])[]): string[] {
  const widths = (rows[0] ?? []).map((_, i) => Math.max(...rows.map((row) => row[i]?.length ?? 0)));
  return rows.map((row) =>
    row
      .map((text, i) => text.padEnd(widths[i] ?? 0))
      .join('  ')
      .trimEnd(),
  );
}

export function indent(lines: readonly string[]): string[] {
  return lines.map((line) => `  ${line}`);
}

/**
 * Fits lines to a terminal that is `width` columns wide (0 means no limit), and returns the output lines for each input
 * line. Tables lose their last columns, which matter least. Sentences are normally left for the terminal to wrap. Set
 * `isScreen` for output that is redrawn in place. Sentences are then wrapped here, because redrawing needs the exact
 * number of lines.
 */
export function fitLines(lines: readonly string[], width: number, isScreen = false): string[][] {
  if (width === 0) return lines.map((line) => [line]);
  return lines.map((line, i) => {
    if (isRow(line)) return [fitRow(line, tableAround(lines, i), width)];
    return isScreen ? breakLine(line, width) : [line];
  });
}

/** Table columns are separated by at least two spaces, and words by one. */
function isRow(line: string): boolean {
  return /\S {2,}\S/.test(line);
}

function tableAround(lines: readonly string[], at: number): readonly string[] {
  let [from, to] = [at, at + 1];
  while (from > 0 && isRow(lines[from - 1] ?? '')) from--;
  while (to < lines.length && isRow(lines[to] ?? '')) to++;
  return lines.slice(from, to);
}

/** Truncates the row at the last column gap that all rows share, or at `width` if there is no such gap. */
function fitRow(row: string, table: readonly string[], width: number): string {
  if (table.every((line) => line.length <= width)) return row;
  const isGap = (at: number): boolean => table.every((line) => line.slice(at, at + 2).trim() === '');
  let end = width - 2;
  while (end > 0 && !isGap(end)) end--;
  return `${row.slice(0, end > 0 ? end : width - 2).trimEnd()} …`;
}

/** Wraps a line between words. Continuation lines are indented like the first line. */
function breakLine(line: string, width: number): string[] {
  const [indentation = ''] = /^( *[!-] )?( *)/.exec(line) ?? [];
  const below = ' '.repeat(indentation.length);
  const broken: string[] = [];
  let rest = line;
  while (rest.length > width) {
    const blank = rest.lastIndexOf(' ', width);
    const end = blank > indentation.length ? blank : width;
    broken.push(rest.slice(0, end));
    rest = below + rest.slice(end).trimStart();
  }
  return [...broken, rest];
}

/** `2026-03-01T12:00:05Z` */
export function timeText(atMs: WallMs): string {
  const date = new Date(atMs);
  return Number.isNaN(date.getTime()) ? String(atMs) : date.toISOString().replace(/\.\d+Z$/, 'Z');
}

/** Formats a table cell whose text comes from a client, and so may contain characters that must be escaped. */
export function cellOf(text: string): string {
  return text === '' ? '-' : lineOf(text);
}

export function silentNodeLines(silentNodes: readonly NodeId[]): string[] {
  const [noun, verb] = silentNodes.length === 1 ? ['node', 'is'] : ['nodes', 'are'];
  return silentNodes.length === 0
    ? []
    : [`! ${noun} ${silentNodes.join(', ')} did not respond and ${verb} not included`];
}
