/** Tables, lists, sizes and times as text. */
const UNITS = ['B', 'KiB', 'MiB', 'GiB', 'TiB'];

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

/** `1 shard`, `3 shards`. */
export function count(amount: number, one: string, many = `${one}s`): string {
  return `${amount} ${amount === 1 ? one : many}`;
}

/** The meta group has number 0. */
export function shardName(id: number): string {
  return id === 0 ? 'meta' : String(id);
}

/** In the largest unit that gives at least 1: `45.2 MiB`. */
export function bytesText(bytes: number): string {
  const power = Math.min(UNITS.length - 1, Math.max(0, Math.floor(Math.log2(bytes || 1) / 10)));
  return `${(bytes / 1024 ** power).toFixed(power === 0 ? 0 : 1)} ${UNITS[power]}`;
}

/** Rounded up: `4 s`, `3 min`, `2 h 5 min`. */
export function durationText(ms: number): string {
  const seconds = Math.ceil(ms / 1000);
  const minutes = Math.ceil(seconds / 60);
  if (seconds < 100) return `${seconds} s`;
  return minutes < 60 ? `${minutes} min` : `${Math.floor(minutes / 60)} h ${minutes % 60} min`;
}

/** Ascending numbers as ranges: `1-4, 7`. */
export function rangesText(numbers: readonly number[]): string {
  const runs: [number, number][] = [];
  for (const number of numbers) {
    const last = runs.at(-1);
    if (last !== undefined && last[1] === number - 1) last[1] = number;
    else runs.push([number, number]);
  }
  return runs.map(([from, to]) => (from === to ? `${from}` : `${from}-${to}`)).join(', ');
}

/**
 * Fits lines to a terminal of `width` columns (0: no limit); returns what each line becomes. Tables lose their
 * last columns, which matter least. Sentences are left for the terminal to wrap. With `isScreen` they are
 * broken here, since a screen that is drawn over has to know its height.
 */
export function fitLines(lines: readonly string[], width: number, isScreen = false): string[][] {
  if (width === 0) return lines.map((line) => [line]);
  return lines.map((line, i) => {
    if (isRow(line)) return [fitRow(line, tableAround(lines, i), width)];
    return isScreen ? breakLine(line, width) : [line];
  });
}

/** Columns of a table are separated by at least two blanks, words by one. */
function isRow(line: string): boolean {
  return /\S {2,}\S/.test(line);
}

function tableAround(lines: readonly string[], at: number): readonly string[] {
  let [from, to] = [at, at + 1];
  while (from > 0 && isRow(lines[from - 1] ?? '')) from--;
  while (to < lines.length && isRow(lines[to] ?? '')) to++;
  return lines.slice(from, to);
}

/** Cuts the row at the last gap that all rows of the table share; if there is none, at the width. */
function fitRow(row: string, table: readonly string[], width: number): string {
  if (table.every((line) => line.length <= width)) return row;
  const isGap = (at: number): boolean => table.every((line) => line.slice(at, at + 2).trim() === '');
  let end = width - 2;
  while (end > 0 && !isGap(end)) end--;
  return `${row.slice(0, end > 0 ? end : width - 2).trimEnd()} …`;
}

/** Breaks a line between words; the next lines get the indentation of the first. */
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

/** The text as one word of a shell's command line. */
export function shellWord(text: string): string {
  return /^[\w:./@%+=,-]+$/.test(text) ? text : `'${text.replaceAll("'", String.raw`'\''`)}'`;
}
